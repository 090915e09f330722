"""The page of one job."""

import base64
import os
import re
import tempfile
import unittest

from playwright.sync_api import expect
from support import EVIL, PATIENCE_MS, BrowserTest, curl, send

expect.set_options(timeout=PATIENCE_MS)
LINES = "#output li[id] > span"


class JobPage(BrowserTest):
    def setUp(self):
        super().setUp()
        folder = tempfile.TemporaryDirectory(prefix="understudy-steps-")
        self.addCleanup(folder.cleanup)
        self.folder = folder.name

    def script(self, text, wait="0s", **fields):
        """Submits a script in which `after NAME` waits until the test calls `go`."""
        after = f"after() {{ while [ -d {self.folder} ] && [ ! -e {self.folder}/$1 ]; do sleep 0.05; done; }}\n"
        return self.job(wait=wait, **{"class": "sh", "payload": after + text, "max_attempts": 1, **fields})["id"]

    def go(self, name):
        open(os.path.join(self.folder, name), "w").close()

    def test_both_streams_come_in_their_order_and_a_failure_moves_nothing(self):
        job = self.script("echo ::progress 0.4 frame 4; echo one >&2; after 1; echo two; after 2; echo 'ValueError: three' >&2; exit 3")
        page = self.live(self.page(), f"/jobs/{job}")
        expect(page.locator("#progress")).to_contain_text("frame 4")
        expect(page.locator(LINES)).to_have_text(["one"])
        self.go("1")
        expect(page.locator(LINES)).to_have_text(["one", "two"])
        before = page.locator("#output").bounding_box()["y"]
        self.go("2")
        expect(page.locator("#failure")).to_contain_text("Exit code 3")
        expect(page.locator("#failure")).to_contain_text("ValueError: three")
        expect(page.locator(LINES)).to_have_text(["one", "two", "ValueError: three"])
        expect(page.locator("#output .err > span")).to_have_text(["one", "ValueError: three"])
        self.assertEqual(page.locator("#output").bounding_box()["y"], before)
        page.get_by_role("link", name="Line 3").click()
        expect(page.locator("#L3")).to_have_attribute("aria-current", "true")
        page.locator("#output").focus()
        for key in ("Enter", "ArrowDown", "Enter"):
            page.keyboard.press(key)
        expect(page.locator("#L2")).to_have_attribute("aria-current", "true")
        self.assertEqual(page.evaluate("window.__mark"), 1)

    def test_output_follows_its_end_until_the_reader_scrolls_up(self):
        job = self.script("seq 1 1000; after 1; seq 1001 2000; after 2; seq 2001 2100; after 3")
        page = self.live(self.page(viewport={"width": 1280, "height": 1200}), f"/jobs/{job}")
        expect(page.locator("#L1000")).to_be_in_viewport()
        self.go("1")
        expect(page.locator("#L2000")).to_be_in_viewport()
        page.locator("#L1900").scroll_into_view_if_needed()
        expect(page.locator("#follow")).not_to_be_checked()
        before = page.locator("#L1900").bounding_box()
        self.go("2")
        expect(page.locator("#output-about")).to_contain_text("2,100 lines")
        self.assertEqual(page.locator("#L1900").bounding_box(), before)
        page.get_by_label("Follow").check()
        expect(page.locator("#L2100")).to_be_in_viewport()

    def test_a_line_of_a_long_output_is_found_and_linked_without_a_script(self):
        job = self.script("seq 1 20000 | sed 's/^\\(7000\\|13000\\)$/& Connection refused/'", wait="20s")
        page = self.page(java_script_enabled=False)
        self.assertLess(len(page.goto(f"{self.url}/jobs/{job}").body()), 60_000)
        expect(page.locator("#L7000")).to_have_count(0)
        page.get_by_label("Find in output").fill("connection REFUSED")
        page.keyboard.press("Enter")
        expect(page.locator("#matches")).to_contain_text("1 of 2")
        expect(page.locator("#L7000 mark")).to_be_in_viewport()
        page.get_by_role("link", name="next", exact=True).click()
        expect(page.locator("#L13000 mark")).to_be_in_viewport()
        page.locator("#L13001 > a").click()
        other = self.page()
        other.goto(page.url)
        expect(other.locator("#L13001")).to_be_in_viewport()
        expect(other.locator("#output [aria-current] > span")).to_have_text("13001")

    def test_earlier_attempts_are_chosen_and_a_lost_one_says_why(self):
        text = "echo attempt $UNDERSTUDY_ATTEMPT; case $UNDERSTUDY_ATTEMPT in 1) exit 1;; 2) after 1;; esac"
        job = self.script(text, max_attempts=3, retry={"base": "10ms"})
        page = self.live(self.page(), f"/jobs/{job}")
        expect(page.locator(LINES)).to_have_text(["attempt 2"])
        page.get_by_label("Attempt", exact=True).select_option("1")
        expect(page.locator(LINES)).to_have_text(["attempt 1"])
        name = self.api(f"/jobs/{job}")["attempts"][1]["node"]
        url = next(node["url"] for node in self.cluster.nodes if node["name"] == name)
        self.assertEqual(curl(url + "/stop"), "True")
        try:
            expect(page.locator("#state")).to_have_text("succeeded")
            expect(page.locator('#attempts [data-attempt="2"]')).to_contain_text(f"{name} stopped answering")
            page.locator('#attempts [data-attempt="2"]').get_by_role("link").click()
            expect(page.locator("#no-output")).to_contain_text(f"only {name} can have it")
        finally:
            self.assertEqual(curl(url + "/stop"), "False")
            self.until(lambda: self.api(f"/nodes/{name}")["alive"], page)

    def test_a_finished_job_is_not_loaded_again_while_others_run_but_shows_its_retry(self):
        job = self.script("exit 1", wait="20s")
        page = self.live(self.page(), f"/jobs/{job}")
        loads = []
        page.on("request", lambda request: request.url == page.url and loads.append(request))
        for _ in range(2):
            with page.expect_response(re.compile("/retries")):
                send(self.url, "/jobs/batch", {"jobs": [{"class": "sleep", "payload": "0.1"}] * 30})
        self.assertEqual(loads, [])
        new = send(self.url, f"/jobs/{job}/retry", {})["id"]
        expect(page.locator("#retries")).to_have_text(new)
        expect(page.get_by_role("button", name="Retry again")).to_be_visible()
        self.assertEqual(len(loads), 1)

    def test_a_job_shows_what_it_waits_for_and_is_retried_with_what_follows(self):
        first = self.script(f"after 1; test -e {self.folder}/mended", labels={"name": "export"})
        second = self.script("true", labels={"name": "invoices"}, after=[first])
        page = self.live(self.page(), f"/jobs/{second}")
        expect(page.locator("#after li")).to_have_text("running export")
        page.get_by_role("link", name="export").click()
        expect(page.locator("#dependents li")).to_have_text("blocked invoices")
        self.go("1")
        expect(page.locator("#dependents li")).to_have_text("did not start invoices")
        self.go("mended")
        page.get_by_role("button", name="Retry with dependents").click()
        expect(page.locator("#dependents li")).to_have_text("succeeded invoices")

    def test_cancelling_asks_first_and_keeps_the_output(self):
        for has_script in (True, False):
            job = self.script("echo begun; after 1")
            page = self.page(java_script_enabled=has_script)
            self.until(lambda: curl(f"{self.url}/api/v1/jobs/{job}/output"), page)
            page.goto(f"{self.url}/jobs/{job}")
            page.get_by_role("button", name="Cancel job").click()
            confirm = page.get_by_role("button", name="Confirm")
            expect(confirm).to_be_visible()
            self.assertEqual(self.api(f"/jobs/{job}")["state"], "running")
            confirm.click()
            expect(page.locator("#state")).to_have_text("cancelled")
            expect(page.locator(LINES)).to_have_text(["begun"])

    def test_files_and_output_are_never_a_page_or_a_picture(self):
        html = f"<!doctype html>{EVIL}"
        svg = '<svg xmlns="http://www.w3.org/2000/svg"><script>window.__x=1</script></svg>'
        files = {name: base64.b64encode(text.encode()).decode() for name, text in {"in/a b#1.html": html, "logo.svg": svg}.items()}
        text = "cp in/*.html report.html; cp logo.svg chart.svg; cat report.html; cat logo.svg >&2"
        job = self.script(text, wait="20s", files=files, outputs=["report.html", "chart.svg"])
        page = self.page()
        page.goto(f"{self.url}/jobs/{job}")
        links = page.eval_on_selector_all("#inputs a, #files a, a[download]", "links => links.map(link => link.href)")
        self.assertEqual(len(links), 7)
        for link in links:
            answer = page.goto(link)
            self.assertEqual((answer.headers["content-type"], answer.headers["x-content-type-options"]), ("text/plain; charset=utf-8", "nosniff"))
            self.assertIsNone(page.evaluate("window.__x ?? null"))
            self.assertTrue(answer.text() in (html, svg) or link.endswith("/payload"), link)


if __name__ == "__main__":
    unittest.main(verbosity=2)
