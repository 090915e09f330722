"""Calls on a node that isolates its programs."""

import os
import subprocess
import sys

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
