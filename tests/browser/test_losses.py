"""Pages say soon that they are old. These tests measure that time, so nothing runs beside them."""

import time
import unittest

from playwright.sync_api import expect
from support import PATIENCE_MS, BrowserTest, Cluster, curl

SAID_MS = 3_000  # so soon each page says that it is old


class Losses(BrowserTest):
    """Nodes stop here, so the cluster is not shared."""

    PATHS = ("/", "/jobs", "/cluster", "/schedules", "/schedules/none", "/nodes/master/drain")

    def setUp(self):
        super().setUp()
        self.cluster = Cluster()
        self.addCleanup(self.cluster.end)
        self.url = self.cluster.url

    def pages(self):
        job = self.job(**{"class": "echo", "payload": "x"})["id"]
        context = self.context()
        pages = [self.live(context.new_page(), path) for path in [*self.PATHS, f"/jobs/{job}"]]
        for page in pages:
            page.evaluate("""() => {
                const note = () => { window.__said ??= document.querySelector("[role=alert]") ? Date.now() : undefined; };
                new MutationObserver(note).observe(document.getElementById("alert"), { childList: true });
            }""")
        return pages

    def said(self, pages, text, since):
        for page in pages:
            expect(page.get_by_role("alert")).to_contain_text(text, timeout=PATIENCE_MS)
            self.assertEqual(page.evaluate("document.body.dataset.old"), "true", "old figures are faint")
            self.assertLess(page.evaluate("window.__said") - since * 1000, SAID_MS, page.url)

    def test_each_page_says_soon_that_its_node_is_silent_and_leads_to_another(self):
        self.url = self.cluster.nodes[1]["url"]
        pages = self.pages()
        since = time.time()
        self.assertEqual(curl(self.url + "/stop"), "True")
        self.said(pages, "No answer from", since)
        other = pages[0].get_by_role("alert").get_by_role("link").first
        address = other.get_attribute("href")
        other.click()
        expect(pages[0].locator("#conn")).to_have_text("live", timeout=PATIENCE_MS)
        self.assertTrue(pages[0].url.startswith(address))
        # The stopped node itself answers a browser with a page, and comes back by its button.
        pages[1].goto(self.url + "/cluster")
        expect(pages[1].locator("h1")).to_contain_text("stopped")
        pages[1].get_by_role("button", name="Resume it").click()
        expect(pages[1].locator("h1")).to_have_text("False")
        expect(pages[2].get_by_role("alert")).to_have_count(0, timeout=PATIENCE_MS)

    def test_each_page_says_soon_that_the_majority_is_lost(self):
        self.url = self.cluster.nodes[0]["url"]
        pages = self.pages()
        since = time.time()
        for node in self.cluster.nodes[1:]:
            self.assertEqual(curl(node["url"] + "/stop"), "True")
        self.said(pages, "No majority", since)


if __name__ == "__main__":
    unittest.main(verbosity=2)
