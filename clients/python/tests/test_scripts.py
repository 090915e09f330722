"""Whole scripts, whose definitions are in `__main__`. The right values are those of loky, which joblib contains."""

import os
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

START = """
import importlib.util, os, sys
if sys.argv[1] == "loky":
    from joblib.externals.loky import get_reusable_executor
    pool = get_reusable_executor(2)
elif sys.argv[1] == "here":
    pool = __import__("concurrent.futures").futures.ThreadPoolExecutor()
else:
    import understudy, warnings
    warnings.simplefilter("error", understudy.ClusterWarning)
    pool = understudy.Cluster()
if sys.argv[1] == "other Python":
    importlib.util.MAGIC_NUMBER = b"none"
"""

#: Scripts by name, each with why its source text cannot serve another Python version, if it cannot.
SCRIPTS = {
    "class attribute": (
        "Settings.rate may have another value",
        """
        class Settings:
            rate = 1
        def cost(x):
            return x * Settings.rate
        Settings.rate = 5
        print(pool.submit(cost, 10).result())
        """,
    ),
    "default from a loop": (
        "the default power of model",
        """
        models = []
        for power in (1, 2, 3):
            def model(x, power=power):
                return x ** power
            models.append(model)
        print([pool.submit(one, 2).result() for one in models])
        """,
    ),
    "edited while it runs": (
        "has changed since it was read",
        """
        def answer():
            return 6 * 7
        text = open(__file__).read()
        open(__file__, "w").write(text.replace("6 * 7", "6 * 9"))
        print(pool.submit(answer).result())
        """,
    ),
    "singledispatch": (
        "has the attribute",
        """
        from functools import singledispatch
        @singledispatch
        def kind(value):
            return "other"
        @kind.register
        def _(value: int):
            return "number"
        print(list(pool.map(kind, [1, "a"])))
        """,
    ),
    "lambdas, closures and a global array": (
        "a lambda has no source text",
        """
        import numpy as np
        WEIGHTS = np.arange(100_000.0)
        def scaled(factor):
            return lambda at: float(WEIGHTS[at] * factor)
        print(list(pool.map(scaled(3), range(5), chunksize=2)))
        print(list(pool.map(lambda call: call(1), [scaled(2), scaled(4)])))
        """,
    ),
    "classes of arguments and results": (
        None,
        """
        import dataclasses, enum
        class Unit(enum.Enum):
            M = 1
            KM = 1000
        @dataclasses.dataclass
        class Length:
            value: float
            unit: Unit = Unit.M
            def metres(self, digits=2 * 3):
                return round(self.value * self.unit.value, digits)
        def converted(length, *, times=1):
            return isinstance(length, Length), length.unit is Unit.KM, Length(length.metres() * times)
        result = pool.submit(converted, Length(2, Unit.KM), times=2).result()
        print(result, result[2] == Length(4000))
        """,
    ),
    "a local package": (
        None,
        """
        from study import model
        def run(x):
            return model.fit(x)
        print(pool.submit(run, 3).result(), pool.submit(model.fit, 4).result())
        """,
    ),
    "a writable map": (
        None,
        """
        import numpy as np
        def store(out, at):
            out[at] = at + 1
        np.zeros(20).tofile("out")
        out = np.memmap("out", dtype=float, shape=(3, 4), offset=16)
        parts, places = [out[0], out[1:, 3], np.asarray(out)[1]], [1, 0, 2]
        if sys.argv[1] == "loky":
            # Without joblib, loky sends a copy.
            import joblib
            pool.shutdown()
            joblib.Parallel(2)(map(joblib.delayed(store), parts, places))
        else:
            list(pool.map(store, parts, places))
        print(out.tolist())
        """,
    ),
    "an exception with attributes": (
        None,
        """
        class Diverged(ArithmeticError):
            pass
        def fit():
            error = Diverged("no minimum")
            error.step = 17
            raise error
        error = pool.submit(fit).exception()
        print(isinstance(error, Diverged), error.step)
        """,
    ),
}


def run(nodes, folder, text, where, start=START):
    Path(folder, "study").mkdir(exist_ok=True)
    Path(folder, "study/__init__.py").write_text("")
    Path(folder, "study/model.py").write_text("from .units import SCALE\ndef fit(x):\n    return x * SCALE\n")
    Path(folder, "study/units.py").write_text("from constants import BASE\nSCALE = BASE ** 2\n")
    Path(folder, "constants.py").write_text("BASE = 10\n")
    Path(folder, "script.py").write_text(start + textwrap.dedent(text))
    environment = {**os.environ, "UNDERSTUDY_SERVER": ",".join(nodes.urls)}
    command = [sys.executable, "script.py", where]
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, timeout=300)


def printed(ran):
    assert ran.returncode == 0 and ran.stdout, ran.stderr
    return ran.stdout


