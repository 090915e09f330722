"""Unmodified tools on our Slurm commands: `scripts/test slurm-tools`. The nodes are those of the client's tests."""

import os
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

import conftest
import pytest
import submitit
from conftest import PORTS, PROGRAM, Nodes, eventually
from dask_jobqueue import SLURMCluster
from distributed import Client
from submitit.core.utils import FailedJobError, UncompletedJobError

# Slurm's shortest time limit is a minute, and submitit uses the grace period after it.
conftest.PATIENCE_S = 400


def printed(*words):
    return subprocess.check_output(words, text=True).strip()


def state(job):
    return printed("sacct", "-nP", "-o", "State", "-j", job)


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    for name in [name for name in os.environ if name.startswith("UNDERSTUDY_")]:
        monkeypatch.delenv(name)
    printed(PROGRAM, "slurm", "install", tmp_path / "bin")
    monkeypatch.setenv("PATH", f"{tmp_path}/bin", prepend=":")
    monkeypatch.setenv("XDG_CONFIG_HOME", f"{tmp_path}/config")
    monkeypatch.setenv("XDG_CACHE_HOME", f"{tmp_path}/cache")
    (tmp_path / "shared").mkdir()
    monkeypatch.chdir(tmp_path / "shared")


@pytest.fixture
def kill_leader(tmp_path, monkeypatch):
    """Three nodes. The commands ask the leader first, which is killed for good once a job has made `started`."""
    nodes = Nodes(tmp_path, 3)

    def kill():
        eventually("a job runs", Path("started").exists)
        nodes.kill(nodes.leader())
        Path("killed").touch()

    try:
        leader = nodes.leader()
        monkeypatch.setenv("UNDERSTUDY_SERVER", ",".join(sorted(nodes.urls, key=lambda url: url != leader)))
        yield kill
    finally:
        nodes.end()


def slow_square():
    # Local functions are pickled by value, so the jobs need not import this module.
    def square(number):
        Path("started").touch()
        while not Path("killed").exists():
            time.sleep(0.1)
        return number**2

    return square


def training():
    class Training(submitit.helpers.Checkpointable):
        steps = 0

        def __call__(self):
            if self.steps:
                return f"resumed as {os.environ['SLURM_JOB_ID']}"
            while True:
                self.steps += 1
                time.sleep(0.1)

    return Training()


def executor(**parameters):
    executor = submitit.AutoExecutor(folder="logs/%j")
    assert executor.cluster == "slurm"
    executor.update_parameters(**{"timeout_min": 10, "mem_gb": 1, "slurm_array_parallelism": 2, **parameters})
    return executor


def result(job):
    eventually(f"{job.job_id} has ended", lambda: time.sleep(0.5) or state(job.job_id) not in ("PENDING", "RUNNING"))
    job.get_info(mode="force")
    return job.result()


def test_snakemake(kill_leader):
    shutil.copy(Path(__file__).with_name("Snakefile"), ".")
    command = """snakemake total fails is-late is-cancelled --executor slurm --jobs 6 --keep-going
        --slurm-init-seconds-before-status-checks 2 --seconds-between-status-checks 2
        --default-resources slurm_account=lab mem_mb=1000 runtime=10"""
    with Path("log").open("w") as log, subprocess.Popen(command.split(), stdout=log, stderr=log) as snakemake:
        try:
            kill_leader()
            eventually("the job to cancel runs", Path("cancel-me").exists)
            printed("scancel", re.search(r"(\d+) rule_is_cancelled", printed("squeue", "-o", "%i %k"))[1])
            assert snakemake.wait(conftest.PATIENCE_S) == 1
        finally:
            snakemake.kill()
            print(Path("log").read_text())
    assert Path("total").read_text() == "29\n"
    reports = re.findall(r"Error in rule (\w+):\n.*SLURM status is: '(\w+)'", Path("log").read_text())
    assert dict(reports) == {"fails": "FAILED", "is_late": "TIMEOUT", "is_cancelled": "CANCELLED"}


def test_submitit(kill_leader):
    resumed = executor(timeout_min=1).submit(training())
    late = executor(timeout_min=1, slurm_additional_parameters={"signal": "CONT@1"}).submit(time.sleep, 600)
    squares = executor().map_array(slow_square(), range(6))
    kill_leader()
    failed, cancelled = executor().submit(divmod, 1, 0), executor().submit(time.sleep, 600)
    assert [result(job) for job in squares] == [0, 1, 4, 9, 16, 25]
    eventually("the job to cancel runs", cancelled.paths.stdout.exists)
    cancelled.cancel()
    assert result(resumed) == f"resumed as {resumed.job_id}"
    with pytest.raises(FailedJobError, match="ZeroDivisionError"):
        result(failed)
    assert failed.state == "FAILED"
    for job, reported in (cancelled, "CANCELLED"), (late, "TIMEOUT"):
        with pytest.raises(UncompletedJobError, match=f"state: {reported}"):
            result(job)


def test_dask_jobqueue(kill_leader):
    loopback = {
        "scheduler_options": {"host": "127.0.0.1", "dashboard_address": "127.0.0.1:0"},
        "worker_extra_args": ["--host=127.0.0.1", "--dashboard-address=127.0.0.1:0"],
    }
    with SLURMCluster(cores=1, memory="1GB", log_directory="logs", **loopback) as cluster, Client(cluster) as client:
        cluster.scale(jobs=1)
        squares = client.map(slow_square(), range(100))
        kill_leader()
        cluster.scale(jobs=2)
        client.wait_for_workers(2, timeout=conftest.PATIENCE_S)
        assert client.submit(sum, squares).result(conftest.PATIENCE_S) == 328_350
        assert printed("squeue", "-h", "-o", "%T").split() == ["RUNNING"] * 2
    assert printed("squeue", "-h") == ""


def test_submitit_in_the_sandbox(tmp_path):
    command = [PROGRAM, "init", f"--dir={tmp_path}/node", f"--listen=127.0.0.1:{next(Nodes.ports)}", "--isolate"]
    command += [f"--isolate-read={sys.prefix},{sys.base_prefix}", f"--isolate-write={Path.cwd()}"]
    command += [f"--{name}-port={next(Nodes.ports)}" for name in PORTS]
    with Path("log").open("w") as log, subprocess.Popen(command, stdout=log, stderr=log) as node:
        try:
            eventually("the node is ready", lambda: node.poll() or "understudy join" in Path("log").read_text())
            resumed = executor(timeout_min=1).submit(training())
            paths = [tmp_path / name for name in ("shared", "node/token", "config/understudy", "bin/srun")]
            assert all(path.exists() for path in paths)
            assert [result(job) for job in executor().map_array(os.path.exists, paths)] == [True, False, False, False]
            assert result(resumed) == f"resumed as {resumed.job_id}"
        finally:
            node.terminate()
            print(Path("log").read_text())
