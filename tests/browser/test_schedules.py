"""Schedules: their runs, their form with the next times, and pauses."""

import json
import os
import re
import tempfile
import unittest

from playwright.sync_api import expect
from support import PATIENCE_MS, BrowserTest, curl, send


class Schedules(BrowserTest):
    def made(self, name, **job):
        send(self.url, "/schedules", {"name": name, "cron": "30 2 1 1 *", "timezone": "Europe/Prague", "job": job})

    def run_now(self, name):
        return json.loads(curl(f"{self.url}/api/v1/schedules/{name}/run?wait=20s", b""))

    def test_a_schedule_is_added_run_paused_and_removed(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        with open(os.path.join(folder.name, "backup"), "w") as script:
            script.write('#!/bin/sh\necho "$1 for $UNDERSTUDY_TIME"; exit 3\n')
        os.chmod(script.name, 0o755)
        page = self.live(self.page(timezone_id="Asia/Tokyo"), "/schedules")
        page.get_by_role("link", name="New schedule").click()
        page.locator("#add").get_by_label("Name").fill("night&day")
        page.get_by_label("When").fill("30 2 * * *")
        page.get_by_label("Command or payload").fill("./backup --all")
        page.get_by_role("button", name="Add schedule").click()
        expect(page.locator("#s-workdir-about")).to_contain_text("Name the folder that ./ stands for")
        self.refused(422)
        page.get_by_label("Folder").fill(folder.name)
        page.get_by_label("Missed runs").select_option("all")
        page.get_by_role("button", name="Add schedule").click()
        expect(page.locator("h1")).to_contain_text("night&day")
        expect(page.locator("#next li")).to_have_count(5)
        made = self.api("/schedules/night%26day")
        self.assertEqual((made["timezone"], made["overlap"], made["job"]["home"]), ("Asia/Tokyo", "queue", "node"))
        page.get_by_role("button", name="Run now").click()
        page.wait_for_url(re.compile("/jobs/"))
        job = self.api(f"/jobs/{page.url.rsplit('/', 1)[1]}?wait=20s")
        labels = {"schedule": "night&day", "understudy.started_by": ""}
        self.assertEqual((job["state"], len(job["attempts"]), job["labels"]), ("failed", 1, labels))
        self.assertRegex(job["result"]["output"], r"^--all for 20\d\d-")

        self.live(page, "/schedules")
        row = page.locator('[data-schedule="night&day"]')
        row.get_by_role("button", name="Pause night&day").click()
        expect(row).to_contain_text("paused", timeout=PATIENCE_MS)
        row.get_by_role("link", name="night&day").click()
        page.get_by_role("button", name="Resume schedule").click()
        expect(page.locator("h1")).not_to_contain_text("paused", timeout=PATIENCE_MS)
        page.get_by_label("Until").fill("soon")
        page.get_by_role("button", name="Pause until then").click()
        expect(page.locator("#s-until-about")).to_contain_text("Must be a time such as")
        self.refused(422)
        page.get_by_label("Until").fill("2100-03-01 08:00")
        page.get_by_role("button", name="Pause until then").click()
        expect(page.locator("h1")).to_contain_text("paused until")
        self.assertEqual(self.api("/schedules/night%26day")["paused_until"], "2100-02-28T23:00:00Z")
        page.get_by_role("button", name="Remove").click()
        page.get_by_role("button", name="Confirm").click()
        expect(page.locator("h1")).to_have_text("Schedules")
        expect(row).to_have_count(0)

    def test_the_next_times_and_mistakes_are_told_while_typing(self):
        page = self.live(self.page(), "/schedules#add")
        when, zone = page.get_by_label("When"), page.get_by_label("Time zone")
        for cron, told in [("61 * * * *", "61 is not between 0 and 59"), ("2:30", "did you mean 30 2 * * *?"), ("0 6 * *", "found 4")]:
            when.fill(cron)
            expect(when).to_have_accessible_description(re.compile(re.escape(told)), timeout=PATIENCE_MS)
            expect(when).to_have_attribute("aria-invalid", "true")
        when.fill("0 6-20 * * 1-5")
        zone.fill("Prague")
        expect(page.locator("#s-timezone-error")).to_contain_text("did you mean Europe/Prague?", timeout=PATIENCE_MS)
        expect(page.locator("#s-cron-error")).to_be_empty()
        zone.fill("Europe/Prague")
        expect(page.locator("#preview h3")).to_have_text("Every hour from 06:00 to 20:00, Monday to Friday", timeout=PATIENCE_MS)
        expect(page.locator("#next li")).to_have_text([re.compile(r"^(Mon|Tue|Wed|Thu|Fri) .*:00 \+0[12]:00")] * 5)
        expect(zone).to_be_focused()
        page.keyboard.press("Escape")
        expect(page.locator("#add")).to_be_hidden()

    def test_an_edit_without_a_script_keeps_and_names_what_the_form_does_not_show(self):
        hidden = {"env": {"PGPASSWORD": "a secret"}, "files": {"load.py": "cHJpbnQoMSk="}, "labels": {"team": "data"}, "priority": 7}
        self.made("edited", **{"class": "sh", "payload": 'exec "$@"\n', "args": ["echo", "two words"], **hidden})
        before = json.loads(curl(f"{self.url}/api/v1/schedules/edited/pause", b""))["job"]
        page = self.page(java_script_enabled=False)
        page.goto(self.url + "/schedules/edited")
        expect(page.locator("#kept dt")).to_have_text(sorted(hidden))
        self.assertNotIn("a secret", page.content())
        expect(page.get_by_label("Command or payload")).to_have_value("echo 'two words'")
        page.get_by_label("When").fill("0 17 * * fri")
        page.get_by_role("button", name="Preview").click()
        expect(page.locator("#preview h3")).to_have_text("Every Friday at 17:00")
        self.assertEqual(self.api("/schedules/edited")["cron"], "30 2 1 1 *", "a preview saves nothing")
        page.get_by_role("button", name="Save").click()
        expect(page.locator("#schedule .facts")).to_contain_text("Every Friday at 17:00")
        after = self.api("/schedules/edited")
        self.assertEqual((after["job"], after["paused"]), (before, True))

    def test_nodes_are_shown_and_chosen_without_a_script(self):
        names = sorted(node["name"] for node in self.api("/nodes")["items"])[:2]
        page = self.page(java_script_enabled=False)
        page.goto(self.url + "/schedules#add")
        page.locator("#add").get_by_label("Name").fill("placed")
        page.get_by_label("When").fill("30 2 1 1 *")
        page.get_by_label("Command or payload").fill("true")
        for name in names:
            page.get_by_role("checkbox", name=name).check()
        page.get_by_role("button", name="Preview").click()
        page.get_by_role("button", name="Add schedule").click()
        expect(page.locator("#s-place")).to_have_text(f"Runs on {', '.join(names)}.")
        page.get_by_role("button", name="Save").click()
        self.assertEqual(self.api("/schedules/placed")["job"]["nodes"], names)
        page.get_by_label("any node").check()
        page.get_by_role("button", name="Save").click()
        expect(page.locator("#s-place")).to_have_text("Runs on any node.")

    def test_the_last_runs_are_shown_and_the_counts_list_their_schedules(self):
        marker = tempfile.NamedTemporaryFile()
        self.made("import", **{"class": "sh", "payload": f"cat {marker.name}", "max_attempts": 1})
        self.run_now("import")
        marker.close()
        page = self.live(self.page(), "/schedules/import")
        self.run_now("import")
        self.run_now("import")
        expect(page.locator("h1")).to_contain_text("failed 2 times in a row", timeout=PATIENCE_MS)
        expect(page.locator("#recent [data-state=failed] .said")).to_contain_text(["No such file"] * 2)
        self.live(page, "/schedules")
        tab = page.get_by_role("link", name="last run failed")
        count = int(tab.locator("b").inner_text())
        tab.click()
        expect(page.locator("#schedules tr")).to_have_count(count)
        expect(page.locator('[data-schedule="import"]').get_by_role("img")).to_have_accessible_name("1 succeeded, 2 failed")


if __name__ == "__main__":
    unittest.main(verbosity=2)
