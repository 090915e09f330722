"""What a call finds on its node: the effects of imports, the top of its module, packages and log levels."""

import importlib.util
import json
import logging
import os
import pickle
import subprocess
import sys
import textwrap
import traceback
import urllib.error
import warnings
from pathlib import Path

import pytest

from understudy import Cluster, ClusterWarning, Invalid, _submission
from understudy._job import recorded_output
from understudy._receiving._reports import Report
from understudy._sending import _caller

#: With `reuse`, and the `chunksize`.
MODES = [(False, 1), (True, 1), (False, 2), (True, 2)]
QUIET = "files-discarded,package-version"
# One slot, so that all calls go to the same interpreter.
SLOTS = 1


@pytest.fixture(autouse=True)
def own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("UNDERSTUDY_NO_WARN", QUIET)
    yield
    for name, module in list(sys.modules.items()):
        if str(getattr(module, "__dict__", {}).get("__file__")).startswith(str(tmp_path)):
            del sys.modules[name]


def write(path, text):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(textwrap.dedent(text))
    importlib.invalidate_caches()


def imported(name, text):
    write(f"{name.replace('.', '/')}.py", text)
    return importlib.import_module(name)


def reported(job, word):
    job.exception()
    return Report(recorded_output(job.info())).data(word)


@pytest.mark.parametrize(("reuse", "chunksize"), MODES[1:])
def test_what_an_import_has_done_lasts_as_long_as_the_module(url, reuse, chunksize):
    text = """
        import os, sys, tempfile
        os.environ["UNITS"] = "metric"
        del os.environ["GONE"]
        sys.path.insert(0, "/first")
        sys.path.append("/last")
        os.umask(0o027)
        os.mkdir("out")
        os.chdir("out")
        with open("header", "w") as file:
            file.write("a,b")
        SCRATCH = tempfile.mkdtemp()
        """
    write("settings.py", text)

    def look(_):
        import settings

        is_clean = os.listdir() == ["header"] and not os.listdir(settings.SCRATCH)  # noqa: PTH208
        Path("own").touch()
        paths = [path for path in sys.path if path in ("/first", "/last")], sys.path[-1]
        found = os.environ["UNITS"], os.environ.get("GONE"), paths, os.umask(0o027), Path("header").read_text()
        Path(settings.SCRATCH, "own").touch(), Path(settings.SCRATCH, "own").unlink()
        return os.getpid(), (*found, is_clean)

    results = list(Cluster(url, reuse=reuse).map(look, range(4), chunksize=chunksize, env={"GONE": 1}))
    assert [found for _, found in results] == [("metric", None, (["/first", "/last"], "/last"), 0o027, "a,b", True)] * 4
    assert len({pid for pid, _ in results}) == (1 if reuse else 2)


def test_what_a_call_sets_around_an_import_ends_with_it(url):
    write("settings.py", "import os\nos.environ['UNITS'] = 'metric'\nos.environ['UNDERSTUDY_JOB'] = 'first'")

    def call():
        found = [os.environ.get(name) for name in ("BEFORE", "UNITS", "AFTER", "UNDERSTUDY_JOB")]
        os.environ["BEFORE"] = "1"
        import settings  # noqa: F401

        os.environ["AFTER"] = os.environ["UNITS"] = "1"
        return found

    cluster = Cluster(url, reuse=True)
    cluster.submit(call).result()
    job = cluster.submit(call)
    assert job.result() == [None, "metric", None, job.id]


@pytest.mark.parametrize(
    "text",
    [
        "LOG = open('log', 'w')\ndef add(line): LOG.write(line)",
        "import atexit\nL = []\nadd = L.append\natexit.register(lambda: open('log', 'w').write(L[-1]))",
        "open('large', 'w').write('x' * 5_000_000)\ndef add(line): open('large'); open('log', 'w').write(line)",
    ],
    ids=["buffer", "atexit", "large file"],
)
def test_no_file_of_a_reused_call_is_lost(url, text):
    write("journal.py", text)

    def call(line):
        import journal

        journal.add(line)

    jobs = Cluster(url, reuse=True).batch(call, ["a", "b"], outputs="log")
    assert [job.save()[0].read_text() for job in jobs] == ["a", "b"]


