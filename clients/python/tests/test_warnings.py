"""Warnings: the same ones in each way of making a job, each once, and at the user's line."""

import contextlib
import json
import os
import pickle
import re
import subprocess
import urllib.request
import warnings
from pathlib import Path

import pytest
from conftest import PROGRAM, eventually

from understudy import Cluster, ClusterWarning
from understudy._warnings import Warner

FOLDERS = json.loads((Path(__file__).parents[3] / "tests/input-warnings.json").read_text())
#: The level of the cluster from which it stores warnings.
RARELY = "0 0 29 2 *"
#: A built-in class reads no file, and no node has this header.
DOUBTFUL = {"class_": "echo", "files": {"data": b"1"}, "requires": {"site": "moon"}}
CODES = ["files-ignored", "unsatisfiable"]


@pytest.fixture
def cluster(url, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("UNDERSTUDY_NO_WARN", raising=False)
    cluster = Cluster(url)
    yield cluster
    cluster.shutdown(cancel_futures=True)


@contextlib.contextmanager
def recorded():
    """The warnings of the block, after it. Each must point at this file."""
    found = []
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", ClusterWarning)
        yield found
    ours = [one for one in caught if one.category is ClusterWarning]
    assert {one.filename for one in ours} <= {__file__}
    found += sorted((one.message for one in ours), key=lambda warning: warning.code)


def codes(found):
    return [warning.code for warning in found]


def ways_of_python(cluster):
    found = {}

    def make(way, call):
        with recorded() as caught:
            made = call()
        found[f"Python: {way}"] = codes(caught)
        return made

    make("submit", lambda: cluster.submit("x", **DOUBTFUL))
    make("batch", lambda: cluster.batch("x", "ab", **DOUBTFUL))
    make("map", lambda: cluster.map("x", "ab", **DOUBTFUL))
    schedule = make("schedule", lambda: cluster.schedule(RARELY, "x", name="python", **DOUBTFUL))
    make("schedule run", schedule.run)
    return found


def ways_of_http(url):
    found = {}
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def send(path, body=None, method="POST"):
        content = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"{url}/api/v1/{path}", content, method=method)
        request.add_header("Content-Type", "application/json")
        with opener.open(request) as answer:
            return json.load(answer)

    def make(way, *request):
        answer = send(*request)
        found[f"HTTP: {way}"] = sorted(warning["code"] for warning in answer.get("warnings", []))
        return answer

    job = {"class": "echo", "payload": "x", "files": {"data": {"base64": "MQ=="}}, "requires": {"site": "moon"}}
    id = make("submit", "jobs", {**job, "labels": {"way": "http"}})["id"]
    for way, change in [("retry", None), ("resubmit", {"priority": 5})]:
        send(f"jobs/{id}/cancel")
        id = make(way, f"jobs/{id}/{way}", change)["id"]
    for way, change in [("retry", None), ("resubmit", {"priority": 6})]:
        send(f"jobs/{id}/cancel")
        [id] = make(f"{way} by filter", f"jobs/{way}?state=cancelled&retried=false&label=way=http", change)["ids"]
    batch = make("batch", "jobs/batch", [job, job])["batch"]
    for way, change in [("retry", None), ("resubmit", {"priority": 5})]:
        send(f"batches/{batch}/cancel")
        make(f"batch {way}", f"batches/{batch}/{way}", change)
    pipeline = {"steps": [{**job, "name": "only"}]}
    make("pipeline", "pipelines", pipeline)
    make("schedule", "schedules", {"name": "http", "cron": RARELY, "job": job})
    make("schedule, replaced", "schedules/http", {"cron": RARELY, "job": {**job, "payload": "y"}}, "PUT")
    make("schedule run", "schedules/http/run")
    make("schedule of a pipeline", "schedules", {"name": "http-steps", "cron": RARELY, "pipeline": pipeline})
    make("schedule run of a pipeline", "schedules/http-steps/run")
    return found


