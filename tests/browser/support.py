"""A real Chromium, and clusters of their own that `understudy up` starts.

Every page is watched: a request to another host, an error on the console or an uncaught exception fails the test that saw it.
"""

import atexit
import functools
import json
import os
import random
import subprocess
import tempfile
import unittest
import urllib.error
import urllib.request
from urllib.parse import urlsplit

from playwright.sync_api import expect, sync_playwright

PROGRAM = os.environ["UNDERSTUDY_BIN"]
CHROMIUM = os.environ["CHROMIUM"]
PICTURES = os.environ.get("PICTURES")  # a folder for screenshots to be looked at
PATIENCE_MS = 30_000
EVIL = '"><img src=x onerror="window.__x=1"><script>window.__x=1</script>'


class Cluster:
    """A master, workers, the pages and the log store, until `end`."""

    def __init__(self, *flags, workers=2):
        for _ in range(5):
            self.folder = tempfile.TemporaryDirectory(prefix="understudy-browser-")
            port = random.randrange(20_000, 30_000, 100)
            words = [PROGRAM, "--json", "up", "--workers", str(workers), "--dir", self.folder.name, "--port", str(port), *flags]
            self.process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True)
            line = self.process.stdout.readline()
            if line:
                self.told = json.loads(line)
                self.url = self.told["url"]
                self.nodes = self.told["nodes"]
                return
            self.process.wait()
        raise RuntimeError("understudy up does not come up")

    def end(self):
        self.process.terminate()
        self.process.wait(timeout=30)
        self.process.stdout.close()
        self.folder.cleanup()


@functools.cache
def cluster():
    """The cluster that most tests share."""
    shared = Cluster()
    atexit.register(shared.end)
    return shared


@functools.cache
def browser():
    playwright = sync_playwright().start()
    opened = playwright.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
    atexit.register(playwright.stop)
    atexit.register(opened.close)
    return opened


def store_of(url):
    host, port = url.rsplit(":", 1)
    return f"{host}:{int(port) + 2}"


def curl(url, data=None, headers=None):
    headers = headers or ({"content-type": "text/plain"} if data else {})
    request = urllib.request.Request(url, data, headers)
    try:
        with urllib.request.urlopen(request, timeout=90) as answer:
            return answer.read().decode()
    except urllib.error.HTTPError as refusal:
        refusal.msg = refusal.read().decode()
        raise


def send(url, path, body):
    """Calls the API with a JSON body."""
    headers = {"content-type": "application/json"}
    return json.loads(curl(f"{url}/api/v1{path}", json.dumps(body).encode(), headers))


def read(url, path):
    return json.loads(curl(f"{url}/api/v1{path}"))


class BrowserTest(unittest.TestCase):
    def setUp(self):
        self.faults = []
        self.cluster = cluster()
        self.url = self.cluster.url

    def context(self, **options):
        context = browser().new_context(**options)
        context.set_default_timeout(PATIENCE_MS)
        self.addCleanup(context.close)
        return context

    def page(self, **options):
        """A fresh browser's page that notes every fault."""
        return self.watched(self.context(**options).new_page())

    def watched(self, page):
        own = urlsplit(self.url).netloc
        page.on("request", lambda r: urlsplit(r.url).netloc == own or self.faults.append(f"asked {r.url}"))
        page.on("console", lambda m: m.type == "error" and self.faults.append(f"console: {m.text}"))
        page.on("pageerror", lambda error: self.faults.append(f"exception: {error}"))
        self.addCleanup(lambda: self.assertEqual(self.faults, []))
        return page

    def refused(self, status):
        """Browsers report each refusal on the console. This one was meant."""
        fault = next(fault for fault in self.faults if f"status of {status}" in fault)
        self.faults.remove(fault)

    def live(self, page, path="/"):
        """Opens a page and waits until it follows the cluster. A mark shows later that it was never loaded anew."""
        page.goto(self.url + path)
        expect(page.locator("#conn")).to_have_text("live", timeout=PATIENCE_MS)
        page.evaluate("window.__mark = 1")
        return page

    def home(self, **options):
        return self.live(self.page(**options))

    def submit(self, page, kind, payload):
        """Submits by hand and gives the row of the new job."""
        before = set(self.ids(page))
        page.fill("#class", kind)
        page.fill("#payload", payload)
        page.get_by_role("button", name="Submit job").click()
        return self.new_row(page, before)

    def new_row(self, page, before):
        expect(page.locator("#told")).to_contain_text("is accepted", timeout=PATIENCE_MS)
        new = [job for job in self.ids(page) if job not in before]
        self.assertEqual(len(new), 1, "one job, one row")
        return page.locator(f'[data-job-id="{new[0]}"]')

    def job(self, wait="20s", **fields):
        """Submits over HTTP and gives the job when it has ended, or when the wait is over."""
        return send(self.url, f"/jobs?wait={wait}", fields)

    def api(self, path):
        return read(self.url, path)

    def until(self, holds, page):
        for _ in range(PATIENCE_MS // 50):
            if holds():
                return
            page.wait_for_timeout(50)
        self.fail("it never came to that")

    def beats(self, page, count):
        """Waits until the page has heard so often from its node, which is once a second if nothing changes."""
        page.evaluate("""count => new Promise((done) => {
            const { port } = new SharedWorker("/assets/live.js", "understudy");
            // The first message repeats the last beat.
            port.onmessage = ({ data }) => { if (data.beat && count-- === 0) { port.postMessage("closed"); done(); } };
        })""", count)

    def ids(self, page):
        # A click returns when the next page begins to arrive, and its table may be half read.
        page.wait_for_load_state("domcontentloaded")
        return page.eval_on_selector_all("#jobs [data-job-id]", "rows => rows.map(row => row.dataset.jobId)")

    def succeeded(self, row, result):
        expect(row).to_have_attribute("data-state", "succeeded", timeout=PATIENCE_MS)
        expect(row).to_contain_text(result)
