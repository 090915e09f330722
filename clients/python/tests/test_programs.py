"""Scripts, commands, files, dependencies and schedules."""

import asyncio
import concurrent.futures
import os
from datetime import datetime, timedelta
from pathlib import Path

import pytest
from conftest import eventually

from understudy import Cluster, ClusterWarning, Invalid, JobFailed, NotFound, Refused

ODD_NAMES = ["a b", "it's", "$(touch ran)", "-n", "Größe", ""]


def test_a_text_is_a_script_a_list_a_command_and_arguments_stay_text(cluster, tmp_path):
    job = cluster.submit("echo $((6*7))")
    assert (job.result(), job.output, job.state) == ("42", b"42\n", "succeeded")
    assert cluster.job(job.id).result() == "42"
    assert cluster.submit(["printf", "[%s]"], *ODD_NAMES, 1.5).result() == "".join(f"[{n}]" for n in [*ODD_NAMES, 1.5])
    assert list(cluster.map('printf %s "$1$2"', ODD_NAMES, range(9))) == [f"{n}{k}" for k, n in enumerate(ODD_NAMES)]
    assert cluster.submit(["pwd"], workdir=".", cpu=0.5, timeout=timedelta(minutes=10)).result() == str(tmp_path)
    assert cluster.submit('cat; echo "$N"', stdin=b"\xff", env={"N": 3}).result() == "\ufffd3"
    assert cluster.submit("hello", class_="echo").result() == "hello"
    assert cluster.submit("seq 300000").result() == "\n".join(map(str, range(1, 300_001)))


def test_a_failure_is_raised_after_one_attempt_with_its_standard_error(cluster):
    job = cluster.submit("echo '<b>no such scene' >&2; exit 3", name="<i>")
    with pytest.raises(JobFailed, match="exit code 3\n<b>no such scene") as raised:
        job.result(timeout=90)
    failure = raised.value
    assert (failure.exit_code, failure.reason, failure.stderr, failure.job) == (3, "exit", "<b>no such scene", job)
    assert [attempt["node"] for attempt in job.info()["attempts"] if attempt["state"] == "failed"] == [failure.node]
    assert "&lt;b&gt;no such scene" in job._repr_html_() and "<i>" not in job._repr_html_()
    assert cluster.submit("sleep 60", timeout=0.1).exception().reason == "timeout"


def test_mistakes_are_named_before_anything_runs(cluster):
    cluster.submit("true").result()
    before = sum(cluster.status()["jobs"].values())
    for error, text, mistake in [
        (TypeError, "did you mean timeout", lambda: cluster.submit("true", timeot="5m")),
        (TypeError, "not list", lambda: cluster.batch("true", [1, [2, 3]])),
        (TypeError, "need the items", lambda: cluster.map("true")),
        (Invalid, "priority", lambda: cluster.submit("true", priority=12)),
        (FileNotFoundError, "absent.csv", lambda: cluster.submit("true", files=["absent.csv"])),
        (NotFound, "no such job", lambda: cluster.job("01ARZ3NDEKTSV4RRFFQ69G5FAV")),
        (Invalid, "cron", lambda: cluster.schedule("61 * * * *", "true", name="wrong")),
    ]:
        with pytest.raises(error, match=text):
            mistake()
    assert sum(cluster.status()["jobs"].values()) == before


def test_jobs_are_futures(cluster):
    slow, quick = cluster.submit("sleep 600"), cluster.submit("echo 1")
    done, _ = concurrent.futures.wait([slow, quick], return_when=concurrent.futures.FIRST_COMPLETED)
    assert done == {quick} and not quick.cancel()
    with pytest.raises(concurrent.futures.TimeoutError):
        slow.result(timeout=0.01)
    eventually("it runs", slow.running)
    called = []
    slow.add_done_callback(called.append)
    assert slow.cancel() and slow.cancelled() and list(concurrent.futures.as_completed([slow])) == [slow]
    eventually("the callback is called", lambda: called == [slow])
    with pytest.raises(concurrent.futures.TimeoutError):
        list(cluster.map("sleep 600", [1, 2], timeout=0.01))
    later = cluster.submit("true", run_at=datetime.now() + timedelta(hours=1))
    last = cluster.submit("sleep 0.3")
    eventually("it has started", lambda: last.state != "queued")
    # This would wait for the jobs of `map`, had its timeout not cancelled them.
    cluster.shutdown(cancel_futures=True)
    assert later.cancelled() and last.done() and last.result() == ""
    with pytest.raises(RuntimeError):
        cluster.submit("true")


def test_a_job_is_awaited_and_outlasts_a_cancelled_task(cluster):
    async def main():
        assert await asyncio.gather(cluster.submit("echo $1", 1), cluster.batch("echo $1", [2, 3])) == ["1", ["2", "3"]]
        job = cluster.submit("true", delay="1h")
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(job, 0.01)
        assert job.state == "scheduled" and job.cancel()

    asyncio.run(main())


def test_a_cancelled_job_keeps_what_it_has_printed(nodes):
    job = Cluster(nodes.urls).submit("echo started; sleep 600")
    eventually("the job prints", lambda: job.output)
    assert job.cancel()
    assert eventually("its output is recorded", lambda: job.output) == b"started\n"


def test_a_job_gets_the_outputs_of_jobs_and_batches(cluster):
    parts = cluster.batch("echo $1 > $1.txt", "abc", outputs="*.txt")
    sources = [parts, parts[0], (parts, "[bc].*"), (parts[0].id, parts[2].id), [parts[1], f"{parts.ids[0]}:a*"]]
    jobs = [cluster.submit("cat *.txt | xargs", input_from=source) for source in sources]
    assert [job.result() for job in jobs] == ["a b c", "a", "b c", "a c", "a b"]
    assert cluster.submit(lambda: Path("b.txt").read_text(), input_from=parts).result() == "b\n"
    failure = cluster.submit("true", input_from=(parts, "*.png")).exception()
    assert failure.reason == "input" and "*.png" in str(failure)


