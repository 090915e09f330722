"""Requests to whichever node answers. A repeated request has the same idempotency key, so it makes no second job."""

from __future__ import annotations

import codecs
import contextlib
import http.client
import json
import os
import shutil
import socket
import ssl
import threading
import time
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any
from urllib.parse import urlsplit

from ._account_login import DOWN, AccountLogin, NotLoggedIn, ServiceDown, machine_has_accounts
from ._errors import Refused, Unavailable, refusal
from ._proxies import UNUSED_PROXY, ForwardProxy, explanation, is_proxy_in_environment

VERSION = "0.8.0"
LOCAL_SERVERS = tuple(f"http://127.0.0.1:{port}" for port in (3002, 3004, 3005, 3006))
CONNECT_PATIENCE_S = 2.0
#: A write may wait 10 s for a leader.
ANSWER_PATIENCE_S = 20.0
#: How long a node lets a request wait for transfers between the nodes.
TRANSFER_WAIT_S = 300.0
PROGRESS_PATH = "/api/v1/progress"
PROGRESS_TIMEOUT_S = 5.0
ROUND_PAUSE_S = 0.2
IDLE_CONNECTIONS = 8
CHUNK_BYTES = 256 << 10
PROBLEM_BYTES = 1 << 20
SECRET_FILE_BYTES = 2 << 20
NO_CLUSTER = "if no cluster runs on this machine, start one: understudy up. Cluster(URL) names one elsewhere"


class Interrupted(Exception):
    """Another thread has ended the request."""