def ways_of_the_command_line(url):
    found = {}
    environment = {name: value for name, value in os.environ.items() if not name.startswith("UNDERSTUDY_")}
    environment["UNDERSTUDY_SERVER"] = url

    def run(*words):
        ended = subprocess.run(
            [PROGRAM, *words], env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True
        )
        assert ended.returncode == 0, ended.stderr
        return ended

    def make(way, *words):
        ended = run(*words)
        found[f"command line: {way}"] = sorted(re.findall(r"^warning: .* \[([a-z-]+)\]$", ended.stderr, re.MULTILINE))
        return ended.stdout.strip()

    Path("data").write_text("1")
    Path("lines").write_text("a\nb\n")
    step = "{class: echo, run: x, inputs: [data], requires: {site: moon}}"
    Path("steps.yaml").write_text(f'name: steps\ncron: "{RARELY}"\nsteps:\n  only: {step}\n')
    options = ["--input=data", "--require=site=moon"]
    id = make("submit", "submit", "echo", "x", "--name=single", *options)
    for way, change in [("retry", []), ("resubmit", ["--priority=5"])]:
        run("cancel", id)
        id = make(way, "retry", id, *change)
    ids = [id]
    for way, change in [("retry", []), ("resubmit", ["--priority=6"])]:
        run("cancel", *ids)
        # The filter also takes the earlier jobs of that name.
        ids = make(f"{way} by filter", "retry", "--state=cancelled", "--name=single", *change).split()
    batch = make("batch", "submit", "echo", "{}", "--each=lines", "--print-batch", *options)
    for way, change in [("retry", []), ("resubmit", ["--priority=5"])]:
        run("batch", "cancel", batch)
        make(f"batch {way}", "batch", "retry", batch, *change)
    make("pipeline", "pipeline", "run", "steps.yaml", "--detach")
    make("schedule", "schedule", "add", RARELY, "echo", "x", "--name=typed", *options)
    make("schedule run", "schedule", "run", "typed")
    make("schedule of a pipeline", "pipeline", "apply", "steps.yaml")
    make("schedule run of a pipeline", "schedule", "run", "steps")
    return found


def test_every_way_of_making_a_job_gives_the_same_warnings(cluster, url):
    found = {**ways_of_python(cluster), **ways_of_http(url), **ways_of_the_command_line(url)}
    assert {way: codes for way, codes in found.items() if codes != CODES} == {}


@pytest.mark.parametrize("case", FOLDERS, ids=lambda case: case["name"])
def test_folders_give_the_warnings_of_the_command_line(cluster, case):
    for name in [*case.get("files", {}), *case.get("links", {}), *case.get("pipes", [])]:
        Path(name).parent.mkdir(parents=True, exist_ok=True)
    for name, content in case.get("files", {}).items():
        Path(name).write_text(content)
    for name, target in case.get("links", {}).items():
        Path(name).symlink_to(target)
    for name in case.get("pipes", []):
        os.mkfifo(name)
    with recorded() as found:
        cluster.submit("echo 1", files=case["input"], exclude=case.get("exclude")).result()
    assert codes(found) == sorted(case["warnings"])
    for warning in found:
        assert case["warnings"][warning.code] in warning.text


def test_a_warning_about_a_result_is_raised_once_when_it_is_taken(cluster):
    job = cluster.submit("sleep 600 & echo $1", 1)
    eventually("it has ended", job.done)
    with recorded() as found:
        assert job.result() == "1"
    assert codes(found) == ["processes-killed"]
    assert (job.result(), job.exception()) == ("1", None)
    with recorded() as found:
        cluster.job(job.id).exception()
    assert codes(found) == ["processes-killed"]


