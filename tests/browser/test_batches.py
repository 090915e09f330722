"""The list of batches, and the page of one."""

import os
import tempfile
import unittest

from playwright.sync_api import expect
from support import PATIENCE_MS, BrowserTest, send

expect.set_options(timeout=PATIENCE_MS)
QUICK = {"class": "echo", "payload": "done"}
WAITS = {"class": "echo", "delay": "1h"}


def script(text, name, **fields):
    return {"class": "sh", "payload": text, "max_attempts": 1, "labels": {"name": name}, **fields}


class Batches(BrowserTest):
    def setUp(self):
        super().setUp()
        folder = tempfile.TemporaryDirectory(prefix="understudy-batch-")
        self.addCleanup(folder.cleanup)
        self.mark = os.path.join(folder.name, "mended")

    def until_mended(self, error):
        return f"test -e {self.mark} || {{ echo '{error}' >&2; exit 1; }}"

    def mend(self):
        open(self.mark, "w").close()

    def batch(self, name, jobs, **fields):
        return send(self.url, "/jobs/batch", {"name": name, "jobs": jobs, **fields})["batch"]

    def tiles(self, page):
        return "".join(page.eval_on_selector_all("#tiles > *", "tiles => tiles.map(tile => tile.className || '.')"))

    def assert_numbers_are_their_lists(self, page, links):
        read = "links => links.map(link => [link.href, link.textContent.replace(',', '').match(/\\d+/)[0]])"
        numbers = page.eval_on_selector_all(links, read)
        self.assertTrue(numbers)
        for address, number in numbers:
            self.assertIn(f'data-total="{number}"', page.request.get(address).text(), address)

    def test_tiles_change_in_place_and_numbers_stay_those_of_their_lists_after_retries(self):
        full, wrong = (script(self.until_mended(error), "part") for error in ("No space left", "Invalid data"))
        batch = self.batch("encode", [QUICK, full, full, QUICK, wrong, WAITS], final={**QUICK, "labels": {"name": "publish"}})
        page = self.live(self.page(), f"/batches/{batch}")
        self.until(lambda: self.tiles(page) == "gffgf..", page)
        expect(page.locator("#failures tbody tr")).to_have_count(2)
        expect(page.locator("#final")).to_have_text("blocked publish")
        self.mend()
        page.get_by_role("button", name="Retry 2 jobs: No space left").click()
        self.until(lambda: self.tiles(page) == "ggggf..", page)
        self.assert_numbers_are_their_lists(page, "#counts a, #by-node a")
        page.get_by_role("button", name="Retry 1 failed").click()
        expect(page.locator("#note")).to_have_text("1 job retried")
        self.until(lambda: self.tiles(page) == "ggggg..", page)
        expect(page.locator("#progress")).to_contain_text("5 of 7 done")
        self.assertEqual(page.evaluate("window.__mark"), 1)
        page.goto(self.url + "/batches")
        self.assert_numbers_are_their_lists(page, f'[data-batch="{batch}"] .whole a')

    def test_cancelling_asks_first_and_a_cancelled_batch_is_not_done(self):
        for has_script in (True, False):
            batch = self.batch("thumbnails", [QUICK] * 3 + [WAITS] * 497)
            page = self.page(java_script_enabled=has_script)
            self.until(lambda: self.api(f"/batches/{batch}")["counts"]["succeeded"] == 3, page)
            page.goto(f"{self.url}/batches/{batch}")
            page.get_by_role("button", name="Cancel batch").click()
            expect(page.get_by_role("heading", name="Cancel 497 jobs?")).to_be_visible()
            self.assertEqual(self.api(f"/batches/{batch}")["state"], "running")
            page.get_by_role("button", name="Confirm").click()
            expect(page.get_by_text("497 jobs cancelled")).to_be_visible()
            if not has_script:
                page.get_by_role("link", name="Go back").click()
            expect(page.locator("#progress")).to_have_text("3 of 500 succeeded")
            self.assert_numbers_are_their_lists(page, "#counts a")
        page.goto(self.url + "/batches")
        tab = page.locator('#tabs [data-state="cancelled"]')
        tab.click()
        expect(page.locator("[data-batch]")).to_have_count(int(tab.locator("b").text_content()))
        expect(page.locator(f'[data-batch="{batch}"] .whole')).to_have_text("3 of 500 succeeded · 497 cancelled")

    def test_a_small_pipeline_is_a_graph_and_is_retried_as_one(self):
        jobs = [
            script("true", "package", after=["#tests", "#checkout"]),
            script("true", "checkout", ref="checkout"),
            script(self.until_mended("AssertionError"), "tests", ref="tests", after=["#checkout"]),
        ]
        batch = self.batch("release", jobs)
        page = self.live(self.page(), "/batches")
        row = page.locator(f'[data-batch="{batch}"]')
        expect(row).to_have_attribute("data-state", "failed")
        row.get_by_role("link", name="release").click()
        steps = [page.locator("#graph a").filter(has=page.get_by_text(name, exact=True)) for name in ("checkout", "tests", "package")]
        self.assertEqual([step.get_attribute("data-state") for step in steps], ["succeeded", "failed", "skipped"])
        places = [step.locator("text").first.bounding_box()["x"] for step in steps]
        self.assertEqual(places, sorted(set(places)))
        self.mend()
        page.get_by_role("button", name="Retry 1 failed and dependents").click()
        expect(page.locator("#note")).to_have_text("2 jobs retried")
        expect(page.locator('#graph a[data-state="succeeded"]')).to_have_count(3)
        self.assertEqual([step.locator("text").first.bounding_box()["x"] for step in steps], places)

    def test_a_large_batch_has_pages_of_results_and_several_jobs_a_tile(self):
        last = {**WAITS, "labels": {"name": "n" * 200}, "after": ["#gate"]}
        batch = self.batch("large", [{**WAITS, "ref": "gate"}] + [last] * 1_999)
        self.addCleanup(send, self.url, f"/batches/{batch}/cancel", {})
        page = self.page()
        self.assertLess(len(page.goto(f"{self.url}/batches/{batch}").body()), 60_000)
        self.assertEqual((len(self.tiles(page)), page.locator("#graph").count()), (1_000, 0))
        expect(page.locator("#scale")).to_contain_text("2 jobs")
        page.get_by_role("link", name="Next").click()
        expect(page.locator("#results tbody tr").first.locator(".name .of")).to_have_text(["51", "after 1"])
        page.get_by_role("link", name="Last", exact=True).click()
        expect(page.locator("#range")).to_have_text("1,951 to 2,000 of 2,000")


if __name__ == "__main__":
    unittest.main(verbosity=2)