MODEL = """
    import codecs, dataclasses, os, pickle, random
    {first}
    print("loading")
    random.seed(1)
    codecs.register(lambda name: codecs.lookup("ascii") if name == "{codec}" else None)
    os.environ["RUNS"] = os.environ.get("RUNS", "") + "x"
    RATE = 1
    {last}
    @dataclasses.dataclass
    class Cost:
        value: int
    def cost(count):
        return Cost(count * RATE), b"a".decode("{codec}"), os.environ["RUNS"]
    def copied(count):
        return pickle.loads(pickle.dumps(Cost(count * RATE))), random.random()
    """


@pytest.fixture
def model(monkeypatch):
    monkeypatch.setenv("RUNS", "")
    return lambda first="", last="": imported("survey.model", MODEL.format(first=first, last=last, codec="own"))


@pytest.mark.parametrize(("reuse", "chunksize"), MODES)
def test_the_top_of_the_module_runs_once_and_the_function_has_its_current_values(url, model, reuse, chunksize):
    module, cluster = model(), Cluster(url, reuse=reuse)
    for module.RATE in (2, 3):
        jobs = cluster.batch(module.cost, range(2), chunksize=chunksize)
        assert jobs.results() == [module.cost(count) for count in range(2)]
    assert (jobs[0].output, jobs[0].stderr) == (b"", "")
    copies, numbers = zip(*cluster.map(module.copied, [1] * 3, chunksize=chunksize), strict=True)
    assert copies == (module.Cost(3),) * 3 and len(set(numbers)) == 3


def test_the_top_also_runs_for_another_python(url, model, monkeypatch):
    module = model()
    monkeypatch.setattr(importlib.util, "MAGIC_NUMBER", b"none")
    assert Cluster(url).submit(module.cost, 2).result() == module.cost(2)


@pytest.mark.parametrize(
    "line",
    [
        "import pytest_only_here",
        "DATA = open('data.csv').read()",
        "import sys; ARGUMENTS = sys.argv[0].endswith('script') and sys.exit(2)",
    ],
)
def test_a_function_works_although_its_module_cannot_be_imported(url, model, monkeypatch, line):
    monkeypatch.setitem(sys.modules, "pytest_only_here", type(sys)("pytest_only_here"))
    write("data.csv", "1")
    module, cluster = model(last=line), Cluster(url, reuse=True)
    jobs = [cluster.submit(module.cost, 2), cluster.submit(module.cost, 2), cluster.submit(module.copied, 2)]
    assert [job.result()[0] for job in jobs] == [module.Cost(2)] * 3 and jobs[1].result() == module.cost(2)
    assert jobs[0].stderr == ""
    assert "the top of the module survey.model stopped in line 9" in str(cluster.submit(module.cost, None).exception())


def test_a_function_works_after_its_module_was_edited(url, model):
    module = model()
    write("survey/model.py", "def broken(")
    with pytest.warns(ClusterWarning, match="edited after its import"):
        job = Cluster(url).submit(module.copied, 2)
    assert job.result()[0] == module.Cost(2) and "survey.model did not run" in job.stderr


def test_a_call_says_that_setup_was_left_out(url, model):
    write("data.csv", "1")
    job = Cluster(url).submit(model(first="DATA = open('data.csv').read()").copied, 1)
    job.result()
    assert "stopped in line 3" in job.stderr and "data.csv" in job.stderr


@pytest.mark.parametrize("has_client", [False, True])
def test_a_module_that_submits_at_its_top_does_so_only_here(url, has_client):
    # The folder comes first, also if the node's Python has the client installed.
    write("node/understudy.py", "raise ImportError")
    path = Path(_submission.__file__).parents[1] if has_client else Path("node").absolute()
    text = f"""
        import os
        from understudy import Cluster
        os.environb[b"_SWEEP"] = b"set"
        def run():
            return os.environ["_SWEEP"]
        job = Cluster({url!r}).submit(run, name="sweep {has_client}", env={{"PYTHONPATH": {str(path)!r}}})
        RESULT = job.result(60)
        """
    module = imported("sweep", text)
    del os.environ["_SWEEP"]
    assert (module.RESULT, module.job.stderr) == ("set", "")
    assert len(Cluster(url)._nodes.json("GET", f"/api/v1/jobs?label=name=sweep%20{has_client}")["items"]) == 1


