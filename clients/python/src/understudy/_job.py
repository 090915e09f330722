"""A job as a future."""

from __future__ import annotations

import contextlib
import functools
import html
import io
import logging
import os
import pickle
import threading
from collections.abc import Generator, Mapping
from concurrent.futures import Future, wait
from pathlib import Path
from typing import Any, TypeVar, cast

from . import _files, _saving
from ._errors import Invalid, JobFailed, Refused, UnderstudyError, UnreadableResult, job_failure
from ._http import Nodes
from ._receiving._feedback import Feedback, Finding
from ._receiving._raised import ExceptionParts, Raised
from ._receiving._reports import Report, recorded_output
from ._receiving._results import unpickled
from ._sending._pickles import RESULT_FILE
from ._values import duration_ms, plain_field
from ._warnings import Warner
from ._worker._messages import Word

T = TypeVar("T")
SHOWN_OUTPUT_BYTES = 2_000
#: So much of the end of a long output is recorded.
RECORDED_END_BYTES = 256 << 10
END_STATES = ("succeeded", "failed", "cancelled")


def _patch_value(name: str, value: Any) -> Any:
    """The value of a field in a merge patch, in which `None` has a meaning."""
    if isinstance(value, Mapping):
        given = plain_field(name, {key: one for key, one in value.items() if one is not None})
        return {**dict.fromkeys(value), **given}
    return None if value is None else plain_field(name, value)


