"""A call in a chunk has the folder and the result files that its own job would have."""

import contextlib
import multiprocessing
import os
import random
import sys
from pathlib import Path

import pytest

from understudy import Cluster, ClusterWarning, JobFailed

SLOTS = 2


@pytest.fixture
def plain(url, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    # The calls here leave files on purpose.
    monkeypatch.setenv("UNDERSTUDY_NO_WARN", "files-discarded")
    return Cluster(url)


def tree(folder):
    found = {}
    for path in Path(folder).rglob("*"):
        if not path.name.startswith(".understudy-"):
            content = os.fspath(path.readlink()) if path.is_symlink() else path.is_file() and path.read_bytes()
            found[str(path.relative_to(folder))] = (path.lstat().st_mode, content)
    return found


def work(number):
    """Returns what it finds, and leaves a mess."""
    found = tree("."), Path.cwd() == Path.home() == Path(os.environ["UNDERSTUDY_DIR"])
    if number == 4:
        return found
    Path("data/given").write_text(str(number))
    Path("single").unlink()
    Path(f"out/deep{number}/empty").mkdir(parents=True)
    for name in ("same name", f"own{number}.txt", f"out/deep{number}/ä.txt", "out/.hidden", "take[1]", ".own.txt"):
        Path(name).write_text(str(number))
    Path("equal").write_text("equal")
    Path(f"own{number}.txt").chmod(0o750)
    Path("out/link").symlink_to(f"deep{number}")
    Path("link").symlink_to("equal")
    Path("out").chmod(0o555)
    os.chdir("/")
    return found if 1 / (number - 1) else None


def saved(cluster, size, outputs):
    Path("data").mkdir(exist_ok=True)
    Path("data/given").write_text("g")
    batch = cluster.batch(work, range(6), chunksize=size, outputs=outputs, files={"data": "data", "single": b"s"})
    with contextlib.suppress(JobFailed):
        batch.save(f"{size}/all")
    ends = []
    for number, item in enumerate(batch):
        if error := item.exception():
            ends.append((isinstance(error, ZeroDivisionError), "its output file" in str(error)))
        else:
            ends.append((item.result(), sorted(path.name for path in item.save(f"{size}/item{number}"))))
    return ends, tree(str(size))


@pytest.mark.parametrize(
    "outputs",
    [
        [],
        ["same name", "own*"],
        ["own?.txt", "equal"],
        ["out/"],
        ["**/*.txt"],
        ["out/**", "take[1]"],
        ["{own[0-2].txt,out/deep[[:digit:]]}"],
        ["link", "equal", "data"],
        ["link"],
        ["out/link/ä.txt"],
    ],
    ids=str,
)
def test_chunks_give_the_folders_and_files_that_jobs_give(plain, url, outputs):
    right = saved(plain, 1, outputs)
    assert right[0][1] == (True, False)
    assert saved(plain, 4, outputs) == right
    assert saved(Cluster(url, reuse=True), 2, outputs) == right


def test_a_call_without_inputs_starts_in_an_empty_folder(plain):
    def call(step):
        found = Path.cwd() == Path.home(), list(Path.cwd().iterdir())
        step()
        return found

    steps = [lambda: Path("left").touch(), lambda: os.chdir("/"), lambda: Path.cwd().rmdir(), lambda: None]
    assert list(plain.map(call, steps * 2, chunksize=8)) == [(True, [])] * 8


def test_thousands_of_files_stay_with_their_calls(plain):
    def many(number):
        Path("out").mkdir()
        for name in (random.randbytes(16).hex() for _ in range(1_000)):
            Path("out", name).write_text(str(number))

    batch = plain.batch(many, range(2), chunksize=2, outputs="out")
    assert [path.read_text() for path in batch[1].save("second")] == ["1"] * 1_000


def write_own(number):
    return Path(f"{number}.txt").write_text(str(number))


def test_a_later_job_gets_the_files_of_chunks_under_their_names(plain):
    batch = plain.batch(write_own, range(5), chunksize=2, outputs="*.txt")
    assert plain.submit("ls -A", input_from=batch).result().split() == [f"{number}.txt" for number in range(5)]


def test_outputs_in_a_workdir_are_kept_beside_a_failed_call(plain):
    with pytest.warns(ClusterWarning, match="same-output"):
        batch = plain.batch(lambda n: write_own(2 // n), [1, 0], chunksize=2, outputs="2.txt", workdir=".")
    assert batch[0].save("saved") == [Path("saved/2.txt")]


def test_each_call_has_what_its_imports_made_and_can_start_processes(plain):
    def call(number):
        with multiprocessing.get_context("spawn").Pool(1) as pool:
            return pool.apply(abs, [-number]), Path("made").exists()

    class Importing:
        def __reduce__(self):
            return os.makedirs, ("made", 0o700, True)

    batch = plain.batch(lambda number, made: call(number), [1, 2], chunksize=2, made=Importing())
    assert batch.results() == [(1, True), (2, True)]


def test_what_a_module_has_put_into_the_cache_of_home_lasts_for_the_chunk(plain):
    def read(_):
        path = Path.home() / ".cache" / "model"
        if "loaded_model" not in sys.modules:
            sys.modules["loaded_model"] = sys
            path.parent.mkdir()
            path.write_text("weights")
        return path.read_text()

    assert list(plain.map(read, range(3), chunksize=3)) == ["weights"] * 3


def test_a_call_that_misses_a_file_of_an_earlier_one_is_told_why(plain):
    def read(name):
        return Path(name).read_text() if name else Path("täble 1").write_text("7")

    jobs = plain.batch(read, ["täble 1", "", "täble 1", "other"], chunksize=4)
    said = [str(job.exception()) for job in jobs]
    assert ["removed between the calls; with chunksize=1" in text for text in said] == [False, False, True, False]