def test_the_text_of_a_module_counts_for_the_cache_only_if_its_top_runs(url, monkeypatch):
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    monkeypatch.setenv("_UNITS", "")

    def call(line):
        sys.modules.pop("units", None)
        module = imported("units", f"import os\n{line}\ndef units(): return os.environ.get('_UNITS')")
        job = Cluster(url).submit(module.units, cache=True)
        return job.result(), bool(job.info().get("answered_by"))

    lines = ["A = 1", "A = 22", "os.environ['_UNITS'] = 'm'", "os.environ['_UNITS'] = 'km'"]
    assert list(map(call, lines)) == [(None, False), (None, True), ("m", False), ("km", False)]


def install(site, name, version, module, text="", requires=""):
    write(f"{site}/{module}/__init__.py", text)
    write(f"{site}/{name}-{version}.dist-info/RECORD", f"{module}/__init__.py,,\n")
    write(f"{site}/{name}-{version}.dist-info/METADATA", f"Requires-Dist: {requires}\n" if requires else "")


@pytest.fixture
def other_packages(monkeypatch):
    """The fields of a job whose node has another `base-rates`, and lacks `extra`."""
    for site, version in (("site-packages", "2.0"), ("node", "1.0")):
        install(site, "Base_Rates", version, "rates")
        install(site, "tables", "5", "tables", "import rates", requires="base.rates>=1")
    install("site-packages", "extra", "1", "space/extra")
    monkeypatch.syspath_prepend(Path("site-packages").absolute())
    monkeypatch.setattr(_caller, "versions", _caller.Versions())
    return {"env": {"PYTHONPATH": Path("node").absolute()}}


def test_a_call_reports_the_other_versions_that_it_has_used(url, other_packages):
    def indirect(divisor):
        import tables  # noqa: F401

        return 1 / divisor

    def unrelated(_):
        return "rates" in sys.modules

    expected = [["base-rates", "2.0", "1.0"]]
    jobs = [Cluster(url).batch(indirect, [1, 0], chunksize=2, **other_packages)[0]]
    for cluster in (Cluster(url, reuse=True), Cluster(url, preload=["tables"])):
        jobs += [cluster.submit(indirect, divisor, **other_packages) for divisor in (1, 0)]
    assert [json.loads(reported(job, "package-version")) for job in jobs] == [expected] * 5
    job = cluster.submit(unrelated, 1, **other_packages)
    assert job.result() is True and reported(job, "package-version") is None


def test_a_missing_module_is_reported_if_the_caller_has_it(url, other_packages):
    def needs(is_known):
        if is_known:
            import space.extra  # noqa: F401
        import nowhere  # noqa: F401

    jobs = Cluster(url).batch(needs, [True, False], **other_packages)
    assert [reported(job, "missing-module") for job in jobs] == [b"space", None]


def test_what_a_call_is_told_never_fails_a_submission_or_moves_the_end_of_a_batch(url):
    assert Cluster(url).submit(abs, -1, client_env={"A": "x" * (_caller.CLIENT_ENV_BYTES - 1)}).result() == 1
    sizes = []
    for said in ("\n", "numpy=2 " * 100):
        jobs = [{"payload": "x" * 10_000, "client_env": {_submission.CALLER_VARIABLE: said}}] * 1_000
        sizes.append([len(part) for part in _submission.in_batches(jobs, has_key=True)])
    assert sizes[0] == sizes[1] and len(sizes[0]) == 2


@pytest.fixture
def console():
    handler = logging.StreamHandler()
    handler.setFormatter(logging.Formatter("%(name)s says %(message)s"))
    logging.root.addHandler(handler)
    yield
    logging.root.removeHandler(handler)


@pytest.mark.parametrize("reuse", [False, True])
def test_a_call_logs_at_the_levels_of_its_caller(url, console, caplog, reuse):
    def call(is_own=False):
        if is_own:
            logging.basicConfig(level=logging.DEBUG, format="own %(message)s")
        logging.getLogger("fit").info("step")
        logging.getLogger("fit.inner").debug("detail")

    def said(*args):
        job = cluster.submit(call, *args)
        job.result()
        return job.stderr

    cluster = Cluster(url, reuse=reuse)
    with caplog.at_level(logging.INFO):
        assert said() == "fit says step\n"
        with caplog.at_level(logging.DEBUG, "fit.inner"):
            assert said() == "fit says step\nfit.inner says detail\n"
    assert said() == ""
    assert said(True) == "own step\nown detail\n"
    job = cluster.submit(lambda: warnings.warn("did not converge", stacklevel=1))
    assert job.result() is None and "UserWarning: did not converge" in job.stderr


