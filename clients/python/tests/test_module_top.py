"""The top of a function's module: seeds, helpers, exit handlers and limits."""

from pathlib import Path

import pytest
from test_runner import SLOTS, imported, own_folder, write  # noqa: F401

from understudy import Cluster


def test_a_seeding_function_gets_only_its_own_argument_and_global_generators_still_differ(url):
    text = """
        import random
        CALLS, DICE, OTHER = [], [random.Random()], random.Random(1)
        def seed_dice(seed):
            for one in DICE: one.seed(seed)
        def set_seed(seed):
            import numpy as np
            global RNG, SPLIT
            CALLS.append(seed)
            RNG = np.random.Generator(np.random.PCG64(seed))
            SPLIT = np.random.default_rng(0)
            random.seed(seed)
            seed_dice(seed)
        class World:
            def seed(self, seed):
                CALLS.append(seed)
                self.rng = random.Random(seed)
        WORLD = World()
        """
    write("utils.py", text)
    text = """
        import random, utils
        utils.set_seed(42)
        utils.WORLD.seed(7)
        def trial(_):
            seeded = random, utils.RNG, *utils.RNG.spawn(1), *utils.DICE, utils.WORLD.rng
            return (utils.CALLS, utils.SPLIT.random(), utils.OTHER.random()), [one.random() for one in seeded]
        """
    trial = imported("trials", text).trial
    fixed, numbers = zip(*Cluster(url).map(trial, range(2)), strict=True)
    assert fixed == (trial(0)[0],) * 2 and len({*numbers[0], *numbers[1]}) == 10


TAX = """
    import subprocess
    try: RATE = int(subprocess.check_output(["echo", "19"]))
    except: RATE = 0
    """


@pytest.mark.parametrize(
    "body",
    ["return 100 + tax.RATE", "return prices.GROSS", "return lazy.gross()", "from . import tax; return 100 + tax.RATE"],
)
def test_a_helper_that_the_function_needs_is_imported_without_the_guard(url, tmp_path, body):
    write("shop/tax.py", TAX)
    write("shop/prices.py", "from .tax import RATE\nGROSS = 100 + RATE")
    write("shop/fresh.py", f"open({str(tmp_path / 'kept')!r}, 'w').close()")
    write("shop/lazy.py", "def gross():\n    from .tax import RATE\n    return 100 + RATE")
    write("shop/__init__.py", "")
    module = imported("shop.model", f"from . import tax, prices, lazy, fresh\ndef gross(): {body}")
    write("kept", "result")
    assert Cluster(url).submit(module.gross).result() == 119
    assert Path("kept").read_text() == "result"


def test_an_import_in_the_function_leaves_its_package_guarded(url, tmp_path):
    write("shop/__init__.py", f"open({str(tmp_path / 'kept')!r}, 'w').close()")
    module = imported("shop.model", "def one(): import json; return 1")
    write("kept", "result")
    assert Cluster(url).submit(module.one).result() == 1 and Path("kept").read_text() == "result"


def test_a_job_says_that_a_module_has_caught_the_guard(url):
    write("tax.py", TAX)
    job = Cluster(url).submit(imported("model", "import tax\ndef one(): return 1").one)
    assert job.result() == 1 and "ran without line 1" in job.stderr and "it starts a program" in job.stderr


@pytest.mark.parametrize(("reuse", "chunksize"), [(False, 1), (True, 2)])
def test_exit_handlers_of_the_top_run_but_delete_nothing_outside_the_job(url, tmp_path, reuse, chunksize):
    text = f"""
        import atexit, os, shutil, tempfile
        OUT = {str(tmp_path / "out")!r}
        os.makedirs(OUT, exist_ok=True)
        def note(name, mode):
            with open(OUT + name, mode) as file: file.write("x")
        if "UNDERSTUDY_JOB" in os.environ:
            atexit.register(note, "/appended", "a")
            atexit.register(os.system, f"printf x >{{OUT}}/program")
            os.mkdir(OUT + "/own")
            atexit.register(os.rmdir, OUT + "/own")
            atexit.register(note, "/written", "w")
            atexit.register(shutil.rmtree, OUT, ignore_errors=True)
            atexit.register(os.rmdir, tempfile.mkdtemp(dir=OUT))
            atexit.unregister(atexit.register(os.mkdir, OUT + "/withdrawn"))
        def part(number): note("/written", "a"), note(f"/{{number}}", "w")
        """
    jobs = Cluster(url, reuse=reuse).batch(imported("parts", text).part, range(2), chunksize=chunksize)
    jobs.results()
    found = {path.name: path.read_text() for path in Path("out").iterdir()}
    assert found == {"0": "x", "1": "x", "written": "x", "program": "x", "appended": "x" * (2 // chunksize)}
    assert jobs[0].stderr.count("an exit handler of the module parts was stopped") == 1
    assert "starts a program at the end of each job" in jobs[0].stderr


def test_a_job_says_what_a_helper_overwrites_and_guards_its_exit_handler(url, tmp_path):
    text = f"""
        import atexit, os
        LOG = {str(tmp_path / "log")!r}
        open(LOG, "w").close()
        if "UNDERSTUDY_JOB" in os.environ: atexit.register(os.remove, LOG)
        """
    write("config.py", text)
    job = Cluster(url).submit(imported("model", "import config\ndef log(): return config.LOG").log)
    assert Path(job.result()).exists() and f"the module config, whose top changes {job.result()}" in job.stderr


@pytest.mark.parametrize(
    ("top", "said"),
    [("load(400); signal.pause()", "was still running"), ("DATA = load(80)", "MiB of that memory"), ("load(0)", "")],
)
def test_a_job_that_runs_out_of_memory_says_what_the_top_has_taken(url, top, said):
    text = f"""
        import os, signal
        def load(mib): return b"x" * (mib << 20)
        if "UNDERSTUDY_JOB" in os.environ: {top}
        def fit(): return load(400), signal.pause()
        """
    failure = Cluster(url).submit(imported("loading", text).fit, memory="200M").exception(60)
    assert failure.reason == "memory" and said in str(failure) and failure.job.output == b""
    assert ("run_module_top=False" in str(failure)) == bool(said)
