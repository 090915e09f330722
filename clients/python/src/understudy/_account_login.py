"""Login by the Unix account, at the socket of a node with accounts on this machine."""

from __future__ import annotations

import json
import socket
import time
from collections.abc import Sequence

LOGIN_SOCKET = "/run/understudy/login"
#: How long a node that restarts is waited for.
LOGIN_TIMEOUT_S = 30.0
RETRY_PAUSE_S = 0.1
ANSWER_BYTES = 1 << 20
#: A token is valid for an hour. Some requests cannot be repeated after a refusal, so it is replaced long before.
RENEW_AFTER_S = 1800.0


class NotLoggedIn(Exception):
    """Says why the account has no token."""


class AccountLogin:
    """The servers of this machine's cluster, its authority in PEM, and a token that is replaced when needed."""

    def __init__(self, asked: Sequence[str]) -> None:
        """Raises `FileNotFoundError` on a machine without accounts. The token goes only to the login's servers."""
        self._ask(LOGIN_TIMEOUT_S)
        if not set(asked) <= set(self.servers):
            raise NotLoggedIn(f"its token goes only to {', '.join(self.servers)}")

    def token(self) -> str:
        if time.time() - self._received_at >= RENEW_AFTER_S:
            self.renew(0)
        return self._token

    def renew(self, timeout_s: float = LOGIN_TIMEOUT_S) -> bool:
        """Returns false, and keeps the token, if the node gives no other."""
        try:
            self._ask(timeout_s)
        except (NotLoggedIn, FileNotFoundError):
            return False
        return True

    def _ask(self, timeout_s: float) -> None:
        deadline = time.monotonic() + timeout_s
        while True:
            try:
                answer = json.loads(_read_answer())
                break
            except FileNotFoundError:
                raise
            except (OSError, ValueError) as error:
                if time.monotonic() >= deadline or not isinstance(error, (ConnectionError, ValueError)):
                    raise NotLoggedIn(f"the node does not answer at {LOGIN_SOCKET}: {error}") from None
            time.sleep(RETRY_PAUSE_S)
        if "login" not in answer:
            raise NotLoggedIn(answer.get("refused"))
        login = answer["login"]
        self.servers: list[str] = login["servers"]
        self.authority: str | None = login["authority"]
        self._token: str = login["token"]
        self._received_at = time.time()


def _read_answer() -> bytes:
    if not hasattr(socket, "AF_UNIX"):
        raise FileNotFoundError(LOGIN_SOCKET)
    with socket.socket(socket.AF_UNIX) as node:
        node.settimeout(LOGIN_TIMEOUT_S)
        node.connect(LOGIN_SOCKET)
        with node.makefile("rb") as answer:
            return answer.read(ANSWER_BYTES)
