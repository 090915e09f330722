"""Dask uses a `Cluster` as any executor. Only its callbacks tell which calls belong to one `compute`."""

from __future__ import annotations

import sys
import threading
from typing import TYPE_CHECKING, Any

from ._receiving._feedback import Caller, Group

if TYPE_CHECKING:
    from ._job import Job


class _Compute(threading.local):
    """That of this thread."""

    def __init__(self) -> None:
        self.groups: dict[Caller, Group] = {}
        self.open_jobs: set[Job[Any]] = set()
        self.is_running = False


_compute = _Compute()


def watch() -> None:
    """Dask takes its callbacks after it has asked for the number of workers."""
    if callbacks := sys.modules.get("dask.callbacks"):
        callbacks.Callback.active.add((_start, None, None, None, _finish))


def group_for(program: object, caller: Caller) -> Group | None:
    """The group of a call that Dask submits."""
    local = sys.modules.get("dask.local")
    if local is None or program is not getattr(local, "batch_execute_tasks", None):
        return None
    # `compute(callbacks=…)` replaces ours, and Dask hides them while another thread computes.
    if not _compute.is_running:
        return caller.unwatched_dask_calls
    if caller not in _compute.groups:
        _compute.groups[caller] = Group(caller, "dask")
    return _compute.groups[caller]


def add(job: Job[Any]) -> None:
    if job._feedback.group in _compute.groups.values():
        _compute.open_jobs.add(job)
        job.add_done_callback(_compute.open_jobs.discard)


def _start(graph: object) -> None:
    _compute.is_running = True


def _finish(graph: object, state: object, has_failed: bool) -> None:
    callers, jobs = list(_compute.groups), list(_compute.open_jobs)
    _compute.groups, _compute.open_jobs, _compute.is_running = {}, set(), False
    error = sys.exc_info()[1]
    if has_failed and isinstance(error, KeyboardInterrupt):
        for caller in callers:
            caller.tell_of_open_jobs(error, [job for job in jobs if job._feedback.group.caller is caller])
