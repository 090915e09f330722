"""Results of batches and pipelines: the table, its CSV, pictures, and the steps."""

import base64
import subprocess
import tempfile
import unittest

import sample
from playwright.sync_api import expect
from support import EVIL, PATIENCE_MS, PROGRAM, BrowserTest, Cluster, send

expect.set_options(timeout=PATIENCE_MS)
DRAW = """kind => {
    const canvas = Object.assign(document.createElement("canvas"), { width: 40, height: 30 });
    return canvas.toDataURL("image/" + kind).split(",")[1];
}"""
WIDTHS = "all => Promise.all(all.map(image => (image.loading = 'eager', image.decode().then(() => image.naturalWidth))))"


class Results(BrowserTest):
    def command(self, *words, text=""):
        return subprocess.run([PROGRAM, "--server", self.url, *words], input=text, text=True, stdout=subprocess.PIPE, check=True).stdout

    def test_rows_have_parameters_and_last_lines_and_the_csv_is_that_of_the_command(self):
        table = "rate\tnote\n0.1\t=1+1\n0.2\t<b>x</b>\n"
        self.command("submit", "sh", "seq 2000; echo loss {rate} {note}", "--name", "fit", "--each", "-", "--header", text=table)
        batch = self.api("/batches")["items"][0]["id"]
        page = self.live(self.page(), f"/batches/{batch}")
        expect(page.locator("#results .said")).to_have_text(["loss 0.1 =1+1", "loss 0.2 <b>x</b>"])
        expect(page.locator("#results .cell")).to_have_text(["rate", "note", "0.1", "=1+1", "0.2", "<b>x</b>"])
        with page.expect_download() as download:
            page.get_by_role("link", name="CSV").click()
        csv = download.value.path().read_text()
        self.assertEqual(csv, self.command("output", batch, "--csv"))
        self.assertIn("\n0.1,'=1+1,", csv)
        page.locator("#results tbody a").first.click()
        expect(page.locator("h1 bdi")).to_have_text("fit rate=0.1 note==1+1")

    def test_only_real_pictures_are_shown_wherever_they_are_stored_and_behind_a_login(self):
        token = "a-token-that-is-long-enough-for-pictures"
        file = self.enterContext(tempfile.NamedTemporaryFile("w", buffering=1))
        print(token, file=file)
        own = Cluster("--token-file", file.name, workers=0)
        self.addCleanup(own.end)
        self.url = own.url
        page = self.page()
        files = {kind: page.evaluate(DRAW, kind) for kind in ("png", "jpeg", "webp")}
        files["svg"] = base64.b64encode(b'<svg xmlns="http://www.w3.org/2000/svg"><script>window.__x=1</script></svg>').decode()
        script = """mkdir plots; cp png 'a #?%<b>.png'; cp webp plots/c; cp svg plots/d.png; cp svg e.png; cp svg f.svg
            cp jpeg b.jpg; cp svg g.png; truncate -s 2M b.jpg g.png; cp png huge.png; truncate -s 9M huge.png"""
        job = sample.named("plot", script, labels={"item": EVIL}, files=files, outputs=["*.*", "plots/"])
        made = page.request.post(f"{self.url}/api/v1/jobs/batch", data={"jobs": [job]}, headers={"authorization": f"Bearer {token}"}).json()
        page.goto(f"{self.url}/batches/{made['batch']}")
        page.get_by_label("Token").fill(token)
        page.get_by_role("button", name="Log in").click()
        expect(page.locator("#results .name a")).to_have_text(EVIL)
        for path in (f"/batches/{made['batch']}", f"/jobs/{made['ids'][0]}"):
            page.goto(self.url + path)
            expect(page.locator("#pictures a")).to_have_text(["a #?%<b>.png", "b.jpg", "plots/c"])
            self.assertEqual(page.locator("main img").evaluate_all(WIDTHS), [40] * 3)
        for name, kind in {"b.jpg": "^image/jpeg", "plots/c": "^image/webp", "e.png": "plain|octet", "f.svg": "plain|octet"}.items():
            headers = page.request.get(f"{self.url}/api/v1{path}/files/{name}").headers
            self.assertRegex(headers["content-type"], kind)
            self.assertEqual(headers["x-content-type-options"], "nosniff")
            self.assertIn("default-src 'self'", headers["content-security-policy"])

    def test_a_pipeline_is_a_graph_with_counts_and_a_failed_item_is_resubmitted_with_more_memory(self):
        batch = send(self.url, "/pipelines", sample.pipeline(failing="parts/b c"))["batch"]
        page = self.live(self.page(), f"/batches/{batch}")
        expect(page.locator("#graph .of")).to_have_text(["succeeded", "2/3, 1 failed", "did not start"])
        page.locator('#graph a[data-state="failed"]').click()
        expect(page.locator("#results .name a")).to_have_text(["fit parts/a", "fit parts/b c", "fit parts/d"])
        page.locator('#results [data-state="failed"] a').click()
        page.get_by_role("link", name="Edit and resubmit").click()
        expect(page.get_by_label("Memory")).to_have_value("64MiB")
        page.get_by_label("Memory").fill("128M")
        page.get_by_label("Cores").fill("0.5")
        page.fill("#payload", sample.FIT)
        page.get_by_role("button", name="Submit job").click()
        expect(page.locator("#state")).to_have_text("succeeded")
        fields = self.api(f"/jobs/{page.locator('main').get_attribute('data-job-id')}/fields")
        self.assertEqual((fields["memory"], fields["cpu"]), (128 << 20, "0.5"))
        page.get_by_role("link", name="Batch", exact=True).click()
        expect(page.locator("#graph .of")).to_have_text(["succeeded", "3/3 succeeded", "succeeded"])

    def test_a_schedule_keeps_its_pipeline_when_it_is_edited_and_leads_to_its_runs(self):
        before = send(self.url, "/schedules", {"name": "report", "cron": "@yearly", "pipeline": {"steps": sample.pipeline()["steps"]}})
        page = self.live(self.page(), "/schedules/report")
        expect(page.locator("#steps td.soft")).to_have_text(["", "each split:parts/*", "needs fit"])
        expect(page.locator("#s-payload, #s-class")).to_have_count(0)
        page.fill("#s-cron", "0 2 1 1 *")
        page.get_by_role("button", name="Save").click()
        expect(page.locator("#schedule code")).to_have_text("0 2 1 1 *")
        self.assertEqual(self.api("/schedules/report")["pipeline"], before["pipeline"])
        page.get_by_role("button", name="Run now").click()
        expect(page.locator('#graph a[data-state="succeeded"]')).to_have_count(3)
        run = page.url.removeprefix(self.url)
        for path in ("/schedules", "/schedules/report"):
            page.goto(self.url + path)
            expect(page.locator(f'tr:has(a[href="{run}"])')).to_contain_text("succeeded")


if __name__ == "__main__":
    unittest.main(verbosity=2)
