"""The list of jobs, acting on many, and the form."""

import base64
import os
import re
import secrets
import tarfile
import tempfile
import unittest
from urllib.parse import parse_qs, urlsplit

from playwright.sync_api import expect
from support import PATIENCE_MS, BrowserTest, send

FAILS = "echo reading input.csv; echo 'ValueError: row 1187: amount is not a number' >&2; exit 3"
expect.set_options(timeout=PATIENCE_MS)


class WithOwnJobs(BrowserTest):
    """The jobs of a test have a label of their own, by which its list is filtered."""

    def setUp(self):
        super().setUp()
        self.run_id = secrets.token_hex(4)
        self.own = f"label=run%3D{self.run_id}"

    def fields(self, payload, kind="sh", name=None, **more):
        labels = {"run": self.run_id, **({"name": name} if name else {})}
        return {"class": kind, "payload": payload, "max_attempts": 1, "labels": labels, **more}

    def many(self, jobs, wait=True):
        batch = send(self.url, "/jobs/batch", {"jobs": jobs})["batch"]
        if wait:
            self.api(f"/batches/{batch}?wait=60s")

    def own_jobs(self, query=""):
        return self.api(f"/jobs?{self.own}&limit=500{query}")["items"]

    def listed(self, query="", **options):
        return self.live(self.page(**options), f"/jobs?{self.own}{query}")

    def gate(self):
        """A script that waits, and the function that lets it go on."""
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        os.chmod(folder.name, 0o755)
        path = os.path.join(folder.name, "open")
        return f"while [ -d {folder.name} ] && [ ! -e {path} ]; do sleep 0.1; done; ", lambda: open(path, "w").close()

    def row(self, page, job):
        return page.locator(f'#jobs [data-job-id="{job}"]')

    def tab(self, page, state):
        return page.locator(f'#counts [data-state="{state}"]')


class List(WithOwnJobs):
    def test_the_newest_failure_is_on_top_although_thousands_were_submitted_after_it(self):
        waits, go_on = self.gate()
        first = self.job(wait="0s", **self.fields(waits + FAILS, name="nightly import"))["id"]
        self.job(**self.fields("exit 1"))
        self.many([self.fields(str(number), "echo") for number in range(2_000)])
        go_on()
        self.api(f"/jobs/{first}?wait=30s")
        page = self.live(self.page(), "/jobs")
        self.assertEqual(self.ids(page)[0], first)
        expect(self.row(page, first)).to_contain_text("ValueError: row 1187: amount is not a number")
        expect(self.row(page, first)).to_contain_text("exit code 3")
        self.tab(page, "failed").click()
        self.assertEqual(self.ids(page)[0], first)
        self.assertEqual(set(page.eval_on_selector_all("#jobs [data-job-id]", "rows => rows.map(row => row.dataset.state)")), {"failed"})
        page.get_by_role("link", name="nightly import").first.click()
        expect(page.locator("main")).to_contain_text("ValueError: row 1187")

    def test_every_count_is_that_of_its_list_and_follows_the_filter(self):
        self.job(**{"class": "sh", "payload": "exit 1", "max_attempts": 1})
        self.many([self.fields("exit 1") for _ in range(20)] + [self.fields("x", "echo") for _ in range(7)])
        self.many([self.fields("x", "echo", delay="1h") for _ in range(3)], wait=False)
        page = self.listed()
        expect(self.tab(page, "")).to_have_text("All 30")
        self.assertEqual(len(set(self.ids(page))), len(self.ids(page)), "no job is there twice")
        page.locator("#group-failed").get_by_role("link", name="Show all").click()
        self.assertEqual(len(self.ids(page)), 20)
        page.get_by_role("link", name="not retried").click()
        for state, count in [("failed", 20), ("succeeded", 7), ("scheduled", 3), ("running", 0)]:
            expect(self.tab(page, state)).to_have_text(f"{state} {count}")
            self.tab(page, state).click()
            self.assertEqual(len(self.ids(page)), count, state)

    def test_names_commands_and_errors_are_searched_also_of_open_jobs(self):
        word = f"Zeta{self.run_id}"
        found = {
            self.job(**self.fields("x", "echo", name=f"report {word}"))["id"],
            self.job(**self.fields(f"printf 'refused by %s%s\\n' Zeta {self.run_id} >&2; exit 1", name="backup"))["id"],
            self.job(wait="0s", **self.fields(f"convert {word}.png", delay="1h"))["id"],
        }
        self.job(**self.fields("another", "echo"))
        page = self.live(self.page(), "/batches")
        page.get_by_label("Find a job").fill(word.lower())
        page.keyboard.press("Enter")
        expect(self.tab(page, "")).to_have_text("All 3")
        self.assertEqual(set(self.ids(page)), found)

    def test_filters_are_in_the_address_and_lists_have_older_pages(self):
        self.many([self.fields(str(number), "echo", submitter="anna") for number in range(60)])
        page = self.live(self.page(), "/?state=succeeded")
        self.assertEqual(page.url, self.url + "/jobs?state=succeeded", "the address of earlier versions")
        form = page.get_by_role("search", name="Filter")
        form.get_by_label("More").check()
        form.get_by_label("Submitter", exact=True).fill("anna")
        form.get_by_label("Label, as name=value").fill(f"run={self.run_id}")
        form.get_by_label("Time").select_option("last hour")
        form.get_by_role("button", name="Filter").click()
        query = parse_qs(urlsplit(page.url).query)
        self.assertEqual(query, {"state": ["succeeded"], "submitter": ["anna"], "label": [f"run={self.run_id}"], "time": ["1h"]})
        first = self.ids(page)
        self.assertEqual(len(first), 50)
        page.get_by_role("link", name="Older jobs").click()
        expect(page.locator("#jobs [data-job-id]")).to_have_count(10)
        self.assertFalse(set(first) & set(self.ids(page)))
        page.get_by_role("link", name="by anna").click()
        self.assertNotIn("submitter", parse_qs(urlsplit(page.url).query))
        page.goto(self.url + "/jobs?state=lost")
        expect(page.locator("main .error").first).to_contain_text("State must be one of")


