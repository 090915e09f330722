"""An index with a password and one wheel, lab_rates 2.0. It ends when the folder in its argument is removed."""

import base64
import io
import sys
import zipfile
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

WHEEL = "lab_rates-2.0-py3-none-any.whl"
LOGIN = "Basic " + base64.b64encode(b"ann:s3cret").decode()
FILES = {
    "lab_rates.py": "RATE = 2\n",
    "lab_rates-2.0.dist-info/METADATA": "Metadata-Version: 2.1\nName: lab_rates\nVersion: 2.0\n",
    "lab_rates-2.0.dist-info/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
    "lab_rates-2.0.dist-info/RECORD": "",
}


def wheel() -> bytes:
    made = io.BytesIO()
    with zipfile.ZipFile(made, "w") as archive:
        for name, text in FILES.items():
            archive.writestr(name, text)
    return made.getvalue()


PAGES = {"/simple/lab-rates/": f'<a href="/{WHEEL}">{WHEEL}</a>'.encode(), f"/{WHEEL}": wheel()}


class Index(BaseHTTPRequestHandler):
    def do_HEAD(self) -> None:
        self.send_head()

    def do_GET(self) -> None:
        self.wfile.write(self.send_head())

    def send_head(self) -> bytes:
        is_known = self.headers["Authorization"] == LOGIN
        body = PAGES.get(self.path, b"") if is_known else b""
        self.send_response(200 if body else 404 if is_known else 401)
        self.send_header("Content-Type", "text/html")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        return body


server = ThreadingHTTPServer(("", 8000), Index)
server.timeout = 1
print("ready", flush=True)
while Path(sys.argv[1]).is_dir():
    server.handle_request()
