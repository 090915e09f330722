"""Functions, which travel as source text."""

import asyncio
import dataclasses
import functools
import math
import re
import threading
import xml.dom.minidom
from datetime import date
from pathlib import Path
from statistics import mean as average
from typing import ClassVar

import numpy as np
import pytest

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


def corner():
    return Point(1, 2)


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


def test_a_module_of_ones_own_comes_as_a_file(cluster, monkeypatch):
    Path("helpers.py").write_text("def double(number):\n    return 2 * number\n")
    Path("study.py").write_text("from helpers import double\ndef twice(number):\n    return double(double(number))\n")
    monkeypatch.syspath_prepend(Path.cwd())
    twice = __import__("study").twice
    assert cluster.submit(twice, 1, files=["helpers.py"]).result() == 4
    assert "No module named 'helpers'" in cluster.submit(twice, 1).exception().stderr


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
    with pytest.raises(FileNotFoundError, match="absent"):
        cluster.submit(open, "absent").result()


def test_what_cannot_travel_is_refused_and_results_have_only_harmless_classes(cluster, nodes):
    factor = 2

    def closure(number):
        return number * factor

    for function, text in [
        (lambda: 1, "write it with def"),
        (closure, "uses factor"),
        (locked, "uses LOCK, which is computed"),
    ]:
        with pytest.raises(TypeError, match=text):
            cluster.submit(function)
    with pytest.raises(UnreadableResult, match=r"Point.*trust_results"):
        cluster.submit(corner).result()
    with Cluster(nodes.urls, trust_results=True) as trusting:
        job = trusting.submit(corner)
    assert job.done() and job.result() == Point(1, 2)