class Many(WithOwnJobs):
    def test_button_question_and_answer_of_a_retry_have_one_number(self):
        self.many([self.fields("exit 1") for _ in range(6)])
        retried = send(self.url, f"/jobs/retry?{self.own}", {})["ids"]
        for job in retried:
            self.api(f"/jobs/{job}?wait=30s")
        page = self.listed("&state=failed")
        expect(self.tab(page, "failed")).to_have_text("failed 12")
        page.get_by_role("link", name="Retry all 6 failed").click()
        expect(page.locator("h1")).to_have_text("Retry 6 jobs?")
        self.job(**self.fields("exit 1", name="failed after the question"))
        page.get_by_role("button", name="Retry them").click()
        expect(page.locator("h1")).to_have_text("6 jobs retried")
        again = {job["retry_of"] for job in self.own_jobs() if job["retry_of"] and job["id"] not in retried}
        self.assertEqual(again, set(retried))

    def test_waiting_jobs_are_held_released_and_cancelled_after_a_question_without_a_script(self):
        self.many([self.fields("x", "echo", delay="1h") for _ in range(4)], wait=False)
        page = self.page(java_script_enabled=False)
        page.goto(f"{self.url}/jobs?{self.own}")
        for link, verb, said in [("Hold all 4 waiting", "Hold", "held"), ("Release all 4 held", "Release", "released")]:
            page.get_by_role("link", name=link).click()
            page.get_by_role("button", name=f"{verb} them").click()
            expect(page.locator("h1")).to_have_text(f"4 jobs {said}")
            self.assertEqual([job.get("held", False) for job in self.own_jobs()], [said == "held"] * 4)
            page.get_by_role("link", name="Go back").click()
        page.locator(".pick input").first.check()
        page.get_by_role("button", name="Cancel").click()
        expect(page.locator("h1")).to_have_text("Cancel 1 job?")
        page.get_by_role("button", name="Cancel it").click()
        page.get_by_role("link", name="Go back").click()
        page.get_by_role("link", name="Cancel all 3 open").click()
        expect(page.locator("h1")).to_have_text("Cancel 3 jobs?")
        later = self.job(wait="0s", **self.fields("x", "echo", delay="1h"))["id"]
        page.get_by_role("button", name="Cancel them").click()
        expect(page.locator("h1")).to_have_text("3 jobs cancelled")
        self.assertEqual([job["id"] for job in self.own_jobs("&state=scheduled")], [later])

    def test_ticked_jobs_outlast_updates_and_only_they_are_changed(self):
        failed = [self.job(**self.fields("exit 1"))["id"] for _ in range(3)]
        waiting = [self.job(wait="0s", **self.fields("x", "echo", delay="1h"))["id"] for _ in range(2)]
        page = self.listed()
        for job in [*failed[:2], waiting[0]]:
            self.row(page, job).get_by_role("checkbox").check()
        self.job(**self.fields("meanwhile", "echo"))
        expect(page.locator("#more")).to_have_text("1 job ended meanwhile: show")
        page.get_by_role("button", name="Retry 2").click()
        expect(page.locator("#note")).to_have_text("2 jobs retried")
        retries = {job["retry_of"]: job["id"] for job in self.own_jobs() if job["retry_of"]}
        self.assertEqual(set(retries), set(failed[:2]))
        expect(self.row(page, failed[0]).get_by_role("link", name="retried")).to_have_attribute("href", f"/jobs/{retries[failed[0]]}")
        self.row(page, waiting[0]).get_by_role("checkbox").check()
        page.get_by_role("button", name="Cancel 1").click()
        expect(page.locator("#confirm-title")).to_have_text("Cancel 1 job?")
        page.get_by_role("button", name="Confirm").click()
        expect(page.locator("#note")).to_have_text("1 job cancelled")
        self.assertEqual([job["id"] for job in self.own_jobs("&state=scheduled")], [waiting[1]])


