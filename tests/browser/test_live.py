"""Pages follow the cluster, and hold still under the reader."""

import os
import tempfile
import unittest

from playwright.sync_api import expect
from support import PATIENCE_MS, BrowserTest, Cluster, curl, send


class Live(BrowserTest):
    def rows(self, page):
        return page.locator("#group-ended [data-job-id]")

    def test_new_jobs_wait_while_somebody_reads_the_list(self):
        for number in range(3):
            self.job(**{"class": "echo", "payload": f"old {number}"})
        page = self.live(self.page(viewport={"width": 1280, "height": 500}), "/jobs?state=succeeded&class=echo")
        row = self.rows(page).nth(1)
        row.get_by_role("link").focus()
        name, place = row.get_attribute("data-job-id"), row.bounding_box()
        for number in range(12):
            self.job(**{"class": "echo", "payload": f"new {number}"})
        more = page.locator("#more")
        expect(more).to_have_text("12 jobs ended meanwhile: show", timeout=PATIENCE_MS)
        self.assertEqual((row.get_attribute("data-job-id"), row.bounding_box()), (name, place))
        self.assertEqual(page.evaluate("document.activeElement.closest('tr').dataset.jobId"), name)
        more.click()
        expect(self.rows(page).first).to_contain_text("new 11", timeout=PATIENCE_MS)
        expect(more).to_be_hidden()

    def test_a_selection_in_the_list_outlasts_new_jobs(self):
        self.job(**{"class": "echo", "payload": "to be selected"})
        page = self.live(self.page(), "/jobs?class=echo")
        self.rows(page).first.locator(".said").evaluate("cell => getSelection().selectAllChildren(cell)")
        self.job(**{"class": "echo", "payload": "another"})
        expect(page.locator("#more")).to_contain_text("show", timeout=PATIENCE_MS)
        self.assertEqual(page.evaluate("String(getSelection())").strip(), "to be selected")

    def loads(self, page):
        """The addresses that the page asks for from now on."""
        asked = []
        page.on("request", lambda request: asked.append(request.url))
        return asked

    def test_an_idle_tab_loads_nothing_and_counts_its_times_on(self):
        self.job(**{"class": "echo", "payload": "the last for a while"})
        page = self.live(self.page(), "/jobs?state=succeeded")
        self.beats(page, 2)
        asked, ago = self.loads(page), self.rows(page).first.locator("time")
        before = ago.inner_text()
        self.beats(page, 6)
        self.assertNotEqual(ago.inner_text(), before)
        # One is that of each half minute, or a late one after the start.
        self.assertLessEqual(len([url for url in asked if "/assets/" not in url]), 1, asked)

    def test_a_burst_of_changes_is_loaded_at_most_twice_a_second(self):
        page = self.live(self.page(), "/jobs")
        page.evaluate("performance.clearResourceTimings()")
        jobs = [{"class": "echo", "payload": "burst", "delay": f"{20 * number + 20}ms"} for number in range(150)]
        batch = send(self.url, "/jobs/batch", {"jobs": jobs})["batch"]
        self.api(f"/batches/{batch}?wait=60s")
        starts = "() => performance.getEntriesByName(location.href, 'resource').map((load) => load.startTime)"
        for text in ["after the burst", "after that"]:
            self.job(**{"class": "echo", "payload": text})
            expect(self.rows(page).first).to_contain_text(text, timeout=PATIENCE_MS)
        times = page.evaluate(starts)
        self.assertGreaterEqual(min(later - earlier for earlier, later in zip(times, times[1:])), 500)

    def test_back_and_a_reload_give_the_form_as_it_was(self):
        page = self.home()
        row = self.submit(page, "sh", "echo typed by hand")
        self.succeeded(row, "typed by hand")
        page.fill("#payload", "echo half")
        row.get_by_role("link").click()
        expect(page.locator("#output")).to_contain_text("typed by hand")
        page.go_back()
        self.assertEqual((page.input_value("#class"), page.input_value("#payload")), ("sh", "echo half"))
        page.reload()
        self.assertEqual((page.input_value("#class"), page.input_value("#payload")), ("sh", "echo half"))

    def test_progress_and_output_of_a_running_job_move(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        os.chmod(folder.name, 0o755)
        # Each step lasts until the pages have shown it.
        waits = f"while [ -d {folder.name} ] && [ ! -e {folder.name}/$i ]; do sleep 0.1; done"
        script = f"for i in 1 2 3; do echo ::progress 0.$i frame $i; echo line $i; echo oops $i >&2; {waits}; done"
        job = self.job(wait="0s", **{"class": "sh", "payload": script})["id"]
        row = self.home().locator(f'[data-job-id="{job}"]')
        page = self.live(self.page(), f"/jobs/{job}")
        for step in "123":
            for part, text in [(page.locator("#progress"), "frame"), (row, "frame"), *[(page.locator("#output"), word) for word in ("line", "oops")]]:
                expect(part).to_contain_text(f"{text} {step}", timeout=PATIENCE_MS)
            open(os.path.join(folder.name, step), "w").close()
        expect(page.locator("#state")).to_contain_text("succeeded", timeout=PATIENCE_MS)
        expect(page.locator("#output")).to_contain_text("line 3")
        self.assertEqual(page.evaluate("window.__mark"), 1)

    def test_twenty_tabs_of_one_browser_are_live_at_once(self):
        context = self.context()
        pages = [self.watched(context.new_page()) for _ in range(20)]
        for page in pages:
            self.live(page)
        newest = self.job(**{"class": "echo", "payload": "seen by all"})["id"]
        for page in (pages[0], pages[-1]):
            page.bring_to_front()
            expect(page.locator(f'[data-job-id="{newest}"]')).to_have_count(1, timeout=PATIENCE_MS)

    def test_hidden_logs_leave_the_connections_to_others(self):
        context = self.context()
        for _ in range(8):
            page = self.watched(context.new_page())
            page.add_init_script("Object.defineProperty(document, 'hidden', { get: () => Boolean(window.__hidden) })")
            page.goto(self.url + "/logging")
            expect(page.locator("#conn")).to_have_text("live", timeout=PATIENCE_MS)
            page.evaluate("window.__hidden = true; document.dispatchEvent(new Event('visibilitychange'))")
            expect(page.locator("#conn")).to_have_text("reconnecting")
        job = self.job(**{"class": "echo", "payload": "logged meanwhile"})["id"]
        page.evaluate("window.__hidden = false; document.dispatchEvent(new Event('visibilitychange'))")
        expect(page.locator("#log li").filter(has_text=job).first).to_be_attached(timeout=PATIENCE_MS)


class EndedLogin(BrowserTest):
    TOKEN = "a-token-that-is-long-enough-to-be-one"

    def test_a_login_that_has_ended_leads_there_and_back(self):
        with tempfile.TemporaryDirectory() as folder:
            token = os.path.join(folder, "token")
            with open(token, "w") as file:
                file.write(self.TOKEN)
            cluster = Cluster("--token-file", token, workers=0)
            self.addCleanup(cluster.end)
            context = self.context()
            page = context.new_page()
            log_in = page.get_by_role("button", name="Log in")
            page.goto(cluster.url + "/schedules")
            page.get_by_label("Token").fill(self.TOKEN)
            log_in.click()
            expect(page.locator("#conn")).to_have_text("live", timeout=PATIENCE_MS)
            self.assertTrue(page.url.endswith("/schedules"), page.url)
            context.clear_cookies()
            # An idle page asks only twice a minute; after a change it does so at once.
            curl(cluster.url + "/api/v1/jobs?class=echo", b"x", {"authorization": f"Bearer {self.TOKEN}", "content-type": "text/plain"})
            expect(log_in).to_be_visible(timeout=PATIENCE_MS)
            page.get_by_label("Token").fill(self.TOKEN)
            log_in.click()
            self.assertTrue(page.url.endswith("/schedules"), page.url)


class Roles(BrowserTest):
    def test_each_role_sees_its_buttons_on_pages_that_work_and_can_log_out(self):
        tokens = {role: f"a-token-that-is-long-enough-for-{role}" for role in ("admin", "submit", "read")}
        with tempfile.NamedTemporaryFile("w") as file:
            file.write("".join(f"{role}-user {role} {token}\n" for role, token in tokens.items()))
            file.flush()
            cluster = Cluster("--token-file", file.name, workers=0)
            self.addCleanup(cluster.end)
            self.url = cluster.url
            page = self.page()
            page.goto(self.url)
            for role, token in tokens.items():
                page.get_by_label("Token").fill(token)
                page.get_by_role("button", name="Log in").click()
                expect(page.locator("#caller")).to_contain_text(f"{role}-user, role {role}")
                for path, button, is_shown in [
                    ("/", page.get_by_role("button", name="Submit job"), role != "read"),
                    ("/jobs", page.get_by_role("link", name="New job"), role != "read"),
                    ("/schedules", page.get_by_role("link", name="New schedule"), role != "read"),
                    ("/cluster", page.get_by_role("button", name="Drain master"), role == "admin"),
                ]:
                    self.live(page, path)
                    expect(button).to_have_count(int(is_shown))
                page.goto(self.url + "/docs")
                page.get_by_role("button", name="Log out").click()
                page.wait_for_url("**/login")
                page.goto(self.url + "/jobs")


if __name__ == "__main__":
    unittest.main(verbosity=2)
