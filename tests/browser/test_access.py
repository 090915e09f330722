"""Every page for everybody: axe in light and dark, a phone's width, the keyboard alone, no script, hostile text."""

import functools
import re
import unittest

from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect
from support import EVIL, PATIENCE_MS, PICTURES, BrowserTest, Cluster, cluster, send

RULES = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa"]
TURNED = "\u202edetrevni\u202c \x1b[31mred\x1b[0m " + EVIL


@functools.cache
def pages():
    """All pages, with jobs in each state and hostile text."""
    url = cluster().url

    def job(wait="0s", **fields):
        return send(url, f"/jobs?wait={wait}", fields)

    labels = {"name": TURNED, TURNED[:20]: TURNED}
    script = "printf '%s\\n' \"$1\"; printf '%s\\n' \"$1\" >&2; exit 3"
    failed = job("20s", **{"class": "sh", "payload": script, "args": [TURNED], "max_attempts": 1, "labels": labels, "submitter": TURNED})
    running = job(**{"class": "sh", "payload": "echo ::progress 0.4 two of five; sleep 60"})
    queued = job(**{"class": "sh", "payload": "true", "requires": {"gpu": "a100"}})
    job(**{"class": "sh", "payload": "true", "delay": "1h", "expires": "2h"})
    job(**{"class": "sh", "payload": "true", "after": [queued["id"]]})
    schedule = {"name": "\u202e\"><b>&night", "cron": "@hourly", "job": {"class": "echo", "payload": TURNED}}
    send(url, "/schedules", schedule)
    batch = send(url, "/jobs/batch", {"name": "\u202e\"><b>&import", "jobs": [{"class": "echo", "payload": str(number)} for number in range(3)]})
    jobs = [f"/jobs/{job['id']}" for job in (failed, running, queued)]
    return {
        "jobs": "/", "failed": "/?state=failed&q=sh", "cluster": "/cluster", "schedules": "/schedules",
        "job-failed": jobs[0], "job-running": jobs[1], "job-queued": jobs[2],
        "batches": "/batches", "batch": f"/batches/{batch['batch']}", "logs": "/logs", "demo": "/demo", "docs": "/docs",
        "retry": "/jobs/retry?state=failed", "drain": "/nodes/master/drain", "missing": "/jobs/x",
    }


class Access(BrowserTest):
    def setUp(self):
        super().setUp()
        self.paths = pages()

    def opened(self, path, **options):
        page = self.page(**options)
        page.goto(self.url + path)
        if path == pages()["missing"]:
            self.refused(404)
        expect(page.locator("#conn")).to_have_text("live", timeout=PATIENCE_MS)
        return page

    def test_axe_finds_nothing_on_any_page_in_light_and_dark(self):
        for scheme in ["light", "dark"]:
            for name, path in self.paths.items():
                with self.subTest(page=name, scheme=scheme):
                    page = self.opened(path, color_scheme=scheme, viewport={"width": 1280, "height": 900})
                    self.checked(page)
                    if PICTURES:
                        page.screenshot(path=f"{PICTURES}/{name}-{scheme}.png", full_page=True)
                    if name == "jobs":
                        page.get_by_role("button", name=re.compile("^Stop ")).first.click()
                        expect(page.get_by_role("button", name="Cancel")).to_be_focused()
                        self.checked(page)
                    page.context.close()

    def checked(self, page):
        found = Axe().run(page, options={"runOnly": RULES}).response["violations"]
        self.assertEqual([(one["id"], [node["html"][:200] for node in one["nodes"]][:5]) for one in found], [])

    def test_axe_finds_nothing_on_the_pages_of_a_container_that_is_stopped_or_closed(self):
        page = self.page()
        page.goto(self.url + "/nowhere")
        self.refused(404)
        expect(page.get_by_role("link", name="Go to the jobs")).to_be_visible()
        self.checked(page)

    def test_a_phone_shows_every_page_without_scrolling_sideways(self):
        for name, path in self.paths.items():
            with self.subTest(page=name):
                page = self.opened(path, viewport={"width": 360, "height": 740}, has_touch=True, is_mobile=True)
                self.assertLessEqual(page.evaluate("document.documentElement.scrollWidth"), 360)
                if PICTURES:
                    page.screenshot(path=f"{PICTURES}/{name}-phone.png", full_page=True)
                page.context.close()

    def test_hostile_text_is_text_on_every_page(self):
        for name, path in self.paths.items():
            with self.subTest(page=name):
                page = self.opened(path)
                self.assertIsNone(page.evaluate("window.__x ?? null"))
                self.assertEqual(page.locator("main img, main script").count(), 0)
                self.assertNotIn("\u202e", page.content())
                page.context.close()

    def test_the_keyboard_is_enough(self):
        job = self.job(**{"class": "echo", "payload": "by keyboard"})["id"]
        page = self.home()
        page.keyboard.press("Tab")
        expect(page.get_by_role("link", name="Skip to content")).to_be_focused()
        page.keyboard.press("Enter")
        for _ in range(40):
            page.keyboard.press("Tab")
            if page.evaluate("document.activeElement.closest('tr')?.dataset.jobId") == job:
                break
        page.keyboard.press("Enter")
        expect(page.locator("#output")).to_have_text("by keyboard")

    def test_every_page_works_without_a_script(self):
        page = self.page(java_script_enabled=False)
        for name, path in self.paths.items():
            with self.subTest(page=name):
                page.goto(self.url + path)
                expect(page.locator("h1").first).to_be_attached()
        self.refused(404)
        page.goto(self.url + "/cluster")
        page.get_by_role("button", name=re.compile("^Drain ")).first.click()
        page.get_by_role("button", name="Confirm").click()
        expect(page.locator("#nodes")).to_contain_text("draining")
        page.get_by_role("button", name=re.compile("^Undrain")).first.click()
        page.get_by_role("button", name="Confirm").click()
        expect(page.locator("#nodes")).not_to_contain_text("draining")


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
