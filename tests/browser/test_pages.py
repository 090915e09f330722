"""What people do on the pages: submit, look, stop a node, log in."""

import contextlib
import functools
import os
import re
import subprocess
import tempfile
import threading
import unittest
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

from playwright.sync_api import Error as PlaywrightError
from playwright.sync_api import expect
from support import EVIL, PATIENCE_MS, BrowserTest, Cluster, browser, curl


class Pages(BrowserTest):
    def test_two_jobs_submitted_by_hand_succeed_without_a_reload(self):
        page = self.home()
        self.succeeded(self.submit(page, "echo", "hello there"), "hello there")
        self.succeeded(self.submit(page, "python", "print(6 * 7)"), "42")
        self.assertEqual(page.evaluate("window.__mark"), 1, "the page was never loaded anew")

    def test_the_page_of_the_api_sends_a_read_and_its_commands_work(self):
        job = self.job(**{"class": "echo", "payload": "read me"})["id"]
        page = self.page()
        page.goto(self.url + "/docs")
        for name in ("SubmitJob", "SubmitBatch", "RunPipeline"):
            command = page.locator(f"#{name} pre").text_content()
            answer = subprocess.run(command, shell=True, capture_output=True, text=True, check=True).stdout
            self.assertNotIn("/problems/", answer, command)
        self.assertEqual(page.locator("#CancelJob button").count(), 0, "only reads have a button")
        page.goto(self.url + "/docs?show=cluster")
        self.assertEqual([page.locator(f"#{name} button").count() for name in ("GetStatus", "ToggleStop")], [1, 0])
        page.go_back()
        operation = page.locator("#GetPayload")
        operation.locator("summary").click()
        operation.get_by_label("id", exact=True).fill(job)
        operation.get_by_label("stale").check()
        operation.get_by_role("button", name="Send").click()
        expect(page.locator("body")).to_have_text("read me")
        self.assertEqual(page.url, f"{self.url}/api/v1/jobs/{job}/payload?stale=1")
        icon = page.request.get(self.url + "/favicon.ico")
        self.assertEqual((icon.status, icon.headers["content-type"]), (200, "image/svg+xml"), "browsers ask for it here")

    def test_a_form_on_another_site_makes_no_job(self):
        form = f'<form method="post" action="{self.url}/submit"><input name="class" value="forged"><button>go</button></form>'
        with tempfile.TemporaryDirectory() as folder:
            with open(os.path.join(folder, "index.html"), "w") as file:
                file.write('<meta name="referrer" content="no-referrer">' + form)
            site = ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(SimpleHTTPRequestHandler, directory=folder))
            threading.Thread(target=site.serve_forever, daemon=True).start()
            self.addCleanup(site.server_close)
            self.addCleanup(site.shutdown)
            page = self.context().new_page()
            page.goto(f"http://127.0.0.1:{site.server_port}/")
            with page.expect_response(lambda response: response.url.endswith("/submit")) as answer:
                page.get_by_role("button").click()
        self.assertEqual(answer.value.status, 403)
        self.assertNotIn("forged", curl(self.url + "/api/v1/jobs"))

    def test_a_list_that_comes_late_takes_no_row_away(self):
        page = self.home()
        held = []

        def hold(route):
            if held or route.request.resource_type != "fetch":
                route.continue_()
            else:
                held.append((route, route.fetch()))

        page.route(self.url + "/", hold)
        self.job(**{"class": "echo", "payload": "from elsewhere"})
        self.until(lambda: held, page)
        # The list of this moment is on its way; it arrives when there is a newer job.
        newer = self.job(**{"class": "echo", "payload": "newer than the list"})["id"]
        route, answer = held[0]
        route.fulfill(response=answer)
        row = page.locator(f'[data-job-id="{newer}"]')
        self.succeeded(row, "newer than the list")
        self.assertEqual(page.evaluate("window.__mark"), 1)

    def test_a_reload_forgets_nothing(self):
        page = self.home()
        row = self.submit(page, "echo", "kept")
        self.succeeded(row, "kept")
        # How long ago it was changes with the time.
        rows = "rows => rows.map(row => [...row.cells].slice(0, 5).map(cell => cell.innerText))"
        before = page.eval_on_selector_all("#jobs tr", rows)
        page.reload()
        self.assertEqual(before, page.eval_on_selector_all("#jobs tr", rows))

    def test_the_crown_moves_when_the_master_is_stopped_from_a_shell(self):
        page = self.home()
        crown = page.locator('#nodes article:has(.crown:not([hidden]))')
        expect(crown).to_have_count(1)
        master = crown.get_attribute("data-node")
        url = next(node["url"] for node in self.cluster.nodes if node["name"] == master)
        self.assertEqual(curl(url + "/stop"), "True")
        expect(page.locator(f'[data-node="{master}"]')).to_have_attribute("data-stopped", "true", timeout=PATIENCE_MS)
        expect(crown).to_have_count(1, timeout=PATIENCE_MS)
        expect(crown).not_to_have_attribute("data-node", master, timeout=PATIENCE_MS)
        expect(crown).to_have_attribute("data-role", "leader")
        expect(page.locator("#conn")).to_have_text("live", timeout=PATIENCE_MS)
        self.succeeded(self.submit(page, "echo", "without the master"), "without the master")
        page.get_by_role("button", name=f"Resume {master}").click()
        page.get_by_role("button", name="Confirm").click()
        expect(page.locator(f'[data-node="{master}"]')).to_have_attribute("data-alive", "true", timeout=PATIENCE_MS)
        expect(page.locator(f'[data-node="{master}"]')).to_have_attribute("data-stopped", "false")
        self.assertEqual(page.evaluate("window.__mark"), 1)

    def test_a_node_is_stopped_only_after_a_confirmation(self):
        page = self.home()
        worker = page.locator('#nodes article[data-role="worker"]').first.get_attribute("data-node")
        box = page.locator(f'[data-node="{worker}"]')
        page.get_by_role("button", name=f"Stop {worker}").click()
        expect(page.locator("#confirm")).to_be_visible()
        page.get_by_role("button", name="Go back").click()
        expect(page.locator("#confirm")).to_be_hidden()
        expect(box).to_have_attribute("data-stopped", "false")
        page.get_by_role("button", name=f"Stop {worker}").click()
        # The others miss the node only after a while; until then the card must not offer to stop it again.
        box.evaluate("""box => {
            window.__turns = [box.dataset.stopped];
            const note = () => box.dataset.stopped === window.__turns.at(-1) || window.__turns.push(box.dataset.stopped);
            new MutationObserver(note).observe(box, { attributeFilter: ["data-stopped"] });
        }""")
        page.get_by_role("button", name="Confirm").click()
        expect(box).to_have_attribute("data-stopped", "true", timeout=PATIENCE_MS)
        self.until(lambda: self.api(f"/nodes/{worker}")["stopped"], page)
        page.get_by_role("button", name=f"Resume {worker}").click()
        page.get_by_role("button", name="Confirm").click()
        expect(box).to_have_attribute("data-stopped", "false", timeout=PATIENCE_MS)
        expect(box).to_have_attribute("data-alive", "true", timeout=PATIENCE_MS)
        self.assertFalse(self.api(f"/nodes/{worker}")["stopped"])
        self.assertEqual(page.evaluate("window.__turns"), ["false", "true", "false"])

    def test_the_two_buttons_of_the_seed_make_and_send_a_payload(self):
        page = self.home()
        page.fill("#payload", "echo mine")
        page.get_by_text("Example: a Python program").click()
        page.get_by_role("button", name="Send payload").click()
        expect(page.locator("#error")).to_contain_text("generate one first")
        self.refused(422)
        page.get_by_role("button", name="Generate payload").click()
        text = page.input_value("#example")
        found = re.fullmatch(r"import time\n\ntime\.sleep\((\d+)\)\nprint\((\d+) \+ (\d+)\)\n", text)
        self.assertTrue(found and 10 <= int(found[1]) <= 60, text)
        page.fill("#example", text.replace(f"sleep({found[1]})", "sleep(0.1)"))
        before = set(self.ids(page))
        page.get_by_role("button", name="Send payload").click()
        self.succeeded(self.new_row(page, before), str(int(found[2]) + int(found[3])))
        self.assertEqual([page.input_value("#class"), page.input_value("#payload")], ["sh", "echo mine"])

    def test_the_loss_of_a_majority_is_an_alert_that_goes_away(self):
        page = self.home()
        expect(page.get_by_role("alert")).to_have_count(0)
        stopped = [node["url"] for node in self.cluster.nodes[1:]]
        for url in stopped:
            self.assertEqual(curl(url + "/stop"), "True")
        expect(page.get_by_role("alert")).to_contain_text("majority", timeout=PATIENCE_MS)
        for node in self.cluster.nodes[1:]:
            box = page.locator(f'[data-node="{node["name"]}"]')
            expect(box).to_have_attribute("data-stopped", "true", timeout=PATIENCE_MS)
        for url in stopped:
            self.assertEqual(curl(url + "/stop"), "False")
        expect(page.get_by_role("alert")).to_have_count(0, timeout=PATIENCE_MS)
        self.succeeded(self.submit(page, "echo", "back again"), "back again")

    def test_every_node_serves_the_same_page(self):
        for node in self.cluster.nodes:
            self.url = node["url"]
            page = self.home()
            expect(page.locator("#node")).to_have_text(node["name"])
            expect(page.locator("#nodes article")).to_have_count(len(self.cluster.nodes))

    def test_foreign_text_stays_text(self):
        page = self.home()
        row = self.submit(page, "echo", EVIL)
        self.succeeded(row, EVIL)
        row.get_by_role("link").click()
        expect(page.locator("#output li > span")).to_have_text(EVIL)
        for path in ["/", page.url]:
            page.goto(path if path.startswith("http") else self.url + path)
            self.assertIsNone(page.evaluate("window.__x ?? null"))
            self.assertEqual(page.locator("main img, main script").count(), 0)

    def test_the_page_works_without_a_script(self):
        page = self.page(java_script_enabled=False)
        page.goto(self.url)
        page.get_by_text("Example: a Python program").click()
        page.get_by_role("button", name="Generate payload").click()
        self.assertIn("time.sleep", page.input_value("#example"))
        self.assertEqual(page.input_value("#class"), "sh")
        page.fill("#example", "print('plain', 'example')")
        page.get_by_role("button", name="Send payload").click()
        self.assertEqual(self.api("/jobs/" + page.url[-26:] + "?wait=20s")["class"], "python")
        page.goto(self.url)
        page.fill("#payload", "echo plain form")
        page.get_by_role("button", name="Submit job").click()
        self.assertRegex(page.url, r"/jobs/[0-9A-Z]{26}$")
        expect(page.locator("main")).to_contain_text("plain form")
        page.goto(self.url)
        page.get_by_role("button", name=re.compile("^Stop ")).first.click()
        expect(page.get_by_role("button", name="Confirm")).to_be_visible()


