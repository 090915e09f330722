"""Three real nodes. The leader is killed in every test that uses `cluster`, as soon as it has accepted a job."""

import json
import os
import socket
import subprocess
import time
import urllib.request
from pathlib import Path

import pytest

from understudy import Cluster

PROGRAM = os.environ["UNDERSTUDY_BIN"]
PATIENCE_S = 90
PORTS = ("broker", "link", "pub", "clients", "workers")
# Below the ports that the system gives to connections, which could take one while its node is down.
FIRST_PORT = 11_000
LEVEL_OF_WARNINGS = 4


def eventually(what, ask):
    deadline = time.monotonic() + PATIENCE_S
    while not (value := ask()):
        assert time.monotonic() < deadline, what
        time.sleep(0.02)
    return value


def free_ports():
    for port in range(FIRST_PORT + os.getpid() % 20 * 40, FIRST_PORT + 1_000):
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        yield port


class Nodes:
    ports = free_ports()

    def __init__(self, folder, count, *flags, slots=4):
        self.folder, self.processes, self.commands = folder, {}, {}
        addresses = [f"127.0.0.1:{next(self.ports)}" for _ in range(count)]
        for number, address in enumerate(addresses):
            command = [PROGRAM, "worker" if number else "master", f"--name=n{number}", f"--listen={address}"]
            command += [f"--{name}-port={next(self.ports)}" for name in PORTS]
            command += [
                f"--data={folder}/n{number}",
                f"--expect={count}",
                "--allow=sh,python",
                f"--slots={slots}",
                "--leash",
            ]
            command += [f"--join={','.join(addresses)}"] if number else []
            self.commands[f"http://{address}"] = [*command, *flags]
        self.urls = list(self.commands)
        self.start()

    def start(self):
        environment = {name: value for name, value in os.environ.items() if not name.startswith("UNDERSTUDY_")}
        for url in set(self.urls) - set(self.processes):
            with Path(self.folder, "log").open("a") as log:
                started = subprocess.Popen(
                    self.commands[url], stdin=subprocess.PIPE, stdout=log, stderr=log, env=environment
                )
            self.processes[url] = started
        for url in self.urls:
            eventually(f"{url} is ready", lambda url=url: self.get(f"{url}/readyz"))

    def get(self, url):
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=10) as answer:
                return answer.read()
        except OSError:
            return None

    def leader(self):
        def ask():
            status = json.loads(self.get(f"{self.urls[0]}/api/v1/status") or "{}")
            is_whole = status.get("level", 0) >= 2 and all(node["voter"] and node["alive"] for node in status["nodes"])
            return is_whole and next((node["url"] for node in status["nodes"] if node["role"] == "leader"), None)

        return eventually("all nodes follow a leader", ask)

    def kill(self, url):
        with self.processes.pop(url) as process:
            process.kill()

    def end(self):
        for url in list(self.processes):
            self.kill(url)


@pytest.fixture(scope="session")
def nodes(tmp_path_factory):
    nodes = Nodes(tmp_path_factory.mktemp("nodes"), 3)
    yield nodes
    nodes.end()


@pytest.fixture(scope="module")
def url(request, tmp_path_factory):
    """A node for one file, with that file's `SLOTS`. It is never killed: after a loss, a cluster warns of less."""
    nodes = Nodes(tmp_path_factory.mktemp("node"), 1, slots=getattr(request.module, "SLOTS", 4))
    try:
        url = nodes.leader()
        status = Cluster(url).status
        eventually("warnings are stored", lambda: status()["level"] >= LEVEL_OF_WARNINGS)
        eventually("the node has reported its classes", lambda: status()["nodes"][0]["classes"])
        yield url
    finally:
        nodes.end()


@pytest.fixture
def cluster(nodes, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    leader = nodes.leader()

    class LosingItsLeader(Cluster):
        def _follow(self, *accepted):
            jobs = super()._follow(*accepted)
            if leader in nodes.processes:
                nodes.kill(leader)
            return jobs

    # The client talks to the leader first, so it loses its connection too.
    cluster = LosingItsLeader(leader, *(url for url in nodes.urls if url != leader))
    yield cluster
    cluster.shutdown(wait=False)
    was_killed = leader not in nodes.processes
    nodes.start()
    assert was_killed
