"""Small programs as users write them, for `compare_loky.py`, which defines `pool`, `SIZE` and `parallel`."""

import dataclasses

import small_project
from interrupts import CTRL_C


@dataclasses.dataclass
class Difference:
    """What the cluster does in place of what loky does."""

    reason: str
    #: The output, if that differs.
    printed: str | None = None
    #: A text that only the cluster writes to standard error, and only once.
    said: str | None = None


@dataclasses.dataclass
class Program:
    text: str
    #: The other files of its project.
    files: dict[str, str] = dataclasses.field(default_factory=dict)
    #: Texts that both write to standard error. Without any, the cluster must write nothing there.
    said: tuple[str, ...] = ()
    difference: Difference | None = None


DISCARDED = Difference("a call runs in a folder of its own, on another machine", said="[files-discarded]")
CONTINUES = Difference("jobs outlast the program that has submitted them", said="unfinished jobs continue")
#: Ctrl-C comes as soon as the main thread waits for a result. The calls last longer than that.
INTERRUPTED = f"""
import sys, time, traceback
def is_waiting(thread):
    frames = [frame.f_code for frame, _ in traceback.walk_stack(sys._current_frames()[thread])]
    waits = ("result", "exception", "as_completed", "queue_get")
    return frames[0].co_name == "wait" and any(code.co_name in waits for code in frames)
{CTRL_C}
try:
    {{}}
except KeyboardInterrupt:
    print("interrupted")
"""

DEFINITIONS = {
    "closures and globals": Program("""
        import functools
        OFFSET = 1
        def scaled(factor):
            return lambda x, power=1: factor * x ** power + OFFSET
        OFFSET = 100
        print(list(pool.map(functools.partial(scaled(3), power=2), range(7), chunksize=SIZE)))
        """),
    "decorators and recursion": Program("""
        import functools
        def doubled(function):
            @functools.wraps(function)
            def wrapper(*args):
                return 2 * function(*args)
            return wrapper
        def fibonacci(n):
            return n if n < 2 else fibonacci(n - 1) + fibonacci(n - 2)
        @doubled
        def total(n):
            return sum(map(fibonacci, range(n)))
        print(list(pool.map(total, range(8), chunksize=SIZE)))
        """),
    "classes and methods": Program("""
        class Shape:
            unit = "cm"
            def describe(self, scale):
                return f"{type(self).__name__} {self.area * scale} {self.unit}"
        class Square(Shape):
            def __init__(self, side):
                self.side = side
            @property
            def area(self):
                return self.side ** 2
        Shape.unit = "m"
        print(list(pool.map(Square(3).describe, range(4), chunksize=SIZE)))
        """),
    "dataclasses, enums and named tuples": Program("""
        import dataclasses, enum, typing
        class Color(enum.Enum):
            RED = 1
            BLUE = 2
        class Point(typing.NamedTuple):
            x: int
            y: int
        @dataclasses.dataclass(frozen=True)
        class Dot:
            color: Color
            at: Point
        def moved(dot):
            return dataclasses.replace(dot, at=Point(dot.at.x + 1, dot.color is Color.RED))
        dots = list(pool.map(moved, [Dot(color, Point(1, 0)) for color in [*Color] * 2], chunksize=SIZE))
        print(dots, dots[0] == Dot(Color.RED, Point(2, True)))
        """),
    "values of the standard library": Program("""
        import collections, datetime, decimal, fractions, pathlib
        values = [collections.Counter("aab"), datetime.timedelta(1), decimal.Decimal("1.10"), fractions.Fraction(1, 3)]
        values += [float("inf"), -0.0, 10 ** 30, b"\\xff", "Köln\\n", (None,)]
        print(list(pool.map(lambda one: (one + one, pathlib.Path("a")), values, chunksize=SIZE)))
        """),
    "a function that is defined again": Program("""
        for version in (1, 2):
            exec(f"def model(x): return x * {version}")
            print(list(pool.map(model, range(4), chunksize=SIZE)))
        """),
    "futures": Program("""
        from concurrent.futures import as_completed
        def power(base, *, exponent):
            return base ** exponent
        futures = {pool.submit(power, n, exponent=3): n for n in range(5)}
        print(sorted((futures[done], done.result()) for done in as_completed(futures)))
        """),
    "threads and processes in a call": Program("""
        import concurrent.futures, multiprocessing
        def cube(x):
            return x ** 3
        def total(n):
            with concurrent.futures.ThreadPoolExecutor(2) as threads:
                return sum(threads.map(cube, range(n)))
        def in_processes(n):
            with multiprocessing.get_context("fork").Pool(2) as processes:
                return sum(processes.map(abs, range(-n, 0)))
        print([list(pool.map(one, range(4), chunksize=SIZE)) for one in (total, in_processes)])
        """),
}