class BehindProxy(unittest.TestCase):
    """People come through nginx as Debian brings it, with nothing but `proxy_pass`, and log in there."""

    TOKEN = "a-token-that-is-long-enough-to-be-one"
    SETTINGS = """
        daemon off; pid {folder}/pid; error_log {folder}/errors; worker_processes 1;
        events {{ worker_connections 100; }}
        http {{
            access_log off; client_body_temp_path {folder}/body; proxy_temp_path {folder}/proxy;
            fastcgi_temp_path {folder}/f; uwsgi_temp_path {folder}/u; scgi_temp_path {folder}/s;
            server {{ listen 127.0.0.1:{port}; location / {{ proxy_pass {url}; }} }}
        }}"""

    def setUp(self):
        own = tempfile.TemporaryDirectory(prefix="understudy-nginx-")
        self.addCleanup(own.cleanup)
        token = os.path.join(own.name, "token")
        with open(token, "w") as file:
            file.write(self.TOKEN)
        cluster = Cluster("--token-file", token, workers=0)
        self.addCleanup(cluster.end)
        port = urlsplit(cluster.url).port + 50
        settings = os.path.join(own.name, "nginx.conf")
        with open(settings, "w") as file:
            file.write(self.SETTINGS.format(folder=own.name, port=port, url=cluster.url))
        nginx = subprocess.Popen(["nginx", "-p", own.name, "-c", settings])
        self.addCleanup(self.end, nginx)
        self.url = f"http://127.0.0.1:{port}"

    @staticmethod
    def end(process):
        process.terminate()
        process.wait(timeout=30)

    def test_people_log_in_and_submit(self):
        context = browser().new_context()
        self.addCleanup(context.close)
        context.set_default_timeout(PATIENCE_MS)
        page = context.new_page()
        for _ in range(PATIENCE_MS // 50):
            with contextlib.suppress(PlaywrightError):
                page.goto(self.url)
                break
            page.wait_for_timeout(50)
        page.get_by_label("Token").fill(self.TOKEN)
        page.get_by_role("button", name="Log in").click()
        expect(page.locator("#conn")).to_have_text("live", timeout=PATIENCE_MS)
        page.fill("#class", "echo")
        page.fill("#payload", "through a proxy")
        page.get_by_role("button", name="Submit job").click()
        row = page.locator("#jobs [data-job-id]", has_text="through a proxy")
        expect(row).to_have_attribute("data-state", "succeeded", timeout=PATIENCE_MS)


if __name__ == "__main__":
    unittest.main(verbosity=2)
