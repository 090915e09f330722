"""Finding jobs, acting on many, schedules and nodes."""

import secrets
import unittest
from urllib.parse import parse_qs, urlsplit

from playwright.sync_api import expect
from support import PATIENCE_MS, BrowserTest, send

FAILS = "echo reading input.csv; echo 'ValueError: row 1187: amount is not a number' >&2; exit 3"


class Lists(BrowserTest):
    def test_a_schedule_is_added_run_paused_and_removed(self):
        page = self.live(self.page(), "/schedules")
        page.get_by_label("Name").fill("night&day")
        page.get_by_label("When").fill("61 * * * *")
        page.get_by_label("Payload").fill("echo scheduled")
        page.get_by_role("button", name="Add schedule").click()
        expect(page.get_by_role("alert")).to_contain_text("61 is not between 0 and 59")
        self.refused(422)
        page.get_by_label("When").fill("30 2 * * *")
        page.get_by_role("button", name="Add schedule").click()
        expect(page.locator("h1")).to_contain_text("night&day")
        expect(page.locator("#next li")).to_have_count(5)
        page.get_by_role("button", name="Run night&day now").click()
        expect(page.locator("#output li > span")).to_have_text("scheduled", timeout=PATIENCE_MS)
        page.get_by_role("link", name="night&day", exact=True).click()
        page.get_by_role("button", name="Pause night&day").click()
        expect(page.locator("h1")).to_contain_text("paused")
        page.goto(self.url + "/schedules")
        row = page.locator('[data-schedule="night&day"]')
        expect(row).to_contain_text("succeeded")
        row.get_by_role("button", name="Remove").click()
        expect(page.get_by_role("button", name="Cancel")).to_be_focused()
        page.get_by_role("button", name="Confirm").click()
        expect(row).to_have_count(0, timeout=PATIENCE_MS)

    def test_a_line_is_found_and_shown_among_its_neighbours(self):
        job = self.job(**{"class": "echo", "payload": "to be found"})["id"]
        page = self.live(self.page(), "/logs")
        page.get_by_label("Search", exact=True).fill(f"job:{job}")
        page.get_by_role("button", name="Search").click()
        lines = page.locator("#lines li")
        expect(lines.filter(has_text=f"Received payload: {job}").first).to_be_visible(timeout=PATIENCE_MS)
        self.assertEqual(lines.count(), lines.filter(has_text=job).count())
        lines.first.get_by_role("link", name="in context").click()
        expect(page.locator("#lines [aria-current]")).to_contain_text(job)
        page.goto(self.url + "/logs?q=%22open")
        expect(page.locator("main .error")).to_contain_text("there is no end of the quote")

    def test_a_line_that_reaches_the_log_store_late_stands_where_it_happened(self):
        host, port = self.url.rsplit(":", 1)
        # Not a watched page: those may ask only client-web.
        page = self.context().new_page()
        page.goto(f"{host}:{int(port) + 2}/logging")
        expect(page.locator("#conn")).to_have_text("live", timeout=PATIENCE_MS)
        # The client learns the id only from the answer, so its first lines come after those of the nodes.
        job = send(self.url, "/jobs?wait=30s", {"class": "sleep", "payload": "2s"})["id"]
        lines = page.locator("#log li", has_text=job)
        expect(lines).to_have_count(9, timeout=PATIENCE_MS)
        expect(lines.first).to_contain_text(f"Container 0: Created payload: {job}")
        numbers = lines.evaluate_all("all => all.map(line => Number(line.dataset.seq))")
        self.assertGreater(numbers[0], numbers[2], "it has arrived late")
        live = lines.all_text_contents()
        page.reload()
        expect(lines).to_have_text(live)

    def test_a_crash_is_shown_and_ends_with_a_receipt(self):
        page = self.live(self.page(), "/demo")
        page.get_by_role("button", name="Start").click()
        expect(page.locator("#demo")).to_contain_text("is the leader now", timeout=PATIENCE_MS)
        expect(page.locator("#receipt")).to_be_visible(timeout=2 * PATIENCE_MS)
        counts = page.eval_on_selector_all("#receipt dd", "all => all.slice(0, 4).map(one => one.textContent)")
        self.assertEqual(counts, ["40", "40", "0", "0"], "accepted, done, lost, recorded twice")
        self.until(lambda: all(node["alive"] for node in self.api("/status")["nodes"]), page)

    def test_a_node_is_drained_and_the_lead_is_handed_over(self):
        page = self.live(self.page(), "/cluster")
        expect(page.locator("#verdict")).to_contain_text("3 of 3 voters answer; one may fail.", timeout=PATIENCE_MS)
        row = page.locator('#nodes [data-role="worker"]').first
        name = row.get_attribute("data-node")
        row = page.locator(f'#nodes [data-node="{name}"]')
        for button, text in [(f"Drain {name}", "draining"), (f"Make leader {name}", "leader")]:
            page.get_by_role("button", name=button).click()
            page.get_by_role("button", name="Confirm").click()
            expect(row.locator(".role")).to_contain_text(text, timeout=PATIENCE_MS)
        expect(page.locator("#leaders li").first).to_contain_text(name, timeout=PATIENCE_MS)
        page.get_by_role("button", name=f"Undrain {name}").click()
        page.get_by_role("button", name="Confirm").click()
        expect(row.locator(".role")).not_to_contain_text("draining", timeout=PATIENCE_MS)


if __name__ == "__main__":
    unittest.main(verbosity=2)