@pytest.mark.parametrize("name", SCRIPTS)
def test_a_script_prints_what_it_does_with_loky_or_says_why_another_python_cannot(nodes, tmp_path, name):
    why_not, text = SCRIPTS[name]
    # loky cannot pickle that one.
    expected = printed(run(nodes, tmp_path, text, "here" if name == "singledispatch" else "loky"))
    assert printed(run(nodes, tmp_path, text, "cluster")) == expected
    other = run(nodes, tmp_path, text, "other Python")
    if why_not:
        assert other.returncode == 1 and why_not in other.stderr and "this node has Python" in other.stderr
    else:
        assert printed(other) == expected
        # A failed job has that notice in its exception.
        assert "runs from its source text" in other.stderr or "exception" in name


@pytest.mark.parametrize("fields", ["", ", cache=True"])
def test_a_traceback_has_the_lines_of_the_script(nodes, tmp_path, fields):
    text = f"def fit():\n    return 1 / 0  # the cause\nprint(pool.submit(fit{fields}).exception())"
    assert "    return 1 / 0  # the cause\n" in printed(run(nodes, tmp_path, text, "cluster"))


def test_the_nodes_need_no_package_that_only_an_annotation_names(nodes, tmp_path):
    Path(tmp_path, "site-packages").mkdir()
    Path(tmp_path, "site-packages/tables.py").write_text("class Table: pass\n")
    text = """
        sys.path.append("site-packages")
        import tables
        def rows(table: tables.Table | None = None):
            return 0
        print(pool.submit(rows).result())
        """
    assert printed(run(nodes, tmp_path, text, "cluster")) == "0\n"


def test_jobs_draw_their_own_random_numbers_and_have_the_environment_of_their_node(nodes, tmp_path):
    text = """
        import random
        from os import environ
        from numpy.random import rand
        draw, generator = random.random, rand.__self__
        def sample(_):
            return draw(), generator.rand() if _ % 2 else rand(), environ["UNDERSTUDY_JOB"], environ["OMP_NUM_THREADS"]
        print([len(set(column)) for column in zip(*pool.map(sample, range(40)))])
        """
    # More calls than slots, so that some are forked from the same interpreter.
    assert printed(run(nodes, tmp_path, text, "cluster")) == "[40, 40, 40, 1]\n"


def test_numpy_is_imported_before_a_call_unless_its_code_prepares_the_import(nodes, tmp_path):
    Path(tmp_path, "threads.py").write_text(
        "import os, sys\nwas_there = 'numpy' in sys.modules\nos.environ['OMP_NUM_THREADS'] = '2'\nimport numpy\n"
    )
    text = """
        def plain():
            was_there = "numpy.fft" in sys.modules
            import numpy
            return was_there and hasattr(numpy.fft, "fft")
        def preparing():
            was_there, os.environ["OMP_NUM_THREADS"] = "numpy" in sys.modules, "2"
            import numpy
            return was_there
        def by_module():
            import threads
            return threads.was_there
        print([pool.submit(one).result() for one in (plain, preparing, by_module)])
        print(understudy.Cluster(preload=False).submit(plain).result())
        """
    assert printed(run(nodes, tmp_path, text, "cluster")) == "[True, False, False]\nFalse\n"


def test_a_changed_variable_of_a_local_module_is_named_in_a_warning(nodes, tmp_path):
    text = """
        from study import units
        import constants
        print(pool.submit(lambda: units.SCALE).result(), file=sys.stderr)
        constants.BASE = 5
        pool.submit(lambda: constants.BASE).result()
        """
    first, warning, *_ = run(nodes, tmp_path, text, "cluster").stderr.splitlines()
    assert first == "100" and "constants.BASE is 5 here, but nodes import constants.py, where it is 10" in warning


def test_a_local_module_goes_before_a_preloaded_one_of_its_name(nodes, tmp_path):
    Path(tmp_path, "colorsys.py").write_text("OWN = 1\n")
    text = "import colorsys\nprint(pool.submit(lambda: colorsys.OWN).result())"
    assert printed(run(nodes, tmp_path, text, "cluster")) == "1\n"


@pytest.mark.parametrize("first_start", ["", "import sys; sys.modules['cloudpickle'] = None\n"])
def test_a_restarted_script_gets_its_jobs_by_their_keys_also_after_source_text_alone(nodes, tmp_path, first_start):
    text = f"""
        import dataclasses
        @dataclasses.dataclass
        class Point:
            x: int
        def shifted(point):
            return Point(point.x + 1)
        job = pool.submit(shifted, Point(1), key="one {tmp_path.name}")
        jobs = pool.batch(shifted, [Point(2), Point(3)], key="many {tmp_path.name}")
        print(job.id, job.result(), jobs.ids, jobs.results())
        """
    first = printed(run(nodes, tmp_path, text, "cluster", first_start + START))
    assert printed(run(nodes, tmp_path, text, "cluster", "# A new first line.\n" + START)) == first
    changed = run(nodes, tmp_path, text.replace("+ 1", "+ 2"), "cluster")
    assert changed.returncode == 1 and "understudy._errors.Invalid" in changed.stderr


