"""From a grid of parameters to a sorted table, a plot and a download."""

import csv
import json
import tempfile
import unittest
from pathlib import Path

import sample
from playwright.sync_api import expect
from support import EVIL, PATIENCE_MS, PICTURES, BrowserTest, Cluster

expect.set_options(timeout=PATIENCE_MS)
TRAIN = b"""import json, math, os, sys, time
rate, seed, gate = float(sys.argv[1]), int(sys.argv[2]), sys.argv[3]
while not os.path.exists(gate):
    time.sleep(0.1)
print("epoch 2")
print(json.dumps({"loss": 9 + abs(math.log10(rate) + 2) + abs(seed - 3) / 3, "val": {"accuracy": seed / 5}}))
"""


class Sweep(BrowserTest):
    def sort(self, page, name, direction):
        page.locator("#results thead").get_by_role("link", name=name, exact=True).click()
        expect(page.locator(f'th[aria-sort="{direction}"]')).to_have_text(name)

    def pictures(self, address):
        for width in (1440, 360):
            for scheme in ("light", "dark"):
                page = self.page(viewport={"width": width, "height": 800}, color_scheme=scheme)
                page.goto(address)
                page.screenshot(path=f"{PICTURES}/sweep-{width}-{scheme}.png", full_page=True)

    def test_a_grid_outlives_the_leader_and_its_best_job_is_found(self):
        own = Cluster()
        self.addCleanup(own.end)
        self.url = own.url
        gate = Path(self.enterContext(tempfile.TemporaryDirectory())) / "gate"
        # The browser reports the streams that break with the leader, so this page is not watched.
        page = self.context().new_page()
        page.goto(self.url + "/jobs/new")
        page.set_input_files("#f-files", {"name": "train.py", "mimeType": "text/plain", "buffer": TRAIN})
        page.fill("#payload", f"python3 train.py {{lr}} {{seed}} {gate}")
        page.fill("#f-name", "fit")
        page.get_by_role("radio", name="Grid").check()
        page.fill("#f-items", "lr=0.1,0.01,0.001\nseed=1..4")
        page.get_by_role("button", name="Submit jobs").click()
        expect(page.locator('#results [data-state="running"]').first).to_be_visible()

        leader = self.api("/status")["leader"]
        other = page.context.new_page()
        other.goto(f"{self.url}/nodes/{leader}/stop")
        other.locator("main button[type=submit]").click()
        other.goto(self.url + "/cluster")
        expect(other.locator(f'[data-node="{leader}"]')).to_have_attribute("data-stopped", "true")
        other.close()
        gate.touch()
        expect(page.locator("#state")).to_have_text("succeeded", timeout=3 * PATIENCE_MS)
        expect(page.locator("#plot circle")).to_have_count(12)

        self.sort(page, "loss", "ascending")
        best = page.locator("#results tbody tr").first
        expect(best.locator(".cell, .value")).to_have_text(["0.01", "3", "9.0", "0.6"])
        page.get_by_label("logarithmic").check()
        page.get_by_role("button", name="Plot").click()
        expect(page.locator("#plot .x")).to_have_text(["0.001", "0.01", "0.1"])
        if PICTURES:
            self.pictures(page.url)
        best.get_by_role("link").click()
        expect(page.locator("h1 bdi")).to_have_text("fit lr=0.01 seed=3")
        page.go_back()
        with page.expect_download() as download:
            page.get_by_role("link", name="CSV").click()
        with download.value.path().open(newline="") as file:
            rows = [(row["lr"], row["value.val.accuracy"]) for row in csv.DictReader(file)]
        self.assertEqual(rows, [(rate, str(seed / 5)) for rate in ("0.1", "0.01", "0.001") for seed in range(1, 5)])

    def test_markup_stays_text_and_the_order_holds_across_pages_on_a_phone(self):
        name = '<b>&"#.x'
        path = sample.sweep(self.url, "odd", ["no object", *({name: number, "note": EVIL} for number in range(52))])
        page = self.live(self.page(viewport={"width": 360, "height": 700}), path)
        self.sort(page, name, "ascending")
        self.sort(page, name, "descending")
        expect(page.locator("td.value").nth(1)).to_have_attribute("title", EVIL)
        page.get_by_role("link", name="Next").click()
        expect(page.locator("td.cell + .value")).to_have_text(["1", "0", ""])
        expect(page.locator("#plot figcaption")).to_have_text(f"{name} against rate")
        expect(page.locator(":is(#plot, #results) :is(b, img, script)")).to_have_count(0)

    def test_values_come_from_a_chosen_file_also_without_a_script(self):
        jobs = [sample.named("save", f"echo '{json.dumps({'n': n})}' > r.json", outputs=["r.json"]) for n in (10, 9)]
        page = self.page(java_script_enabled=False)
        page.goto(self.url + sample.batch(self.url, "saved", jobs) + "?values=other.json")
        expect(page.locator("#omissions")).to_contain_text("No job has values in a result file other.json")
        page.fill("#values", page.locator("#json-files option").get_attribute("value"))
        page.get_by_role("button", name="Show values").click()
        self.sort(page, "n", "ascending")
        expect(page.locator("td.value")).to_have_text(["9", "10"])
        self.assertIn(",value.n\n", page.request.get(self.url + page.locator("#csv").get_attribute("href")).text())


if __name__ == "__main__":
    unittest.main(verbosity=2)
