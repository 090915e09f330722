"""The short form of a call and its value, which pages and commands show."""

import base64
import csv
import functools
import html
import json
import re
import subprocess
import urllib.request
from pathlib import Path
from typing import get_args

import joblib
import numpy as np
import pytest
from conftest import PROGRAM, Nodes
from test_runner import SLOTS, imported, own_folder  # noqa: F401

from understudy import Cluster
from understudy._worker._messages import Word
from understudy._worker._summary import Summary


def train(lr, config=None, token="of the module"):
    pass


def summarized(value=None, function=train, args=(), keywords=None):
    summary = Summary()
    summary.add_call(function, args, keywords or {}, 0)
    summary.add_value(value)
    # Released clients decode the whole line.
    for data in (b"", b"a", b"ab", b"abc"):
        assert base64.b64decode(base64.b64encode(data) + summary.encoded().encode()) == data
    assert 0 < len(summary.encoded()) < 20_000 and len(summary.fields["json"].encode()) <= 4096
    return summary.fields


def test_plain_values_keep_their_precision():
    fields = summarized({"a": 0.1 + 0.2, "b": (np.float32(0.5), np.int8(1), np.True_), 3: np.nan, "c": np.ones(2)})
    assert fields["value"] == "{'a': 0.30000000000000004, 'b': (0.5, 1, True), 3: nan, 'c': <ndarray>}"
    assert fields["json"] == '{"a": 0.30000000000000004, "b": [0.5, 1, true], "3": NaN, "c": "<ndarray>"}'


def test_small_entries_stay_beside_huge_ones_and_cycles():
    cycle = []
    cycle += [cycle] * 16
    wide = dict.fromkeys(range(60), "\0\ud800" * 90)
    for huge in (cycle, 1 << 10**6, "x" * 10**6, [0] * 10**6, dict.fromkeys(range(10**4)), wide):
        summarized(huge, args=[huge] * 100)
        found = json.loads(summarized({"huge": huge, "val": {"loss": 0.2}, "n": 1})["json"])
        assert (found["val"], found["n"]) == ({"loss": 0.2}, 1)
    assert json.loads(summarized({**wide, "n": 1})["json"])["n"] == 1


@pytest.mark.parametrize("base", [object, dict, list, tuple, str, int, float])
def test_no_code_of_the_user_runs(base):
    ran = []
    names = ["repr", "str", "len", "iter", "eq", "hash", "getattribute", "int", "float", "bool", "format"]
    methods = {f"__{name}__": lambda *_, name=name: ran.append(name) for name in names}
    value = type("Meta", (type,), methods)("Own", (base,), methods)()
    ran.clear()
    assert summarized([value], value, [value])["call"].startswith("Own(")
    assert ran == []


def test_arguments_have_the_names_of_their_parameters():
    fields = summarized(args=[0.1, {"lr": 2, "net": "a"}], keywords={"token": "t" * 32})
    assert fields["call"] == "train(0.1, {'lr': 2, 'net': 'a'}, token=<str of 32>)"
    assert fields["arguments"] == [("lr", "0.1"), ("config.lr", "2"), ("net", "a")]
    fields = summarized(function=functools.cache(train), args=[1])
    assert (fields["call"], fields["arguments"]) == ("train(1)", [("arg1", "1")])
    calls = joblib.parallel.BatchedCalls([joblib.delayed(functools.partial(train, 1))(2)] * 3, (None, None))
    assert summarized(function=calls)["call"] == "train(1, 2) and 2 more"


@pytest.mark.parametrize(
    ("secret", "value"),
    [("it's\\7391", "a it's\\7391"), ("a\n b  7391\n", {"b 7391": 1}), ("739100", 739100), ("[7391, 1]", [7391, 1])],
)
def test_secrets_are_masked(monkeypatch, secret, value):
    monkeypatch.setenv("PASSWORD", secret)
    assert "7391" not in str(summarized(value, args=[value]))


