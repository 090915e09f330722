"""What reaches the caller besides results: warnings, output and exceptions."""

import builtins
import inspect
import json
import os
import pickle
import re
import subprocess
import sys
import threading
import traceback
import urllib.error
import warnings
from pathlib import Path

import joblib
import numpy as np
import pytest
from interrupts import cancel_as_advised, interrupted, open_jobs
from sample_calls import RAN, Diverged, careless, fail, failing, unreadable
from test_runner import other_packages  # noqa: F401
from test_warnings import codes

import understudy.joblib  # noqa: F401
from understudy import Cluster, ClusterWarning, JobFailed, UnreadableResult
from understudy._receiving import _echo, _feedback
from understudy._receiving._raised import ExceptionParts, Raised
from understudy._receiving._results import unpickled
from understudy._sending._parts import Call
from understudy._worker._exceptions import classes_of

SLOTS = 2


@pytest.fixture
def cluster(url, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return Cluster(url)


@pytest.fixture
def caught():
    with warnings.catch_warnings(record=True) as found:
        warnings.simplefilter("always", ClusterWarning)
        yield found


def taken(caught):
    """The warnings since the last call. Each must point at this file."""
    ours = [one for one in caught if one.category is ClusterWarning]
    caught.clear()
    assert {one.filename for one in ours} <= {__file__}
    return [one.message for one in ours]


def in_joblib(cluster, function, items):
    with joblib.parallel_config("understudy", cluster=cluster):
        return joblib.Parallel(2, pre_dispatch=1)(map(joblib.delayed(function), items))


WAYS = {
    "submit": lambda cluster, function, items: [cluster.submit(function, item).result() for item in items],
    "map": lambda cluster, function, items: list(cluster.map(function, items)),
    "buffered map": lambda cluster, function, items: list(cluster.map(function, items, buffersize=2)),
    "chunks": lambda cluster, function, items: cluster.batch(function, items, chunksize=2).results(),
    "joblib": in_joblib,
}


@pytest.mark.parametrize("way", WAYS)
def test_many_calls_give_each_warning_and_each_message_once(cluster, way, caught, capsys):
    assert WAYS[way](cluster, careless, range(4)) == [0, 1, 2, 3]
    cluster.shutdown()
    version, files = found = taken(caught)
    assert codes(found) == ["package-version", "files-discarded"]
    assert re.search(r'lab 1.0 on the node n0.* lab 2.0.*packages="same".*"lab==2.0"', version.text)
    assert re.search(r'"part\d.csv".*return the data.*workdir=', files.text)
    out, err = capsys.readouterr()
    warning, *steps = _echo.messages_of(err)
    assert "UserWarning: no minimum" in warning
    assert (sorted(steps), out) == ([f"step {number}\n" for number in range(4)], "")


def test_another_version_is_named_after_a_failure_and_with_an_unreadable_result(cluster, caught):
    for function, kind in [(failing, ZeroDivisionError), (unreadable, UnreadableResult)]:
        for way in ("map", "chunks", "joblib"):
            with pytest.raises(kind):
                WAYS[way](cluster, function, range(2))
            assert codes(taken(caught)) == ["package-version"], way


def test_another_version_and_a_missing_module_name_the_remedy(cluster, caught, other_packages):  # noqa: F811
    def needs(module):
        import rates  # noqa: F401

        if module == "space.extra":
            import space.extra  # noqa: F401
        __import__(module)

    jobs = cluster.batch(needs, ["rates", "space.extra", "nowhere"], chunksize=3, **other_packages)
    jobs.wait()
    [warning] = taken(caught)
    assert "base-rates 1.0 on the node n0" in warning.text and '["base-rates==2.0"]' in warning.text
    assert ['Cluster(packages="same")' in str(job.exception()) for job in jobs] == [False, True, False]
    with pytest.raises(ModuleNotFoundError, match=r'lacks the module space; Cluster\(packages="same"\)'):
        cluster.submit(needs, "space.extra", **other_packages).result()


def test_files_are_named_although_nobody_takes_the_result(cluster, caught):
    with cluster:
        cluster.submit(lambda: Path("a\x1b[2J").touch())
    [warning] = taken(caught)
    assert '"a?[2J"' in warning.text


def test_caches_and_kept_outputs_are_not_discarded_files(cluster):
    def tidy(_):
        for name in ("nltk_data", "__pycache__", ".config", "kept"):
            Path(name).mkdir()

    for chunksize in (1, 2):
        cluster.batch(tidy, "ab", chunksize=chunksize, outputs=["kept"]).results()
    source = (Path(__file__).parents[3] / "crates/protocol/src/warning.rs").read_text()
    assert json.loads(re.search(r"fn is_cache.*\s+(\[.*\])", source)[1]) == list(_feedback.CACHES)


def test_a_warning_that_is_an_exception_ends_joblib(cluster, monkeypatch):
    with pytest.raises(ClusterWarning, match="files-discarded"):
        in_joblib(cluster, lambda number: Path("part").touch(), range(4))
    accept = cluster._accept

    def warn_in_callback(info, submission, warner):
        if threading.current_thread() is not threading.main_thread():
            warner.warn("late", "of a later submission")
        return accept(info, submission, warner)

    monkeypatch.setattr(cluster, "_accept", warn_in_callback)
    with pytest.raises(ClusterWarning, match="late"):
        in_joblib(cluster, abs, range(4))


def test_a_later_call_that_cannot_be_sent_ends_joblib(cluster):
    with pytest.raises(TypeError, match="pickle"):
        in_joblib(cluster, str, [1, 2, 3, 4, (letter for letter in "ab")])


def test_show_chooses_the_streams_of_functions(url, capsys):
    def talk():
        print("row\nrow")
        print("\x1b[1mnote\x1b[0m", file=sys.stderr, end="")

    for show, expected in [("all", ("row\nrow\n", "\x1b[1mnote\x1b[0m\n")), ("nothing", ("", ""))]:
        cluster = Cluster(url, show=show)
        cluster.submit(talk).result()
        cluster.submit("echo out; echo err >&2").result()
        assert capsys.readouterr() == expected
    with pytest.raises(ValueError, match='"stderr", "all" or "nothing"'):
        Cluster(url, show=True)


def test_a_cached_result_shows_its_messages_again(cluster, capsys):
    for _ in range(2):
        [job] = cluster.batch(lambda text: print(text, file=sys.stderr), ["doubt"], cache=True)
        job.result()
        assert capsys.readouterr().err == "doubt\n"
    assert job.info()["answered_by"]


def test_what_a_failure_shows_is_not_shown_twice(cluster, capsys):
    def inverse(number):
        print(f"step {number}", file=sys.stderr)
        return 1 / number

    assert "step 0" in str(cluster.submit(inverse, 0).exception())
    assert capsys.readouterr().err == ""
    cluster.batch(inverse, [1, 0, 2], chunksize=3).wait()
    assert capsys.readouterr().err == "step 1\nstep 0\nstep 2\n"


def count_requests(cluster, monkeypatch):
    paths, download = [], cluster._nodes.download
    monkeypatch.setattr(cluster._nodes, "download", lambda path, sink: (paths.append(path), download(path, sink)))
    return paths


def test_output_is_bounded_and_costs_requests_only_until_then(cluster, capsys, monkeypatch):
    def chatter(name):
        for number in range(2_000):
            print(f"{name} is at step {number}", file=sys.stderr)

    paths = count_requests(cluster, monkeypatch)
    assert (list(cluster.map(abs, [1, 2])), paths) == ([1, 2], [])
    list(cluster.map(chatter, "aaa"))
    *lines, notice = capsys.readouterr().err.splitlines()
    assert lines == [f"a is at step {number}" for number in range(_echo.SHOWN_LINES)]
    assert len({path.partition("?")[0] for path in paths}) == 1
    assert cluster.job(re.search(r'cluster.job\("(.*)"\).stderr', notice)[1]).stderr.endswith("step 1999\n")


def test_only_long_repeats_cost_requests_and_only_for_a_time(cluster, capsys, monkeypatch):
    for name, value in {"UNTIMED_REQUESTS": 2, "REQUESTS_S": 0, "REQUESTS_SHARE": 0}.items():
        monkeypatch.setattr(_echo, name, value)
    paths = count_requests(cluster, monkeypatch)
    list(cluster.map(lambda text: print(text, file=sys.stderr), "aaaab"))
    assert (capsys.readouterr().err, paths) == ("a\nb\n", [])
    list(cluster.map(lambda text: print(f"{text}\n" * 10_000, file=sys.stderr), "aaaaa"))
    line, notice = capsys.readouterr().err.splitlines()
    assert (line, len({path.partition("?")[0] for path in paths})) == ("a", 2) and "not all standard error" in notice


def test_a_traceback_is_one_message_with_the_line_before_it():
    try:
        try:
            int("x")
        except ValueError as error:
            raise KeyError(1) from error
    except KeyError:
        logged = f"ERROR: lost\n{traceback.format_exc()}"
    assert _echo.messages_of(f"a\n{logged}b\n  c\n") == ["a\n", logged, "b\n  c\n"]


def values_of(error, like):
    names = [name for name in ("args", "stderr", "reason", "node", "job", "errno", "filename") if hasattr(like, name)]
    return type(error).__name__, str(error), [repr(getattr(error, name)) for name in names]


@pytest.mark.parametrize("kind", ["process", "url", "own", "key", "text", "file"])
def test_an_exception_keeps_its_own_values(cluster, kind):
    with pytest.raises(Exception) as local:
        fail(kind)
    right = local.value
    RAN.clear()
    job, items = cluster.submit(fail, kind), cluster.batch(fail, [kind, kind], chunksize=2)
    for failure in (job.exception(), items[1].exception()):
        assert (failure.reason, failure.node, failure.exit_code) == ("exit", "n0", 1)
        assert "Traceback" in failure.stderr and failure.args[0].startswith("job ")
        assert type(failure.__cause__) is type(right)
        assert values_of(failure.__cause__, right) == values_of(right, right)
    with pytest.raises(type(right)) as raised:
        in_joblib(cluster, fail, [kind])
    error = raised.value
    assert values_of(error, right) == values_of(right, right) and RAN == []
    assert isinstance(error, JobFailed) and error.exit_code == 1 and "in fail" in str(error.__cause__)
    assert type(pickle.loads(pickle.dumps(error))) is type(right)


def test_an_exception_whose_values_cannot_be_read_keeps_its_class_and_message(cluster):
    def fail_with(kind):
        if kind is urllib.error.HTTPError:
            raise kind("http://a", 404, "Not Found", __import__("email").message_from_string(""), None)
        raise kind(3, 2)

    for kind, text in [(urllib.error.HTTPError, "404: Not Found"), (np.exceptions.AxisError, "axis 3 is out of")]:
        failure = cluster.submit(fail_with, kind).exception()
        assert isinstance(failure, JobFailed) and isinstance(failure.__cause__, kind) and text in str(failure.__cause__)
        assert text in "".join(traceback.format_exception(failure))
        with pytest.raises(kind, match=text):
            in_joblib(cluster, fail_with, [kind])


def test_every_built_in_exception_is_made_anew():
    kinds = {kind for kind in vars(builtins).values() if isinstance(kind, type) and issubclass(kind, Exception)}
    for kind in kinds:
        try:
            right = kind("a", 2)
        except TypeError:
            continue
        parts = ExceptionParts(classes_of(right), None, pickle.dumps(right.args))
        raised = Raised(parts, "".join(traceback.format_exception(right)), "", [], pickle.loads)
        failure = JobFailed()
        vars(failure).update(dict.fromkeys(JobFailed.__annotations__))
        assert repr(raised.original()) == repr(right)
        error = raised.for_library(failure)
        assert (isinstance(error, kind), str(error)) == (kind is not StopIteration, str(right))


@pytest.mark.parametrize(
    "data",
    [pickle.dumps(Call(os.getcwd)), pickle.dumps(Call(Diverged, 1)), b"cbuiltins\nOSError\n)R(V__class__\nNdb."],
    ids=["a function", "a constructor", "a special attribute"],
)
def test_the_value_of_an_exception_cannot_run_anything(data):
    with pytest.raises(UnreadableResult):
        unpickled(data, __name__, False, {}, is_of_exception=True)


@pytest.mark.parametrize(
    "text",
    [
        "with cluster: cluster.batch(nap, 'abc').results()",
        "list(cluster.batch(nap, 'abc').as_completed())",
        "list(cluster.map(nap, 'abcdef', buffersize=3))",
        "with cluster: cluster.submit(nap, 'a'), cluster.batch(nap, 'bc')",
        "with cluster: [cluster.submit(nap, letter) for letter in 'abc'][0].result()",
    ],
    ids=["results", "as_completed", "buffered map", "leaving", "inside"],
)
def test_ctrl_c_says_once_how_to_cancel_the_jobs(url, text):
    cancel_as_advised(url, interrupted(url, text), 3)


def test_ctrl_c_cancels_the_jobs_of_joblib(url):
    text = "import joblib, understudy.joblib\nwith cluster, joblib.parallel_config('understudy', cluster=cluster):"
    said = interrupted(url, f"{text} joblib.Parallel()(map(joblib.delayed(nap), 'abc'))")
    assert "unfinished" not in said and open_jobs(url) == []


@pytest.mark.parametrize("buffersize", [None, 3])
@pytest.mark.parametrize(
    ("text", "left"),
    [
        ("results = start(); next(results)", 2),
        ("next(start())", 2),
        ("start(600); cluster.shutdown(wait=False)", 3),
        ("sys.excepthook = lambda *_: None\nresults = start()\nfor _ in results: 1 / 0", 2),
        ("for _ in start(): break", 0),
        ("results = start()\nfor _ in results: break", 0),
        ("results = start(); next(results); results.close()", 0),
        ("next(start()); cluster.submit('true').result()", 0),
        ("with cluster: next(start())", 0),
    ],
    ids=["next", "next alone", "unread", "exception", "break", "break at the end", "close", "submit", "with"],
)
def test_which_ends_cancel_a_map(url, text, left, buffersize):
    start = f"start = lambda first=0: cluster.map('sleep $1', [first, 600, 600], buffersize={buffersize})"
    program = f"import sys, understudy\ncluster = understudy.Cluster({url!r})\n{start}\n{text}"
    ran = subprocess.run([sys.executable, "-c", program], capture_output=True, timeout=60)
    jobs = open_jobs(url)
    for job in jobs:
        Cluster(url).job(job["id"]).cancel()
    assert (ran.returncode, ran.stderr, len(jobs)) == ("1 / 0" in text, b"", left)


def test_libraries_take_a_map_for_a_generator(url):
    results = Cluster(url).map(abs, [-1])
    assert inspect.isgenerator(results) and list(results) == [1]