class Interrupt:
    """Lets another thread end a request that waits."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._socket: socket.socket | None = None
        self.is_set = False

    def set(self) -> None:
        with self._lock:
            self.is_set = True
            if self._socket is not None:
                with contextlib.suppress(OSError):
                    socket.socket.shutdown(self._socket, socket.SHUT_RDWR)

    @contextlib.contextmanager
    def watching(self, connection: socket.socket) -> Iterator[None]:
        with self._lock:
            self._socket = connection
        try:
            if self.is_set:
                raise Interrupted
            yield
        finally:
            with self._lock:
                self._socket = None
            if self.is_set:
                raise Interrupted


@dataclass
class Answer:
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    def json(self) -> dict[str, Any]:
        """The body, or nothing if it is no JSON object."""
        try:
            value = json.loads(self.body)
        except ValueError:
            return {}
        return value if isinstance(value, dict) else {}

    def is_temporary(self) -> bool:
        is_full = self.status == 429 and self.json().get("type") != "/problems/rate-limited"
        return is_full or self.status in (500, 502, 503, 504)

    def error(self) -> Refused:
        """Nodes name the type of their errors, so an answer without one is that of a proxy."""
        problem = self.json()
        if "type" not in problem:
            problem = {"detail": explanation(self.status, self.headers.get("Location"))}
        return refusal(self.status, problem)

    def checked(self) -> Answer:
        if self.status >= 300:
            raise self.error()
        return self


def as_text(saved: bytes) -> str:
    """The text of a file that an editor may have saved with a byte-order mark, or in UTF-16."""
    is_wide = saved.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    return saved.decode("utf-16" if is_wide else "utf-8-sig", errors="surrogatepass" if is_wide else "surrogateescape")


def _text_of(file: str | os.PathLike[str]) -> str:
    with Path(file).expanduser().open("rb") as opened:
        return as_text(opened.read(SECRET_FILE_BYTES))


def read_token(file: str | os.PathLike[str]) -> str:
    """The token of a file as the command line reads it: the first with the role admin, or else the first."""
    text = _text_of(file)
    if len(text.split()) == 1:
        return text.strip()
    tokens = []
    for words in (line.split() for line in text.splitlines()):
        if words and not words[0].startswith("#"):
            is_named = len(words) >= 3 and not words[1].startswith("#")
            tokens.append((words[1].lower(), words[2]) if is_named else ("admin", words[0]))
    if not tokens:
        raise ValueError(f"{file} has no token")
    return next((token for role, token in tokens if role == "admin"), tokens[0][1])


def _server(text: str) -> str:
    url = urlsplit(text.strip() if "://" in text else f"http://{text.strip()}")
    if url.scheme not in ("http", "https") or not url.hostname or url.path.strip("/") or url.port == 0:
        raise ValueError(f"a server must be http://HOST:PORT or https://HOST:PORT, not {text!r}")
    return f"{url.scheme}://{url.netloc}"


class Nodes:
    """The addresses of a cluster, and the connections to them. Any thread may use it."""

    def __init__(
        self, servers: Sequence[str], token: str | None, ca_file: str | None, patience_s: float, proxy: str
    ) -> None:
        """Without a token, it logs in by the account, if this machine has a node with accounts."""
        self.servers = [_server(one) for given in servers for one in given.split(",") if one.strip()]
        self._account: AccountLogin | None = None
        self._no_login: NotLoggedIn | None = None
        try:
            if token is None and machine_has_accounts():
                self._account = AccountLogin(self.servers)
                self.servers = self.servers or list(self._account.servers)
        except NotLoggedIn as why:
            self._no_login = why
        # On a machine with accounts, anybody's cluster may listen at the default ports.
        self._may_send = bool(self.servers) or self._no_login is None
        self.servers = self.servers or list(LOCAL_SERVERS)
        self.patience_s = patience_s
        self._proxy = ForwardProxy(proxy) if proxy else None
        self._headers = {"User-Agent": f"understudy-client/{VERSION}"}
        if token is not None:
            if not all("!" <= letter <= "~" for letter in token.strip()):
                raise ValueError("a token has only printable characters without spaces")
            self._headers["Authorization"] = f"Bearer {token.strip()}"
        self._tls = None
        if any(server.startswith("https:") for server in self.servers):
            of_account = self._account.authority if self._account else None
            self._tls = ssl.create_default_context(cadata=_certificates(ca_file) if ca_file else of_account)
            # Python 3.13 would refuse what `openssl req` makes by default, which the nodes and curl accept.
            self._tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
        self.preferred = self.servers[0]
        self._has_answered = False
        self._idle: list[tuple[str, http.client.HTTPConnection]] = []
        self._lock = threading.Lock()

    def in_order(self) -> list[str]:
        """All servers, beginning with the one that has answered last."""
        first = self.servers.index(self.preferred)
        return self.servers[first:] + self.servers[:first]

    def json(
        self,
        method: str,
        path: str,
        body: object = None,
        *,
        key: str | None = None,
        wait_s: float = 0,
        interrupt: Interrupt | None = None,
    ) -> dict[str, Any]:
        headers = {} if method == "GET" else {"Idempotency-Key": key or uuid.uuid4().hex}
        data = None
        if body is not None:
            data, headers["Content-Type"] = encode(body), "application/json"

        def send(server: str) -> Answer:
            began = time.monotonic()
            answer = self.send(server, method, path, data, headers, wait_s=wait_s, interrupt=interrupt)
            # A repetition would only add to the load of links that are too slow.
            return answer.checked() if time.monotonic() - began >= TRANSFER_WAIT_S + wait_s else answer

        if value := self.ask(send).json():
            return value
        raise Unavailable(f"{self.preferred} is not an Understudy node: its response is not JSON")

    def download(self, path: str, sink: IO[bytes]) -> None:
        """Writes the whole answer to a file, and goes back to its beginning."""
        self.ask(lambda server: self.send(server, "GET", path, sink=sink))
        sink.seek(0)

    def ask(self, send: Callable[[str], Answer]) -> Answer:
        """Tries one server after the other, until one accepts or refuses the request or the patience is over."""
        self._require_login()
        deadline, progress = None, None
        may_renew = True
        while True:
            failures: dict[str, Exception] = {}
            for server in self.in_order():
                try:
                    answer = send(server)
                    if may_renew and self._renews_token(answer):
                        may_renew = False
                        answer = send(server)
                except (OSError, http.client.HTTPException) as error:
                    failures[server] = error
                    continue
                self._has_answered = True
                if not answer.is_temporary():
                    self.preferred = server
                    return answer.checked()
                failures[server] = refused = answer.error()
                if refused.type == "copying":
                    # Copies of a large file take long, and the text says how far they are.
                    if str(refused) != progress:
                        deadline, progress = time.monotonic() + 2 * self.patience_s, str(refused)
                    break
            # The patience begins with the first failure, so that a long transfer does not use it up.
            deadline = deadline or time.monotonic() + self.patience_s
            if time.monotonic() >= deadline or all(map(self._is_lasting, failures.values())):
                raise _unavailable(failures, self._proxy, bool(self._account and self._account.is_node_down))
            time.sleep(ROUND_PAUSE_S)

    def _renews_token(self, answer: Answer) -> bool:
        """The token may have expired, or the admin token that signed it may have been changed."""
        if answer.status == 401 and self._no_login:
            raise self._not_logged_in()
        is_refused = answer.status in (401, 429) and answer.error().type in ("unauthorized", "rate-limited")
        return is_refused and self._account is not None and self._account.renew()

    def _not_logged_in(self) -> Refused:
        refused = refusal(401, {"type": "unauthorized"})
        refused.args = (f"{refused}\nyou are not logged in by your account: {self._no_login}",)
        return refused

    def _require_login(self) -> None:
        if self._may_send:
            return
        if isinstance(self._no_login, ServiceDown):
            raise Unavailable(f"{DOWN}. Cluster(URL) names another cluster")
        raise self._not_logged_in()

    def _is_lasting(self, error: Exception) -> bool:
        """An address that has never answered is more likely wrong than down."""
        is_wrong = isinstance(error, (ConnectionRefusedError, socket.gaierror, ssl.SSLError)) and not self._has_answered
        return is_wrong or isinstance(error, ssl.SSLCertVerificationError)

    def send(
        self,
        server: str,
        method: str,
        path: str,
        body: bytes | Iterator[bytes] | None = None,
        headers: Mapping[str, str] | None = None,
        *,
        wait_s: float = 0,
        sink: IO[bytes] | None = None,
        interrupt: Interrupt | None = None,
    ) -> Answer:
        """Sends a request once."""
        self._require_login()
        headers = {**self._headers, **(headers or {})}
        if self._account:
            headers["Authorization"] = f"Bearer {self._account.token()}"
        is_check = path == PROGRESS_PATH
        if isinstance(body, bytes) and len(body) > CHUNK_BYTES:
            # The socket's timeout holds for a whole write, however well that advances.
            headers["Content-Length"] = str(len(body))
            body = _chunks(body)
        if self._proxy and server.startswith("http:"):
            path, headers = server + path, {**headers, **self._proxy.headers}
        connection = self._connection(server)
        try:
            assert connection.sock is not None
            connection.sock.settimeout(PROGRESS_TIMEOUT_S if is_check else ANSWER_PATIENCE_S + wait_s)
            with (interrupt or Interrupt()).watching(connection.sock):
                try:
                    connection.request(method, path, body, headers)
                except (ConnectionError, ssl.SSLEOFError):
                    # A proxy may refuse a large body and close the connection before all is sent.
                    with contextlib.closing(connection), connection.getresponse() as early:
                        if early.status == 413:
                            return Answer(early.status, early.headers, _read(early, None))
                    raise
                response = connection.getresponse() if is_check else self._response(server, connection)
                answer = Answer(response.status, response.headers, _read(response, sink))
        except BaseException:
            connection.close()
            raise
        with self._lock:
            if response.isclosed() and connection.sock is not None and len(self._idle) < IDLE_CONNECTIONS:
                self._idle.append((server, connection))
                return answer
        connection.close()
        return answer

    def _response(self, server: str, connection: http.client.HTTPConnection) -> http.client.HTTPResponse:
        """Waits for the answer, and beyond the timeout while the node reports that data is on its way."""
        deadline = None
        while True:
            try:
                return connection.getresponse()
            except TimeoutError:
                deadline = deadline or time.monotonic() + 2 * TRANSFER_WAIT_S
                if time.monotonic() >= deadline:
                    raise
                if not self.send(server, "GET", PROGRESS_PATH).json().get("transferring"):
                    raise

    def _connection(self, server: str) -> http.client.HTTPConnection:
        with self._lock:
            for entry in self._idle:
                if entry[0] == server:
                    self._idle.remove(entry)
                    return entry[1]
        scheme, address = server.split("://")
        if self._proxy:
            return self._proxy.connect(address, self._tls if scheme == "https" else None)
        connection = (
            http.client.HTTPSConnection(address, timeout=CONNECT_PATIENCE_S, context=self._tls)
            if scheme == "https"
            else http.client.HTTPConnection(address, timeout=CONNECT_PATIENCE_S)
        )
        try:
            connection.connect()
        except BaseException:
            connection.close()
            raise
        return connection

    def close(self) -> None:
        """Closes the idle connections. A later request opens a new one."""
        with self._lock:
            idle, self._idle = self._idle, []
        for _, connection in idle:
            connection.close()


def encode(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":"), allow_nan=False).encode()


def _chunks(body: bytes) -> Iterator[bytes]:
    for start in range(0, len(body), CHUNK_BYTES):
        yield body[start : start + CHUNK_BYTES]


def _certificates(file: str) -> str:
    text = _text_of(file)
    if "-----BEGIN CERTIFICATE-----" not in text:
        raise ValueError(f"{file} has no certificate in PEM")
    return text.encode("ascii", errors="ignore").decode()


def _read(response: http.client.HTTPResponse, sink: IO[bytes] | None) -> bytes:
    if response.status >= 300:
        return response.read(PROBLEM_BYTES)
    if sink is None:
        return response.read()
    sink.seek(0)
    sink.truncate()
    shutil.copyfileobj(response, sink, CHUNK_BYTES)
    # Reading in parts does not notice a body that is shorter than announced.
    if response.length:
        raise http.client.IncompleteRead(b"", response.length)
    return b""


def _unavailable(failures: dict[str, Exception], proxy: ForwardProxy | None, is_node_down: bool) -> Exception:
    for failure in failures.values():
        if isinstance(failure, Refused) and failure.type == "full":
            return failure
    lines = ["no node has taken the request", *(f"  {server}: {why}" for server, why in failures.items())]
    if any(isinstance(why, ssl.SSLCertVerificationError) for why in failures.values()):
        lines.append("Cluster(ca_file=…) or UNDERSTUDY_CA_FILE names your own certificate authority")
    elif proxy:
        lines.append(f"the requests were sent to the proxy {proxy.address}")
    elif is_node_down:
        lines.append(DOWN)
    elif list(failures) == list(LOCAL_SERVERS) and all(isinstance(why, OSError) for why in failures.values()):
        lines.append(DOWN if machine_has_accounts() else NO_CLUSTER)
    elif is_proxy_in_environment() and all(isinstance(why, OSError) for why in failures.values()):
        lines.append(UNUSED_PROXY)
    return Unavailable("\n".join(lines))