def test_a_node_says_which_variables_are_secrets(tmp_path_factory, request):
    key = tmp_path_factory.mktemp("secrets") / "key"
    key.touch(0o600)
    key.write_bytes(base64.b64encode(bytes(range(32))))
    nodes = Nodes(key.parent, 1, f"--secrets-key-file={key}")
    request.addfinalizer(nodes.end)
    url = nodes.leader()
    subprocess.run([PROGRAM, "secret", "set", "PASSWORD", "--server", url], input=b"open-sesame", check=True)
    read = imported("reading", "import os\ndef read(_): return [os.environ['MODEL'], os.environ['PASSWORD']]").read
    (job,) = Cluster(url).batch(read, [0], env={"MODEL": "resnet50"}, secrets=["PASSWORD"])
    assert job.result() == ["resnet50", "open-sesame"]
    assert job.info()["returned"] == "['resnet50', ***]"


def test_a_table_has_the_values_of_single_calls_and_says_which_are_missing(url):
    text = """def fit(n): print('{"printed": %d}' % n); return {f"k{i}": i / 2 for i in range(n)} or None"""
    fit = imported("tabled", text).fit

    def table(sizes, **options):
        Cluster(url).batch(fit, sizes, name="tabled", **options).results()
        words = [PROGRAM, "output", "--batch", "tabled", "--csv", "--values", "--server", url]
        ended = subprocess.run(words, capture_output=True, text=True, check=True)
        return list(csv.DictReader(ended.stdout.splitlines(keepends=True))), ended.stderr

    rows, said = table([0, 2, 70])
    cells = [(row["call"], row["value.printed"], row["value.k1"]) for row in rows]
    assert cells == [("fit(0)", "0", ""), ("fit(2)", "", "0.5"), ("fit(70)", "", "0.5")]
    assert rows[1]["output"] == '{"printed": 2}'
    assert list(rows[1].items())[-1] == ("parameter.n", "2")
    assert "too large" in said and "value.…" not in rows[0]
    (row,), said = table([1, 2], chunksize=2)
    assert "value.printed" not in row and "chunksize=1" in said


def test_pages_know_all_words_of_reports():
    text = (Path(__file__).parents[3] / "crates/api-types/src/command/python_call.rs").read_text()
    listed = text.partition("const REPORT_WORDS")[2].partition("];")[0]
    assert tuple(re.findall('"(.*)"', listed)) == get_args(Word)


def test_pages_and_commands_show_call_value_and_what_was_printed(url):
    def page(path):
        request = urllib.request.Request(url + path, headers={"Accept": "text/html"})
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as answer:
            text = answer.read().decode()
        assert "<q>" not in text
        return html.unescape(text)

    text = "def fit(n, tag): print('epoch', n); return {'loss': 1 / n, tag: bytes(200_000)}"
    fit, cluster = functools.partial(imported("fitting", text).fit, tag="<q>"), Cluster(url)
    good, bad = cluster.batch(fit, [5, 0])
    assert len(good.result()["<q>"]) == 200_000 and good.output == b"epoch 5\n"
    assert isinstance(bad.exception(), ZeroDivisionError)
    assert bad.info()["call"] == "fit(0, tag='<q>')" and "returned" not in bad.info()
    details = subprocess.check_output([PROGRAM, "job", good.id, "--server", url], text=True)
    for shown in (details, page(f"/jobs/{good.id}"), page("/jobs")):
        assert "fit(5, tag='<q>')" in shown and "{'loss': 0.2, '<q>': <bytes of 200000>}" in shown
        assert "::result" not in shown and "::top" not in shown
    assert "epoch 5" in details and "epoch 5" in page(f"/jobs/{good.id}")
    chunk = cluster.batch(abs, [-1, -2], chunksize=2)[0]
    assert (chunk.result(), chunk.info()["call"], chunk.info()["returned"]) == (1, "abs(-1) and 1 more", "[1, 2]")