class Still(WithOwnJobs):
    def test_pause_is_seen_and_holds_the_whole_page(self):
        waits, go_on = self.gate()
        job = self.job(wait="0s", **self.fields(waits + FAILS))["id"]
        context = self.context()
        page, other = (self.live(self.watched(context.new_page()), f"/jobs?{self.own}") for _ in range(2))
        expect(self.row(page, job)).to_have_attribute("data-state", "running")
        page.get_by_role("button", name="Pause updates").click()
        expect(page.locator("#conn")).to_have_text(re.compile(r"^paused at \d\d:\d\d$"))
        before = page.locator("main").inner_text()
        go_on()
        expect(self.row(other, job)).to_have_attribute("data-state", "failed")
        self.beats(page, 2)
        self.assertEqual(page.locator("main").inner_text(), before)
        page.get_by_role("button", name="Resume updates").click()
        expect(page.locator("#conn")).to_have_text("live")
        expect(page.locator(f'#group-failed [data-job-id="{job}"]')).to_have_attribute("data-state", "failed")

    def test_a_job_that_fails_under_the_pointer_says_so_although_it_has_left_the_list(self):
        waits, go_on = self.gate()
        job = self.job(wait="0s", **self.fields(waits + FAILS))["id"]
        page = self.listed("&state=running")
        row = self.row(page, job)
        row.hover()
        place = row.bounding_box()
        go_on()
        expect(row).to_have_attribute("data-state", "failed")
        expect(row).to_contain_text("ValueError")
        expect(self.tab(page, "running")).to_have_text("running 0")
        self.assertEqual(row.bounding_box(), place)
        page.mouse.move(0, 0)
        expect(row).to_have_count(0)

    def test_nothing_moves_under_the_pointer_while_ten_jobs_a_second_end(self):
        self.many([self.fields("before", "echo") for _ in range(5)])
        waits, go_on = self.gate()
        gate = self.job(wait="0s", **self.fields(waits + FAILS))["id"]
        page = self.listed(viewport={"width": 1440, "height": 1000})
        expect(self.row(page, gate)).to_have_attribute("data-state", "running")
        page.locator("#group-ended [data-job-id]").last.hover()
        page.evaluate("""() => {
            const places = () => [...document.querySelectorAll("#jobs tr")].map((row) => row.dataset.jobId + Math.round(row.getBoundingClientRect().top)).join();
            window.__places = new Set([places()]);
            window.__merges = 0;
            document.addEventListener("understudy:merged", () => { window.__merges += 1; window.__places.add(places()); });
        }""")
        # Each fifth fails, which would make a row at the top.
        script = lambda number: "echo a line; echo no such file >&2; exit 1" if number % 5 == 0 else "true"
        self.many([self.fields(script(number), delay=f"{100 * number + 100}ms") for number in range(50)], wait=False)
        go_on()
        expect(self.tab(page, "succeeded")).to_have_text("succeeded 45")
        expect(self.tab(page, "failed")).to_have_text("failed 11")
        expect(self.row(page, gate)).to_have_attribute("data-state", "failed")
        self.assertEqual(page.evaluate("window.__places.size"), 1)
        self.assertGreater(page.evaluate("window.__merges"), 0)
        expect(page.locator("#more")).to_have_text(re.compile(r"^\d+ jobs ended meanwhile: show$"))
        page.locator("#more").click()
        expect(page.locator("#group-failed [data-count]")).to_have_text("11")
        expect(page.locator("#group-running [data-job-id]")).to_have_count(0)
        expect(page.locator("#more")).to_be_hidden()


