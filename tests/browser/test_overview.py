"""The start page: failures by cause, the numbers and charts, and a cluster that has had no job yet."""

import collections
import json
import re
import tempfile
from datetime import datetime
from urllib.error import HTTPError

from playwright.sync_api import expect

from support import EVIL, PATIENCE_MS, BrowserTest, Cluster, curl, send

# Fails at a file of its own until the folder has the file `mended`.
ENCODE = '[ -e "$1/mended" ] || { echo "frame $2 written" >&2; echo "$1/part-$2.mkv: No space left on device" >&2; exit 1; }'


def failing(script, *args, **fields):
    return {"class": "sh", "payload": script, "args": list(args), "max_attempts": 1, **fields}


def milliseconds(time):
    return round(datetime.fromisoformat(time.replace("Z", "+00:00")).timestamp() * 1000)


class OverviewTest(BrowserTest):
    def batch(self, jobs, name):
        """Runs a batch to its end."""
        body = json.dumps({"name": name, "jobs": jobs}).encode()
        headers = {"content-type": "application/json", "idempotency-key": name}
        for left in reversed(range(5)):
            try:
                made = json.loads(curl(f"{self.url}/api/v1/jobs/batch", body, headers))
                break
            except HTTPError as error:
                # A slow machine may need longer for a large batch than a node waits. Clients then repeat the call with its key.
                if not left or not json.load(error)["type"].endswith("outcome-unknown"):
                    raise
        while self.api(f"/batches/{made['batch']}?wait=10s")["state"] == "running":
            pass
        return made

    def all_jobs(self, query):
        page = self.api(f"/jobs?limit=500&{query}")
        jobs = page["items"]
        while page["next"]:
            page = self.api(f"/jobs?limit=500&{query}&after={page['next']}")
            jobs += page["items"]
        return jobs

    def own_cluster(self, *flags, **options):
        self.cluster = Cluster(*flags, **options)
        self.addCleanup(self.cluster.end)
        self.url = self.cluster.url


class Failures(OverviewTest):
    def test_a_failure_is_found_and_retried_by_its_cause_among_10000_jobs_with_two_clicks(self):
        self.own_cluster("--slots", "64", workers=0)
        folder = self.enterContext(tempfile.TemporaryDirectory())
        jobs = [{"class": "echo"} for _ in range(10_000)]
        full, refused = range(5, 9_200, 760), range(100, 400, 100)
        for at in full:
            jobs[at] = failing(ENCODE, folder, str(at))
        for at in refused:
            jobs[at] = failing('echo "connection refused: db.internal:5432 (try $1)" >&2; exit 2', str(at))
        ids = self.batch(jobs, "encode season 3")["ids"]
        open(f"{folder}/mended", "w").close()

        page = self.live(self.page(), "/schedules")
        page.get_by_role("link", name="Overview").click()
        expect(page.locator("#conn")).to_have_text("live", timeout=PATIENCE_MS)
        heading = page.locator("#failures h2")
        expect(heading).to_have_text("16 failed in the last 24 hours and not retried", timeout=PATIENCE_MS)
        row = page.locator("[data-cause]").first
        expect(row).to_contain_text("No space left on device")
        expect(row).to_contain_text("batch encode season 3")
        row.get_by_role("button", name="Retry 13").click()
        expect(page.locator("#note")).to_have_text("13 jobs retried", timeout=PATIENCE_MS)
        expect(heading).to_have_text("3 failed in the last 24 hours and not retried", timeout=PATIENCE_MS)
        expect(page.get_by_role("button", name="Retry 13")).to_have_count(0)
        retried = lambda: sorted(job["retry_of"] for job in self.all_jobs("class=sh") if job["retry_of"])
        self.assertEqual(retried(), [ids[at] for at in full])

    def test_retry_takes_the_jobs_that_were_shown_and_those_that_waited_for_them(self):
        script = f"echo '{EVIL}' row $1 >&2; exit 1"
        shown = [self.job(**failing(script, str(row)))["id"] for row in range(2)]
        follower = self.job(**{"class": "echo", "after": [shown[0]]})["id"]
        page = self.page(java_script_enabled=False)
        row = page.locator("[data-cause]", has_text=EVIL)
        waited = page.locator("[data-cause]", has_text="did not start")
        self.until(lambda: page.goto(self.url) and waited.count(), page)
        expect(waited.get_by_role("button")).to_have_count(0)
        later = self.job(**failing(script, "7"))["id"]
        row.get_by_role("button", name="Retry 2 jobs").click()
        expect(page.locator("h1")).to_have_text("2 jobs retried, and 1 that waited for them")
        retried = {job["retry_of"] for job in self.all_jobs("")}
        self.assertEqual(retried & {*shown, follower, later}, {*shown, follower})

    def test_a_script_in_the_form_is_run_and_its_page_keeps_tabs(self):
        self.job(**{"class": "echo"})
        page = self.home()
        before = set(self.ids(page))
        page.fill("#payload", r"printf '1\t%d\n' $((20 + 3))")
        page.get_by_role("button", name="Submit job").click()
        row = self.new_row(page, before)
        self.succeeded(row, "1 23")
        row.get_by_role("link").click()
        # Only the style sheet keeps tabs, and it arrives after the text.
        page.wait_for_url(re.compile("/jobs/"))
        self.assertIn("1\t23", page.locator(".output li").first.inner_text())

    def test_the_row_of_a_job_that_timed_out_says_how_far_it_came(self):
        # Lists leave out an output of this length.
        job = self.job(**failing("seq -f 'step %g' 2000; sleep 600", timeout="2s"))["id"]
        page = self.page()
        for path in ("/", "/jobs"):
            said = self.live(page, path).locator(f'[data-job-id="{job}"] .said').first
            expect(said).to_have_text("ran longer than its timeout of 2000 ms: step 2000", timeout=PATIENCE_MS)


