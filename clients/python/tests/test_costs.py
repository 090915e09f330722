"""What a call pays for. These tests count, and take no times."""

import importlib.util
import json
import mmap
import os
import sys
from pathlib import Path

import pytest
from test_runner import SLOTS, imported, own_folder, write  # noqa: F401

from understudy import Cluster
from understudy._receiving import _feedback
from understudy._sending._environment import may_set_variables
from understudy._worker import _folder

READS = [
    "os.environ.get('A', f())",
    "os.environ['A']",
    "os.environ[name]",
    "'A' in os.environ",
    "{**os.environ}",
    "from os import environ; environ.copy()",
    "'load_dotenv'",
]
WRITES = [
    "os.environ['A'] = os.environ['B']",
    "os.environ['A'] += 'b'",
    "del os.environ['A']",
    "os.environ.setdefault('A', 'b')",
    "def f(): return os.environ",
    "from os import environ as env",
    "def f(): from os import environ",
    "from dotenv import load_dotenv; load_dotenv()",
    "os.putenv(*pair[0])",
    "def f(p, i): os.environ[p[i]] = '1'",
    "fill(os.environ, a[b])",
]


def test_only_what_may_set_a_variable_stops_preloading():
    assert [line for line in READS + WRITES if may_set_variables(compile(line, "", "exec"))] == WRITES


@pytest.mark.parametrize("fields", [{}, {"key": "warm"}, {"workdir": "/"}], ids=str)
def test_a_warm_call_compiles_nothing_and_imports_only_the_modules_of_the_user(url, fields):
    counter = """
        import os, sys
        sys.events = []
        sys.addaudithook(lambda kind, args: kind in ("compile", "import") and sys.events.append((kind, str(args[0]))))
        os.register_at_fork(after_in_child=sys.events.clear)
        """
    write("node/sitecustomize.py", counter)
    write("lab/__init__.py", "")
    write("lab/utils.py", "import numpy as np\ndef set_seed(seed): np.random.seed(seed)")
    text = """
        import os, sys, pandas
        from . import utils
        DATA = os.environ.get("DATA", "data")
        utils.set_seed(1)
        def events(_): return os.environ["HOME"] and sys.events
        """
    module, variables = imported("lab.model", text), {"PYTHONPATH": Path("node").absolute()}
    first, warm = Cluster(url).map(module.events, range(2), env=variables, **fields)
    assert "compile" in dict(first) and "compile" not in dict(warm)
    packages = {name.partition(".")[0] for _, name in warm}
    if "workdir" in fields:
        # Such a job has cloudpickle inside it, where the fork server does not look.
        packages -= {"cloudpickle", *sys.stdlib_module_names}
    assert packages == {"lab"}


@pytest.mark.parametrize("magic", [importlib.util.MAGIC_NUMBER, b"none"], ids=["same Python", "other Python"])
def test_the_callable_of_a_batch_is_stored_once(url, monkeypatch, magic):
    text = """
        class Model:
            def __init__(self): self.table = list(range(50_000))
            def run(self, item): return len(self.table), item is self
        """
    model, cluster = imported("large", text).Model(), Cluster(url)
    monkeypatch.setattr(importlib.util, "MAGIC_NUMBER", magic)
    jobs = cluster.batch(model.run, [1, model])
    assert jobs.results() == [(50_000, False), (50_000, True)]
    first, second = (cluster._nodes.json("GET", f"{job._path}/fields") for job in jobs)
    assert len(json.dumps(first)) < 10_000 and first["files"] == second["files"]


@pytest.fixture
def call_folder(tmp_path):
    """With 100 inputs, before the first of 100 calls."""
    folder = _folder.CallFolder(str(tmp_path))
    for number in range(100):
        write(f"{folder.own}/data/inner/{number}", "x")
    folder.save_start(100)
    os.chdir(folder.own)
    yield folder
    folder.close()


@pytest.mark.parametrize("line", ["cat data/inner/7", "cp data/inner/7 result"])
def test_a_call_of_a_chunk_does_not_pay_for_the_inputs_that_it_leaves_alone(call_folder, monkeypatch, line):
    looks, lstat = [], os.lstat
    monkeypatch.setattr(os, "lstat", lambda path: looks.append(path) or lstat(path))
    os.system(line)
    call_folder.reset(call_folder.changed_paths())
    assert 0 < len(looks) < 20 and list(Path().iterdir()) == [Path("data")]


@pytest.mark.parametrize("is_watched", [True, False])
def test_each_change_of_an_input_is_undone(call_folder, is_watched):
    def after_reset():
        call_folder.reset(call_folder.changed_paths())
        os.chdir(call_folder.own)
        return {path: (path.stat().st_mode, path.is_file() and path.read_text()) for path in Path().rglob("*")}

    if not is_watched:
        call_folder.watch.close()
    start = after_reset()
    for line in ["rm -r data", "mv data/inner other", 'mv "$PWD" ../moved', "touch data/new", "chmod 0 data/inner/1"]:
        for change in (line, "echo y >data/inner/7"):
            assert os.system(change) == 0 and after_reset() == start, line
    with Path("data/inner/8").open("r+b") as file, mmap.mmap(file.fileno(), 0) as content:
        content[0] = 0
        assert after_reset() == start


def test_jobs_that_mostly_import_get_one_hint(url, monkeypatch, caplog):
    monkeypatch.setattr(_feedback, "SLOW_IMPORTS_JOBS", 1)
    monkeypatch.setattr(_feedback, "SLOW_IMPORTS_MS", 0)
    module = imported("slow", "import time\ntime.sleep(0.3)\ndef same(item): return item")
    for reuse, hints in [(True, 0), (False, 1)]:
        list(Cluster(url, reuse=reuse).map(module.same, range(3)))
        assert caplog.text.count("reuse=True") == hints
