"""`packages=`: what the client sends, and environments that real uv builds of wheels that are made here."""

import json
import subprocess
import sys
from pathlib import Path

import joblib
import pytest
from conftest import PROGRAM
from wheels import pack_installed, write_wheel

import understudy.joblib  # noqa: F401
from understudy import Cluster, Invalid, JobFailed, _http, _packages
from understudy._requirements import read_packages


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Makes this Python seem to have only the packages that the test installs."""
    for site in ("first", "second"):
        (tmp_path / site / "site-packages").mkdir(parents=True)
    standard = [folder for folder in sys.path if Path(folder).is_relative_to(sys.base_prefix) and "-pack" not in folder]
    monkeypatch.setattr(sys, "path", [*map(str, sorted(tmp_path.glob("*/site-packages"))), *standard])

    def install(name, version, *headers, site="first", installer="pip", tag="py3-none-any", direct=None):
        info = tmp_path / site / f"site-packages/{name}-{version}.dist-info"
        info.mkdir()
        (info / "METADATA").write_text("\n".join([f"Name: {name}", f"Version: {version}", *headers]))
        (info / "INSTALLER").write_text(installer)
        (info / "WHEEL").write_text(f"Tag: {tag}")
        if direct:
            (info / "direct_url.json").write_text(json.dumps(direct))

    return install


def lines_of(given):
    return read_packages(given).added_to({})["packages"]["requirements"]


def stored_packages(job):
    return job._nodes.json("GET", f"{job._path}/fields").get("packages")


def test_functions_commands_and_joblib_get_packages_that_only_the_job_has(url, tmp_path):
    def rate(number):
        import lab_rates

        return number * lab_rates.RATE

    write_wheel(tmp_path, "lab-rates", "2.0", {"lab_rates.py": "RATE = 2"})
    write_wheel(tmp_path, "lab-rates", "3.0", {"lab_rates.py": "RATE = 3"})
    pack_installed(tmp_path, ["joblib"])
    offline = ["--no-index", f"--find-links {tmp_path}"]
    cluster = Cluster(url, packages=[*offline, "lab-rates==2.0"])
    assert list(cluster.map(rate, range(4), chunksize=2)) == [0, 2, 4, 6]
    assert cluster.submit(["python", "-c", "import lab_rates; print(lab_rates.RATE)"]).result() == "2"
    with joblib.parallel_config("understudy", cluster=cluster, packages=[*offline, "lab-rates==3.0"]):
        assert joblib.Parallel()(joblib.delayed(rate)(number) for number in (1, 2)) == [3, 6]


def test_files_are_read_as_people_save_them(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("deps").mkdir()
    Path("requirements.txt").write_bytes("# Köln\r\n-r deps\\base.txt # all\r\nb==2\r\n".encode("utf-16"))
    Path("deps/base.txt").write_text("a==1\n--requirement=../requirements.txt", encoding="utf-8-sig")
    for given in ("requirements.txt", Path("requirements.txt"), ["requirements.txt"], ["-r requirements.txt"]):
        assert lines_of(given) == ["# Köln", "a==1", "b==2"]
    with pytest.raises(FileNotFoundError, match=r"there is no file numpy; .* give a list"):
        Cluster(packages="numpy")
    with pytest.raises(TypeError, match="list of requirements"):
        Cluster(packages=True)


@pytest.mark.skipif(sys.version_info < (3, 11), reason="no tomllib")
def test_a_script_names_its_packages_and_its_python(tmp_path):
    script = tmp_path / "plot.py"
    script.write_bytes(b'# /// script\r\n# requires-python = ">=3.9"\r\n#\r\n# dependencies = ["a==1"]\r\n# ///')
    field = read_packages(script).added_to({})["packages"]
    assert (field["requirements"], field["python"]) == (["a==1"], ">=3.9")
    script.write_text('# /// script\n# tool.uv.extra-index-url = ["https://host"]\n# ///')
    with pytest.raises(ValueError, match="--emit-index-url --emit-find-links"):
        read_packages(script)


@pytest.mark.parametrize("name", ["pyproject.toml", "environment.yml"])
def test_another_format_is_refused_as_by_the_command_line(url, tmp_path, monkeypatch, name):
    monkeypatch.chdir(tmp_path)
    Path(name).write_text("")
    command = [PROGRAM, "submit", "--server", url, "--packages", name, "--", "true"]
    said = subprocess.run(command, input="", capture_output=True, text=True, check=False).stderr
    for given in (name, [name]):
        with pytest.raises(ValueError, match="is not a requirements file") as refused:
            read_packages(given)
        assert str(refused.value).removeprefix("packages: ") in said
    assert lines_of(["ruamel.yaml"]) == ["ruamel.yaml"]


def test_same_pins_what_a_node_can_get(install, monkeypatch):
    monkeypatch.setattr(sys, "platform", "darwin")
    install("My_Lab", "2", "Requires-Dist: setuptools>=60", "Requires-Dist: pip; extra == 'dev'")
    install("my.lab", "1", site="second")
    for tool in ("pip", "setuptools", "understudy_client"):
        install(tool, "70")
    install("appnope", "1", "Classifier: Operating System :: MacOS")
    install("own", "1", direct={"url": "file:///home/anna/own", "dir_info": {"editable": True}})
    install("own", "0.9", site="second")
    install("built", "1", direct={"url": "file:///home/anna/built.whl", "archive_info": {}})
    install("pure", "1", installer="conda", direct={"url": "file:///home/conda/work", "dir_info": {}})
    install("fork", "1+g5", direct={"url": "https://git.example/f", "vcs_info": {"vcs": "git", "commit_id": "5e"}})
    assert lines_of("same") == [
        'appnope==1 ; sys_platform == "darwin"',
        "fork @ git+https://git.example/f@5e",
        "my-lab==2",
        "pure==1",
        "setuptools==70",
    ]


def test_same_needs_an_index_or_a_line_for_builds_that_pypi_lacks(install):
    install("torch", "2.5.1+cu121")
    install("gdal", "3", installer="conda", tag="cp311-cp311-linux_x86_64")
    with pytest.raises(ValueError, match=r"gdal==3 \(from conda\), torch==2.5.1\+cu121 \(a local version\)"):
        Cluster(packages="same")
    assert lines_of(["same", "-f /wheels"]) == ["-f /wheels", "gdal==3", "torch==2.5.1+cu121"]
    assert lines_of(["same", "Torch==2.5.1", "gdal==3"]) == ["Torch==2.5.1", "gdal==3"]
    install("patched", "1", direct={"url": "file:///home/anna/patched", "dir_info": {}})
    install("lab", "1", "Requires-Dist: patched")
    with pytest.raises(ValueError, match=r"patched==1 \(from a local file"):
        lines_of(["same", "torch", "gdal"])


def test_same_of_packages_that_conflict_fails_with_a_remedy_that_works(url, install, tmp_path):
    metadata = "Metadata-Version: 2.1\nName: lab\nVersion: 1\nRequires-Dist: base>=2\n"
    write_wheel(tmp_path, "lab", "1", {"lab-1.dist-info/METADATA": metadata, "lab.py": "from base import VERSION"})
    for version in "12":
        write_wheel(tmp_path, "base", version, {"base.py": f"VERSION = {version}"})
    install("lab", "1")
    install("base", "1")
    same, script = ["same", "--no-index", f"-f {tmp_path}"], "python -c 'import lab; print(lab.VERSION)'"
    with pytest.raises(JobFailed, match=r"(?s)base>=2.*replace a pin"):
        Cluster(url, packages=same).submit(script).result()
    assert Cluster(url, packages=[*same, "base==2"]).submit(script).result() == "2"


def test_a_key_finds_its_jobs_after_another_package_was_installed(url, install):
    def submit():
        cluster = Cluster(url, packages="same")
        return cluster.submit("true", key="one", held=True).id, cluster.batch("true", [1], key="all", held=True).ids

    install("lab", "1", site="second")
    first = submit()
    install("editor", "1", site="second")
    assert "editor==1" in lines_of("same") and submit() == first
    install("lab", "2")
    with pytest.raises(Invalid, match="lab==1, which is no longer installed"):
        submit()


def test_each_kind_of_submission_has_the_packages_of_its_cluster_or_its_own(url):
    cluster = Cluster(url, packages=["a==1"])
    field = {"requirements": ["b==1"], "preferred_python": "{}.{}".format(*sys.version_info)}
    job = cluster.submit("true", held=True, cache=True)
    assert stored_packages(job) == {"requirements": ["a==1"]} and _packages.VARIABLE not in json.dumps(job.info())
    assert stored_packages(cluster.submit(lambda: 1, held=True, packages=["b==1"])) == field
    assert not stored_packages(cluster.submit("true", held=True, packages=False))
    assert not stored_packages(cluster.submit("1", class_="echo", held=True))
    schedule = cluster.schedule("0 0 29 2 *", "true", name="leap")
    assert "a==1" in json.dumps(schedule.info())
    schedule.remove()
    # Counted for each job, they would take several requests.
    batch = cluster.batch("true", range(100), held=True, packages=[f"package-{n}==1" for n in range(5_000)])
    assert len(batch.ids) == 1 and len(stored_packages(batch[-1])["requirements"]) == 5_000
    with pytest.raises(Invalid, match=r"line 2, `-e \.`"):
        cluster.batch("true", [1], packages=["a==1", "-e ."])


def test_a_function_that_takes_the_keyword_gets_it(url):
    assert Cluster(url).submit(lambda packages: packages, packages=["a"]).result() == ["a"]
    with pytest.warns(RuntimeWarning, match="packages is given to the function"):
        assert Cluster(url).submit(lambda **all: all, packages="same").result() == {"packages": "same"}


@pytest.mark.parametrize("field", ["packages", "common.packages"])
def test_the_refusal_of_an_older_node_says_what_to_do(monkeypatch, field):
    def refuse(*_, **__):
        raise Invalid(f"{field} is not a field of a job", "invalid", 422)

    monkeypatch.setattr(_http.Nodes, "json", refuse)
    with pytest.raises(Invalid, match="after all nodes are updated"):
        Cluster(packages=["a==1"]).submit("true")
