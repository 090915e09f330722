"""`/logging` of the processes and of the log store: order, filter, names and new leaders."""

import json
import re
import socket
import unittest

from playwright.sync_api import expect
from support import EVIL, PATIENCE_MS, BrowserTest, Cluster, curl, read, send, store_of

NAMES = "links => links.map(link => getComputedStyle(link, '::after').content)"


def push_line(url, text):
    """Sends a short line to the log store of `up`, as a PUSH socket of ZeroMQ does."""
    greeting = (b"\xff" + bytes(8) + b"\x7f\x03\x00NULL").ljust(64, b"\0")
    ready = b"\x05READY\x0bSocket-Type\0\0\0\x04PUSH"
    with socket.create_connection(("127.0.0.1", int(url.rsplit(":", 1)[1]) + 25)) as store:
        store.sendall(greeting + bytes([4, len(ready)]) + ready)
        answer = b""
        while b"PULL" not in answer:
            answer += store.recv(256)
        store.sendall(bytes([0, len(text)]) + text.encode())


class Logging(BrowserTest):
    def log_of(self, url, query="", **options):
        # Not a watched page: those may ask only client-web.
        page = self.context(**options).new_page()
        page.goto(f"{url}/logging{query}")
        expect(page.locator("#conn")).to_have_text("live", timeout=PATIENCE_MS)
        return page

    def test_a_line_that_reaches_the_log_store_late_stands_where_it_happened(self):
        page = self.log_of(store_of(self.url))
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

    def test_late_lines_of_a_client_stand_before_those_of_the_same_millisecond(self):
        steps = [
            ("Received", "J1", ""),
            ("other", "J2", ""),
            ("Created", "J1", "data-client"),
            ("Sent", "J1", "data-client"),
        ]
        time = "<time>2099-01-01T00:00:00.000Z</time>"
        rows = [
            f'<li data-seq="{n}" data-job="{job}" {mark}>{time} {text}</li>'
            for n, (text, job, mark) in enumerate(steps)
        ]
        page = self.context().new_page()

        def follow(route):
            head = json.dumps({"incarnation": page.get_attribute("#log", "data-incarnation")})
            route.fulfill(body="".join(line + "\n" for line in [head, *rows]))

        page.route(re.compile("follow=1"), follow, times=1)
        page.goto(f"{store_of(self.url)}/logging")
        expect(page.locator("#log li", has_text="2099-")).to_contain_text(
            ["Created", "Sent", "Received", "other"], timeout=PATIENCE_MS
        )

    def test_one_click_follows_a_job_through_a_change_of_the_leader(self):
        cluster = Cluster(workers=3)
        self.addCleanup(cluster.end)
        page = self.log_of(store_of(cluster.url))
        self.until(lambda: sum(node["voter"] for node in read(cluster.url, "/nodes")["items"]) == 3, page)
        other = send(cluster.url, "/jobs?wait=30s", {"class": "echo"})["id"]
        job = send(cluster.url, "/jobs", {"class": "echo", "held": True})["id"]
        page.get_by_role("link", name=job).first.click()
        expect(page).to_have_url(re.compile(rf"/logging\?job={job}$"))
        expect(page.locator("#conn")).to_have_text("live", timeout=PATIENCE_MS)
        expect(page.locator("#log")).not_to_contain_text(other)

        nodes = {node["name"]: node["url"] for node in read(cluster.url, "/nodes")["items"]}
        curl(nodes["master"] + "/stop")
        send(cluster.url, f"/jobs/{job}/release", {})
        ran_on = read(cluster.url, f"/jobs/{job}?wait=30s")["attempts"][-1]["node"]
        leader = read(cluster.url, "/status")["leader"]
        rows = ["Created payload", f"{leader} is the leader", "for execution", "Received result"]
        expect(page.locator("#log li")).to_contain_text(rows, timeout=PATIENCE_MS)
        expect(page.locator("#log li:not(.leader)").filter(has_not_text=job)).to_have_count(0)
        sent = page.locator("#log li", has_text="for execution").last
        self.assertEqual(sent.locator(".named").evaluate_all(NAMES), [f'"{leader}"', f'"{ran_on}"'])

        page.locator("#logs").get_by_role("link", name="master").click()
        expect(page.locator("h1")).to_have_text("Log of master")
        expect(page.locator("#log li")).to_contain_text([f"Received payload: {job}"])
        page.locator("#logs").get_by_role("link", name=ran_on).click()
        expect(page.locator("#log li")).to_contain_text([f"Received payload: {job}", f"Sent result: {job}"])
        for url in nodes[ran_on], cluster.url:
            expect(self.log_of(url).locator(".leader").last).to_contain_text(leader, timeout=PATIENCE_MS)

    def test_the_filter_stays_in_the_address_and_markup_stays_text_on_a_phone(self):
        page = self.log_of(store_of(self.url), viewport={"width": 360, "height": 700})
        page.get_by_label("Text").fill("onerror")
        page.get_by_label("Level").select_option("info")
        expect(page).to_have_url(re.compile(r"/logging\?q=onerror&level=info$"))
        expect(page.locator("#conn")).to_have_text("live", timeout=PATIENCE_MS)
        expect(page.locator("#empty")).to_be_visible()
        self.job(**{"class": "echo"})
        push_line(self.url, EVIL)
        for _ in range(2):
            expect(page.locator("#log li:not(.leader)")).to_have_text(
                [re.compile(re.escape(EVIL))], timeout=PATIENCE_MS
            )
            expect(page.locator("#empty, #log img, #log script")).to_have_count(0)
            self.assertEqual(page.evaluate("document.documentElement.scrollWidth"), 360)
            page.reload()
        expect(page.get_by_label("Text")).to_have_value("onerror")


if __name__ == "__main__":
    unittest.main(verbosity=2)
