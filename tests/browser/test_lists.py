"""A batch in the list of batches."""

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


if __name__ == "__main__":
    unittest.main(verbosity=2)
