"""The client uses what `understudy login` has saved, with a node of `understudy init`."""

import os
import subprocess

import pytest
from conftest import PORTS, PROGRAM, Nodes, eventually

from understudy import Cluster, Unauthorized, UnderstudyError


def test_a_saved_login_is_used_for_its_own_servers_and_arguments_win(tmp_path, monkeypatch):
    for name in [name for name in os.environ if name.startswith("UNDERSTUDY_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    port, log = next(Nodes.ports), tmp_path / "log"
    command = [PROGRAM, "init", f"--dir={tmp_path}/node", f"--listen=127.0.0.1:{port}", "--leash"]
    command += [f"--{name}-port={next(Nodes.ports)}" for name in PORTS]
    with log.open("w") as out, subprocess.Popen(command, stdin=subprocess.PIPE, stdout=out, stderr=out):
        eventually("it is ready", lambda: "understudy join" in log.read_text())
        line = subprocess.run([PROGRAM, "invite", "--user=anna"], check=True, capture_output=True, text=True).stdout
        subprocess.run([PROGRAM, *line.split()[1:]], check=True)

        def submitter(*servers, **arguments):
            with Cluster(*servers, patience=5, **arguments) as cluster:
                job = cluster.submit("echo $((6*7))")
                assert job.result().strip() == "42"
                return job.info()["submitter"]

        assert submitter() == submitter(f"https://127.0.0.1:{port}") == "anna"
        assert submitter(login=f"admin@127.0.0.1:{port}") != "anna"
        # The name of a batch means one's own, also if another person has a newer one.
        own = Cluster().batch("true", [1], name="same")
        other = Cluster(login=f"admin@127.0.0.1:{port}").batch("true", [1], name="same")
        found = Cluster().find_batch("same")
        assert found.ids == own.ids and found.results() == own.results() == other.results()
        with pytest.raises(Unauthorized):
            submitter(token="x" * 32)
        with pytest.raises(UnderstudyError, match="the token is missing"):
            submitter(f"http://localhost:{port}")
        with pytest.raises(ValueError, match="there is no login 'bert'"):
            Cluster(login="bert")
