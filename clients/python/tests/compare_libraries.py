"""Libraries as their manuals show them, each while the leader is killed. The right values are those of loky."""

import os
import pickle
import subprocess
import sys
import urllib.error
import venv
import warnings
import zipfile
from pathlib import Path

import dask
import joblib
import loky
import numpy as np
import pandas as pd
import pytest
from conftest import Nodes
from interrupts import cancel_as_advised, interrupted
from scipy.optimize import differential_evolution, rosen
from sklearn.datasets import load_digits
from sklearn.model_selection import GridSearchCV
from sklearn.svm import SVC

import understudy.joblib  # noqa: F401
from understudy import Cluster, ClusterWarning, JobFailed


@pytest.fixture(scope="module")
def pool():
    with loky.ProcessPoolExecutor(2) as pool:
        yield pool


def test_grid_search(cluster):
    def scores():
        search = GridSearchCV(SVC(), {"C": [0.1, 1, 10], "gamma": [1e-4, 1e-3, 1e-2]}, n_jobs=-1)
        return search.fit(*load_digits(return_X_y=True)).cv_results_["mean_test_score"].tolist()

    with joblib.parallel_config("understudy", cluster=cluster):
        ours = scores()
    assert ours == scores()


def test_dask_delayed(cluster, pool):
    @dask.delayed
    def draw(seed):
        return pd.DataFrame(np.random.default_rng(seed).random((100, 3)))

    @dask.delayed
    def means(frames):
        return pd.concat(frames).mean().tolist()

    graph = means([draw(seed) for seed in range(30)])
    assert dask.compute(graph, scheduler=cluster) == dask.compute(graph, scheduler=pool)


def test_each_compute_of_dask_gives_a_warning_and_a_message_once(url, capsys):
    @dask.delayed
    def save(number):
        Path(f"part{number}").touch()
        warnings.warn("no minimum", stacklevel=1)

    cluster = Cluster(url)
    for _ in range(2):
        with pytest.warns(ClusterWarning, match="files-discarded") as caught:
            dask.compute(*map(save, range(9)), scheduler=cluster)
        assert [one.filename for one in caught] == [__file__]
        assert capsys.readouterr().err.count("UserWarning: no minimum") == 1
    with pytest.raises(ClusterWarning):
        save(1).compute(scheduler=cluster)


@pytest.mark.parametrize("library", ["dask", "joblib"])
@pytest.mark.parametrize("is_trusted", [False, True])
def test_exceptions_arrive_with_their_own_values(url, library, is_trusted):
    def fail(kind):
        if kind == "process":
            subprocess.run("echo no >&2; exit 3", shell=True, capture_output=True, check=True)
        if kind == "url":
            raise urllib.error.URLError(ConnectionRefusedError(111, "refused"))
        b"\xff".decode()

    def through_library(kind):
        cluster = Cluster(url, trust_results=is_trusted)
        if library == "dask":
            dask.delayed(fail)(kind).compute(scheduler=cluster)
        with joblib.parallel_config("understudy", cluster=cluster):
            joblib.Parallel(2)([joblib.delayed(fail)(kind)])

    # Not compared with loky: beside Dask, tblib pickles its exceptions, and loses the fields of a UnicodeDecodeError.
    for kind, field in [("process", "stderr"), ("url", "reason"), ("text", "reason")]:
        with pytest.raises((subprocess.SubprocessError, OSError, ValueError)) as local:
            fail(kind)
        with pytest.raises(local.type) as remote:
            through_library(kind)
        ours, right = remote.value, local.value
        assert (str(ours), repr(ours)) == (str(right), repr(right))
        assert repr(getattr(ours, field)) == repr(getattr(right, field))
        assert isinstance(ours, JobFailed) and type(pickle.loads(pickle.dumps(ours))) is type(right)


@pytest.mark.parametrize("start", ["", "with cluster: "])
def test_ctrl_c_in_dask_says_how_to_cancel_the_jobs(url, start):
    text = f"import dask\n{start}dask.compute(*map(dask.delayed(nap), 'abc'), scheduler=cluster)"
    cancel_as_advised(url, interrupted(url, text), 3)


def test_scipy_workers(cluster, pool):
    def minimum(workers):
        found = differential_evolution(rosen, [(0, 2)] * 3, rng=1, maxiter=10, updating="deferred", workers=workers)
        return found.x.tolist(), found.nfev

    assert minimum(cluster.map) == minimum(pool.map)


def test_arrays_and_data_frames_of_50_mb(cluster, pool):
    def ranked(frame, weights):
        return frame.assign(rank=(frame.value * weights[: len(frame)]).groupby(frame.site).rank()), weights[::-1]

    random = np.random.default_rng(1)
    columns = {"site": random.choice(["Brno", "Köln"], 2_000_000), "value": random.random(2_000_000)}
    frame = pd.DataFrame({**columns, "time": pd.date_range("2026", periods=2_000_000, freq="s", tz="UTC")})
    weights = random.random(6_250_000)
    ours, theirs = (one.submit(ranked, frame, weights).result() for one in (cluster, pool))
    assert frame.memory_usage(deep=True).sum() > 50e6 and np.array_equal(ours[1], theirs[1])
    pd.testing.assert_frame_equal(ours[0], theirs[0], check_exact=True)


def test_a_warm_interpreter_notices_pip_install(tmp_path, monkeypatch):
    def version():
        was_there = "lab" in sys.modules
        import lab

        return lab.version, was_there, os.getppid()

    venv.create(tmp_path / "venv", with_pip=True)
    monkeypatch.setattr(sys, "prefix", str(tmp_path / "venv"))
    nodes = Nodes(tmp_path, 1, slots=1)
    try:
        cluster = Cluster(nodes.leader(), preload=["lab"])
        for number in (1, 2):
            wheel = tmp_path / f"lab-{number}-py3-none-any.whl"
            with zipfile.ZipFile(wheel, "w") as packed:
                packed.writestr("lab.py", f"version = {number}")
                packed.writestr(f"lab-{number}.dist-info/METADATA", f"Name: lab\nVersion: {number}\n")
                packed.writestr(f"lab-{number}.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
                packed.writestr(f"lab-{number}.dist-info/RECORD", "")
            subprocess.run([tmp_path / "venv/bin/pip", "install", "--no-index", wheel], check=True)
            first, second = (cluster.submit(version).result() for _ in range(2))
            assert first == second and first[:2] == (number, True)
    finally:
        nodes.end()
