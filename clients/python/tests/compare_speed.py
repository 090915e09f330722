"""The same calls on a cluster, on dask.distributed and in loky. Judges only the values."""

import importlib
import json
import os
import statistics
import time

import distributed
import loky
import numpy as np
import small_project
from conftest import Nodes

from understudy import Cluster
from understudy._chunks import auto_size

CORES = os.cpu_count()
ROUNDS = 3


def norm(scale):
    return float(np.linalg.norm(np.arange(1_000.0) * scale))


def largest_singular_value(seed):
    return round(float(np.linalg.svd(np.random.default_rng(seed).random((400, 400)), compute_uv=False)[0]), 6)


def part_maximum(array, start):
    return float(array[start::20].max())


def in_chunks(function, chunk):
    return [function(item) for item in chunk]


class Dask:
    """As its manual advises: one `map` for all calls, chunks by hand, and `scatter` for a large argument."""

    def __init__(self, client):
        self.client = client

    def submit(self, function, *args):
        return self.client.submit(function, *args, pure=False)

    def map(self, function, *lists, chunksize=1):
        if chunksize > 1:
            chunks = [lists[0][at : at + chunksize] for at in range(0, len(lists[0]), chunksize)]
            return [value for chunk in self.map(in_chunks, [function] * len(chunks), chunks) for value in chunk]
        if isinstance(lists[0][0], np.ndarray):
            lists = [self.client.scatter(lists[0][0], broadcast=True)] * len(lists[0]), *lists[1:]
        return self.client.gather(self.client.map(function, *lists, pure=False))


def many(pool, _, **options):
    return list(pool.map(norm, list(range(1_000)), **options))


def in_project(pool, _):
    return list(pool.map(importlib.import_module("lab.model").norm, list(range(1_000))))


def in_auto_chunks(pool, _):
    """The peers get the size that `"auto"` chooses for three nodes."""
    return many(pool, _, chunksize="auto" if isinstance(pool, Cluster) else auto_size(1_000, 3 * CORES))


def in_turn(pool, _):
    return [pool.submit(norm, x).result() for x in range(100)]


#: Each gets a pool and an array of 50 MB that is new in each round.
WORKS = {
    "1,000 NumPy calls in `map`": many,
    "the same with `reuse=True`": many,
    'the same with `chunksize="auto"`; the others get the same chunks': in_auto_chunks,
    "100 of them, one after another": in_turn,
    "one after another with `reuse=True`": in_turn,
    "200 SVDs of 400 x 400": lambda pool, _: list(pool.map(largest_singular_value, list(range(200)))),
    "20 calls that share 50 MB": lambda pool, array: list(pool.map(part_maximum, [array] * 20, list(range(20)))),
    # Last, because from here on the cluster preloads the project's packages for all calls.
    "the 1,000 calls, of a function in a small project": in_project,
}


def test_speed(tmp_path, monkeypatch):
    monkeypatch.setenv("OMP_NUM_THREADS", "1")
    (tmp_path / "lab").mkdir()
    for name, text in small_project.FILES.items():
        (tmp_path / name).write_text(text)
    monkeypatch.syspath_prepend(tmp_path)
    nodes = Nodes(tmp_path, 3, slots=CORES)
    try:
        with (
            Cluster(nodes.leader()) as cluster,
            Cluster(nodes.leader(), reuse=True) as reusing,
            loky.ProcessPoolExecutor(CORES) as processes,
            distributed.Client(n_workers=CORES, threads_per_worker=1, dashboard_address=None) as client,
        ):
            print("\n| Work | Understudy | Dask | loky | Understudy / Dask |")
            for name, work in WORKS.items():
                pools = [reusing if "reuse" in name else cluster, Dask(client), processes]
                # The first round starts interpreters and imports NumPy.
                rounds = [timed(work, pools) for _ in range(ROUNDS + 1)][1:]
                medians = " | ".join(f"{statistics.median(times):.2f} s" for times in zip(*rounds, strict=True))
                ratios = sorted(ours / dask for ours, dask, _ in rounds)
                print(f"| {name} | {medians} | {statistics.median(ratios):.1f} ({ratios[0]:.1f} to {ratios[-1]:.1f}) |")
            compare_with_script(cluster, Cluster(nodes.leader()))
        stored = [path for path in (tmp_path / "n0/files").rglob("*") if path.stat().st_size > 1 << 20]
        assert len(stored) == ROUNDS + 1, "each shared array is stored once"
    finally:
        nodes.end()


def compare_with_script(of_project, of_script):
    """The interpreters of the script have only NumPy, so they are forked faster."""

    def work(pool, array):
        return in_project(pool, array) if pool is of_project else many(pool, array)

    rounds = [timed(work, [of_project, of_script]) for _ in range(ROUNDS + 1)][1:]
    ratios = sorted(project / script for project, script in rounds)
    print(f"project / script: {statistics.median(ratios):.1f} ({ratios[0]:.1f} to {ratios[-1]:.1f})")


def timed(work, pools):
    array, times, values = np.random.default_rng().random(6_250_000), [], set()
    for pool in pools:
        began = time.perf_counter()
        value = work(pool, array)
        times.append(time.perf_counter() - began)
        values.add(json.dumps(value))
    assert len(values) == 1
    return times
