"""Another `Cluster` gets the results of a batch."""

from pathlib import Path

import pytest
from test_runner import SLOTS, imported, own_folder  # noqa: F401

from understudy import Cluster, NotFound, UnreadableResult, _reopening, _submission


def test_a_name_means_the_newest_batch(url):
    old, new = (Cluster(url).batch("echo $1", items, name="twice") for items in ("ab", "cd"))
    assert Cluster(url).find_batch("twice").ids == new.ids
    assert Cluster(url).find_batch(old.ids[0]).results() == ["a", "b"]
    with pytest.raises(NotFound):
        Cluster(url).find_batch("never")


@pytest.mark.parametrize("chunksize", [1, 2])
def test_each_item_has_its_result_or_exception_as_of_its_newest_run(url, tmp_path, chunksize):
    module = imported("reading", "def read(path): return [path.read_text()]")
    Path("a").write_text("a")
    cluster = Cluster(url)
    cluster.batch(module.read, [tmp_path / name for name in "aba"], chunksize=chunksize)
    first, second, third = batch = Cluster(url).find_batch("read")
    assert first.result() == third.result() == ["a"]
    with pytest.raises(FileNotFoundError, match="item 1"):
        second.result()
    Path("b").write_text("b")
    cluster._nodes.json("POST", f"/api/v1/batches/{batch.ids[0]}/retry")
    assert Cluster(url).find_batch("read").results() == [["a"], ["b"], ["a"]]


def test_a_divided_submission_comes_whole_or_not_at_all(url, monkeypatch):
    def submit():
        return Cluster(url).batch(abs, range(9), chunksize=2, name="parts", key="parts")

    def send_first(self, method, path, body, envelope, key):
        if key != "parts/0":
            raise KeyboardInterrupt
        return send(self, method, path, body, envelope, key)

    send = _submission.Submission.send
    monkeypatch.setattr(_submission, "BATCH_JOBS", 2)
    with monkeypatch.context() as patch:
        patch.setattr(_submission.Submission, "send", send_first)
        with pytest.raises(KeyboardInterrupt):
            submit()
    with pytest.raises(UnreadableResult, match="2 of the 5 jobs"):
        Cluster(url).find_batch("parts")
    Cluster(url).batch("true", range(5), name="parts")
    ids = submit().ids
    for wanted in ("parts", *ids, ids):
        assert Cluster(url).find_batch(wanted).results() == list(range(9))


def test_what_an_earlier_client_has_not_noted_is_not_guessed(url, monkeypatch):
    monkeypatch.setattr(_submission, "_note_layout", lambda *_: None)
    for module in (_submission, _reopening):
        monkeypatch.setattr(module, "BATCH_JOBS", 2)
    cluster = Cluster(url)
    for id in cluster.batch("echo $1", "abc", name="unmarked").ids:
        with pytest.raises(UnreadableResult, match="may be parts"):
            cluster.find_batch(id)
    cluster.batch(float, "123", chunksize=2).wait()
    assert cluster.find_batch("float").results() == [1, 2, 3]
    cluster.batch(float, "1x", chunksize=2).wait()
    with pytest.raises(UnreadableResult, match="unknown number of calls"):
        cluster.find_batch("float")
