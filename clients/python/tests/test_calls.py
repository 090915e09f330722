"""Chunks, reused interpreters, shared arguments, and what is copied into a call."""

import itertools
import os
import random
import subprocess
import sys
import threading
import time
from concurrent.futures import CancelledError
from pathlib import Path

import numpy as np
import pytest
from conftest import PROGRAM, Nodes, eventually

from understudy import Cluster, ClusterWarning, JobFailed, _chunks

# One slot, so that all calls go to the same interpreter.
SLOTS = 1


@pytest.fixture
def plain(url, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return Cluster(url)


def inverse(number):
    return 1 / number


def jobs_named(cluster, name):
    return cluster._nodes.json("GET", f"/api/v1/jobs?label=name={name}&limit=500")["items"]


def test_a_failure_in_a_chunk_names_its_item_and_keeps_the_results_before_it(plain):
    results = plain.map(inverse, [*range(1, 18), 0, *range(19, 41)], chunksize="auto", name="auto")
    assert list(itertools.islice(results, 17)) == [1 / number for number in range(1, 18)]
    with pytest.raises(ZeroDivisionError, match=r"\(item 17: 0\)"):
        next(results)
    assert len(jobs_named(plain, "auto")) == 4
    with pytest.raises(JobFailed, match=r"exit code 3 \(one of the items 2 to 3\)"):
        list(plain.map(lambda code: code and os._exit(code), [0, 0, 0, 3], chunksize=2))


def test_a_batch_in_chunks_has_a_future_for_each_item(plain):
    batch = plain.batch(lambda number: "x" * 9_000 * (4 // number), [1, 0, 2, 0, 4], chunksize=4)
    assert [len(job.result()) for job in batch[::2]] == [36_000, 18_000, 9_000] and len(batch) == 5
    assert all(isinstance(batch[at].exception(), ZeroDivisionError) for at in (1, 3))
    assert "(item 3: 0)" in str(batch[3].exception()) and len({job.id for job in batch}) == 2
    assert [job.state for job in batch[:2]] == ["succeeded", "failed"]
    unpicklable = plain.batch(lambda at: at or threading.Lock(), [0, 1], chunksize=2)
    assert "(item 0: 0)" in str(unpicklable[0].exception()) and unpicklable[1].result() == 1
    waiting = plain.batch(inverse, [1, 2, 3], chunksize=2, held=True)
    assert waiting[0].cancel() and waiting[1].cancelled() and not waiting[2].done() and waiting[2].cancel()
    assert plain.batch(lambda _, chunksize: chunksize, [1], chunksize=7).results() == [7]


def test_a_key_finds_its_chunks_after_the_cluster_has_grown(url, nodes, monkeypatch):
    first = Cluster(url, reuse=True).batch(inverse, range(1, 300), chunksize="auto", key="grown", held=True)
    monkeypatch.setattr(Cluster, "_slots", lambda _: Cluster(nodes.urls).status()["nodes"][0]["slots"])
    again = Cluster(url, reuse=True).batch(inverse, range(1, 300), chunksize="auto", key="grown", held=True)
    assert [job.id for job in again] == [job.id for job in first] and first[0].id == first[1].id
    first.cancel()


def test_a_map_of_short_calls_gets_one_hint(plain, monkeypatch, caplog):
    for name, value in {"HINT_JOBS": 3, "SHORT_CPU_MS": 10_000, "SHORT_S": 600}.items():
        monkeypatch.setattr(_chunks, name, value)
    monkeypatch.setattr(_chunks.Hint, "is_given", False)
    for options, hints in [({"chunksize": 1}, 0), ({}, 1), ({}, 1)]:
        list(plain.map(abs, range(4), **options))
        assert caplog.text.count('chunksize="auto"') == hints


def test_buffersize_submits_only_so_many_jobs_ahead(plain):
    items = itertools.count(1)
    results = plain.map(inverse, items, buffersize=2, chunksize=2)
    assert list(itertools.islice(results, 3)) == [1, 1 / 2, 1 / 3]
    results.close()
    assert next(items) == 7


def test_a_call_gets_no_copies_and_its_writes_to_a_shared_array_stay_private(plain):
    def fill(array, value):
        array += value
        return float(array.max()), list(Path().iterdir())

    zeros = np.zeros(100_000)
    assert list(plain.map(fill, [zeros] * 3, range(3))) == [(value, []) for value in range(3)]
    assert plain.submit(fill, zeros, 1).save() == []


def test_a_long_output_does_not_hide_the_result(plain):
    assert plain.submit(lambda: print("x" * 3_000_000) or 7, whole_output=False).result() == 7


def test_content_that_the_cluster_has_lost_is_sent_again(plain):
    other = Nodes(Path.cwd(), 1)
    try:
        plain.submit(abs, 1).result()
        fresh = Cluster(other.leader())
        fresh._remembered = plain._remembered
        assert fresh.submit(abs, -2).result() == 2
    finally:
        other.end()


def test_a_write_to_a_map_that_the_node_lacks_fails(plain):
    def store(out, value):
        out[0] = value
        return float(out.sum())

    out = np.memmap("out", dtype=float, shape=4, mode="w+")
    out[:] = 1
    assert "would be lost" in str(plain.submit(store, out, 5, cache=True).exception())
    assert not plain.submit(lambda part: part.flags.writeable and part.fill(3), np.memmap("out", mode="c")).exception()
    Path("out").unlink()
    assert plain.submit(store, out, 1).result() == 4
    assert "would be lost" in str(plain.submit(store, out, 5).exception()) and out[0] == 1


@pytest.mark.parametrize("make", [np.random.default_rng, np.random.RandomState, random.Random])
def test_one_generator_in_several_jobs_is_warned_of_once(plain, make):
    assert len(set(plain.map(lambda own: own.random(), [make(1), make(1), make(2)]))) == 2
    shared = make()
    plain.submit(lambda: shared.random())
    with pytest.warns(ClusterWarning, match="rng.spawn"):
        plain.submit(lambda: shared.random())
    list(plain.map(lambda _: shared.random(), range(2)))


def test_calls_of_one_client_share_a_process_and_each_starts_clean(url, monkeypatch):
    def spoil():
        sys.mark = os.environ["MARK"] = "x"
        sys.path.append("x")
        os.chdir("/")
        random.seed(1)
        return os.getpid()

    def look():
        left = os.environ.get("MARK"), "x" in sys.path, Path.cwd() == Path("/"), random.random() == 0.13436424411240122
        return os.getpid(), hasattr(sys, "mark"), os.environ["UNDERSTUDY_JOB"], any(left)

    cluster = Cluster(url, reuse=True)
    cluster.submit(look).result()
    pid, job = cluster.submit(spoil).result(), cluster.submit(look)
    assert job.result() == (pid, True, job.id, False)
    others = [Cluster(url, reuse=True).submit(look), Cluster(url).submit(look), cluster.submit(look, submitter="eva")]
    assert not any(job.result()[1] for job in others)


def test_a_reused_process_gets_the_newest_definition_of_a_class(url):
    cluster, kinds = Cluster(url, reuse=True), [type("Kind", (), {name: 1}) for name in "ab"]
    found = [cluster.submit(lambda kind: hasattr(kind, "a"), kind).result() for kind in kinds]
    assert found == [True, False]


def test_a_reused_call_survives_a_killed_leader_and_a_restart(cluster, nodes, tmp_path):
    def waiting(folder):
        Path(folder, "began").touch()
        while not Path(folder, "end").exists():
            time.sleep(0.02)
        return os.environ["UNDERSTUDY_ATTEMPT"]

    reusing = type(cluster)(*cluster._nodes.servers, reuse=True)
    assert list(reusing.map(inverse, range(1, 30))) == [1 / number for number in range(1, 30)]
    job = reusing.submit(waiting, tmp_path, lost_after="1m")
    eventually("it runs", Path("began").exists)
    restart = [PROGRAM, "--server", ",".join(nodes.processes), "restart", job.info()["attempts"][-1]["node"]]
    subprocess.run(restart, check=True, env={})
    Path("end").touch()
    assert job.result() == "1"


def test_cancel_timeout_and_crash_end_a_reused_call_and_not_the_next(url):
    cluster = Cluster(url, reuse=True)
    job = cluster.submit(lambda: print("began") or threading.Event().wait())
    eventually("it runs", lambda: job.output)
    assert job.cancel()
    with pytest.raises(CancelledError):
        job.result()
    assert cluster.submit(time.sleep, 600, timeout="1s").exception().reason == "timeout"
    assert cluster.submit(os._exit, 3).exception().exit_code == 3
    assert cluster.submit(inverse, 2).result() == 0.5


@pytest.mark.parametrize(
    "patterns",
    [
        ["*.env", "!sample.env"],
        ["/build", "src/**/*.o"],
        ["*.{key,py[co]}", "cache/"],
        ["app/src", "take[1]*"],
        ["**/b", "[!a-s]*", "!/t*"],
        ["src/**", "*[[:digit:]]", r"\a"],
    ],
    ids=" ".join,
)
def test_exclude_leaves_out_what_the_command_line_does(plain, url, patterns):
    for folder in ("app", "app/build", "app/src", "app/src/b", "app/src/build"):
        Path(folder).mkdir()
        for name in ("a", "a.env", "sample.env", "m.o", "m.pyc", "m.key", "cache", "take[1]", "take1"):
            Path(folder, name).touch()
    command = [PROGRAM, "--server", url, "run", "sh", "find app | sort", "--input=app"]
    listed = subprocess.run(
        [*command, *(f"--exclude={one}" for one in patterns)], env={}, capture_output=True, text=True
    )
    found = plain.submit("find app | sort", files="app", exclude=patterns).result()
    assert found.split() == listed.stdout.split() and 1 < len(found.split()) < 50


def test_a_job_keeps_the_patterns_of_exclude(plain):
    Path("app").mkdir()
    job = plain.submit("true", files="app", exclude=iter(["*.key\n", "!a.key"]))
    assert job.info()["exclude"] == ["*.key", "!a.key"]


def test_an_excluded_file_is_kept_when_its_folder_returns(plain):
    Path("app").mkdir()
    Path("app/notes").write_text("mine")
    job = plain.submit("echo new > app/notes", files="app", exclude="notes", outputs="app")
    with pytest.warns(ClusterWarning, match="was excluded"):
        job.save()
    assert (Path("app/notes.local").read_text(), Path("app/notes").read_text()) == ("mine", "new\n")


def test_a_job_that_misses_a_file_of_the_caller_is_told_how_to_send_it(plain, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("größe 1").write_text("1")
    Path("read.py").write_text("import sys\nopen(sys.argv[1])")
    for program in (open, np.loadtxt, Path("read.py")):
        here, nowhere = plain.batch(program, ["größe 1", "other"])
        assert str(here.exception()).endswith('send it with files=["größe 1"]')
        assert "files=" not in str(nowhere.exception())