POOLS = """
import concurrent.futures, dataclasses, functools, multiprocessing, pickle
@dataclasses.dataclass
class Model:
    size: int
@functools.cache
def square(model):
    return Model(model ** 2)
def total(method):
    with multiprocessing.get_context(method).Pool(1) as pool:
        return sum(model.size for model in pool.map(square, range(4))), pickle.loads(pickle.dumps(Model(2)))
"""


@pytest.mark.parametrize("module", ["", "from study.pools import total\n"])
def test_pools_and_pickle_find_the_definitions_inside_a_function(nodes, tmp_path, module):
    Path(tmp_path, "study").mkdir()
    Path(tmp_path, "study/pools.py").write_text(POOLS)
    text = """
        if __name__ == "__main__":
            import concurrent.futures, understudy
            pool = understudy.Cluster() if sys.argv[1] == "cluster" else concurrent.futures.ProcessPoolExecutor()
            print(list(pool.map(total, ["fork", "spawn", "forkserver"])))
        """
    start = f"import sys\n{module or POOLS}"
    assert printed(run(nodes, tmp_path, text, "cluster", start)) == printed(run(nodes, tmp_path, text, "here", start))


@pytest.mark.parametrize("options", ["", "reuse=True"])
def test_a_module_travels_as_the_caller_has_it(nodes, tmp_path, options):
    text = f"""
        import importlib, pathlib, warnings
        sys.dont_write_bytecode = True
        pool = understudy.Cluster({options})
        def write(rate):
            pathlib.Path("tax.py").write_text(f"def rate():\\n    return {{rate}}\\n")
        def show(**fields):
            print(pool.submit(lambda: tax.rate(), **fields).result(), tax.rate())
        write(1)
        import tax
        show()
        write(20)
        show()
        show(workdir=".")
        importlib.reload(tax)
        show()
        write(300)
        tax.rate.__code__ = compile("def rate():\\n    return 300", tax.__file__, "exec").co_consts[0]
        show()
        write(4000)
        importlib.reload(tax)
        write(50000)
        show()
        """
    ran = run(nodes, tmp_path, text, "cluster")
    assert ran.stdout == "1 1\n1 1\n1 1\n20 20\n300 300\n", ran.stderr
    assert "tax.py was edited after its import" in ran.stderr


def test_an_installed_copy_runs_only_while_it_equals_the_callers(nodes, tmp_path):
    code = "def rate(): return {}\ndef data(): return open(__path__[0] + '/a.txt').read()"
    for folder in (tmp_path / "taxes", tmp_path / "node/taxes"):
        folder.mkdir(parents=True)
        Path(folder, "__init__.py").write_text(code.format(10))
        Path(folder, "a.txt").write_text("old")
    text = """
        import taxes
        pool = understudy.Cluster(no_warn="package-data")
        for call in (lambda: taxes.rate(), lambda: taxes.data()):
            job = pool.submit(call, env={"PYTHONPATH": os.path.abspath("node")})
            print(str(job.exception() or job.result()).splitlines()[-1])
        """
    assert printed(run(nodes, tmp_path, text, "cluster")) == "10\nold\n"
    Path(tmp_path, "taxes/a.txt").write_text("new")
    rate, data = printed(run(nodes, tmp_path, text, "cluster")).splitlines()
    assert rate == "10" and "node/taxes/a.txt differs from the caller's" in data
    Path(tmp_path, "taxes/a.txt").write_text("old")
    Path(tmp_path, "taxes/__init__.py").write_text(code.format(200))
    assert printed(run(nodes, tmp_path, text, "cluster")).startswith("200\n")


@pytest.mark.parametrize("options", ["", "reuse=True"])
def test_a_package_that_misses_its_data_is_warned_of(nodes, tmp_path, options):
    Path(tmp_path, "eco").mkdir()
    Path(tmp_path, "eco/__init__.py").write_text("import os\ndef has(): return os.path.exists(__path__[0] + '/a.csv')")
    Path(tmp_path, "eco/a.csv").write_text("1")
    text = f"""
        import eco
        pool = understudy.Cluster({options})
        print(pool.submit(lambda: eco.has(), files="eco").result())
        pool.submit(lambda: eco.has()).result()
        """
    ran = run(nodes, tmp_path, text, "cluster")
    assert ran.stdout == "True\n" and "ClusterWarning: the node has no copy of the package eco" in ran.stderr


def test_a_standard_library_behind_a_link_is_not_sent(nodes, tmp_path):
    Path(tmp_path, "opt").symlink_to(sys.base_prefix)
    start = f"import sys\nsys.base_prefix = {str(tmp_path / 'opt')!r}\n{START}"
    text = """
        import sysconfig
        def where():
            import colorsys
            return colorsys.__file__
        print("/opt/" in sysconfig.get_path("stdlib"), os.path.isfile(pool.submit(where).result()))
        """
    assert printed(run(nodes, tmp_path, text, "cluster", start)) == "True True\n"
