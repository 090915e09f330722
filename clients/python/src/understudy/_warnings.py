"""Raises the warnings of the cluster and of this client, each once for a job or batch."""

from __future__ import annotations

import collections
import inspect
import os
import threading
import warnings
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from ._older_nodes import jobs_of

#: A warning points at the line that has called these.
SKIPPED_PACKAGES = (__name__.partition(".")[0], "joblib", "dask", "contextlib")


# Filters that were written for version 0.4 name either base.
class ClusterWarning(RuntimeWarning, UserWarning):
    """Something was done that is probably not what you meant. `Cluster(no_warn=…)` silences it by its `code`."""

    def __init__(self, text: str, code: str = "") -> None:
        super().__init__(text, code)
        #: Names the thing and the remedy.
        self.text = text
        #: Stays the same in later versions, such as `cache-workdir`.
        self.code = code

    def __str__(self) -> str:
        return f"{self.text} [{self.code}]"


def silenced_codes(given: str | Iterable[str]) -> frozenset[str]:
    """These codes and those of UNDERSTUDY_NO_WARN. Unknown ones are accepted, because a newer node may know them."""
    lists = [given] if isinstance(given, str) else list(given)
    lists.append(os.environ.get("UNDERSTUDY_NO_WARN", ""))
    return frozenset(code.strip() for code in ",".join(lists).split(","))


class Warner:
    """The warnings of one job, or of all jobs of a batch.

    The thread that learns of an end only records them. They are raised when the user takes the result, so that they
    point at that line, and so that a filter can turn them into exceptions there.
    """

    def __init__(self, silenced: frozenset[str], outside_link: Path | None = None) -> None:
        self._silenced = silenced
        #: A link among the inputs that leads out of its folder.
        self.outside_link = outside_link
        self._lock = threading.Lock()
        self._raised: set[str] = set()
        self._open_jobs = 0
        #: The first text of each code among the ended jobs, and how many of them have it.
        self._texts: dict[str, str] = {}
        self._counts: collections.Counter[str] = collections.Counter()
        #: If set, the warnings of other threads wait for `warn_of_deferred`, one for each code.
        self.user_thread: threading.Thread | None = None
        self._deferred: dict[str, str] = {}

    def for_another_job(self) -> Warner:
        """For a job with the same inputs."""
        return Warner(self._silenced, self.outside_link)

    def warn(self, code: str, text: str) -> None:
        if code in self._silenced:
            return
        if self.user_thread in (None, threading.current_thread()):
            warnings.warn(ClusterWarning(text, code), stacklevel=level_of_user())
        else:
            with self._lock:
                self._deferred.setdefault(code, text)

    def warn_of_deferred(self) -> None:
        """Makes this thread the user's."""
        self.user_thread = threading.current_thread()
        with self._lock:
            deferred, self._deferred = self._deferred, {}
        for code, text in deferred.items():
            self.warn(code, text)

    def warn_once(self, code: str, text: str) -> None:
        with self._lock:
            is_new = code not in self._raised
            self._raised.add(code)
        if is_new:
            self.warn(code, text)

    def warn_of_answers(self, *answers: Mapping[str, Any]) -> None:
        """Raises what the answers to one call say. A large batch takes several requests."""
        first: dict[str, Mapping[str, Any]] = {}
        jobs: collections.Counter[str] = collections.Counter()
        for answer in answers:
            for code, warning in self._found_in(answer).items():
                first.setdefault(code, warning)
                jobs[code] += jobs_of(warning)
        for code, warning in first.items():
            # The text of `unsatisfiable` counts its jobs in its own words.
            self.warn_once(code, warning["text"] if code == "unsatisfiable" else _text_for(warning, jobs[code]))

    def record_start(self) -> None:
        with self._lock:
            self._open_jobs += 1

    def record_end(self, info: Mapping[str, Any]) -> tuple[str, ...]:
        """Returns the codes of this job."""
        found = self._found_in(info)
        with self._lock:
            self._open_jobs -= 1
            for code, warning in found.items():
                self._texts.setdefault(code, warning["text"])
                self._counts[code] += 1
        return tuple(found)

    def warn_of_results(self, codes: Iterable[str]) -> None:
        """Raises these of the recorded warnings."""
        for code in codes:
            with self._lock:
                text, jobs = self._texts[code], self._counts[code]
                so_far = " so far" if self._open_jobs else ""
            self.warn_once(code, f"{jobs} jobs{so_far}: {text}" if jobs > 1 else text)

    def warn_of_all_results(self) -> None:
        with self._lock:
            codes = sorted(self._texts)
        self.warn_of_results(codes)

    def _found_in(self, answer: Mapping[str, Any]) -> dict[str, Mapping[str, Any]]:
        """The warnings by their codes."""
        found = {warning["code"]: warning for warning in answer.get("warnings") or ()}
        # A node of version 0.4 has only this field.
        if answer.get("warning"):
            found.setdefault("unsatisfiable", {"text": answer["warning"]})
        if answer.get("answered_by") and self.outside_link:
            text = (
                f"this is the result of the earlier job {answer['answered_by']}, and what the link "
                f'{self.outside_link} leads to was not compared; cache="0s" runs the job again'
            )
            found["cache-link"] = {"text": text}
        return found


def _text_for(warning: Mapping[str, Any], jobs: int) -> str:
    """The text of a warning, with this number of jobs in place of its own."""
    text = str(warning["text"]).removeprefix(f"{jobs_of(warning)} jobs: ")
    return f"{jobs} jobs: {text}" if jobs > 1 else text


def level_of_user() -> int:
    """The `stacklevel` of the nearest line outside `SKIPPED_PACKAGES`, for the caller of this function."""
    frame, level = inspect.currentframe(), 0
    while frame and str(frame.f_globals.get("__name__")).partition(".")[0] in SKIPPED_PACKAGES:
        frame = frame.f_back
        level += 1
    return level
