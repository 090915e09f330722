"""Three machines from `init` and `join`, and the loss of the first one, which has the log store."""

import os
import random
import re
import signal
import subprocess
import tempfile
import unittest
from pathlib import Path

from playwright.sync_api import expect
from support import PATIENCE_MS, PICTURES, PROGRAM, BrowserTest

NAMES = ["alpha", "beta", "gamma"]
PORT_FLAGS = ["--broker-port", "--link-port", "--pub-port", "--clients-port", "--workers-port"]


class Machines(BrowserTest):
    def setUp(self):
        self.faults = []
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="understudy-browser-")))
        first_port = random.randrange(30_000, 32_000, 30)
        self.ports = {name: first_port + 10 * at for at, name in enumerate(NAMES)}
        self.nodes = {}
        self.url = f"https://127.0.0.1:{self.ports['beta']}"

    def environment(self, name):
        """Each machine has its own home, and so its own login."""
        return {"PATH": os.environ["PATH"], "HOME": str(self.folder / f"home-{name}")}

    def start(self, name, *words):
        port = self.ports[name]
        words = [PROGRAM, *words, "--name", name, "--dir", self.folder / name, "--listen", f"127.0.0.1:{port}", "--slots", "2"]
        for offset, flag in enumerate(PORT_FLAGS, 1):
            words += [flag, str(port + offset)]
        output = self.enterContext(open(self.folder / f"{name}.log", "w"))
        node = subprocess.Popen(words, env=self.environment(name), stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        self.addCleanup(node.wait)
        self.addCleanup(node.kill)
        self.nodes[name] = node

    def command(self, name, *words, check=True):
        words = ["--server", f"https://127.0.0.1:{self.ports[name]}", *words]
        access = {"UNDERSTUDY_TOKEN_FILE": self.folder / "alpha/token", "UNDERSTUDY_CA_FILE": self.folder / "alpha/ca.pem"}
        done = subprocess.run([PROGRAM, *words], env=self.environment(name) | access, capture_output=True, text=True, timeout=60)
        self.assertTrue(done.returncode == 0 or not check, done)
        return done

    def picture(self, page, name):
        if PICTURES:
            page.screenshot(path=f"{PICTURES}/machines-{name}.png", full_page=True)

    def lines_of(self, page, node, text):
        return page.locator("#log li").filter(has=page.get_by_text(node, exact=True)).filter(has_text=text)

    def test_the_logs_have_the_lines_of_all_nodes_that_answer_before_and_after_the_first_is_powered_off(self):
        page = self.page(ignore_https_errors=True)
        self.start("alpha", "init")
        self.until(lambda: "Ctrl-C" in (self.folder / "alpha.log").read_text(), page)
        for name in NAMES[1:]:
            invitation = re.search(r" join \S+ (\S+)", self.command("alpha", "invite").stdout)[1]
            self.start(name, "join", f"127.0.0.1:{self.ports['alpha']}", invitation)
        self.until(lambda: "3 of 3 voters" in self.command("alpha", "status", check=False).stdout, page)
        self.command("gamma", "people", "add", "ben")
        job = self.command("beta", "submit", "--node", "gamma", "sh", "true").stdout.strip()
        self.command("beta", "wait", job)

        page.goto(self.url + "/login")
        page.get_by_label("Token").fill((self.folder / "alpha/token").read_text().strip())
        page.keyboard.press("Enter")
        expect(page.locator("#slots .big .soft")).to_have_text("of 6 on 3 nodes", timeout=PATIENCE_MS)
        self.picture(page, "overview")
        page.goto(self.url + "/cluster")
        expect(page.locator(".loss")).to_contain_text(["4 of 6 slots remain"] * 3, timeout=PATIENCE_MS)
        page.goto(self.url + "/jobs/new")
        page.get_by_text("Example: a Python program").click()
        page.get_by_role("button", name="Generate payload").click()
        self.picture(page, "form")

        self.live(page, f"/logs?q={job}")
        steps = [("beta", "Created payload"), ("alpha", "Received result"), ("gamma", "for leader")]
        for node, text in steps:
            expect(self.lines_of(page, node, text)).to_have_count(1, timeout=PATIENCE_MS)
        expect(page.locator("#histogram .chart")).to_be_visible(timeout=PATIENCE_MS)
        expect(page.locator("main .error, main .notice")).to_have_count(0)
        self.assertEqual(self.faults, [])
        self.picture(page, "logs-before")

        # Like a machine without power, it closes no connection.
        self.nodes["alpha"].send_signal(signal.SIGSTOP)
        expect(page.locator("#merged")).to_contain_text("older lines are missing", timeout=PATIENCE_MS)
        expect(page.locator("#unanswered b")).to_have_text("alpha")
        # The steps of the leader are facts, which every replica has.
        for node, text in steps:
            expect(self.lines_of(page, node, text)).to_have_count(1)
        self.picture(page, "logs-after")
        # The open page may have asked the store for news, and the browser reports that refusal.
        self.faults[:] = [fault for fault in self.faults if not re.search("status of (404|503)", fault)]
        audit = self.command("beta", "logs", "event:audit")
        self.assertRegex(audit.stdout, "gamma .*people/ben")
        self.assertRegex(audit.stderr, "(?s)older lines are missing.*no answer from alpha")


if __name__ == "__main__":
    unittest.main(verbosity=2)
