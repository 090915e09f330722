"""Every page for everybody: axe in light and dark, a phone's width, the keyboard alone, no script, hostile text, a slow line.

The pages are listed in `sample.py`. With PICTURES=DIR their screenshots are kept.
"""

import functools
import os
import re
import unittest

import sample
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect
from support import PATIENCE_MS, PICTURES, BrowserTest, Cluster, browser, cluster, curl, store_of

RULES = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa"]
PAGE_BYTES = 100_000
SIZES = [(1440, 900), (1024, 768), (390, 844), (360, 740)]
TAB_STOPS = 6


@functools.cache
def pages():
    url = cluster().url
    paths = sample.in_use(url)
    if PICTURES:
        keep_pictures(url, paths)
    return {**paths, **sample.at_its_worst(url)}


def keep_pictures(url, paths):
    os.makedirs(PICTURES, exist_ok=True)
    page = browser().new_page()
    for name, path in paths.items():
        page.goto("about:blank")
        page.goto(url + path)
        expect(page.locator("#conn")).to_have_text("live", timeout=PATIENCE_MS)
        for width, height in SIZES:
            page.set_viewport_size({"width": width, "height": height})
            for scheme in ["light", "dark"]:
                page.emulate_media(color_scheme=scheme)
                page.screenshot(path=f"{PICTURES}/{name}-{scheme}-{width}.png", full_page=True)
    page.close()