def test_a_chunk_reports_the_files_that_its_calls_have_left(url):
    def call(name):
        for one in (name, "kept", ".hidden", "input"):
            Path(one).touch()
        assert name != "failed"

    fields = {"chunksize": 3, "files": {"input": b""}}
    jobs = Cluster(url).batch(call, ["a", "failed", "b", "kept"], outputs="kept", **fields)
    assert json.loads(reported(jobs[0], "files-discarded")) == ["a", "b"]
    assert reported(jobs[3], "files-discarded") is None
    assert json.loads(reported(Cluster(url).batch(call, ["a"], **fields)[0], "files-discarded")) == ["a", "kept"]


def test_an_exception_brings_all_its_own_values(url):
    class Slotted(Exception):
        __slots__ = ("node", "unset")

    def fail(kind):
        if kind == "slots":
            error = Slotted(1)
            error.node, error.large = None, "x" * 200_000
            raise error
        if kind == "process":
            raise subprocess.CalledProcessError(3, "make", stderr=b"no rule")
        return b"\xff".decode() if kind == "text" else __import__("nowhere")

    def values(data):
        return {name: pickle.loads(value) for name, value in pickle.loads(data).items()}

    expected = {
        "slots": {"node": None},
        "process": {"returncode": 3, "cmd": "make", "output": None, "stderr": b"no rule"},
        "text": {"encoding": "utf-8", "object": b"\xff", "start": 0, "end": 1, "reason": "invalid start byte"},
        "import": {"msg": "No module named 'nowhere'", "name": "nowhere"},
    }
    jobs = Cluster(url).batch(fail, expected)
    assert [values(reported(job, "attributes")) for job in jobs] == list(expected.values())
    assert pickle.loads(reported(jobs[0], "arguments")) == (1,)
    _, items = pickle.loads(reported(Cluster(url).batch(fail, expected, chunksize=4)[0], "partial"))
    assert values(items[0][3]) == {"node": None, "__args__": (1,)}
    assert values(items[2][3]).items() > expected["text"].items()


def test_a_submission_loads_no_lazy_module(url):
    write("heavy.py", "open('loaded', 'w').close()")
    spec = importlib.util.find_spec("heavy")
    spec.loader = importlib.util.LazyLoader(spec.loader)
    sys.modules["heavy"] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(sys.modules["heavy"])
    assert Cluster(url).submit(lambda: 1).result() == 1
    assert not Path("loaded").exists()


def test_an_exception_that_has_lost_its_file_can_be_printed(url):
    def fail():
        raise urllib.error.HTTPError("u", 404, "not found", {}, Path(os.devnull).open("rb"))  # noqa: SIM115

    assert "404" in "".join(traceback.format_exception(Cluster(url).submit(fail).exception()))


def test_the_logging_of_the_caller_leaves_the_log_file_of_a_call_alone(url, console, caplog):
    def call(way):
        log = logging.getLogger(way)
        if way == "quiet":
            logging.basicConfig(filename="log", level=logging.INFO, format="%(message)s")
        elif not log.hasHandlers():
            log.addHandler(logging.FileHandler("log"))
        log.warning("step")
        return Path("log").read_text()

    with caplog.at_level(logging.ERROR, "quiet"):
        assert list(Cluster(url).map(call, ["quiet", "asking"])) == ["step\n"] * 2
    job = Cluster(url).submit(lambda: logging.warning("step"))
    assert job.result() is None and job.stderr == "root says step\n"


@pytest.mark.parametrize(
    "line",
    [
        "shutil.rmtree(OUT); os.makedirs(OUT)",
        "open(OUT + '/kept', 'w').close()",
        "open(OUT + '/new', 'a').close(); os.replace(OUT + '/new', OUT + '/kept')",
        "os.system(f'rm -f {OUT}/kept')",
    ],
)
def test_the_top_destroys_no_file_outside_its_job(url, model, tmp_path, line):
    write("out/kept", "")
    own = "open('own', 'w').close(); os.remove('own')"
    module = model(first=f"import shutil; OUT = {str(tmp_path / 'out')!r}; {line}", last=own)
    write("out/kept", "result")
    job = Cluster(url).submit(module.cost, 2)
    assert job.result() == module.cost(2) and Path("out/kept").read_text() == "result"
    assert "ran without line 3 on" in job.stderr


def test_the_top_can_be_turned_off(url, model):
    assert isinstance(Cluster(url, run_module_top=False).submit(model().cost, 2).exception(), LookupError)