def test_a_batch_keeps_every_job_and_others_can_come_after_it(cluster, tmp_path, capsys):
    frames = cluster.batch("[ $1 != 2 ] && echo $1 > $1.png", range(4), name="film", workdir=tmp_path)
    film = cluster.submit("cat *.png", after=(frames, "ended"), workdir=tmp_path)
    never = cluster.submit("true", after=[frames, film])
    assert (film.result(), never.exception().reason) == ("0\n1\n3", "dependency")
    frames.wait(progress=True)
    assert "4 of 4 have ended, 1 of them did not succeed" in capsys.readouterr().err
    assert set(frames.as_completed()) == set(frames) and "1 failed, 3 succeeded" in frames._repr_html_()
    assert cluster.batch("true", []).results() == []


def test_more_jobs_than_one_batch_takes_all_end(cluster):
    jobs = cluster.batch("x", range(10_050), class_="echo")
    assert len(jobs.ids) == 2 and jobs.results() == ["x"] * 10_050


def test_files_and_folders_go_in_and_results_come_back(cluster, tmp_path):
    large = os.urandom(3 << 20)
    Path("my data/empty").mkdir(parents=True)
    Path("my data/größe.csv").write_text("1;2")
    Path("large.bin").write_bytes(large)
    script = "import shutil, sys\r\nshutil.copy(sys.argv[1], 'copy.bin')\r\nshutil.copytree('my data', 'out')\r\n"
    Path("Plot.PY").write_text(script, encoding="utf-16")
    files = [tmp_path / "large.bin", "my data"]
    job = cluster.submit(Path("Plot.PY"), "large.bin", files=files, outputs=["copy.bin", "out/"])
    assert sorted(job.save("results")) == [Path("results/copy.bin"), Path("results/out/größe.csv")]
    assert Path("results/copy.bin").read_bytes() == large and Path("results/out/empty").is_dir()
    assert cluster.submit("wc -c", stdin=Path("large.bin")).result() == str(len(large))
    parts = cluster.batch("cat in > $1.txt", "ab", files={"in": b"x"}, outputs="*.txt")
    assert [(path.name, path.read_text()) for path in sorted(parts.save("parts"))] == [("a.txt", "x"), ("b.txt", "x")]


def test_modes_and_times_travel_and_saving_loses_no_edit(cluster):
    Path("case").mkdir()
    for name in ("key", "notes", "both"):
        Path("case", name).write_text("sent")
    Path("case/key").chmod(0o600)
    os.utime("case/key", ns=(0, 1_500_000_000_123_456_789))
    job = cluster.submit("cd case; cp -p key copy; printf job > both", files="case", outputs="case")
    for name in ("notes", "both"):
        Path("case", name).write_text("edited")
    with pytest.warns(UserWarning, match="both.local|notes changed here") as caught:
        job.save()
    assert sorted(one.message.code for one in caught) == ["input-changed", "local-file-kept"]
    found = {path.name: path.read_text() for path in Path("case").iterdir()}
    assert found == {"key": "sent", "copy": "sent", "notes": "edited", "both": "job", "both.local": "edited"}
    key, copy = Path("case/key").stat(), Path("case/copy").stat()
    assert (copy.st_mode, copy.st_mtime_ns) == (key.st_mode, key.st_mtime_ns)


def test_the_same_key_gives_the_same_job_and_a_schedule_can_be_declared_twice(cluster):
    first, again = (cluster.submit("echo $$", key="invoice-2027-03") for _ in range(2))
    assert (first.id, first.result()) == (again.id, again.result())
    for hour in (2, 3):
        backup = cluster.schedule(f"30 {hour} * * *", "echo $1", "all", name="backup", timezone="Europe/Prague")
    assert backup.info()["cron"] == "30 3 * * *" and backup.run().result() == "all"
    backup.pause(timedelta(hours=2))
    assert backup.info()["paused_until"]
    backup.resume()
    assert not cluster.schedule("@daily", "true", name="backup").info()["paused"]
    backup.remove()
    with pytest.raises(NotFound):
        backup.info()


def test_an_open_job_is_updated(cluster):
    with pytest.warns(ClusterWarning, match="could ever run"):
        job = cluster.submit("sleep 600", timeout=3600, memory="900TiB", labels={"a": "1", "b": "2"}, nodes="none")
    job.update(memory=None, nodes=None, labels={"a": None, "c": 3}, timeout=timedelta(hours=2))
    eventually("it runs", job.running)
    job.update(timeout="+1h30m")
    shown = job.info()
    assert (shown["timeout"], shown["labels"]["c"], "a" in shown["labels"]) == ("210m", "3", False)
    with pytest.raises(Refused, match="the job is running"):
        job.update(memory="1GiB")
    with pytest.raises(Invalid, match="did you mean timeout"):
        job.update(timeuot=5)
    job.cancel()


def test_a_job_is_found_by_its_number_and_requeued(cluster):
    job = cluster.submit("[ $UNDERSTUDY_ATTEMPT = 2 ] || sleep 600; echo $KEY", private_env={"KEY": "k"})
    eventually("it runs", job.running)
    cluster.job(job.number).requeue()
    assert cluster.job(f"%{job.number}").result() == "k"
    with pytest.raises(NotFound):
        cluster.job(0)
