"""Items that a generator changes after it has yielded them. The right values are those of the built-in `map`."""

import dataclasses
import itertools
import warnings

import numpy as np
import pytest
from conftest import Nodes, eventually

from understudy import Cluster


@pytest.fixture(scope="module")
def plain(tmp_path_factory):
    nodes = Nodes(tmp_path_factory.mktemp("node"), 1, slots=2)
    try:
        cluster = Cluster(nodes.leader())
        eventually("the node has reported its classes", lambda: cluster.status()["nodes"][0]["classes"])
        yield cluster
    finally:
        nodes.end()


@dataclasses.dataclass
class Settings:
    rate: int


def changing():
    growing, options, settings, small, large = [], {}, Settings(0), np.zeros(2), np.zeros(50_000)
    for number in range(3):
        growing.append(number)
        options["rate"] = settings.rate = small[0] = large[-1] = number
        yield growing, options, settings, small[:1], large, lambda: number  # noqa: B023
    growing.clear()


def shown(item):
    *small, large, closure = item
    large[0] = 0
    return repr(small), float(large[-1]), closure()


@pytest.mark.parametrize(
    "options",
    [{"chunksize": 2}, {"chunksize": "auto"}, {"key": "changing"}, {"chunksize": 2, "buffersize": 1}],
    ids=lambda options: " ".join(options),
)
def test_each_call_gets_its_item_as_it_was_yielded(plain, options):
    assert list(plain.map(shown, changing(), **options)) == list(map(shown, changing()))


@pytest.mark.parametrize("size", [1, 3])
def test_an_item_that_the_function_refers_to_is_its_own_once_it_has_changed(plain, size):
    state = {"rate": 0, "scale": 10}

    def rates():
        for state["rate"] in (1, 2, 3):
            yield state

    assert list(plain.map(lambda given: given["rate"] * state["scale"], rates(), chunksize=size)) == [10, 20, 30]


def test_the_calls_of_a_chunk_share_what_has_not_changed(plain):
    model, words, table, missing = [1], ["word"] * 200_000, np.ones(50_000), object()

    class Rate:
        def __init__(self, value):
            self.value = value

    def look(words, item):
        assert type(item["rate"]) is Rate
        assert item["model"] is model and item["missing"] is missing
        return id(words), id(item["table"]), item["rate"].value

    def items():
        item = {"model": model, "table": table, "missing": missing}
        for rate in range(3):
            item["rate"] = Rate(rate)
            yield item

    found = list(plain.map(look, itertools.repeat(words), items(), chunksize=3))
    assert found == [(*found[0][:2], rate) for rate in range(3)]


def test_a_large_repeated_argument_that_the_generator_changes_is_warned_of(plain):
    def filling(table):
        for table[0] in (1, 2):
            yield

    small, large = np.zeros(2), np.zeros(50_000)
    assert list(plain.map(lambda table, _: table[0], itertools.repeat(small), filling(small), chunksize=2)) == [1, 2]
    assert list(plain.map(lambda table, _: table[0], itertools.repeat(large), filling(large))) == [1, 2]
    with pytest.warns(RuntimeWarning, match="yield it from the generator"):
        plain.batch(lambda table, _: 0, itertools.repeat(large), filling(large), chunksize=2, held=True).cancel()


def test_a_size_that_goes_to_a_function_with_kwargs_is_warned_of(plain):
    def fit(seed, **options):
        return options

    with pytest.warns(RuntimeWarning, match="chunksize is given to the function") as said:
        assert plain.batch(fit, [1], chunksize=2).results() == [{"chunksize": 2}]
    assert said[0].filename == __file__
    with pytest.warns(RuntimeWarning, match="buffersize is given to the function"):
        assert list(plain.map(fit, [1], buffersize=2)) == [{"buffersize": 2}]
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        assert len({job.id for job in plain.batch(lambda item: fit(item), [1, 2], chunksize=2)}) == 1
        assert plain.batch(lambda _, chunksize, **more: chunksize, [1], chunksize=2).results() == [2]