ITEMS = {
    "generators of unequal length": Program("""
        words = (word.upper() for word in "a bb ccc dddd eeeee".split())
        print(list(pool.map(lambda n, word: n * word, iter(range(100)), words, chunksize=SIZE)))
        print(list(pool.map(abs, iter([]), chunksize=SIZE)))
        """),
    "a generator that changes its item": Program(
        """
        import numpy as np
        def steps():
            seen, options, state = [], {}, np.zeros(2)
            for n in range(4):
                seen.append(n)
                options["rate"] = state[0] = n
                yield seen, options, state
        print(list(pool.map(lambda step: (len(step[0]), step[1]["rate"], int(step[2][0])), steps(), chunksize=SIZE)))
        """,
        difference=Difference(
            "loky pickles items late, in another thread; these are the values of the built-in map",
            printed="[(1, 0, 0), (2, 1, 1), (3, 2, 2), (4, 3, 3)]\n",
        ),
    ),
    "a call that changes a common argument": Program("""
        import itertools
        def add(seen, n):
            seen.append(n)
            return len(seen)
        seen = []
        print(list(pool.map(add, itertools.repeat(seen), (n for n in range(7)), chunksize=SIZE)), seen)
        """),
    "a large common array": Program("""
        import itertools
        import numpy as np
        table = np.arange(500_000.0).reshape(5, -1)
        print(list(pool.map(lambda all, at: all[at].sum(), itertools.repeat(table), range(5), chunksize=SIZE)))
        """),
    "map of a function with **kwargs": Program("""
        def fit(seed, **options):
            return seed, options
        print(list(pool.map(fit, range(4), chunksize=SIZE)))
        """),
    "batch of a function with **kwargs": Program(
        """
        def fit(seed, **options):
            return seed, options
        if hasattr(pool, "batch"):
            print(pool.batch(fit, range(2), chunksize=2).results())
        else:
            print([pool.submit(fit, seed, chunksize=2).result() for seed in range(2)])
        """,
        difference=Difference("loky has no batch, where the word has two meanings", said="chunksize is given to"),
    ),
    "NumPy": Program("""
        import numpy as np
        def simulate(seed):
            draws = np.random.default_rng(seed).normal(size=(50, 3))
            return np.linalg.eigvalsh(draws.T @ draws).round(9), np.float32(3) + 1e-9, draws[:2].astype("f2").T
        print(list(pool.map(simulate, np.random.SeedSequence(1).spawn(4), chunksize=SIZE)))
        """),
    "the global random generators": Program("""
        import random
        import numpy as np
        def seeded(seed):
            random.seed(seed)
            np.random.seed(seed)
            return random.random(), np.random.rand()
        print(len(set(pool.map(lambda _: (random.random(), np.random.rand()), range(8), chunksize=SIZE))))
        print(list(pool.map(seeded, range(4), chunksize=SIZE)))
        """),
}