def test_a_warning_at_the_submission_is_not_repeated_with_the_result(cluster):
    with recorded() as found:
        job = cluster.submit("x", class_="echo", files={"data": b"1"})
        batch = cluster.batch("x", "abc", class_="echo", files={"data": b"1"})
    assert codes(found) == ["files-ignored"] * 2 and found[1].text.startswith("3 jobs: ")
    assert (job.result(), batch.results()) == ("x", ["x"] * 3)


def test_the_results_of_many_jobs_warn_once_with_a_count(cluster):
    script = "if [ $1 != a ]; then sleep 600 & fi; echo $1"
    with recorded() as found:
        assert cluster.batch(script, "abc").results() == list("abc")
    assert codes(found) == ["processes-killed"] and found[0].text.startswith("2 jobs: ")
    with recorded() as found:
        assert list(cluster.map(script, "abc")) == list("abc")
    assert codes(found) == ["processes-killed"]


def test_a_cache_hit_names_the_link_that_was_not_compared(cluster):
    Path("plain").mkdir()
    Path("linked").mkdir()
    Path("linked/data").symlink_to("../data")
    first, again = (cluster.submit("echo $$", files="plain", cache=True).result() for _ in range(2))
    assert first == again
    for expected in (["link-outside"], ["cache-link", "link-outside"]):
        with recorded() as found:
            cluster.submit("echo $$", files="linked", cache=True).result()
        assert codes(found) == expected and "linked/data" in found[0].text
    with recorded() as found:
        cluster.batch("echo $$", "a", files="linked", cache=True).wait()
        cluster.batch("echo $$", "a", files="linked", cache=True).wait()
    assert codes(found) == ["cache-link", "link-outside", "link-outside"]


def test_a_requeued_job_is_warned_of_its_files(cluster):
    job = cluster.submit("[ $UNDERSTUDY_ATTEMPT = 2 ] || sleep 600", kill_grace=1)
    eventually("it runs", job.running)
    with recorded() as found:
        job.requeue()
    assert codes(found) == ["requeue-loses-files"]


def test_an_argument_and_a_variable_silence_codes(cluster, url, monkeypatch):
    def raised(**options):
        with recorded() as found:
            Cluster(url, **options).submit("x", **DOUBTFUL).cancel()
        return codes(found)

    assert raised(no_warn=["files-ignored"]) == ["unsatisfiable"]
    assert raised(no_warn="files-ignored,unsatisfiable") == []
    monkeypatch.setenv("UNDERSTUDY_NO_WARN", "of-a-later-version, unsatisfiable")
    assert raised() == ["files-ignored"]
    assert raised(no_warn="files-ignored") == []


def test_a_warning_that_is_an_exception_leaves_nothing_to_wait_for(cluster):
    for submit in (cluster.submit, cluster.batch):
        with pytest.raises(ClusterWarning):
            submit("x", "a", **DOUBTFUL)
    assert not cluster._open_jobs


def test_the_warning_of_an_older_node_has_a_code_and_fits_older_filters():
    with recorded() as found:
        Warner(frozenset()).warn_of_answers({"warning": "no node"})
    warning = pickle.loads(pickle.dumps(found[0]))
    assert (warning.code, warning.text, str(warning)) == ("unsatisfiable", "no node", "no node [unsatisfiable]")
    assert isinstance(warning, RuntimeWarning) and isinstance(warning, UserWarning)


def test_the_counts_of_a_batch_of_several_requests_are_added():
    answers = [{"warnings": [{"code": "files-ignored", "text": text}]} for text in ("10000 jobs: a", "b")]
    counted = {"warnings": [{"code": "files-ignored", "text": "in other words", "jobs": 5}]}
    with recorded() as found:
        Warner(frozenset()).warn_of_answers(*answers, counted)
    assert [warning.text for warning in found] == ["10006 jobs: a"]


def test_a_node_that_is_not_there_is_named(cluster):
    with pytest.warns(ClusterWarning, match="no present node is named absent"):
        cluster.submit(abs, -3, nodes="absent").cancel()
