"""Several calls of a function in one job, each of which still has its own result."""

from __future__ import annotations

import logging
import math
import os
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import Future, wait
from pathlib import Path
from typing import Any, TypeVar

from . import _chunk_files
from ._chunk_files import ChunkFiles
from ._errors import JobFailed, UnreadableResult
from ._job import Job
from ._receiving._reports import seconds_of

T = TypeVar("T")

#: `"auto"` makes so many jobs for each slot, so that unequal ones even out.
JOBS_A_SLOT = 4
#: It makes so many if the size must not depend on the cluster, or if that has no slot yet.
FIXED_JOBS = 256
#: A `map` gets a hint when so many more of its jobs have stayed within this processor time and this time than not.
HINT_JOBS = 200
SHORT_CPU_MS = 20
SHORT_S = 0.25


def auto_size(calls: int, slots: int) -> int:
    return max(1, math.ceil(calls / (JOBS_A_SLOT * slots or FIXED_JOBS)))


def outcomes(chunk: Job[Any]) -> list[tuple[Any, BaseException | None]]:
    """The result or the exception of each item of a chunk that has succeeded or failed."""
    error = chunk._error()
    if error is None:
        return [(value, None) for value in Future.result(chunk)]
    known = chunk._partial() if isinstance(error, JobFailed) else []
    return known + [(None, error)] * (len(chunk._items) - len(known))


def results(job: Job[Any], is_chunk: bool, deadline: float | None) -> Iterator[Any]:
    """Those of a chunk come up to its first failure."""
    timeout = None if deadline is None else deadline - time.monotonic()
    if not is_chunk:
        yield job.result(timeout)
        return
    job.exception(timeout)
    for value, error in outcomes(job):
        if error:
            raise error
        yield value


class Item(Job[T]):
    """One call in a batch with chunks. Id, output and `cancel()` are those of its chunk."""

    def __init__(self, files: ChunkFiles, index: int) -> None:
        Future.__init__(self)
        self._chunk, self._files, self._index = files.chunk, files, index

    def __getattr__(self, name: str) -> Any:
        return getattr(self._chunk, name)

    @property
    def state(self) -> str:
        if self.done() and not self.cancelled():
            return "failed" if self._error() else "succeeded"
        return self._chunk.state

    def __repr__(self) -> str:
        return f"<Item of job {self.id} {self.state if self.done() else 'open'}>"

    def cancel(self) -> bool:
        if self._chunk.cancel():
            wait([self])
        return self.cancelled()

    def save(self, folder: str | os.PathLike[str] = ".") -> list[Path]:
        self.result()
        if not self._files.calls:
            return super().save(folder)
        return _chunk_files.save({self._files: [self._index]}, Path(folder).expanduser())


def with_own_files(jobs: Iterable[Job[Any]]) -> dict[ChunkFiles, list[int]]:
    """The calls among these that have succeeded in a chunk that keeps their files apart."""
    found: dict[ChunkFiles, list[int]] = {}
    for job in jobs:
        if isinstance(job, Item) and not job.cancelled() and not job._error() and job._files.calls:
            found.setdefault(job._files, []).append(job._index)
    return found


def size_by_result(chunk: Job[Any]) -> int:
    """The number of calls of a chunk whose batch does not tell it."""
    if chunk.state != "succeeded":
        advice = "the chunks of another person or of an earlier client can be read once all have succeeded"
        raise UnreadableResult(f"job {chunk.id} has an unknown number of calls; {advice}")
    return len(Future.result(chunk))


def items_of(chunk: Job[Any]) -> list[Job[Any]]:
    files = ChunkFiles(chunk)
    items: list[Job[Any]] = [Item(files, index) for index in range(len(chunk._items))]

    def end(_: Future[Any]) -> None:
        if chunk.cancelled():
            for item in items:
                Future.cancel(item)
                item.set_running_or_notify_cancel()
            return
        for item, (value, error) in zip(items, outcomes(chunk), strict=True):
            if error:
                item.set_exception(error)
            else:
                item.set_result(value)

    chunk.add_done_callback(end)
    return items


class Hint:
    """Tells once in a program that a `map` of very short calls would be faster in chunks."""

    is_given = False

    def __init__(self) -> None:
        self._short_jobs = 0

    def add(self, job: Job[Any]) -> None:
        if Hint.is_given:
            return
        attempt = (job.info().get("attempts") or [{}])[-1]
        self._short_jobs += 1 if _is_short(attempt) else -1
        if self._short_jobs >= HINT_JOBS:
            Hint.is_given = True
            logging.getLogger("understudy").warning(
                'each call of this map is far shorter than its job; chunksize="auto" runs many in one job'
            )


def _is_short(attempt: dict[str, Any]) -> bool:
    if attempt.get("cpu_ms") is None or attempt["cpu_ms"] > SHORT_CPU_MS:
        return False
    return seconds_of(attempt) <= SHORT_S
