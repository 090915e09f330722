"""Importing this registers the backend for `joblib.parallel_config("understudy", cluster=cluster)`."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import Any

import joblib
from joblib._parallel_backends import AutoBatchingMixin

from ._cluster import Cluster
from ._errors import UnderstudyError
from ._job import Job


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

    def effective_n_jobs(self, n_jobs: int | None) -> int:
        # With 1, joblib would run the calls in this process.
        return max(2, n_jobs if n_jobs and n_jobs > 0 else self._cluster._max_workers + 1 + (n_jobs or -1))

    def submit(self, func: Callable[[], Any], callback: Callable[[Any], object] | None = None) -> Job[Any]:
        job = self._cluster.submit(func, **self._fields)
        self._open.add(job)
        job.add_done_callback(self._open.discard)
        if callback:
            job.add_done_callback(callback)
        return job

    def retrieve_result_callback(self, job: Job[Any]) -> Any:
        return job.result()

    def abort_everything(self, ensure_ready: bool = True) -> None:
        for job in list(self._open):
            with contextlib.suppress(UnderstudyError):
                job.cancel()


joblib.register_parallel_backend("understudy", Backend)