MODULES = {
    "a small project": Program(
        "from lab import model; print(list(pool.map(model.slope, [0.1, 1, 10, 100], chunksize=SIZE)))",
        small_project.FILES,
    ),
    "the top of the function's module": Program(
        """
        from model import third
        print(list(pool.map(third, range(4), chunksize=SIZE)))
        """,
        files={
            "model.py": """
            import decimal
            decimal.getcontext().prec = 4
            def third(n):
                return decimal.Decimal(n) / 3
            """
        },
    ),
    "an import that sets a variable": Program(
        """
        def meters(n):
            import units
            return units.meters(n)
        for _ in range(3):
            print(list(pool.map(meters, [1] * 8, chunksize=SIZE)))
        """,
        files={
            "units.py": """
            import os
            os.environ["UNIT"] = "mile"
            def meters(n):
                return n * {"mile": 1609, "km": 1000}[os.environ.get("UNIT", "km")]
            """
        },
    ),
    "an import that extends sys.path and writes a file": Program(
        """
        import tables
        for _ in range(2):
            print(list(pool.map(lambda n: tables.rate(n), range(8), chunksize=SIZE)))
        """,
        files={
            "tables.py": """
            import pathlib, sys, tempfile
            folder = tempfile.mkdtemp()
            pathlib.Path(folder, "generated.py").write_text("RATE = 7")
            sys.path.append(folder)
            def rate(n):
                import generated
                return n * generated.RATE
            """
        },
    ),
    "a package with a registry": Program(
        """
        from lab import run
        print(list(pool.map(run, ["double", "negate"] * 2, range(4), chunksize=SIZE)))
        """,
        files={
            "lab/__init__.py": "from . import steps\nfrom .core import run",
            "lab/core.py": "STEPS = {}\ndef run(name, x):\n    return STEPS[name](x)",
            "lab/steps.py": "from .core import STEPS\nSTEPS.update(double=lambda x: 2 * x, negate=lambda x: -x)",
        },
    ),
    "a module that sets NumPy's errors": Program(
        """
        from strict import ratio
        print(list(pool.map(ratio, [1, 0, 2, 0], chunksize=SIZE)))
        """,
        files={
            "strict.py": """
            import numpy as np
            np.seterr(all="raise")
            def ratio(n):
                try:
                    return float(np.float64(1) / n)
                except FloatingPointError:
                    return None
            """
        },
    ),
    "a module that reads a file of the caller": Program(
        """
        from prices import price
        print(list(pool.map(price, range(4), chunksize=SIZE)))
        """,
        files={
            "prices.py": "RATE = int(open('rate.txt').read())\ndef price(n):\n    return n * RATE",
            "rate.txt": "12",
        },
    ),
    "a class of a module": Program(
        """
        from shapes import Box
        boxes = list(pool.map(Box.grown, [Box(n) for n in range(4)], chunksize=SIZE))
        print(boxes, isinstance(boxes[0], Box))
        """,
        files={
            "shapes.py": """
            import dataclasses
            @dataclasses.dataclass
            class Box:
                side: int
                def grown(self):
                    return Box(self.side + 1)
            """
        },
    ),
}

FILES = {
    "a file that a call saves": Program(
        """
        import numpy as np
        print(list(pool.map(lambda n: np.save(f"out{n}.npy", np.ones(n)), range(5), chunksize=SIZE)))
        """,
        difference=DISCARDED,
    ),
    "a file that a call of joblib saves": Program(
        """
        import joblib, pathlib
        with parallel():
            print(joblib.Parallel()(joblib.delayed(pathlib.Path(f"out{n}").write_text)("abc") for n in range(5)))
        """,
        difference=DISCARDED,
    ),
    "a file that a call of Dask saves": Program(
        """
        import dask, pathlib
        tasks = [dask.delayed(pathlib.Path(f"out{n}").write_text)("abc") for n in range(9)]
        print(dask.compute(*tasks, scheduler=pool))
        """,
        difference=DISCARDED,
    ),
    "temporary files": Program("""
        import pathlib, tempfile
        def size(n):
            with tempfile.TemporaryDirectory() as folder:
                return pathlib.Path(folder, "part").write_text("x" * n)
        print(list(pool.map(size, range(4), chunksize=SIZE)))
        """),
}

