"""A request that takes longer than the client's timeout."""

import http.server
import json
import threading

import pytest

from understudy import Unavailable, _http


@pytest.mark.parametrize("is_transferring", [True, False])
def test_a_request_is_awaited_and_not_repeated_while_the_node_reports_a_transfer(monkeypatch, is_transferring):
    monkeypatch.setattr(_http, "ANSWER_PATIENCE_S", 0.5)
    bodies, checks = [], threading.Semaphore(0)

    class Node(http.server.BaseHTTPRequestHandler):
        def answer(self, value):
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps(value).encode())

        def do_GET(self):
            self.answer({"transferring": is_transferring})
            checks.release()

        def do_POST(self):
            bodies.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            if checks.acquire(timeout=30) and checks.acquire(timeout=30):
                self.answer({"id": "x"})

    body = {"payload": "x" * (_http.CHUNK_BYTES + 1)}
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Node) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        nodes = _http.Nodes([f"127.0.0.1:{server.server_port}"], None, None, 0, "")
        if is_transferring:
            assert nodes.json("POST", "/api/v1/jobs", body) == {"id": "x"}
        else:
            with pytest.raises(Unavailable, match="timed out"):
                nodes.json("POST", "/api/v1/jobs", body)
        server.shutdown()
    assert bodies == [body]
