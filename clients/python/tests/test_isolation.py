"""Calls on a node that isolates its programs."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import Nodes

from understudy import Cluster

WORKS = subprocess.call("bwrap --unshare-user --unshare-pid --ro-bind / / --proc /proc true", shell=True) == 0


@pytest.mark.skipif(not WORKS, reason="no working bubblewrap")
def test_calls_run_in_the_sandbox_and_never_in_the_warm_interpreter(tmp_path):
    nodes = Nodes(tmp_path, 1, "--isolate", f"--isolate-read={sys.prefix},{sys.base_prefix}")
    identity = f"{tmp_path}/n0/identity"
    try:
        assert os.access(identity, os.R_OK)
        with Cluster(nodes.leader(), preload=["json"]) as cluster:
            found = cluster.map(lambda n: (n * n, os.access(identity, os.R_OK)), range(12))
            assert list(found) == [(n * n, False) for n in range(12)]
    finally:
        nodes.end()


@pytest.mark.skipif(not WORKS, reason="no working bubblewrap")
def test_an_isolated_call_finds_nothing_of_the_call_before_it_in_tmp(tmp_path):
    def call(number):
        found = {name for name in os.listdir("/tmp") if name.startswith("left")}  # noqa: PTH208
        Path(f"/tmp/left{number}").mkdir()
        return found

    nodes = Nodes(tmp_path, 1, "--isolate", f"--isolate-read={sys.prefix},{sys.base_prefix}")
    try:
        with Cluster(nodes.leader()) as cluster:
            assert list(cluster.map(call, range(3), chunksize=3)) == [set()] * 3
    finally:
        nodes.end()