class Numbers(OverviewTest):
    def test_every_number_leads_to_a_list_with_that_many(self):
        made = self.batch([{"class": "echo"}] * 30 + [failing(f"echo {n} rows are bad >&2; exit 1") for n in range(5)], "rows")
        self.job(**failing("exit 3"))
        send(self.url, f"/jobs/{made['ids'][-1]}/retry?wait=20s", {})
        self.addCleanup(send, self.url, "/jobs/cancel?state=scheduled,blocked,queued,running", {})
        slots = sum(node["slots"] for node in self.api("/status")["nodes"] if node["role"] != "leader")
        sleepers = [{"class": "sleep", "payload": "600", "priority": 0}] * (slots + 3)
        first = send(self.url, "/jobs/batch", {"name": "sleepers", "jobs": sleepers})["ids"][0]
        self.job("0s", **{"class": "echo", "after": [first]})
        self.job("0s", **{"class": "echo", "delay": "1h"})
        page, other = self.home(), self.page()
        expect(page.locator("#slots .big > a")).to_have_text(str(slots), timeout=PATIENCE_MS)
        expect(page.locator("#waiting .big > a")).to_have_text("4", timeout=PATIENCE_MS)
        expect(page.locator("#jobs .group a")).to_have_text("5 jobs", timeout=PATIENCE_MS)
        self.until(lambda: sum(int(text.split()[0]) for text in page.locator("#nodes .jobs").all_inner_texts()) == slots, page)
        links = page.eval_on_selector_all('main a[href^="/jobs?"]:not(.said)', "all => all.map(a => [a.textContent, a.href])")
        numbers = [(int(found[0].replace(",", "")), link) for text, link in links if (found := re.match(r"[\d,]+", text.strip()))]
        self.assertGreaterEqual(len(numbers), 12, links)
        for number, link in numbers:
            other.goto(link)
            self.assertEqual(other.locator("[data-total]").get_attribute("data-total"), str(number), link)

    def test_the_chart_shows_what_the_records_say(self):
        self.batch([{"class": "echo"}] * 12 + [failing("exit 9")] * 3, "charted")
        page = self.live(self.page(timezone_id="Asia/Kolkata"), "/?time=1h&view=table")
        chart = page.locator("#finished .chart")
        self.until(lambda: not any(self.api("/status")["jobs"][state] for state in ("queued", "running")), page)
        jobs = self.all_jobs("state=succeeded,failed")
        expect(page.locator("#finished .big > a")).to_have_text(str(len(jobs)), timeout=PATIENCE_MS)
        page.locator("#pause").click()
        begin = int(chart.get_attribute("data-from"))
        counted = collections.Counter((job["state"], (milliseconds(job["finished_at"]) - begin) // 60_000) for job in jobs)

        drawn = {}
        for state, kind in [("succeeded", "good"), ("failed", "bad")]:
            bars = re.findall(r"M(\d+) \d+v-?(\d+)", chart.locator(f".s-{kind}").get_attribute("d"))
            drawn.update({(state, int(x) // 4): int(height) for x, height in bars})
        self.assertEqual(set(drawn), set(counted))
        peaks = [max(jobs for (of, _), jobs in counted.items() if of == state) for state in ("succeeded", "failed")]
        for bar, height in drawn.items():
            self.assertAlmostEqual(height, max(20, 640 * counted[bar] / sum(peaks)), delta=1)
        expect(chart.locator(".peak")).to_have_text(str(peaks[0]))

        rows = page.eval_on_selector_all("#numbers tbody tr", "all => all.map(row => [1, 2].map(at => +row.cells[at].textContent))")
        self.assertEqual(rows[::-1], [[counted["succeeded", step], counted["failed", step]] for step in range(60)])

        chart.locator("svg").focus()
        for step in range(59, min(step for _, step in counted) - 1, -1):
            local = (begin // 60_000 + step + 330) % 1440
            said = f"{local // 60:02}:{local % 60:02} {counted['succeeded', step]} succeeded, {counted['failed', step]} failed"
            expect(chart.locator(".readout")).to_contain_text(said)
            page.keyboard.press("ArrowLeft")
        self.assertEqual(chart.locator(".event").count(), len(self.api("/status")["leaders"]))


class NewCluster(OverviewTest):
    def test_an_empty_cluster_leads_to_its_first_job_and_then_to_the_overview(self):
        self.own_cluster()
        page = self.home()
        expect(page.locator("h1")).to_have_text("Your cluster is ready")
        expect(page.get_by_role("button", name="Start the crash demo")).to_be_visible(timeout=PATIENCE_MS)
        expect(page.locator("[data-node]")).to_have_count(3)
        expect(page.locator('[data-role="leader"]')).to_have_count(1)
        button = page.get_by_role("button", name="Submit job")
        before = set(self.ids(page))
        button.press("Enter")
        self.succeeded(self.new_row(page, before), "Hello from")
        expect(button).to_be_focused()
        self.assertEqual(page.evaluate("window.__mark"), 1)
        page.get_by_role("link", name="Show the whole overview").click()
        expect(page.locator("h1")).to_have_text("Overview")
        expect(page.locator("#finished .big > a")).to_have_text("2", timeout=PATIENCE_MS)
        expect(page.locator("#crash")).to_have_count(0)
        page.get_by_text("Example: a Python program").click()
        page.get_by_role("button", name="Generate payload").click()
        expect(page.locator("#example")).to_have_value(re.compile("time.sleep"))
        page.get_by_role("link", name="Crash demo").click()
        expect(page).to_have_url(self.url + "/demo")
