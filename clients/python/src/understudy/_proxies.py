"""The way through a forward proxy, and what the answers of proxies mean."""

from __future__ import annotations

import base64
import http.client
import os
import ssl
from urllib.parse import unquote_to_bytes, urlsplit

from ._errors import Refused

#: For connecting to the proxy, and through it to a node with TLS.
CONNECT_PATIENCE_S = 5.0
LOCATION_CHARS = 600
UNUSED_PROXY = "http_proxy and https_proxy are ignored; Cluster(proxy=URL) or UNDERSTUDY_PROXY names a proxy"


class ForwardProxy:
    """An HTTP proxy through which all requests go."""

    def __init__(self, text: str) -> None:
        try:
            url = urlsplit(text if "://" in text else f"http://{text}")
            self._host, self._port = url.hostname or "", url.port or http.client.HTTP_PORT
            is_valid = url.scheme == "http" and self._host and not url.path.strip("/")
        except ValueError:
            is_valid = False
        if not is_valid:
            # Without the text, which may have a password.
            raise ValueError("a proxy must be http://HOST:PORT or http://USER:PASSWORD@HOST:PORT")
        self.address = f"http://{url.netloc.rpartition('@')[2]}"
        self.headers: dict[str, str] = {}
        if url.username is not None:
            login = base64.b64encode(unquote_to_bytes(f"{url.username}:{url.password or ''}"))
            self.headers["Proxy-Authorization"] = f"Basic {login.decode()}"

    def connect(self, node: str, tls: ssl.SSLContext | None) -> http.client.HTTPConnection:
        """With TLS, a tunnel to the node. Without, requests must have the whole URL and `headers`."""
        if tls is None:
            connection = http.client.HTTPConnection(self._host, self._port, timeout=CONNECT_PATIENCE_S)
        else:
            connection = http.client.HTTPSConnection(self._host, self._port, timeout=CONNECT_PATIENCE_S, context=tls)
            connection.set_tunnel(node, headers=dict(self.headers))
        try:
            connection.connect()
        except BaseException as error:
            connection.close()
            # http.client has the status only in its text.
            if str(error).startswith("Tunnel connection failed: 407"):
                raise Refused(explanation(407), status=407) from None
            raise
        return connection


def is_proxy_in_environment() -> bool:
    return any(value and name.lower() in ("http_proxy", "https_proxy") for name, value in os.environ.items())


def explanation(status: int, location: str | None = None) -> str:
    """What a status means if a proxy has sent it."""
    if 300 <= status < 400 and location:
        target = location.partition("?")[0].partition("/api/v1/")[0] or location
        text = f"the server redirects to {target[:LOCATION_CHARS]!r}; if that is the cluster, name it in Cluster(URL)"
    elif status == 407:
        text = "the proxy needs a valid user and password: Cluster(proxy='http://USER:PASSWORD@HOST:PORT')"
    elif status == 413:
        text = "the request is too large for a proxy on the way; raise its limit, in nginx client_max_body_size"
    elif status in (500, 502, 503, 504):
        text = "a proxy got no answer from the node"
    else:
        return f"HTTP status {status}"
    return f"{text} (HTTP status {status})"
