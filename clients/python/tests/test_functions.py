"""Functions, their arguments, results and exceptions."""

import asyncio
import dataclasses
import errno
import functools
import json
import math
import os
import re
import threading
import xml.dom.minidom
from datetime import date
from pathlib import Path
from statistics import mean as average
from typing import ClassVar

import joblib
import numpy as np
import pytest

import understudy.joblib  # noqa: F401
from understudy import Cluster, JobFailed, UnreadableResult

SCALE = {"m": 1, "km": 1000}
WORD = re.compile(r"\w+")
LOCK = threading.Lock()


@dataclasses.dataclass
class Point:
    origin: ClassVar[int] = 0
    x: float
    y: float


class OutOfRange(ValueError):
    pass


def area(radius: float) -> float:
    return math.pi * radius**2


@functools.cache
def fibonacci(n):
    return n if n < 2 else fibonacci(n - 1) + fibonacci(n - 2)


def summary(point, unit="m"):
    print("working")
    tag = xml.dom.minidom.parseString("<a/>").documentElement.tagName
    return [average([point.x, point.y]) * SCALE[unit], fibonacci(10), WORD.findall("a b"), tag, date(2027, 3, 1)]


def checked(number):
    if number > 9:
        raise OutOfRange(f"{number} is too large")
    return 1 / number


def locked():
    with LOCK:
        pass


class Opaque:
    pass


def test_a_function_brings_the_imports_definitions_and_constants_that_it_uses(cluster):
    assert list(cluster.map(area, range(5))) == [area(radius) for radius in range(5)]
    job = cluster.submit(functools.partial(summary, unit="km"), Point(1, 3))
    assert job.result() == cluster.job(job.id).result() == [2000, 55, ["a", "b"], "a", date(2027, 3, 1)]
    assert job.output == b"working\n"
    assert cluster.submit(math.sqrt, 16).result() == cluster.submit("a-b-c-d-e".count, "-").result() == 4

    async def nested(path):
        return (
            """a
            b""",
            Path(path).read_text(),
        )

    assert cluster.submit(nested, "in", files={"in": b"text"}).result() == ("a\n            b", "text")

    async def in_executor():
        return await asyncio.get_running_loop().run_in_executor(cluster, fibonacci, 20)

    assert asyncio.run(in_executor()) == 6765


def test_a_module_of_ones_own_comes_along(cluster, monkeypatch):
    Path("helpers.py").write_text("def double(number):\n    return 2 * number\n")
    Path("study.py").write_text("from helpers import double\ndef twice(number):\n    return double(double(number))\n")
    monkeypatch.syspath_prepend(Path.cwd())
    twice = __import__("study").twice
    assert cluster.submit(twice, 1, files=["helpers.py"]).result() == 4
    assert cluster.submit(twice, 1).result() == cluster.submit(twice, 1, workdir="/").result() == 4


def test_arguments_and_results_may_be_large_arrays(cluster, tmp_path):
    numbers = np.arange(400_000.0)
    assert np.array_equal(cluster.submit(np.flip, numbers).result(), numbers[::-1])
    assert np.array_equal(cluster.submit(np.flip, numbers, workdir=tmp_path).result(), numbers[::-1])
    assert cluster.submit(np.sum, numbers).result() == numbers.sum() and not list(tmp_path.iterdir())


def test_an_exception_has_its_class_and_its_traceback(cluster):
    zero, large, fine = cluster.batch(checked, [0, 10, 4])
    with pytest.raises(ZeroDivisionError, match="return 1 / number") as raised:
        zero.result()
    assert isinstance(raised.value, JobFailed) and fine.result() == 0.25
    with pytest.raises(OutOfRange, match="10 is too large"):
        large.result()
    with pytest.raises(FileNotFoundError, match="absent") as raised:
        cluster.submit(open, "absent").result()
    assert (raised.value.errno, raised.value.filename) == (errno.ENOENT, "absent")


def test_keywords_that_are_no_fields_go_to_the_function(cluster):
    def fit(x, *, rate=1, priority=0):
        return x * rate, priority

    with pytest.warns(RuntimeWarning, match="priority is taken as a field"):
        job = cluster.submit(fit, 2, rate=3, priority=7)
    assert (job.result(), job.info()["priority"]) == ((6, 0), 7)
    with pytest.raises(TypeError, match="did you mean memory"):
        cluster.submit(fit, 2, memroy="1GiB")


def test_nodes_place_a_job_unless_its_function_takes_them(cluster):
    first = cluster.submit(abs, -1)
    first.result()
    name = first.info()["attempts"][-1]["node"]
    placed = cluster.submit(abs, -2, nodes=name, exclude_nodes=["other"])
    assert (placed.result(), placed.info()["attempts"][-1]["node"]) == (2, name)
    assert cluster.submit(lambda nodes: nodes + 1, nodes=4).result() == 5
    with pytest.warns(RuntimeWarning, match="nodes is given to the function"):
        assert cluster.submit(lambda **all: all, nodes="a").result() == {"nodes": "a"}


def test_a_chunk_is_one_job_and_a_shared_argument_one_file(cluster):
    numbers, words = np.arange(100_000.0), [f"word {number}" for number in range(50_000)]
    arguments = range(10), [numbers] * 10, [words] * 10
    results = cluster.map(lambda at, a, b: (a[at], b[at]), *arguments, chunksize=4, name="chunks")
    assert list(results) == [(at, f"word {at}") for at in range(10)]
    jobs = cluster._nodes.json("GET", "/api/v1/jobs?label=name=chunks")["items"]
    fields = [cluster._nodes.json("GET", f"/api/v1/jobs/{job['id']}/fields") for job in jobs]
    assert len(jobs) == 3 and fields[0]["files"] == fields[1]["files"] == fields[2]["files"]
    assert all(len(json.dumps(one)) < 20_000 and not isinstance(one.get("stdin"), dict) for one in fields)

    def refilled():
        for value in range(3):
            numbers[-1] = value
            yield numbers

    assert list(cluster.map(lambda array: array[-1], refilled())) == [0, 1, 2]


def test_joblib_runs_its_calls_on_the_cluster(cluster):
    def square(number):
        return number**2, "UNDERSTUDY_JOB" in os.environ

    with joblib.parallel_config("understudy", cluster=cluster):
        assert joblib.Parallel()(map(joblib.delayed(square), range(6))) == [(n**2, True) for n in range(6)]
        with pytest.raises(ZeroDivisionError):
            joblib.Parallel()(map(joblib.delayed(checked), [1, 0]))


def test_what_cannot_travel_is_refused_and_results_have_only_harmless_classes(cluster, nodes):
    with pytest.raises(TypeError, match="uses LOCK, which is computed"):
        cluster.submit(locked)
    with pytest.raises(UnreadableResult, match=r"Opaque.*trust_results"):
        cluster.submit(Opaque).result()
    assert cluster.submit(Point, 1, 2).result() == Point(1, 2)
    with Cluster(nodes.urls, trust_results=True) as trusting:
        job = trusting.submit(Opaque)
        assert trusting.submit(lambda: (math, lambda: 7)).result()[1]() == 7
    assert job.done() and type(job.result()) is Opaque