class TimeLimit(WithOwnJobs):
    def test_the_page_extends_a_running_job(self):
        waits, go_on = self.gate()
        job = self.job(wait="0s", **self.fields(waits + "true", timeout="1h"))["id"]
        page = self.live(self.page(), f"/jobs/{job}")
        expect(page.locator("#limit")).to_have_text(re.compile(r"^1h, .* left$"))
        for limit in ["2h", "3h"]:
            page.get_by_role("button", name="Add 1 h").click()
            expect(page.locator("#limit b")).to_have_text(limit)
        stale = page.evaluate(
            "url => fetch(url, {method: 'POST', body: new URLSearchParams({timeout: '2h'})}).then(answer => answer.status)",
            f"/jobs/{job}/update",
        )
        self.assertEqual((stale, self.api(f"/jobs/{job}")["timeout"]), (409, "3h"))
        self.refused(409)
        go_on()
        expect(page.locator("#limit")).to_have_count(0)


class Form(WithOwnJobs):
    def test_edit_and_resubmit_keeps_and_names_what_the_form_does_not_show(self):
        unseen = {"env": {"PGHOST": "db.internal"}, "files": {"load.txt": base64.b64encode(b"from a file").decode()}, "retry": {"base": "300ms"}, "nice": 5}
        old = self.job(**self.fields("exit 1", name="edited", args=["--day", "22 Dec"], timeout="30s", **unseen))["id"]
        before = self.api(f"/jobs/{old}/fields")
        page = self.live(self.page(), f"/jobs/{old}")
        page.get_by_role("link", name="Edit and resubmit").click()
        self.assertEqual((page.input_value("#payload"), page.input_value("#f-args")), ("exit 1", "--day\n22 Dec"))
        expect(page.locator("#f-env")).to_have_value("PGHOST=db.internal")
        for words in ["files load.txt", "retry base 300ms", "nice 5"]:
            expect(page.locator("#kept")).to_contain_text(words)
        script = 'echo "$2, $PGHOST, $(cat load.txt more.txt)"'
        page.fill("#payload", script)
        page.set_input_files("#f-files", {"name": "more.txt", "mimeType": "text/plain", "buffer": b" and one more"})
        page.get_by_label("Priority").fill("x")
        page.get_by_role("button", name="Submit job").click()
        expect(page.locator("#error")).to_contain_text("priority must be a whole number")
        self.refused(422)
        page.get_by_label("Priority").fill("7")
        page.get_by_role("button", name="Submit job").click()
        page.wait_for_url(re.compile("/jobs/[0-9A-Z]{26}$"))
        new = self.api(f"/jobs/{page.url[-26:]}?wait=30s")
        self.assertEqual((new["retry_of"], new["result"]["output"]), (old, "22 Dec, db.internal, from a file and one more\n"))
        after = self.api(f"/jobs/{new['id']}/fields")
        del after["files"]["more.txt"]
        self.assertEqual(after, {**before, "payload": script, "priority": 7})

    def test_a_large_file_is_sent_while_the_rest_is_typed_and_results_come_as_one_archive(self):
        content = secrets.token_bytes(3 << 20)
        page = self.live(self.page(), "/jobs")
        page.get_by_role("link", name="New job").click()
        page.locator("details:has(#f-files) summary").click()
        page.set_input_files("#f-files", {"name": "my scene.blend", "mimeType": "application/x-blender", "buffer": content})
        expect(page.locator("#sending")).to_have_text("The files are sent.")
        page.fill("#f-outputs", "frames/*.png")
        self.submit(page, "sh", "mkdir frames; cp my* frames/1.png; echo two > frames/2.png")
        page.locator("#told a").click()
        with page.expect_download() as download:
            page.get_by_role("link", name="All as .tar").click()
        with tarfile.open(download.value.path()) as archive:
            files = {entry.name: archive.extractfile(entry).read() for entry in archive}
        self.assertTrue(files == {"frames/1.png": content, "frames/2.png": b"two\n"}, list(files))

    def test_the_form_says_beside_the_field_that_no_node_can_run_the_job(self):
        page = self.live(self.page(), "/jobs")
        page.get_by_role("link", name="New job").click()
        expect(page.locator("#class")).to_be_focused()
        self.submit(page, "pyhton", "print(1)")
        expect(page.locator("#class-warning")).to_contain_text("pyhton")
        expect(page.locator("#told")).to_contain_text("waits until a node can run it")
        page.get_by_text("Where it may run").click()
        page.fill("#f-requires", "gpu=a100")
        self.submit(page, "sh", "true")
        expect(page.locator("#requires-warning")).to_contain_text("gpu")
        expect(page.locator("#class-warning")).to_be_hidden()
        page.keyboard.press("Escape")
        expect(page.locator("#new")).to_be_hidden()
        plain = self.page(java_script_enabled=False)
        plain.goto(self.url + "/jobs/new")
        plain.fill("#class", "pyhton")
        plain.get_by_role("button", name="Submit job").click()
        expect(plain.locator("[data-warning]")).to_contain_text("pyhton")


if __name__ == "__main__":
    unittest.main(verbosity=2)
