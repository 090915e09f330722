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
