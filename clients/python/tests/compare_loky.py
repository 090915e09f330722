"""Ordinary programs give on the cluster what they give with loky, in each mode of the client.

They run on a laptop beside the machines of `scripts/machines`, which see neither its files nor its packages.
"""

import dataclasses
import os
import shlex
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest
from conftest import PROGRAM
from ordinary_programs import PROGRAMS, Difference
from wheels import pack_installed

import understudy

ROOT = Path(__file__).parents[3]
HAS_ROOT = subprocess.call(["unshare", "--net", "--mount", "true"], stderr=subprocess.DEVNULL) == 0
#: `reuse` and `chunksize` of each mode.
MODES = {"default": (False, 1), "reuse": (True, 1), "chunks": (False, 3), "both": (True, 3)}
TIMEOUT_S = 300
WITH_LOKY = """
import loky
pool, SIZE = loky.get_reusable_executor(2), {size}
def parallel():
    import joblib
    return joblib.parallel_config("loky", n_jobs=2)
"""
WITH_CLUSTER = """
import understudy
pool, SIZE = understudy.Cluster(packages={requirements!r}, reuse={reuse}), {size}
def parallel():
    import joblib, understudy.joblib
    return joblib.parallel_config("understudy", cluster=pool)
"""

pytestmark = pytest.mark.skipif(not HAS_ROOT, reason="scripts/machines needs root")


@dataclasses.dataclass
class Run:
    exit_code: int
    printed: str
    said: str


class Laptop:
    """The shell of `scripts/machines`, with an address on their switch and a home folder that only it has."""

    def __init__(self, folder, shell):
        self.folder, self.shell = folder, shell
        self.home = folder / "home"
        self.requirements = str(folder / "requirements.txt")
        #: What loky gives, by program and size.
        self.of_loky = {}

    def run(self, script):
        printed, said = self.folder / "printed", self.folder / "said"
        command = shlex.join(["timeout", str(TIMEOUT_S), "bash", "-ec", script])
        print(f"{command} </dev/null >{printed} 2>{said}; echo $?", file=self.shell.stdin, flush=True)
        return Run(int(self.shell.stdout.readline()), printed.read_text(), said.read_text())

    def must(self, script):
        run = self.run(script)
        assert run.exit_code == 0, run.said
        return run.printed

    def run_program(self, start, program):
        project = self.home / "project"
        steps = [f"rm -rf {project}", f"mkdir {project}", f"cd {project}"]
        for name, text in {**program.files, "main.py": start + textwrap.dedent(program.text)}.items():
            steps.append(f"mkdir -p $(dirname {name}); printf %s {shlex.quote(textwrap.dedent(text))} >{name}")
        client = Path(understudy.__file__).parents[1]
        return self.run("\n".join([*steps, f"HOME={self.home} PYTHONPATH={client} {sys.executable} main.py"]))


@pytest.fixture(scope="module")
def laptop(tmp_path_factory):
    folder = tmp_path_factory.mktemp("laptop")
    for name in ("bin", "home", "wheels"):
        (folder / name).mkdir()
    shutil.copy(shutil.which("uv"), folder / "bin")
    (folder / "bin/python3").symlink_to(Path(sys.executable).resolve())
    pins = pack_installed(folder / "wheels", ["numpy", "joblib", "dask", "pandas", "scikit-learn"])
    (folder / "requirements.txt").write_text("\n".join(["--no-index", f"--find-links {folder}/wheels", *pins]))
    variables = {"PATH": f"{folder}/bin:/usr/sbin:/usr/bin:/sbin:/bin", "UNDERSTUDY_BIN": os.path.realpath(PROGRAM)}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen([ROOT / "scripts/machines", "bash"], env=variables, cwd=folder, **pipes) as shell:
        laptop = Laptop(folder, shell)
        laptop.must(f"""
            ip address add 192.0.2.10/24 dev switch
            mount -t tmpfs home {laptop.home}
            for machine in a b c; do
              for hidden in {sys.prefix} {ROOT}/clients; do machines on $machine mount -t tmpfs hidden $hidden; done
            done
            login=$(machines on a understudy invite --user anna | grep -o 'understudy login .*')
            HOME={laptop.home} $MACHINES/a.bin/$login
            """)
        yield laptop


def test_the_nodes_see_neither_the_files_nor_the_packages_of_the_caller(laptop):
    paths = [f"{laptop.home}/mine", sys.executable, pytest.__file__, understudy.__file__]
    laptop.must(f"touch {paths[0]}; ls {shlex.join(paths)}")
    look = f"import os, importlib.util; print(any(map(os.path.exists, {paths})), importlib.util.find_spec('loky'))"
    for machine in "abc":
        assert laptop.must(f"machines on {machine} python3 -c {shlex.quote(look)}") == "False None\n"


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("name", PROGRAMS)
def test_a_program_gives_what_loky_gives(laptop, name, mode):
    program, (reuse, size) = PROGRAMS[name], MODES[mode]
    if (name, size) not in laptop.of_loky:
        laptop.of_loky[name, size] = laptop.run_program(WITH_LOKY.format(size=size), program)
    right = laptop.of_loky[name, size]
    assert right.exit_code == 0 and right.printed, right.said
    ours = laptop.run_program(WITH_CLUSTER.format(requirements=laptop.requirements, reuse=reuse, size=size), program)
    difference = program.difference or Difference("")
    assert (ours.exit_code, ours.printed) == (0, difference.printed or right.printed), ours.said
    for text in program.said:
        assert text in right.said and ours.said.count(text) == 1, ours.said
    if difference.said:
        assert difference.said not in right.said and ours.said.count(difference.said) == 1, ours.said
    elif not program.said:
        assert ours.said == ""
