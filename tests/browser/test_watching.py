"""Curves and newest values while jobs run."""

import tempfile
import unittest
from pathlib import Path

from playwright.sync_api import expect
from support import PATIENCE_MS, BrowserTest, Cluster, curl, read, send

expect.set_options(timeout=PATIENCE_MS)
# Prints an epoch as soon as the file with its number exists.
TRAINING = """import json, os, sys, time
for epoch in range(1, 5):
    while not os.path.exists(f"{sys.argv[1]}/{epoch}"): time.sleep(0.05)
    print(json.dumps({"epoch": epoch, "loss": round(float(sys.argv[2]) / epoch, 3)}), flush=True)
"""
RATES = ["0.9", "0.6", "0.3", "0.12", "1.2", "1.5"]


class Watching(BrowserTest):
    """The leader stops here, so the cluster is not shared."""

    def setUp(self):
        self.faults = []
        self.cluster = Cluster("--slots", "6")
        self.addCleanup(self.cluster.end)
        self.url = self.cluster.url

    def test_curves_grow_through_a_change_of_leader_and_lead_to_the_best_job(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        status = read(self.url, "/status")
        leader = next(node for node in self.cluster.nodes if node["name"] == status["leader"])
        # A page that is served by the leader would have to move.
        self.url = next(node["url"] for node in self.cluster.nodes if node is not leader)
        common = {"class": "python", "payload": TRAINING, "exclude_nodes": [leader["name"]]}
        jobs = [{**common, "args": [folder.name, rate], "labels": {"columns": "rate", "rate": rate}} for rate in RATES]
        made = send(self.url, "/jobs/batch", {"name": "train", "jobs": jobs})
        page = self.live(self.page(), f"/batches/{made['batch']}")
        expect(page.locator("#curves")).to_be_hidden()

        def shows(epoch):
            Path(folder.name, str(epoch)).touch()
            losses = [str(round(float(rate) / epoch, 3)) for rate in RATES]
            expect(page.locator("#curves .legend b")).to_have_text(losses)
            expect(page.locator('#results td[data-label="loss"]')).to_have_text(losses)
            points = "paths => paths.map(path => (path.getAttribute('d').match(/-?\\d+/g) || [0, 0]).length / 2)"
            self.assertEqual(page.locator("#curves figure .curve:not(.dots)").evaluate_all(points), [epoch] * 6)

        shows(1)
        shows(2)
        expect(page.locator("#results td.newest")).to_have_count(12)
        expect(page.locator("#glance .stack rect")).to_have_count(0)
        self.assertEqual(curl(leader["url"] + "/stop"), "True")
        shows(3)
        self.assertEqual(page.evaluate("window.__mark"), 1)
        shows(4)
        expect(page.locator("#state")).to_have_text("succeeded")
        expect(page.locator("#results td.newest, #newest")).to_have_count(0)

        page.get_by_role("link", name="loss").click()
        page.locator("#curves .legend a").first.click()
        expect(page.locator("main")).to_have_attribute("data-job-id", made["ids"][3])
        expect(page.locator("#curves figcaption")).to_have_text(["loss 0.03", "epoch 4"])
        page.get_by_label("Horizontal axis of the curves").select_option("epoch")
        page.get_by_role("button", name="Draw").click()
        expect(page.locator("#curves figcaption")).to_have_text(["loss 0.03"])

    def test_the_first_form_stays_in_its_place_and_offers_the_classes(self):
        page = self.home()
        place = page.locator("#submit").bounding_box()
        page.locator("#class-choices").get_by_role("button", name="echo").click()
        expect(page.locator("#class")).to_have_value("echo")
        self.succeeded(self.submit(page, "echo", "first"), "first")
        for _ in ["live", "reloaded"]:
            now = page.locator("#submit").bounding_box()
            self.assertEqual([now[side] for side in ["x", "y", "width"]], [place[side] for side in ["x", "y", "width"]])
            page.reload()


if __name__ == "__main__":
    unittest.main()
