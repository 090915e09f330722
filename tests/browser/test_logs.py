"""The search in log lines: what is read stays, context opens in place, and a log store that hangs is named."""

import os
import signal
import unittest
from pathlib import Path

from playwright.sync_api import expect
from support import PATIENCE_MS, BrowserTest, send

PLACES = "lines => lines.map(line => [line.id, line.getBoundingClientRect().top])"


class Logs(BrowserTest):
    def logged(self, page, count):
        """Runs jobs, and gives their ids when the log store has the end of the last one."""
        batch = send(self.url, "/jobs/batch", {"jobs": [{"class": "echo"}] * count})["batch"]
        self.api(f"/batches/{batch}?wait=20s")
        ids = [job["id"] for job in self.api(f"/jobs?batch={batch}&limit=500")["items"]]
        self.until(lambda: self.api(f"/logs?job={ids[0]}&q=event:finished")["items"], page)
        return ids

    def log_store(self):
        """The process id of the log store among the children of this file's `up`."""
        tasks = Path(f"/proc/{self.cluster.process.pid}/task")
        children = [child for task in tasks.iterdir() for child in (task / "children").read_text().split()]
        return next(int(child) for child in children if b"logdb" in Path(f"/proc/{child}/cmdline").read_bytes().split(b"\0"))

    def test_the_lines_that_are_read_stay_while_more_than_a_page_arrives(self):
        page = self.page()
        self.logged(page, 40)
        self.live(page, "/logs")
        page.evaluate("scrollTo(0, 900)")
        lines = page.locator("#log li")
        before = lines.evaluate_all(PLACES)
        self.logged(page, 40)
        news = page.get_by_role("button", name="100 new lines: show")
        expect(news).to_be_in_viewport(timeout=PATIENCE_MS)
        self.assertEqual(lines.evaluate_all(PLACES), before)
        news.click()
        expect(page.locator("#" + before[0][0])).to_have_count(0, timeout=PATIENCE_MS)

    def test_context_opens_in_place_and_its_line_is_on_the_screen(self):
        page = self.page()
        self.logged(page, 80)
        self.live(page, "/logs?q=event:finished")
        line = page.locator("#" + page.locator("#log li").nth(40).get_attribute("id"))
        line.evaluate("line => line.scrollIntoView({ block: 'center' })")
        top, address = line.bounding_box()["y"], line.get_by_role("link", name="context").get_attribute("href")
        line.get_by_role("link", name="context").click()
        expect(line).to_have_attribute("aria-current", "true")
        self.until(lambda: abs(line.bounding_box()["y"] - top) < 2, page)
        self.assertGreater(page.locator("#log li").count(), 50, "the other lines of the search are still there")
        page.get_by_role("link", name="20 more lines of context").click()
        page.wait_for_url("**near=15*")
        expect(line).to_be_in_viewport()
        page.get_by_role("link", name="close context").click()
        page.wait_for_url("**near=0*")
        expect(page.locator("#log .near")).to_have_count(0)
        # Without a script, and by an address that has no anchor.
        page = self.page(java_script_enabled=False)
        for path in (address, "/logs?around=" + address.rsplit("#n")[1]):
            page.goto(self.url + path)
            expect(page.locator("#log [aria-current]")).to_be_in_viewport()

    def test_a_search_is_marked_counted_and_shown_among_other_lines(self):
        page = self.page()
        job = self.logged(page, 1)[0]
        self.live(page, "/logs")
        page.get_by_label("Search", exact=True).fill(f'job:{job} "received PAYLOAD" source:cluster')
        page.get_by_role("button", name="Search").click()
        expect(page.locator("#log li")).to_contain_text([f"Received payload: {job}"])
        expect(page.locator("#log mark")).to_have_text("Received payload")
        expect(page.locator("#levels b")).to_have_text(["1", "0", "0"])
        page.locator("#histogram svg a").click()
        expect(page.locator(".chip")).to_be_visible()
        expect(page.locator("#log li")).to_have_count(1)
        page.get_by_role("link", name="context").click()
        expect(page.locator("#log .near").first).to_be_visible()
        page.goto(self.url + "/logs?q=%22open")
        expect(page.locator("main .error")).to_contain_text("there is no end of the quote")

    def test_a_frozen_log_store_is_named_and_the_nodes_are_searched(self):
        page = self.page()
        self.logged(page, 1)
        self.live(page, "/logs")
        store = self.log_store()
        os.kill(store, signal.SIGSTOP)
        try:
            expect(page.locator("#merged")).to_contain_text("The log store has not answered within 2 s.", timeout=PATIENCE_MS)
            job = self.job(**{"class": "echo"})["id"]
            expect(page.locator("#log")).to_contain_text(f"Sent result: {job} for leader", timeout=PATIENCE_MS)
        finally:
            os.kill(store, signal.SIGCONT)
        expect(page.locator("#histogram .chart")).to_be_visible(timeout=PATIENCE_MS)


if __name__ == "__main__":
    unittest.main(verbosity=2)
