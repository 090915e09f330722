"""The form repeats a job for a list, a table or a grid, and takes nodes, variables, secrets and packages."""

import re
import subprocess
import unittest

from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect
from support import EVIL, PROGRAM, BrowserTest
from test_walk import RULES

BATCH_PAGE = re.compile("/batches/[0-9A-Z]{26}$")


class Repeat(BrowserTest):
    def form(self, kind, items, script, path="/jobs/new", **options):
        page = self.page(**options)
        page.goto(self.url + path)
        expect(page.locator("#f-items")).to_be_hidden()
        page.fill("#payload", script)
        page.get_by_role("radio", name=kind).check()
        page.fill("#f-items", items)
        return page

    def press(self, page, name="Submit jobs"):
        page.get_by_role("button", name=name, exact=True).click()

    def outputs(self, page):
        page.wait_for_url(BATCH_PAGE)
        ids = sorted(job["id"] for job in self.api(f"/jobs?batch={page.url[-26:]}")["items"])
        return [self.api(f"/jobs/{job}?wait=30s")["result"]["output"] for job in ids]

    def test_an_uploaded_script_runs_for_each_combination(self):
        page = self.form("Grid", "lr=0.1,0.01\nseed=1..9", "./train {lr} {seed}", "/jobs#new")
        expect(page.locator("#preview")).to_contain_text("18 jobs")
        expect(page.locator("#preview .said")).to_have_text([f"./train 0.1 {seed}" for seed in range(1, 6)])
        # It would fit into one job, but 18 copies do not fit into a batch.
        script = b'#!/bin/sh\necho "$@" {lr}\n' + b"#" * 400_000
        page.set_input_files("#f-files", {"name": "train", "mimeType": "text/plain", "buffer": script})
        page.fill("#f-name", "fit")
        self.press(page)
        self.assertEqual(self.outputs(page), [f"{lr} {seed} {{lr}}\n" for lr in (0.1, 0.01) for seed in range(1, 10)])
        expect(page.locator("h1")).to_contain_text("fit")
        page.goto(self.url + "/jobs/new")
        expect(page.get_by_role("radio", name="No repeat")).to_be_checked()

    def test_a_table_from_a_spreadsheet_works_with_and_without_a_script(self):
        table = 'who\trate\r\nO\'Neil, $(x)\t0,5\r\n\t\r\n"two\n""lines"""\t2\r\n'
        for has_script in [True, False]:
            page = self.form("Table", table, "printf '%s|' {who} {rate}", java_script_enabled=has_script)
            self.press(page, "Preview")
            expect(page.locator("#preview .notice").first).to_contain_text("0,5")
            page.get_by_label("Pass numbers").check()
            self.press(page, "Preview")
            expect(page.locator("#preview td").nth(1)).to_have_text("0.5")
            self.press(page)
            self.assertEqual(self.outputs(page), ["O'Neil, $(x)|0.5|", 'two\n"lines"|2|'])

    def test_warnings_come_before_the_page_of_the_batch(self):
        for has_script in [True, False]:
            page = self.form("Table", "a\tb\n0,5\t1", "echo {a}", java_script_enabled=has_script)
            self.press(page)
            expect(page.locator("#told" if has_script else ".notice")).to_contain_text("table-cell")
            page.get_by_role("link", name="Go to the batch").click()
            self.assertEqual(self.outputs(page), ["0,5\n"])

    def test_a_huge_grid_is_refused_and_what_was_typed_stays(self):
        grid = "a=1..1000\nb=1..1000\nc=1..1000"
        for has_script in [True, False]:
            page = self.form("Grid", grid, "echo {a}", java_script_enabled=has_script)
            page.get_by_text("Variables, secrets and packages").click()
            page.fill("#f-env", "A=1")
            self.press(page)
            expect(page.locator("#error")).to_contain_text("limit")
            if not has_script:
                expect(page.locator("#error")).to_be_in_viewport()
            self.refused(422)
            self.assertEqual(
                [page.input_value(field) for field in ("#f-items", "#payload", "#f-env")], [grid, "echo {a}", "A=1"]
            )
            expect(page.get_by_role("radio", name="Grid")).to_be_checked()

    def test_a_lost_answer_makes_no_second_batch(self):
        page = self.form("List", "echo one\necho two", "")
        expect(page.locator("#preview")).to_contain_text("2 jobs")
        lost = []

        def lose(route):
            lost.append(route.fetch().json())
            route.fulfill(body="")

        page.route("**/submit", lose, times=1)
        self.press(page)
        expect(page.locator("#error")).to_contain_text("No answer came")
        self.press(page)
        self.assertEqual(self.outputs(page), ["one\n", "two\n"])
        self.assertEqual(page.url, self.url + lost[0]["page"])

    def test_a_draft_keeps_the_table_but_no_variables_or_packages(self):
        page = self.form("Table", "a\tb\n0,5\t1", "echo {a}")
        page.get_by_text("Variables, secrets and packages").click()
        page.fill("#f-env", "PASSWORD=s3cret")
        page.fill("#f-packages", "-i https://ann:s3cret@localhost/simple")
        page.get_by_label("Pass numbers").check()
        self.assertNotIn("s3cret", page.evaluate("JSON.stringify(sessionStorage)"))
        page.reload()
        expect(page.locator("#told")).to_contain_text("enter them again")
        expect(page.locator("#preview .said")).to_have_text("echo 0.5")
        page.get_by_role("radio", name="No repeat").check()
        self.press(page, "Submit job")
        page.wait_for_url(re.compile("/jobs/[0-9A-Z]{26}$"))

    def test_the_edit_of_a_job_names_the_parameters_that_its_batch_shows(self):
        page = self.form("Grid", "temp=32O\nbar=5", "echo {temp} {bar}")
        self.press(page)
        page.wait_for_url(BATCH_PAGE)
        (job,) = self.api(f"/jobs?batch={page.url[-26:]}")["items"]
        page.goto(f"{self.url}/jobs/new?from={job['id']}")
        expect(page.locator("#item")).to_contain_text("temp=32O bar=5")

    def test_a_new_form_has_nothing_of_an_accepted_job_whose_file_can_be_downloaded(self):
        page = self.page()
        page.goto(self.url + "/jobs/new")
        page.fill("#payload", "echo word >'my words.out'")
        page.get_by_text("Arguments, input and files").click()
        page.fill("#f-outputs", "my words.out")
        self.press(page, "Submit job")
        with page.expect_download() as download:
            page.locator("#one-file").click()
        self.assertEqual(download.value.suggested_filename, "my words.out")
        self.assertEqual(download.value.path().read_text(), "word\n")
        page.go_back()
        expect(page.locator("#f-outputs")).to_have_value("my words.out")
        page.goto(self.url + "/jobs#new")
        expect(page.locator("dialog[data-modal]")).to_be_visible()
        self.assertEqual((page.input_value("#payload"), page.input_value("#f-outputs")), ("", ""))
        page.reload()
        expect(page.locator("dialog[data-modal]")).to_be_visible()
        expect(page.locator("#f-outputs")).to_have_value("")
        page.fill("#payload", "true")
        self.press(page, "Submit job")
        expect(page.locator("#told")).to_contain_text("is accepted")
        page.keyboard.press("Escape")
        page.locator('a[href="#new"]').first.click()
        expect(page.locator("#payload")).to_have_value("")

    def test_nodes_variables_and_secrets_reach_the_job_and_can_be_edited(self):
        subprocess.run(
            [PROGRAM, "--server", self.url, "secret", "set", "FORM_KEY"],
            input=b"12345678",
            check=True,
            capture_output=True,
        )
        node = self.cluster.nodes[-1]["name"]
        page = self.form("List", "x", 'echo "$A ${#FORM_KEY}"')
        page.get_by_text("Variables, secrets and packages").click()
        page.get_by_text("Where it may run").click()
        for field, text in [("#f-env", "A=1,{}\nB=2"), ("#f-secrets", "FORM_KEY"), ("#f-nodes", node)]:
            page.fill(field, text)
        self.press(page)
        self.assertEqual(self.outputs(page), ["1,x 8\n"])
        job = self.api(f"/jobs?batch={page.url[-26:]}")["items"][0]["id"]
        page.goto(f"{self.url}/jobs/new?from={job}")
        expect(page.get_by_text("Repeat for")).to_have_count(0)
        page.fill("#f-env", "A=3")
        self.press(page, "Submit job")
        page.wait_for_url(re.compile("/jobs/[0-9A-Z]{26}$"))
        fields = self.api(f"/jobs/{page.url[-26:]}/fields")
        self.assertEqual((fields["env"], fields["secrets"], fields["nodes"]), ({"A": "3"}, ["FORM_KEY"], [node]))

    def test_a_preview_is_text_fits_a_phone_and_passes_axe(self):
        page = self.form("Table", f"<i>a</i>\tb\nx{EVIL}\t0,5", "echo", viewport={"width": 360, "height": 740})
        expect(page.locator("#preview td").first).to_have_text("x" + EVIL)
        expect(page.locator("#preview :is(i, img, script)")).to_have_count(0)
        self.assertLessEqual(page.locator("#preview").evaluate("part => part.getBoundingClientRect().right"), 360)
        page.locator("details").evaluate_all("all => all.forEach(one => { one.open = true; })")
        for scheme in ["light", "dark"]:
            page.emulate_media(color_scheme=scheme)
            self.assertEqual(Axe().run(page, options={"runOnly": RULES}).response["violations"], [])


if __name__ == "__main__":
    unittest.main(verbosity=2)
