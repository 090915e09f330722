"""The page of the cluster and the crash demo."""

import unittest

from playwright.sync_api import expect
from support import PATIENCE_MS, BrowserTest, curl

# Notes each verdict: those that the page shows, and those that it would show if it were loaded at any moment between.
SAMPLE = """() => {
    const note = (samples, page) => {
        const sample = [page.getElementById("verdict").dataset.verdict, page.getElementById("leader").textContent];
        if (page.getElementById("alert").textContent.includes("No majority")) sample[0] = "alert";
        if (String(samples.at(-1)) !== String(sample)) samples.push(sample);
    };
    Object.assign(window, { __shown: [], __served: [] });
    new MutationObserver(() => note(__shown, document)).observe(document.body, { subtree: true, attributes: true, characterData: true });
    (async () => {
        for (;;) note(__served, new DOMParser().parseFromString(await (await fetch("/cluster")).text(), "text/html"));
    })();
}"""


class ClusterPage(BrowserTest):
    def well(self, url=None):
        self.url = url or self.url
        page = self.live(self.page(), "/cluster")
        expect(page.locator("#verdict")).to_have_attribute("data-verdict", "well", timeout=PATIENCE_MS)
        return page

    def test_after_the_leader_stops_the_verdict_is_never_green_or_red_without_reason(self):
        leader = self.api("/status")["leader"]
        urls = {node["name"]: node["url"] for node in self.cluster.nodes}
        page = self.well(next(url for name, url in urls.items() if name != leader))
        expect(page.locator("#verdict")).to_contain_text("3 of 3 voters answer; 2 are enough.")
        page.evaluate(SAMPLE)
        self.assertEqual(curl(urls[leader] + "/stop"), "True")
        try:
            expect(page.locator("#verdict")).to_contain_text("Cannot tolerate a voter failure.", timeout=PATIENCE_MS)
            expect(page.locator(f'[data-node="{leader}"]')).to_have_attribute("data-stopped", "true", timeout=PATIENCE_MS)
            self.until(lambda: page.evaluate("__served.at(-1)[0]") == "weak", page)
            shown, served = page.evaluate("[__shown, __served]")
            self.assertIn("A voter is missing", curl(self.url + "/demo"), "the demo would stop the cluster")
            overview = curl(self.url + "/")
            self.assertEqual(["tolerates no failure" in overview, "tolerates one failure" in overview], [True, False])
        finally:
            self.assertEqual(curl(urls[leader] + "/stop"), "False")
        self.assertIn("changing", [verdict for verdict, _ in served])
        for samples in (shown, served):
            # Until a node misses the leader, it has reason to think that all is well.
            noticed = samples[1:] if samples[0] == ["well", leader] else samples
            self.assertLessEqual({verdict for verdict, _ in noticed}, {"changing", "weak"}, samples)
        expect(page.locator("#verdict")).to_have_attribute("data-verdict", "well", timeout=PATIENCE_MS)

    def test_a_row_says_what_the_loss_of_its_node_would_mean(self):
        # Of the nodes of `up`, only this one has cores to reserve.
        page, row = self.well(), '#nodes [data-node="worker1"] .loss'
        for delay in ("0s", "1h"):
            job = self.job("0s", **{"class": "sleep", "payload": "60s", "cpu": 0.1, "delay": delay})
            self.addCleanup(curl, f"{self.url}/api/v1/jobs/{job['id']}/cancel", b"")
        expect(page.locator(row)).to_contain_text("2 jobs would wait for it", timeout=PATIENCE_MS)
        expect(page.locator('#nodes [data-role="leader"] .loss')).to_contain_text("A new leader is elected.")
        expect(page.locator('#nodes [data-node="worker2"] .loss')).to_contain_text("No job is affected.")

    def test_a_node_is_drained_and_the_lead_is_handed_over(self):
        page = self.well()
        name = page.locator('#nodes [data-role="worker"]').first.get_attribute("data-node")
        row = page.locator(f'#nodes [data-node="{name}"]')
        for button, text in [(f"Drain {name}", "draining"), (f"Make leader {name}", "leader")]:
            page.get_by_role("button", name=button).click()
            page.get_by_role("button", name="Confirm").click()
            expect(row.locator(".role")).to_contain_text(text, timeout=PATIENCE_MS)
        expect(page.locator("#leaders tbody tr").first).to_contain_text(name, timeout=PATIENCE_MS)
        page.get_by_role("button", name=f"Undrain {name}").click()
        page.get_by_role("button", name="Confirm").click()
        expect(row.locator(".role")).not_to_contain_text("draining", timeout=PATIENCE_MS)

    def test_a_crash_is_shown_and_ends_with_a_receipt(self):
        page = self.well()
        page.get_by_role("button", name="Start the crash demo").click()
        expect(page.locator("#demo")).to_contain_text("is the leader now", timeout=PATIENCE_MS)
        expect(page.locator("#receipt")).to_be_visible(timeout=2 * PATIENCE_MS)
        counts = page.eval_on_selector_all("#receipt dd", "all => all.slice(0, 4).map(one => one.textContent)")
        self.assertEqual(counts, ["40", "40", "0", "0"], "accepted, done, lost, recorded twice")
        answers = lambda node: node["alive"] and not node.get("unconfirmed")
        self.until(lambda: all(map(answers, self.api("/status")["nodes"])), page)

    def test_a_phone_names_a_stopped_node_on_the_first_screen(self):
        self.well()
        self.job(**{"class": "echo"})
        pages = [self.live(self.page(viewport={"width": 360, "height": 640}), path) for path in ["/", "/cluster"]]
        node = next(node for node in self.api("/nodes")["items"] if node["role"] != "leader")
        curl(node["url"] + "/stop")
        try:
            for page in pages:
                expect(page.get_by_text(f"{node['name']} is down")).to_be_in_viewport(timeout=PATIENCE_MS)
        finally:
            curl(node["url"] + "/stop")
        for page in pages:
            expect(page.locator(".nodes-down")).to_have_count(0, timeout=PATIENCE_MS)


if __name__ == "__main__":
    unittest.main(verbosity=2)
