"""A batch in the list of batches, and the order of lines in the log store."""

import json
import re
import unittest

from playwright.sync_api import expect
from support import PATIENCE_MS, BrowserTest, send


class Lists(BrowserTest):
    def test_a_batch_tells_how_far_it_is_and_is_retried_as_one(self):
        jobs = [{"class": "sh", "payload": f"exit {code}", "max_attempts": 1} for code in (0, 0, 3)]
        last = {"class": "echo", "payload": "the last one"}
        batch = send(self.url, "/jobs/batch", {"name": "nightly import", "jobs": jobs, "final": last})["batch"]
        page = self.live(self.page(), "/batches")
        row = page.locator(f'[data-batch="{batch}"]')
        expect(row).to_have_attribute("data-state", "failed", timeout=PATIENCE_MS)
        expect(row).to_contain_text("3 of 4 succeeded · 1 failed")
        row.get_by_role("link", name="nightly import").click()
        page.get_by_role("button", name="Retry").first.click()
        self.until(lambda: self.api(f"/batches/{batch}")["round"] == 2, page)
        self.api(f"/batches/{batch}?wait=30s")
        page.reload()
        page.locator("main a[href*='state=failed']").first.click()
        expect(page.locator("#jobs [data-job-id]").first).to_contain_text("exit 3")

    def test_a_line_that_reaches_the_log_store_late_stands_where_it_happened(self):
        host, port = self.url.rsplit(":", 1)
        # Not a watched page: those may ask only client-web.
        page = self.context().new_page()
        page.goto(f"{host}:{int(port) + 2}/logging")
        expect(page.locator("#conn")).to_have_text("live", timeout=PATIENCE_MS)
        # The client learns the id only from the answer, so its first lines come after those of the nodes.
        job = send(self.url, "/jobs?wait=30s", {"class": "sleep", "payload": "2s"})["id"]
        lines = page.locator("#log li", has_text=job)
        expect(lines).to_have_count(9, timeout=PATIENCE_MS)
        expect(lines.first).to_contain_text(f"Container 0: Created payload: {job}")
        numbers = lines.evaluate_all("all => all.map(line => Number(line.dataset.seq))")
        self.assertGreater(numbers[0], numbers[2], "it has arrived late")
        live = lines.all_text_contents()
        page.reload()
        expect(lines).to_have_text(live)

    def test_late_lines_of_a_client_stand_before_those_of_the_same_millisecond(self):
        host, port = self.url.rsplit(":", 1)
        steps = [("accepted", "Received payload: J1"), ("dispatched", "other J2"), ("accepted", "Created payload: J1"), ("forwarded", "Sent payload: J1")]
        records = [{"n": n, "time": "2099-01-01T00:00:00.000Z", "event": event, "message": text, "job": text[-2:]} for n, (event, text) in enumerate(steps)]
        page = self.context().new_page()

        def follow(route):
            head = {"incarnation": page.get_attribute("#log", "data-incarnation")}
            route.fulfill(body="".join(json.dumps(line) + "\n" for line in [head, *records]))

        page.route(re.compile("follow=1"), follow, times=1)
        page.goto(f"{host}:{int(port) + 2}/logging")
        expect(page.locator("#log li", has_text="2099-")).to_contain_text(["Created", "Sent", "Received", "other"], timeout=PATIENCE_MS)


if __name__ == "__main__":
    unittest.main(verbosity=2)
