"""One thread that learns the ends of all open jobs of a `Cluster`."""

from __future__ import annotations

import contextlib
import itertools
import logging
import threading
import time
from collections.abc import Iterable
from typing import Any

from ._errors import NotFound, Refused, Unavailable
from ._http import Interrupt, Interrupted, Nodes
from ._job import Job

#: The most ids in one request.
WAITED_JOBS = 10_000
#: While jobs keep coming, requests are short and not interrupted, so that each of them is answered.
SHORT_WAIT_S = 0.1
LONG_WAIT_S = 20.0
#: The shortest time between requests for each id in them, so that a request for many jobs brings many ends.
PAUSE_A_JOB_S = 1e-5
OUTAGE_PAUSE_S = 1.0

log = logging.getLogger("understudy")


class Waiter:
    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._lock = threading.Lock()
        self._open: dict[str, list[Job[Any]]] = {}
        self._has_new = False
        self._is_running = False
        self._long_request = Interrupt()

    def add(self, jobs: Iterable[Job[Any]]) -> None:
        with self._lock:
            for job in jobs:
                self._open.setdefault(job.id, []).append(job)
            self._has_new = True
            self._long_request.set()
            if not self._is_running:
                threading.Thread(target=self._run, name="understudy-waiter", daemon=True).start()
                self._is_running = True

    def _run(self) -> None:
        is_reported = False
        while True:
            with self._lock:
                ids = list(itertools.islice(self._open, WAITED_JOBS))
                if not ids:
                    self._is_running = False
                    return
                has_more = len(self._open) > len(ids)
                if has_more:
                    # The others come next.
                    self._open.update([(id, self._open.pop(id)) for id in ids])
                is_short, self._has_new = self._has_new or has_more, False
                self._long_request = interrupt = Interrupt()
            next_at = time.monotonic() + PAUSE_A_JOB_S * len(ids)
            try:
                with contextlib.suppress(Interrupted):
                    self._ask(ids, SHORT_WAIT_S if is_short else LONG_WAIT_S, None if is_short else interrupt)
                is_reported = False
            except Exception as error:
                word = error.type if isinstance(error, Refused) else ""
                if isinstance(error, Unavailable) or word in ("full", "method-not-allowed"):
                    # The jobs outlast an outage and an update, so their futures do too.
                    why = "the node is older than 0.3.0" if word == "method-not-allowed" else error
                    if not is_reported:
                        log.warning("still waiting for %d jobs: %s", len(ids), why)
                    is_reported, next_at = True, time.monotonic() + OUTAGE_PAUSE_S
                else:
                    self._fail(ids, error)
            time.sleep(max(0.0, next_at - time.monotonic()))

    def _ask(self, ids: list[str], wait_s: float, interrupt: Interrupt | None) -> None:
        path = f"/api/v1/jobs/wait?wait={round(wait_s * 1000)}ms"
        answer = self._nodes.json("POST", path, {"ids": ids}, wait_s=wait_s, interrupt=interrupt)
        for info in answer["items"]:
            for job in self._take(info["id"]):
                job._end(info)
        for id in answer["unknown"]:
            self._fail([id], NotFound(f"there is no job {id} any more", "not-found", 404))

    def _fail(self, ids: list[str], error: Exception) -> None:
        for id in ids:
            for job in self._take(id):
                job._fail(error)

    def _take(self, id: str) -> list[Job[Any]]:
        with self._lock:
            return self._open.pop(id, [])
