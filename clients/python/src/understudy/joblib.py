"""Importing this registers the backend for `joblib.parallel_config("understudy", cluster=cluster)`."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from typing import Any

import joblib
from joblib._parallel_backends import AutoBatchingMixin

from ._cluster import Cluster
from ._errors import UnderstudyError
from ._job import Job
from ._receiving._feedback import Group, chosen_group


class Backend(AutoBatchingMixin, joblib.ParallelBackendBase):  # type: ignore[misc]
    """Runs each batch of joblib as a job. Further keywords are fields of these jobs."""

    supports_retrieve_callback = True
    default_n_jobs = -1
    # In seconds. A job is recorded on several disks, which shorter batches would not be worth.
    MIN_IDEAL_BATCH_DURATION = 0.5
    MAX_IDEAL_BATCH_DURATION = 5

    def __init__(self, cluster: Cluster | None = None, nesting_level: int | None = None, **fields: Any) -> None:
        super().__init__(nesting_level=nesting_level)
        self._cluster = cluster or Cluster()
        self._fields = {"name": "joblib", **fields}
        self._open: set[Job[Any]] = set()
        #: Held while a job is submitted, so that an abort does not miss it.
        self._submitting = threading.RLock()
        self.start_call()

    def effective_n_jobs(self, n_jobs: int | None) -> int:
        # With 1, joblib would run the calls in this process.
        return max(2, n_jobs if n_jobs and n_jobs > 0 else self._cluster._max_workers + 1 + (n_jobs or -1))

    def start_call(self) -> None:
        self._group = Group(self._cluster._caller, "joblib")
        # joblib submits further jobs and takes all results in the thread that learns of their ends.
        self._group.warner.user_thread = threading.current_thread()

    def submit(self, func: Callable[[], Any], callback: Callable[[Any], object] | None = None) -> Future[Any]:
        future: Future[Any]
        try:
            future = self._submit(func)
        except Exception as error:
            if threading.current_thread() is self._group.warner.user_thread:
                raise
            # In a callback it would be lost, and joblib would wait for this batch forever.
            future = Future()
            future.set_exception(error)
        if callback:
            future.add_done_callback(callback)
        return future

    def _submit(self, func: Callable[[], Any]) -> Job[Any]:
        earlier = chosen_group.set(self._group)
        try:
            with self._submitting:
                job = self._cluster.submit(func, **self._fields)
                self._open.add(job)
        finally:
            chosen_group.reset(earlier)
        job.add_done_callback(self._open.discard)
        return job

    def retrieve_result_callback(self, job: Future[Any]) -> Iterator[Any]:
        # Unlike `job.result()`, it raises no warning.
        return _after_warnings(Future.result(job), self._group)

    @contextlib.contextmanager
    def retrieval_context(self) -> Iterator[None]:
        group = self._group
        try:
            yield
        except Exception:
            _warn(group)
            raise

    def abort_everything(self, ensure_ready: bool = True) -> None:
        with self._submitting:
            jobs = list(self._open)
        for job in jobs:
            with contextlib.suppress(UnderstudyError):
                job.cancel()


def _after_warnings(results: list[Any], group: Group) -> Iterator[Any]:
    """joblib goes through the results of a batch in the user's thread."""
    _warn(group)
    yield from results


def _warn(group: Group) -> None:
    group.warner.warn_of_deferred()
    group.warner.warn_of_all_results()
    group.caller.warn_of_pending(group)


joblib.register_parallel_backend("understudy", Backend)
