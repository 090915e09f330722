"""What large-files and everyday-work share: requests to a node on this machine, and their times."""

import contextlib
import http.client
import json
import statistics
import threading
import time
from collections.abc import Iterator
from typing import Any

TIMEOUT_S = 60
PAUSE_S = 0.02


def call(port: int, path: str, body: Any = None) -> Any:
    """The JSON answer to a GET, or to a POST of `body`."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as connection:
        text = None if body is None else json.dumps(body)
        connection.request("GET" if body is None else "POST", path, text, {"content-type": "application/json"})
        answer = connection.getresponse()
        if answer.status >= 300:
            raise OSError(f"{path}: {answer.read().decode()}")
        return json.load(answer)


@contextlib.contextmanager
def submissions(port: int, figures: dict[str, Any], name: str) -> Iterator[None]:
    """Records the times of small submissions, and that of the block."""
    times_ms: list[float] = []
    failures: list[str] = []
    is_over = threading.Event()

    def submit() -> None:
        # At least one, however short the block is.
        while not is_over.wait(PAUSE_S) or not times_ms:
            began = time.monotonic()
            try:
                call(port, "/api/v1/jobs", {"class": "echo"})
            except OSError as error:
                failures.append(str(error))
            times_ms.append(1000 * (time.monotonic() - began))

    thread, began = threading.Thread(target=submit), time.monotonic()
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()
    times_ms.sort()
    figures[name] = {
        "s": round(time.monotonic() - began, 1),
        "submission_median_ms": round(statistics.median(times_ms), 1),
        "submission_p99_ms": round(times_ms[len(times_ms) * 99 // 100], 1),
        "submission_max_ms": round(times_ms[-1], 1),
        "failed_submissions": len(failures),
    }