def test_the_classes_of_the_top_exist_once_and_have_their_current_values(url):
    base = """
        import functools
        ALL = []
        class Plugin:
            def __init_subclass__(cls): ALL.append(cls.__name__)
        size = functools.singledispatch(lambda _: 0)
        """
    write("base.py", base)
    text = """
        import base, enum
        class A(base.Plugin): pass
        class Unit(enum.Enum): M = 1
        base.size.register(A, lambda _: 7)
        base.size.register(Unit, lambda _: 8)
        def look(): return base.ALL, base.size(A()), base.size(Unit.M), getattr(A, "rate", None), Unit.M
        """
    module, cluster = imported("plugins", text), Cluster(url, reuse=True)
    module.A.rate = 2
    assert cluster.submit(module.look).result() == module.look()
    del module.A.rate
    assert cluster.submit(module.look).result() == module.look()


@pytest.mark.parametrize("line", ["gen.R.seed(0)", "def setup(): gen.R.seed(0)\nsetup()", "gen.R = random.Random(0)"])
def test_jobs_draw_other_numbers_after_any_seed_at_the_top(url, line):
    write("gen.py", "import random\nR = random.Random()")
    module = imported("seeded", f"import gen, random\n{line}\ndef draw(_): return gen.R.random()")
    assert len(set(Cluster(url).map(module.draw, range(2)))) == 2


@pytest.mark.parametrize("fields", [{}, {"workdir": "."}])
def test_a_key_finds_its_jobs_after_an_edit_of_the_rest_of_the_module(url, monkeypatch, fields):
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    monkeypatch.setenv("_UNITS", "")

    def ids(other, factor=1):
        for name in ("units", "factor"):
            sys.modules.pop(name, None)
        write("factor.py", f"VALUE = {factor}")
        top = f"import os, factor\n{other}\nos.putenv('_UNITS', 'm')"
        module = imported("units", f"{top}\ndef units(_): return os.popen('echo $_UNITS').read() * factor.VALUE")
        cluster, key = Cluster(url), f"edit {len(fields)}"
        jobs = [cluster.submit(module.units, 1, key=key, **fields)]
        jobs += cluster.batch(module.units, [1, 2], key=key, **fields)
        assert [job.result() for job in jobs] == ["m\n"] * 3
        return [job.id for job in jobs]

    assert ids("") == ids("# A comment.\ndef other(): import csv, tables")
    with pytest.raises(Invalid, match="another request"):
        ids("", factor=22)


@pytest.mark.parametrize(("reuse", "chunksize"), MODES)
def test_a_job_with_inputs_stays_in_its_folder(url, tmp_path, reuse, chunksize):
    write("in", "stale")
    module = imported("moving", f"import os\nos.chdir({str(tmp_path)!r})\ndef read(_): return open('in').read()")
    cluster = Cluster(url, reuse=reuse)
    assert list(cluster.map(module.read, "abc", chunksize=chunksize, files={"in": b"sent"})) == ["sent"] * 3
    assert list(cluster.map(module.read, "ab", chunksize=chunksize)) == ["stale"] * 2


@pytest.mark.parametrize("reuse", [False, True])
def test_the_top_may_start_a_thread_and_detach_the_output(url, model, reuse):
    thread = "threading.Thread(target=threading.Event().wait).start()"
    detach = "sys.stdout = io.TextIOWrapper(sys.stdout.detach(), encoding='utf-8')"
    module = model(first="import io, sys, threading", last=f"if 'UNDERSTUDY_JOB' in os.environ: {thread}; {detach}")
    assert list(Cluster(url, reuse=reuse).map(module.cost, [2, 2], timeout=60)) == [module.cost(2)] * 2


@pytest.mark.parametrize(("reuse", "chunksize"), MODES[1:])
def test_only_files_of_the_call_count_as_discarded(url, monkeypatch, reuse, chunksize):
    monkeypatch.delenv("UNDERSTUDY_NO_WARN")
    text = """
        import os
        os.makedirs("results", exist_ok=True)
        open("results/log", "w").close()
        def call(line):
            os.mkdir("empty")
            with open("results/log", "a") as log: log.write(line)
        """
    module, cluster = imported("tidy", text), Cluster(url, reuse=reuse)
    job = cluster.submit(module.call, "")
    assert (job.result(), job.output) == (None, b"")
    list(cluster.map(module.call, ["", ""], chunksize=chunksize))
    with pytest.warns(ClusterWarning, match='left "results" in'):
        list(cluster.map(module.call, ["", "a"], chunksize=chunksize))
