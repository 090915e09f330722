"""Passes on what calls have written, as if they had run in processes of this program."""

from __future__ import annotations

import contextlib
import io
import math
import re
import sys
import threading
import time
from typing import IO, TYPE_CHECKING, Any, Literal, TypeAlias, get_args

from .._errors import Refused, UnderstudyError
from ._reports import Report

if TYPE_CHECKING:
    from .._job import Job

Show: TypeAlias = Literal["stderr", "all", "nothing"]

#: The most that one `Echo` shows of each stream.
SHOWN_LINES = 1_000
SHOWN_CHARACTERS = 256 << 10
#: So much of the end of a job's standard error is recorded.
RECORDED_STDERR_BYTES = 16 << 10
#: So much of the beginning of a longer one is read.
READ_STDERR_BYTES = 1 << 20
#: A long standard error takes a request, and so does each at a node of 0.5.0. After so many, they may take only this
#: time and this share of all time.
UNTIMED_REQUESTS = 20
REQUESTS_S = 2.0
REQUESTS_SHARE = 0.1

TRACEBACK = "Traceback (most recent call last):"
BETWEEN_TRACEBACKS = ("During handling of the above exception", "The above exception was the direct cause")
#: The sent modules are in a folder that differs from job to job, or from node to node.
JOB_FOLDER = re.compile(r'(?<![^\s"])/[^\s"]*/(?=\.understudy-|[0-9a-f]{64}/)')


def check_show(show: object) -> None:
    if show not in get_args(Show):
        raise ValueError(f'show must be "stderr", "all" or "nothing", not {show!r}')


def messages_of(text: str) -> list[str]:
    """Divides into lines. Indented lines and tracebacks stay with the line before them."""
    messages: list[list[str]] = []
    is_in_traceback = False
    for line in text.removesuffix("\n").split("\n") if text else ():
        is_indented = not line[:1].strip()
        belongs = is_indented or is_in_traceback or line.startswith((TRACEBACK, *BETWEEN_TRACEBACKS))
        if not belongs or not messages:
            messages.append([])
        messages[-1].append(f"{line}\n")
        if not is_indented:
            is_in_traceback = line.startswith(TRACEBACK)
    return ["".join(lines) for lines in messages]


class Room:
    """What may still be shown of one stream."""

    def __init__(self) -> None:
        self._lines, self._characters = SHOWN_LINES, SHOWN_CHARACTERS
        self.is_exceeded = False

    def take(self, text: str) -> str:
        """The part of these lines that fits."""
        lines = text[: self._characters].split("\n")
        part = "\n".join(lines[: self._lines] + [""] * (len(lines) > self._lines))
        self._lines -= part.count("\n")
        self._characters -= len(part)
        self.is_exceeded |= part != text
        return part


class Echo:
    """Shows the output of a group of jobs. With `period_s`, its limits and its memory of repeats last only so long."""

    def __init__(self, show: Show, period_s: float = math.inf) -> None:
        self._show, self._period_s = show, period_s
        self._lock = threading.RLock()
        #: When each message that was shown has last come.
        self._seen: dict[str, float] = {}
        #: Whether a progress bar has left its line without an end.
        self.is_after_bar = False
        self._begin_period()

    def _begin_period(self) -> None:
        self._began = time.monotonic()
        self._seen = {key: at for key, at in self._seen.items() if self._began - at < self._period_s}
        self._stdout, self._stderr = Room(), Room()
        self._requests, self._requests_s = 0, 0.0
        self._told: set[str] = set()

    def _renew_if_due(self) -> None:
        if time.monotonic() - self._began >= self._period_s:
            self._begin_period()

    def stdout(self, job: Job[Any], report: Report, is_truncated: bool) -> None:
        """Repeats stay, because they may be rows of a table."""
        if self._show != "all":
            return
        printed = report.printed().decode(errors="replace")
        if not printed:
            return
        with self._lock:
            self._renew_if_due()
            self._write(sys.stdout, self._stdout.take(printed))
            if self._stdout.is_exceeded or is_truncated:
                self._tell_of_rest(job, "standard output", "output")

    def stderr(self, job: Job[Any], given: str | None, known: list[str]) -> None:
        """For a job that has written any. `given` came with its end. The caller gets `known` in another way."""
        if self._show == "nothing":
            return
        with self._lock:
            self._renew_if_due()
            text, is_whole = given or "", given is not None
            if given is None and self._may_fetch():
                text, is_whole = self._fetch(job)
            for part in known:
                text = text.replace(part, "", 1)
            self._write(sys.stderr, self._without_repeats(text))
            if self._stderr.is_exceeded or not is_whole:
                self._tell_of_rest(job, "standard error", "stderr")

    def _without_repeats(self, text: str) -> str:
        shown, now = [], time.monotonic()
        for message in messages_of(text):
            key = JOB_FOLDER.sub("", message).rstrip()
            if key not in self._seen:
                shown.append(self._stderr.take(message))
            if self._stderr.is_exceeded:
                break
            self._seen[key] = now
        return "".join(shown)

    def _may_fetch(self) -> bool:
        allowed_s = REQUESTS_S + REQUESTS_SHARE * (time.monotonic() - self._began)
        is_in_time = self._requests < UNTIMED_REQUESTS or self._requests_s < allowed_s
        return is_in_time and not self._stderr.is_exceeded

    def _fetch(self, job: Job[Any]) -> tuple[str, bool]:
        """Also returns whether that is all."""
        began = time.monotonic()
        self._requests += 1
        try:
            data, is_whole = _read_stderr(job)
        except UnderstudyError:
            # The results matter more, and each further failure could take as long.
            self._requests = max(self._requests, UNTIMED_REQUESTS)
            data, is_whole = b"", False
        self._requests_s += time.monotonic() - began
        return data.decode(errors="replace"), is_whole

    def _tell_of_rest(self, job: Job[Any], stream: str, attribute: str) -> None:
        if stream not in self._told:
            self._told.add(stream)
            where = f'each job has its own, as in cluster.job("{job.id}").{attribute}'
            self._write(sys.stderr, f"understudy: not all {stream} of these calls is shown; {where}\n")

    def _write(self, stream: IO[str] | None, text: str) -> None:
        """Control sequences stay, as with `understudy run`."""
        if not text or stream is None:
            return
        text = "\n" * self.is_after_bar + text.removesuffix("\n") + "\n"
        self.is_after_bar = False
        # A stream that is closed, or that the program has replaced, must not cost the result.
        with contextlib.suppress(Exception):
            encoding = getattr(stream, "encoding", None) or "utf-8"
            stream.write(text.encode(encoding, "backslashreplace").decode(encoding))
            stream.flush()


class _Enough(Exception):
    pass


class _Beginning(io.BytesIO):
    """Ends a download at `READ_STDERR_BYTES`."""

    def write(self, data: Any, /) -> int:
        written = super().write(data)
        if self.tell() >= READ_STDERR_BYTES:
            raise _Enough
        return written


def _read_stderr(job: Job[Any]) -> tuple[bytes, bool]:
    """Whole lines, and whether they are all."""
    end = job._read("/output?stream=stderr")
    if len(end) < RECORDED_STDERR_BYTES:
        return end, True
    content = _Beginning()
    try:
        job._nodes.download(f"{job._path}/output?stream=stderr&whole=1", content)
    except _Enough:
        return content.getvalue().rpartition(b"\n")[0], False
    except Refused:
        return end.partition(b"\n")[2], False
    return content.getvalue(), True