class Job(Future[T]):
    """A job that the cluster has accepted. It goes on whatever happens to this program.

    `result()` gives what a function has returned, or what another program has printed, without the last newlines.
    It raises `JobFailed`, or `CancelledError`.
    """

    def __init__(
        self, nodes: Nodes, id: str, module: str | None, trusts_results: bool, warner: Warner, feedback: Feedback
    ) -> None:
        """`module` is that of the job's function, if it runs one."""
        super().__init__()
        self.id = id
        self._nodes = nodes
        self._module = module
        self._trusts_results = trusts_results
        self._path = f"/api/v1/jobs/{id}"
        self._ended: dict[str, Any] | None = None
        self._sent: _files.Sent = {}
        self._classes: dict[str, type] = {}
        #: The places of its calls among the items of a `map` or `batch`.
        self._items = range(0)
        self._ending = threading.Lock()
        self._warner = warner
        self._warning_codes: tuple[str, ...] = ()
        self._feedback = feedback
        self._findings: list[Finding] = []
        warner.record_start()

    def result(self, timeout: float | None = None) -> T:
        try:
            return super().result(timeout)
        finally:
            self._warn()

    def exception(self, timeout: float | None = None) -> BaseException | None:
        try:
            return super().exception(timeout)
        finally:
            self._warn()

    def info(self) -> dict[str, Any]:
        """The job as the HTTP API shows it now: attempts, times, progress."""
        return self._ended or self._nodes.json("GET", self._path)

    @property
    def state(self) -> str:
        """`scheduled`, `blocked`, `queued`, `running`, `succeeded`, `failed` or `cancelled`."""
        return str(self.info()["state"])

    @property
    def number(self) -> int | None:
        """What commands and pages show as `%42`. Jobs from before version 0.4 have none."""
        return self.info().get("number")

    @property
    def url(self) -> str:
        """The page of the job."""
        return f"{self._nodes.preferred}/jobs/{self.id}"

    @property
    def output(self) -> bytes:
        """All that the job has printed so far."""
        # A cancelled job has ended before its program, so that record has no output yet.
        ended = self._ended if self._ended and self._ended["result"] and not self.cancelled() else None
        printed = self._whole_output(ended) if ended else self._read("/output")
        return self._without_reports(printed)

    @property
    def stderr(self) -> str:
        """The last 16 KiB that the job has written to standard error."""
        return self._read("/output?stream=stderr").decode(errors="replace")

    def running(self) -> bool:
        return not self.done() and self.state == "running"

    def cancel(self) -> bool:
        """Cancels the job, also if it runs. Returns false if it has succeeded or failed already."""
        if not self.done():
            try:
                self._end(self._nodes.json("POST", f"{self._path}/cancel"))
            except Refused as refused:
                if refused.type != "ended":
                    raise
                self._end(self.info())
        return self.cancelled()

    def requeue(self) -> None:
        """Stops the running attempt without counting it. The job then waits for the next one."""
        self._warner.warn_of_answers(self._nodes.json("POST", f"{self._path}/requeue"))

    def update(self, **fields: Any) -> None:
        """Changes when and where the job runs. `None` removes a field, or a member of one.

        A running job takes `timeout` and `limits`; `timeout="+2h"` adds to its limit. One that waits also takes
        `priority`, `cpu`, `memory`, `resources`, `nodes`, `exclude_nodes`, `requires` and `labels`.
        Raises `Refused` with the type `limit-not-confirmed` if the running attempt may keep its old limit.
        """
        patch = {name: _patch_value(name, value) for name, value in fields.items()}
        if isinstance(more := patch.get("timeout"), str) and more.startswith("+"):
            limit = self._nodes.json("GET", f"{self._path}/fields").get("timeout")
            if limit is None:
                raise Invalid("the job has no time limit to add to", "invalid")
            patch["timeout"] = f"{duration_ms(limit) + duration_ms(more[1:])}ms"
        answer = self._nodes.json("POST", f"{self._path}/update", patch)
        for warning in answer.get("warnings", []):
            if warning["code"] == "limit-not-confirmed":
                raise Refused(warning["text"], warning["code"])
        self._warner.warn_of_answers(answer)

    def save(self, folder: str | os.PathLike[str] = ".") -> list[Path]:
        """Waits for the end, and writes the files of `outputs` to this folder. It replaces those of the same name."""
        self.result()
        return _saving.save(self._nodes, f"{self._path}/files.tar", Path(folder).expanduser(), self._sent, self._warner)

    def __await__(self) -> Generator[Any, None, T]:
        # Imported late because it takes long. `asyncio.wrap_future` would cancel the job with the task.
        import asyncio

        loop = asyncio.get_running_loop()
        ended = asyncio.Event()

        def wake(_: Future[T]) -> None:
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(ended.set)

        self.add_done_callback(wake)
        yield from ended.wait().__await__()
        return self.result()

    def __repr__(self) -> str:
        return f"<Job {self.id} {self._ended['state'] if self._ended else 'open'}>"

    def _repr_html_(self) -> str:
        """What a notebook shows."""
        try:
            info = self.info()
            printed = self._without_reports(self._read(f"/output?tail={128 * SHOWN_OUTPUT_BYTES}"))
        except UnderstudyError as error:
            return f"<p>{html.escape(f'{self!r}: {error}')}</p>"
        node = f" on {info['attempts'][-1]['node']}" if info["attempts"] else ""
        said = html.escape(f"{info['labels'].get('name', '')}: {info['state']}{node}")
        shown = printed[-SHOWN_OUTPUT_BYTES:].decode(errors="replace") + (
            (info["result"] or {}).get("stderr_tail") or ""
        )
        link = f'<a href="{html.escape(self.url)}" target="_blank">{html.escape(self.id)}</a>'
        return f"<p>Job {link} {said}</p><pre>{html.escape(shown)}</pre>"

    def _error(self) -> BaseException | None:
        """As `exception` of an ended job, for who only shows it: that raises no warning."""
        return super().exception()

    def _warn(self) -> None:
        self._warner.warn_of_results(self._warning_codes)
        self._feedback.group.warn(self._findings)

    def _read(self, part: str) -> bytes:
        content = io.BytesIO()
        self._nodes.download(self._path + part, content)
        return content.getvalue()

    def _without_reports(self, printed: bytes) -> bytes:
        return Report(printed).printed() if self._module else printed

    def _whole_output(self, info: dict[str, Any]) -> bytes:
        if not (info["result"] or {}).get("truncated"):
            return recorded_output(info)
        try:
            return self._read("/output?whole=1")
        except Refused as refused:
            advice = "write large results to a file, and name it in outputs"
            raise UnreadableResult(f"job {self.id} has printed more than 1 MiB, and {refused}; {advice}") from None

    def _end(self, info: dict[str, Any]) -> None:
        """Completes the future if the job has ended. Several threads may learn of the end; the first one counts."""
        if info["state"] not in END_STATES:
            return
        with self._ending:
            is_first, self._ended = self._ended is None, self._ended or info
        if not is_first:
            wait([self])
            return
        warnings = list(info.get("warnings") or ())
        report = Report(recorded_output(info) if self._module else b"")
        if note := report.text("package-data"):
            warnings.append({"code": "package-data", "text": note})
        self._warning_codes = self._warner.record_end({**info, "warnings": warnings})
        if info["state"] == "cancelled":
            super().cancel()
            self.set_running_or_notify_cancel()
        else:
            try:
                if self._module:
                    self._findings = self._feedback.on_end(self, info, report)
                value = self._value(info, report)
            except Exception as error:
                # The lines of this thread say nothing about a failed job.
                self.set_exception(error.with_traceback(None) if isinstance(error, UnderstudyError) else error)
            else:
                self.set_result(value)

    def _fail(self, error: Exception) -> None:
        """Completes the future of a job whose end cannot be learned."""
        with self._ending:
            is_first, self._ended = self._ended is None, self._ended or {}
        if is_first:
            self.set_exception(error)

    def _value(self, info: dict[str, Any], report: Report) -> T:
        if info["state"] == "failed":
            raise self._failure(info, report)
        if self._module is None:
            return cast(T, self._whole_output(info).decode(errors="replace").rstrip("\n"))
        data = self._large(info, report, "result")
        if data is None:
            raise UnreadableResult(f"job {self.id} has exited before its function returned")
        if note := report.text("from-source"):
            _log_once(note)
        return cast(T, self._unpickled(data))

    def _large(self, info: dict[str, Any], report: Report, word: Word) -> bytes | None:
        """What the runner has printed under this word, or has left in the result file."""
        if info["result"].get("truncated") and not report.is_in_last(word, RECORDED_END_BYTES):
            report = Report(self._whole_output(info))
        data = report.data(word)
        return self._read(f"/files/{RESULT_FILE}") if data == b"" else data

    def _partial(self) -> list[tuple[Any, BaseException | None]]:
        """The result or exception of each call that a failed chunk has made. Empty if they are not known."""
        info = self.info()
        report = Report(recorded_output(info))
        try:
            partial = self._large(info, report, "partial") if info["result"] else None
            data, failures = unpickled(partial, "", False, {}) if partial else (b"", {})
            found: list[tuple[Any, BaseException | None]] = [(value, None) for value in self._unpickled(data)]
        except (UnderstudyError, EOFError, pickle.UnpicklingError, ImportError, AttributeError):
            return []
        tracebacks = []
        for index, (arguments, traceback, *parts) in failures.items():
            own = {**info, "result": {**info["result"], "stderr_tail": traceback}}
            item = f"item {self._items[index]}: {arguments}"
            found[index] = (None, self._exception_of(own, report, ExceptionParts(*parts), item))
            tracebacks.append(traceback)
        if found:
            self._feedback.show_stderr(self, info, report, tracebacks)
        return found

    def _unpickled(self, data: bytes, is_of_exception: bool = False) -> Any:
        return unpickled(data, self._module or "", self._trusts_results, self._classes, is_of_exception)

    def _failure(self, info: dict[str, Any], report: Report) -> Exception:
        items = "" if not self._items else f"item {self._items[0]}"
        if len(self._items) > 1:
            items = f"one of the items {self._items[0]} to {self._items[-1]}"
        parts = ExceptionParts(report.data("raised"), report.data("attributes"), report.data("arguments"))
        return self._exception_of(info, report, parts, items)

    def _exception_of(self, info: dict[str, Any], report: Report, parts: ExceptionParts, items: str) -> Exception:
        traceback = (info["result"] or {}).get("stderr_tail") or ""
        read = functools.partial(self._unpickled, is_of_exception=True)
        raised = Raised(parts, traceback, self._module or "", list(self._classes.values()), read)
        advice = self._feedback.advice_for_failure(report, traceback)
        advice = advice or self._feedback.advice_for_limit(report, info)
        advice = advice or self._feedback.advice_for_file(traceback)
        advice = advice or self._feedback.advice_for_packages((info["result"] or {}).get("error") or "")
        failure = job_failure(self, info, raised.classes, items, advice)
        for name, value in raised.attributes.items():
            with contextlib.suppress(Exception):
                if name not in (*JobFailed.__annotations__, "args"):
                    setattr(failure, name, value)
        if self._feedback.group.library:
            return raised.for_library(failure)
        original = raised.original()
        if original is not None:
            failure.__cause__ = original
        return failure


@functools.lru_cache(maxsize=16)
def _log_once(text: str) -> None:
    logging.getLogger("understudy").warning("%s", text)
