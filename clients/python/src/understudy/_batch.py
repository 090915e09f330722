"""Jobs that were submitted together."""

from __future__ import annotations

import collections
import concurrent.futures
import html
import os
import sys
import time
from collections.abc import Generator, Iterator, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any, TypeVar, cast, overload

from . import _chunk_files, _saving
from ._chunks import with_own_files
from ._errors import Refused
from ._http import Nodes
from ._job import Job
from ._receiving._feedback import Feedback, telling_of_open_jobs
from ._warnings import Warner

T = TypeVar("T")
BAR_WIDTH = 30
BAR_PAUSE_S = 0.1
SHOWN_FAILURES = 3


class Batch(Sequence[Job[T]]):
    """The jobs in the order of their arguments. One that fails does not affect the others."""

    def __init__(self, nodes: Nodes, name: str, warner: Warner, feedback: Feedback) -> None:
        self.name = name
        #: The ids of the cluster's batches. One has at most 10,000 jobs and 8 MiB, so there may be several.
        self.ids: list[str] = []
        self._nodes = nodes
        self._warner = warner
        self._feedback = feedback
        feedback.batch_ids = self.ids
        self._jobs: list[Job[T]] = []

    def __len__(self) -> int:
        return len(self._jobs)

    @overload
    def __getitem__(self, index: int) -> Job[T]: ...
    @overload
    def __getitem__(self, index: slice) -> list[Job[T]]: ...
    def __getitem__(self, index: int | slice) -> Job[T] | list[Job[T]]:
        return self._jobs[index]

    def as_completed(self, timeout: float | None = None) -> Iterator[Job[T]]:
        """The jobs in the order in which they end."""
        with self._telling_of_open_jobs():
            yield from concurrent.futures.as_completed(self._jobs, timeout)  # type: ignore[misc]

    def wait(self, timeout: float | None = None, *, progress: bool = False) -> None:
        """Waits until all jobs have ended, whichever way. `progress` shows a bar on standard error."""
        with self._telling_of_open_jobs():
            self._wait(timeout, progress)
        self._warner.warn_of_all_results()
        self._feedback.group.caller.warn_of_pending(self._feedback.group)

    def _telling_of_open_jobs(self) -> AbstractContextManager[None]:
        return telling_of_open_jobs(self._feedback.group.caller, self._jobs)

    def _wait(self, timeout: float | None, progress: bool) -> None:
        failed, shown_at = 0, 0.0
        try:
            if progress:
                self._show_bar(0, 0)
            for ended, job in enumerate(concurrent.futures.as_completed(self._jobs, timeout), 1):
                failed += _outcome(cast(Job[T], job)) != "succeeded"
                if progress and (ended == len(self) or time.monotonic() - shown_at > BAR_PAUSE_S):
                    self._show_bar(ended, failed)
                    shown_at = time.monotonic()
        finally:
            if progress:
                print(file=sys.stderr)
                self._feedback.group.echo.is_after_bar = False

    def results(self, timeout: float | None = None, *, progress: bool = False) -> list[T]:
        """Waits for all jobs, and returns their results in order. Raises the failure of the first that has none."""
        self.wait(timeout, progress=progress)
        return [job.result() for job in self._jobs]

    def cancel(self) -> None:
        """Cancels the jobs that have not ended."""
        for id in self.ids if not all(job.done() for job in self._jobs) else ():
            try:
                self._nodes.json("POST", f"/api/v1/batches/{id}/cancel")
            except Refused as refused:
                if refused.type not in ("ended", "forgotten"):
                    raise
        self._feedback.is_cancelled = True

    def save(self, folder: str | os.PathLike[str] = ".") -> list[Path]:
        """Waits for all jobs, and writes their `outputs` to this folder: to one for each job if two of a name differ.

        Raises the failure of the first job that has not succeeded, after the files of the others are written.
        """
        self.wait()
        calls, top = with_own_files(self._jobs), Path(folder).expanduser()
        written = _chunk_files.save(calls, top) if calls else self._save_jobs(top)
        self.results()
        return written

    def _save_jobs(self, folder: Path) -> list[Path]:
        written = []
        for number, id in enumerate(self.ids, 1):
            part = folder / str(number) if len(self.ids) > 1 else folder
            address = f"/api/v1/batches/{id}/files.tar"
            written += _saving.save(self._nodes, address, part, self._jobs[0]._sent, self._warner)
        return written

    def __await__(self) -> Generator[Any, None, list[T]]:
        results = []
        for job in self._jobs:
            results.append((yield from job.__await__()))
        return results

    def __repr__(self) -> str:
        return f"<Batch {self.name!r}: {self._counts()}>"

    def _repr_html_(self) -> str:
        """What a notebook shows."""
        pages = [html.escape(f"{self._nodes.preferred}/batches/{id}") for id in self.ids]
        links = " ".join(f'<a href="{page}" target="_blank">page</a>' for page in pages)
        bar = f'<progress value="{sum(job.done() for job in self._jobs)}" max="{len(self) or 1}"></progress>'
        failures = [str(job._error()) for job in self._jobs if _outcome(job) == "failed"][:SHOWN_FAILURES]
        shown = "".join(f"<pre>{html.escape(failure)}</pre>" for failure in failures)
        return f"<p>Batch {html.escape(self.name)} {bar} {self._counts()} {links}</p>{shown}"

    def _counts(self) -> str:
        counts = collections.Counter(map(_outcome, self._jobs))
        return ", ".join(f"{count} {outcome}" for outcome, count in sorted(counts.items())) or "no jobs"

    def _show_bar(self, ended: int, failed: int) -> None:
        bar = ("#" * (ended * BAR_WIDTH // (len(self) or 1))).ljust(BAR_WIDTH, ".")
        rest = f", {failed} of them did not succeed" if failed else ""
        print(f"\r[{bar}] {ended} of {len(self)} have ended{rest}", end="", file=sys.stderr, flush=True)
        self._feedback.group.echo.is_after_bar = True


def _outcome(job: Job[Any]) -> str:
    if not job.done():
        return "open"
    return "cancelled" if job.cancelled() else "succeeded" if job._error() is None else "failed"