MESSAGES = {
    "a warning": Program(
        """
        import warnings
        def fit(n):
            warnings.warn("the fit has not converged")
            return n
        print(list(pool.map(fit, range(5), chunksize=SIZE)))
        """,
        said=("UserWarning: the fit has not converged",),
    ),
    "a logger and standard error": Program(
        """
        import logging, sys
        log = logging.getLogger("lab")
        def fit(n):
            log.warning("sample %d is empty", n)
            log.debug("hidden")
            print(f"step {n}", file=sys.stderr)
        print(list(pool.map(fit, range(4), chunksize=SIZE)))
        """,
        said=("sample 0 is empty", "sample 3 is empty", "step 2"),
    ),
    "the log level": Program(
        """
        import logging
        logging.basicConfig(level=logging.INFO)
        print(list(pool.map(lambda n: logging.getLogger("lab").info("loaded"), range(4), chunksize=SIZE)))
        """,
        difference=Difference("the caller's level applies, which loky does not hand on", said="loaded"),
    ),
    "standard output": Program(
        """
        print(list(pool.map(lambda n: print("working", flush=True), range(2), chunksize=SIZE)))
        """,
        difference=Difference("a job keeps its output, and shows it on request", printed="[None, None]\n"),
    ),
    "an exception": Program("""
        results = pool.map(lambda n: 6 // n, [3, 2, 1, 0, 6], chunksize=SIZE)
        print(next(results), next(results), next(results))
        try:
            next(results)
        except ArithmeticError as error:
            print(isinstance(error, ZeroDivisionError))
        """),
    "the values of an exception": Program("""
        try:
            list(pool.map(open, ["/no/such/file"] * 2, chunksize=SIZE))
        except FileNotFoundError as error:
            print(error.errno, error.filename)
        """),
    "the original of an exception": Program("""
        class Rejected(Exception):
            def __init__(self, reason, node):
                super().__init__(reason, node)
                self.reason, self.node = reason, node
        def check(n):
            raise Rejected("too small", n)
        try:
            list(pool.map(check, [7, 7], chunksize=SIZE))
        except Rejected as error:
            original = error.__cause__ if hasattr(error, "job") else error
            print(type(original) is Rejected, original.reason, original.node, original.args)
        """),
    "an exception through joblib": Program("""
        import joblib, subprocess
        def convert(n):
            subprocess.run("echo no such frame >&2; exit 3", shell=True, check=True, capture_output=True, text=True)
        try:
            with parallel():
                joblib.Parallel()(joblib.delayed(convert)(n) for n in range(2))
        except subprocess.CalledProcessError as error:
            print(error.returncode, repr(error.stderr), error)
        """),
    "an exception through Dask": Program("""
        import dask
        class Rejected(Exception):
            def __init__(self, reason, node):
                super().__init__(reason, node)
                self.reason, self.node = reason, node
        def check(n):
            raise Rejected("too small", n)
        try:
            dask.delayed(check)(7).compute(scheduler=pool)
        except Rejected as error:
            print(error.reason, error.node, error.args)
        """),
    "a built-in exception through Dask": Program(
        """
        import dask
        def decode(data):
            return data.decode()
        try:
            dask.delayed(decode)(b"a\\xff").compute(scheduler=pool)
        except UnicodeDecodeError as error:
            print(error.reason, error.start, error.object)
        """,
        difference=Difference(
            "Dask with loky loses these fields; they are those of the local call",
            printed="invalid start byte 1 b'a\\xff'\n",
        ),
    ),
    "Ctrl-C in map": Program(
        INTERRUPTED.format("list(pool.map(time.sleep, [2] * 2, chunksize=SIZE))"), difference=CONTINUES
    ),
    "Ctrl-C in batch": Program(
        INTERRUPTED.format(
            "pool.batch(lambda n: time.sleep(n), [2] * 2, chunksize=SIZE).results() "
            "if hasattr(pool, 'batch') else pool.submit(time.sleep, 2).result()"
        ),
        difference=CONTINUES,
    ),
    "Ctrl-C in Dask": Program(
        INTERRUPTED.format("import dask; dask.delayed(time.sleep)(2).compute(scheduler=pool)"), difference=CONTINUES
    ),
}

PROGRAMS = {**DEFINITIONS, **ITEMS, **MODULES, **FILES, **MESSAGES}
