"""Keys of the released clients, which come from the history of the repository. The stage `last-release` runs this."""

import re
import subprocess
from pathlib import Path

import cloudpickle
import pytest
from test_keys import CALLS, CLIENT, study  # noqa: F401

# The fixture is imported.
# ruff: noqa: F811

ROOT = Path(__file__).parents[3]
COMMITS = dict(re.findall(r"^\| ([\d.]+) \| `(\w+)`", (ROOT / "tests/fixtures/README.md").read_text(), re.M))
SIMPLE_CALLS = """
show(cluster.submit(shown, N, key="job"))
show(*cluster.batch(shown, [1, Point(2)], key="batch"))
"""
FURTHER_CALLS = """
def changing():
    item = []
    for number in range(3):
        item.append(number)
        yield item
show(*cluster.batch(shown, changing(), chunksize=2, key="changing"))
show(cluster.submit(len, bytes(300_000), key="large"))
divided = cluster.batch(len, [bytes(50_000)] * 70, key="divided")
assert len(divided.ids) > 1
show(*divided)
"""


def released(version, folder):
    tree = f"{COMMITS[version]}:clients/python/src"
    archive = subprocess.check_output(["git", "archive", f"--prefix={version}/", tree], cwd=ROOT)
    subprocess.run(["tar", "--extract"], input=archive, cwd=folder, check=True)
    return folder / version


@pytest.mark.parametrize("version", list(COMMITS)[2:])
def test_a_key_finds_its_jobs_with_another_cloudpickle_and_after_their_files_have_expired(study, version):
    calls = SIMPLE_CALLS if version in ("0.3.0", "0.4.0") else CALLS + FURTHER_CALLS
    first = study.printed(released(version, study.folder), calls)
    assert study.printed(CLIENT, calls) == first
    study.update(cloudpickle)
    study.expire_files()
    assert study.printed(CLIENT, calls) == first
    assert "another request" in study.run(CLIENT, calls, number=2).stderr


def test_chunks_of_0_5_0_are_saved_and_continued(study):
    calls = """
        import os
        def write(number):
            open(f"{number}.txt", "w").close()
            return number, os.environ["UNDERSTUDY_JOB"]
        understudy._submission.BATCH_JOBS = 1
        assert len(cluster.batch(write, range(N), chunksize=2, outputs="*.txt", key="saved").save(f"saved{N}")) == N
        print(list(cluster.map(write, range(N), workdir=".", outputs="0.txt", chunksize=2, buffersize=1, key="many")))
        """
    first = eval(study.printed(released("0.5.0", study.folder), calls, number=2))
    again = eval(study.printed(CLIENT, calls, number=4))
    assert again[:2] == first and [number for number, _ in again[2:]] == [2, 3]


@pytest.mark.parametrize("version", list(COMMITS)[2:])
def test_each_client_reads_the_jobs_of_the_other(study, version):
    old = released(version, study.folder)
    study.printed(old, 'print(*cluster.map(abs, [-1, -2, -3], chunksize=2, name="old"))')
    assert eval(study.printed(CLIENT, 'print(cluster.find_batch("old").results())')) == [1, 2, 3]
    ids = eval(study.printed(CLIENT, "print([job.id for job in cluster.batch(bytes, [1, 2, 3, 200_000])])"))
    read = study.printed(old, f"print([(len(job.result()), job.output) for job in map(cluster.job, {ids})])")
    assert eval(read) == [(size, b"") for size in (1, 2, 3, 200_000)]