class Walk(BrowserTest):
    def walk(self, check, **options):
        """Opens each page in one tab, and checks it."""
        page = self.page(**options)
        for name, path in pages().items():
            with self.subTest(page=name):
                page.goto("about:blank")
                page.goto(self.url + path)
                if name == "missing":
                    self.refused(404)
                check(page, name)

    def checked(self, page, rules=RULES):
        found = Axe().run(page, options={"runOnly": rules, "resultTypes": ["violations"]}).response["violations"]
        self.assertEqual([(one["id"], [node["html"][:200] for node in one["nodes"]][:5]) for one in found], [])

    def test_axe_finds_nothing_on_any_page_in_light_and_dark(self):
        def check(page, name):
            expect(page.locator("#conn")).to_have_text("live", timeout=PATIENCE_MS)
            if name != "jobs-sheet":
                # The page must not change while axe looks at it.
                page.locator("#pause").click()
            page.emulate_media(color_scheme="light")
            self.checked(page)
            page.emulate_media(color_scheme="dark")
            self.checked(page, ["color-contrast", "link-in-text-block"])
            if name == "cluster":
                page.get_by_role("button", name=re.compile("^Stop ")).first.click()
                expect(page.get_by_role("button", name="Go back")).to_be_focused()
                self.checked(page)

        self.walk(check, viewport={"width": 1280, "height": 900})

    def test_axe_finds_nothing_on_the_pages_of_a_container_that_is_stopped_or_closed(self):
        page = self.page()
        page.goto(self.url + "/nowhere")
        self.refused(404)
        expect(page.get_by_role("link", name="Go to the jobs")).to_be_visible()
        self.checked(page)

    def test_axe_finds_nothing_in_the_log_of_any_process(self):
        job = self.job(**{"class": "echo"})["id"]
        page = self.context().new_page()
        for url in [self.url, self.cluster.nodes[0]["url"], store_of(self.url)]:
            for query, width in [("limit=30", 1280), (f"job={job}", 360)]:
                with self.subTest(url=url, query=query):
                    page.set_viewport_size({"width": width, "height": 900})
                    page.goto(f"{url}/logging?{query}")
                    expect(page.locator("#log time").first).to_be_visible(timeout=PATIENCE_MS)
                    page.evaluate("scrollTo(0, 0)")
                    page.emulate_media(color_scheme="light")
                    self.checked(page)
                    page.emulate_media(color_scheme="dark")
                    self.checked(page, ["color-contrast", "link-in-text-block"])
                    self.assertEqual(page.locator("time:not([datetime])").count(), 0)
                    self.assertLessEqual(page.evaluate("document.documentElement.scrollWidth"), width)

    def test_a_phone_shows_every_page_without_scrolling_sideways(self):
        def check(page, _):
            expect(page.locator("#conn")).to_have_text("live", timeout=PATIENCE_MS)
            self.assertLessEqual(page.evaluate("document.documentElement.scrollWidth"), 360)
            # A panel cuts off what is wider than it, so the page would not scroll.
            cut = "fields => fields.filter(field => field.getBoundingClientRect().right > 360).map(field => field.outerHTML)"
            self.assertEqual(page.locator("main :is(input, textarea, select):visible").evaluate_all(cut), [])

        self.walk(check, viewport={"width": 360, "height": 740}, has_touch=True, is_mobile=True)

    def test_hostile_text_is_text_on_every_page(self):
        def check(page, _):
            self.assertIsNone(page.evaluate("window.__x ?? null"))
            self.assertEqual(page.locator("main img, main script, style").count(), 0)
            # Fields keep the character, because they are sent back.
            self.assertNotIn("\u202e", page.evaluate("document.title + document.body.innerText"))

        self.walk(check)

    def test_the_keyboard_is_enough(self):
        focused = """() => {
            const at = document.activeElement, box = at.getBoundingClientRect();
            return { isInside: Boolean(at.closest("main, dialog[open]")), isSeen: box.width > 0 && getComputedStyle(at).outlineStyle !== "none", html: at.outerHTML.slice(0, 200) };
        }"""

        def check(page, name):
            # Everything that can be pressed is a link or a control, in the order of the page.
            self.assertEqual(page.locator("[onclick], a:not([href]), [tabindex]:not([tabindex='0'], [tabindex='-1'])").count(), 0)
            # These two begin with the focus on what their address names.
            if name not in ("jobs-sheet", "logs-context"):
                page.keyboard.press("Tab")
                expect(page.get_by_role("link", name="Skip to content")).to_be_focused()
                page.keyboard.press("Enter")
            for stop in range(TAB_STOPS):
                page.keyboard.press("Tab")
                at = page.evaluate(focused)
                if stop > 0 and not at["isInside"]:
                    break
                self.assertTrue(at["isInside"] and at["isSeen"], at)

        self.walk(check)
        job = self.job(**{"class": "echo", "payload": "by keyboard"})["id"]
        page = self.live(self.page(), "/jobs?q=by+keyboard")
        for _ in range(60):
            page.keyboard.press("Tab")
            if page.evaluate("document.activeElement.closest('tr a')?.closest('tr').dataset.jobId") == job:
                break
        page.keyboard.press("Enter")
        expect(page.locator("#output")).to_contain_text("by keyboard")

    def test_every_page_works_without_a_script(self):
        def check(page, name):
            expect(page.locator("h1").first).to_be_attached()
            self.assertEqual(page.locator("[style]").count(), 0)
            self.assertEqual(page.locator("button[type=button]:visible").count(), 0, "they would do nothing")
            if name == "jobs-sheet":
                expect(page.get_by_role("button", name="Submit job")).to_be_visible()

        self.walk(check, java_script_enabled=False)
        page = self.page(java_script_enabled=False)
        page.goto(self.url + "/cluster")
        page.get_by_role("button", name=re.compile("^Drain ")).first.click()
        page.get_by_role("button", name="Confirm").click()
        expect(page.locator("#nodes")).to_contain_text("draining")
        page.get_by_role("button", name=re.compile("^Undrain")).first.click()
        page.get_by_role("button", name="Confirm").click()
        expect(page.locator("#nodes")).not_to_contain_text("draining")

    def test_every_page_weighs_under_100_kb_with_its_style(self):
        for name, path in pages().items():
            if name == "missing":
                continue
            with self.subTest(page=name):
                html = curl(self.url + path)
                styles = [curl(self.url + style) for style in re.findall(r'<link rel="stylesheet" href="([^"]+)"', html)]
                self.assertGreaterEqual(len(styles), 2)
                self.assertLess(sum(len(text.encode()) for text in [html, *styles]), PAGE_BYTES)

    def test_the_choice_of_colours_is_kept_with_and_without_a_script(self):
        for has_script in [True, False]:
            page = self.page(java_script_enabled=has_script, color_scheme="light")
            page.goto(self.url + "/jobs?state=failed")
            with page.expect_response(self.url + "/theme"):
                page.get_by_label("Dark").check()
                if not has_script:
                    page.get_by_role("button", name="Keep").click()
            expect(page).to_have_url(self.url + "/jobs?state=failed")
            page.goto(self.url + "/batches")
            expect(page.get_by_label("Dark")).to_be_checked()
            expect(page.locator("html")).to_have_css("color-scheme", "dark")


class WithoutChaos(BrowserTest):
    def test_stop_is_not_offered_where_it_does_not_work(self):
        own = Cluster("--no-chaos", workers=0)
        self.addCleanup(own.end)
        self.url = own.url
        for path in ["/", "/cluster"]:
            page = self.live(self.page(), path)
            expect(page.locator("#nodes [data-node]")).to_have_count(1)
            expect(page.get_by_role("button", name=re.compile("^Stop"))).to_have_count(0)


if __name__ == "__main__":
    unittest.main(verbosity=2)
