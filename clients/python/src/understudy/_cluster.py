"""The entry to the client: submits jobs, batches and schedules."""

from __future__ import annotations

import concurrent.futures
import contextlib
import itertools
import logging
import os
import pickle
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from types import TracebackType
from typing import TYPE_CHECKING, Any, Literal, TypeAlias, TypeVar, overload
from urllib.parse import quote

from ._batch import Batch
from ._errors import Invalid, NotFound, UnderstudyError
from ._fields import JobFields, StrPath, converted, split_keywords
from ._files import Sender
from ._function import Function
from ._http import Nodes, encode, read_token
from ._job import Job
from ._logins import find_login
from ._preload import Preload
from ._programs import Script
from ._schedule import Schedule, local_zone
from ._waiter import Waiter
from ._warnings import ClusterWarning, Warner, silenced_codes

if TYPE_CHECKING:
    from typing_extensions import Self, TypeVarTuple, Unpack

    Args = TypeVarTuple("Args")

T = TypeVar("T")
Program: TypeAlias = "str | bytes | os.PathLike[str] | Sequence[str | float | os.PathLike[str]]"
Argument: TypeAlias = "str | float | os.PathLike[str]"

#: The limits of one batch of the cluster, with room for its name.
BATCH_JOBS = 10_000
BATCH_BYTES = (8 << 20) - (64 << 10)
#: Files up to this size are part of their job. Those of a batch would be repeated in each job.
JOB_INLINE_BYTES = 256 << 10
BATCH_INLINE_BYTES = 1 << 10


class Cluster(concurrent.futures.Executor):
    """A cluster, reached through whichever of `servers` answers.

    Positional arguments of a submission go to its program, and keywords are fields of the job. A text is a shell
    script, a list is a command, a `Path` is a script file, and a callable is a function, which gets other keywords.

    Without `servers`, `token`, `token_file` and `ca_file`, the variables UNDERSTUDY_SERVER, UNDERSTUDY_TOKEN_FILE and
    UNDERSTUDY_CA_FILE count, and then what `understudy login` has saved; `login` or UNDERSTUDY_LOGIN names one of
    several logins. `patience` is for how many seconds a request is repeated while no node can take it.
    `proxy`, or else UNDERSTUDY_PROXY, names an HTTP proxy for all requests. `http_proxy` and the like are ignored.
    `trust_results`, or else UNDERSTUDY_TRUST_RESULTS=1, lets functions return objects of any class, and so lets the
    cluster run code in this program. `preload` names further packages that nodes import once for many calls; with
    `False`, each call starts Python. `no_warn` and UNDERSTUDY_NO_WARN name codes of `ClusterWarning` to silence.
    """

    def __init__(
        self,
        *servers: str | Iterable[str],
        login: str | None = None,
        token: str | None = None,
        token_file: StrPath | None = None,
        ca_file: StrPath | None = None,
        proxy: str | None = None,
        patience: float = 30,
        trust_results: bool | None = None,
        preload: bool | Iterable[str] = True,
        no_warn: str | Iterable[str] = (),
    ) -> None:
        named = [one for given in servers for one in ([given] if isinstance(given, str) else given)]
        named = named or os.environ.get("UNDERSTUDY_SERVER", "").split(",")
        token_file = token_file or os.environ.get("UNDERSTUDY_TOKEN_FILE")
        ca_file = ca_file or os.environ.get("UNDERSTUDY_CA_FILE")
        if saved := find_login(login or os.environ.get("UNDERSTUDY_LOGIN", ""), named):
            named = named if "".join(named).strip() else saved.servers
            token_file, ca_file = token_file or saved.token_file, ca_file or saved.ca_file
        token = read_token(token_file) if token is None and token_file else token
        authorities = os.fspath(ca_file or "")
        proxy = os.environ.get("UNDERSTUDY_PROXY", "") if proxy is None else proxy
        self._nodes = Nodes(named, token, authorities, patience, proxy)
        self._waiter = Waiter(self._nodes)
        is_set = os.environ.get("UNDERSTUDY_TRUST_RESULTS", "").lower() in ("1", "true", "yes")
        self._trusts_results = is_set if trust_results is None else trust_results
        self._preload = Preload(preload)
        self._silenced = silenced_codes(no_warn)
        self._open_jobs: set[Job[Any]] = set()
        self._is_shut_down = False

    @overload  # type: ignore[override]
    def submit(
        self, program: Callable[[Unpack[Args]], T], /, *args: Unpack[Args], **fields: Unpack[JobFields]
    ) -> Job[T]: ...
    @overload
    def submit(self, program: Program, /, *args: Argument, **fields: Unpack[JobFields]) -> Job[str]: ...
    def submit(self, program: object, /, *args: object, **fields: Any) -> Job[Any]:
        """Submits one job. It is on the disks of a majority when this returns."""
        submission = self._submission(program, fields, JOB_INLINE_BYTES)
        info = submission.in_either_form(
            lambda: submission.send("POST", "/api/v1/jobs", submission.job([args]), key=submission.key)
        )
        return self._accept(info, submission, submission.warner)

    @overload
    def batch(
        self, program: Callable[..., T], /, *iterables: Iterable[Any], **fields: Unpack[JobFields]
    ) -> Batch[T]: ...
    @overload
    def batch(self, program: Program, /, *iterables: Iterable[Argument], **fields: Unpack[JobFields]) -> Batch[str]: ...
    def batch(self, program: object, /, *iterables: Iterable[Any], **fields: Any) -> Batch[Any]:
        """Submits a job for each item, with one argument from each iterable. A `webhook` is told of the whole batch."""
        return self._batch(program, iterables, 1, fields)[0]

    def _batch(
        self, program: object, iterables: Sequence[Iterable[Any]], chunksize: int, fields: Mapping[str, object]
    ) -> tuple[Batch[Any], bool]:
        """Returns the batch, and whether the result of each job is a list of results."""
        if not iterables:
            raise TypeError("batch and map need the items: batch(program, items)")
        submission = self._submission(program, fields, BATCH_INLINE_BYTES)
        name = submission.shared.get("labels", {}).get("name", "")
        common = {"name": name or None, "webhook": submission.shared.pop("webhook", None)}
        calls: Iterable[tuple[Any, ...]] = zip(*iterables, strict=False)
        calls = list(calls) if submission.key else calls

        def submit() -> tuple[Batch[Any], bool]:
            batch: Batch[Any] = Batch(self._nodes, name, submission.warner)
            size, left = chunksize if submission.is_live else 1, iter(calls)
            chunks = iter(lambda: list(itertools.islice(left, size)), [])
            # All jobs are made first, so that a wrong argument leaves nothing submitted.
            parts = list(_parts(submission.job(chunk, size > 1) for chunk in chunks))
            answers = []
            for number, jobs in enumerate(parts):
                key = submission.key and f"{submission.key}/{number}"
                accepted = submission.send("POST", "/api/v1/jobs/batch", {**common, "jobs": jobs}, key=key)
                answers.append(accepted)
                batch.ids.append(accepted["batch"])
                batch._jobs += self._follow(accepted["ids"], submission, submission.warner)
            try:
                submission.warner.warn_of_answers(*answers)
            except ClusterWarning:
                # A filter has made it an exception. `shutdown` must not wait for jobs that no node may ever run.
                self._open_jobs.difference_update(batch._jobs)
                raise
            return batch, size > 1

        return submission.in_either_form(submit)

    @overload  # type: ignore[override]
    def map(
        self, program: Callable[..., T], /, *iterables: Iterable[Any], chunksize: int = 1, **fields: Unpack[JobFields]
    ) -> Iterator[T]: ...
    @overload
    def map(
        self, program: Program, /, *iterables: Iterable[Argument], chunksize: int = 1, **fields: Unpack[JobFields]
    ) -> Iterator[str]: ...
    def map(self, program: Any, /, *iterables: Iterable[Any], chunksize: int = 1, **fields: Any) -> Iterator[Any]:
        """As `Executor.map`: submits all jobs, and yields their results in order. The first failure cancels the rest.

        A number in `timeout` limits the wait for all results, as there; a text or `timedelta` the time of each job.
        Each job makes `chunksize` calls of a function.
        """
        if chunksize < 1:
            raise ValueError("chunksize must be at least 1")
        is_timed = isinstance(fields.get("timeout"), (int, float))
        deadline = time.monotonic() + fields.pop("timeout") if is_timed else None
        return _results(*self._batch(program, iterables, chunksize, fields), deadline)

    @overload
    def schedule(
        self,
        cron: str,
        program: Callable[[Unpack[Args]], T],
        /,
        *args: Unpack[Args],
        timezone: str | None = None,
        overlap: Literal["skip", "queue", "replace"] | None = None,
        catch_up: Literal["none", "last", "all"] | None = None,
        **fields: Unpack[JobFields],
    ) -> Schedule[T]: ...
    @overload
    def schedule(
        self,
        cron: str,
        program: Program,
        /,
        *args: Argument,
        timezone: str | None = None,
        overlap: Literal["skip", "queue", "replace"] | None = None,
        catch_up: Literal["none", "last", "all"] | None = None,
        **fields: Unpack[JobFields],
    ) -> Schedule[str]: ...
    def schedule(self, cron: str, program: object, /, *args: object, **fields: Any) -> Schedule[Any]:
        """Makes the schedule `name`, or replaces its definition. Its times are in this machine's zone by default."""
        name = fields.get("name")
        if not name:
            raise TypeError("a schedule needs a name: name=…")
        options = {option: fields.pop(option, None) for option in ("timezone", "overlap", "catch_up")}
        options["timezone"] = options["timezone"] or (None if "TZ=" in cron else local_zone())
        submission = self._submission(program, {"whole_output": False, **fields}, JOB_INLINE_BYTES)
        warner = submission.warner
        schedule = Schedule(self._nodes, name, lambda info: self._accept(info, submission, warner.for_another_job()))
        given = {option: value for option, value in options.items() if value is not None}
        answer = submission.send("PUT", schedule._path, {"cron": cron, "job": submission.job([args]), **given})
        warner.warn_of_answers(answer)
        return schedule

    def job(self, id: str | int) -> Job[Any]:
        """The job with this id or number (`42`, `"%42"`), whoever submitted it. Raises `NotFound` if there is none."""
        if isinstance(id, int) or id.startswith("%"):
            id = self._id_of(str(id).removeprefix("%"))
        path = f"/api/v1/jobs/{quote(id, safe='')}"
        info = self._nodes.json("GET", path)
        is_function = "\ndef _understudy_run(" in (self._nodes.json("GET", f"{path}/fields").get("payload") or "")
        module = "__main__" if is_function else None
        job: Job[Any] = Job(self._nodes, info["id"], module, self._trusts_results, Warner(self._silenced))
        job._end(info)
        self._waiter.add([] if job.done() else [job])
        return job

    def _id_of(self, number: str) -> str:
        found = self._nodes.json("GET", f"/api/v1/jobs?number={int(number)}")["items"]
        if not found:
            raise NotFound(f"no job has the number %{number}", "not-found", 404)
        return str(found[0]["id"])

    def status(self) -> dict[str, Any]:
        """Leader, nodes and the number of jobs by state."""
        return self._nodes.json("GET", "/api/v1/status")

    @property
    def _max_workers(self) -> int:
        """The slots for functions. Dask keeps so many calls open."""
        nodes = self._nodes.json("GET", "/api/v1/nodes")["items"]
        usable = [node for node in nodes if node["alive"] and not node["draining"] and "python" in node["classes"]]
        return max(1, sum(node["slots"] for node in usable))

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Takes no more jobs, and waits for those submitted here. `cancel_futures` cancels those that wait."""
        self._is_shut_down = True
        jobs = list(self._open_jobs)
        for job in sorted(jobs, key=lambda job: job.id, reverse=True) if cancel_futures else ():
            if not job.running():
                job.cancel()
        if wait:
            concurrent.futures.wait(jobs)
        self._nodes.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        # After Ctrl-C the program ends at once, and the jobs go on.
        self.shutdown(wait=kind is None or issubclass(kind, Exception))

    def __repr__(self) -> str:
        return f"Cluster({', '.join(map(repr, self._nodes.servers))})"

    def _submission(self, program: object, fields: Mapping[str, object], inline_bytes: int) -> _Submission:
        if self._is_shut_down:
            raise RuntimeError("cannot submit jobs after shutdown")
        fields, keywords = split_keywords(program, fields)
        return _Submission(self, program, keywords, converted(fields), inline_bytes)

    def _accept(self, info: Mapping[str, Any], submission: _Submission, warner: Warner) -> Job[Any]:
        warner.warn_of_answers(info)
        return self._follow([info["id"]], submission, warner)[0]

    def _follow(self, ids: Sequence[str], submission: _Submission, warner: Warner) -> list[Job[Any]]:
        jobs: list[Job[Any]] = [Job(self._nodes, id, submission.module, self._trusts_results, warner) for id in ids]
        self._open_jobs.update(jobs)
        for job in jobs:
            job._sent, job._classes = submission.sent, submission.classes
            job.add_done_callback(self._open_jobs.discard)
        self._waiter.add(jobs)
        return jobs


class _Submission:
    """What the jobs of one call share. Their files are sent once, when it is made."""

    def __init__(
        self,
        cluster: Cluster,
        program: object,
        keywords: Mapping[str, object],
        fields: dict[str, Any],
        inline_bytes: int,
    ) -> None:
        self._nodes = nodes = cluster._nodes
        self.warner = Warner(cluster._silenced)
        has_outputs = bool(fields.get("outputs"))
        self._program = Function(program, keywords, fields) if callable(program) else Script(program, fields)
        self.module = self._program.module if isinstance(self._program, Function) else None
        self.key: str | None = fields.pop("key", None)
        if self.key is not None and not (self.key and self.key.isascii() and self.key.isprintable()):
            raise ValueError("key must be printable ASCII, and not empty")
        sender = Sender(nodes, inline_bytes)
        if "files" in fields:
            fields.update(sender.files(fields["files"], has_outputs, self.warner))
        if "stdin" in fields:
            fields.update(sender.stdin(fields.pop("stdin")))
        self.shared = fields
        self.sent = sender.sent
        #: Whether a function travels as the live object, and not only as source text.
        self.is_live = isinstance(self._program, Function) and self._program.prepare(
            sender, inline_bytes, cluster._preload
        )
        self.classes = self._program.classes if isinstance(self._program, Function) else {}

    def in_either_form(self, submit: Callable[[], T]) -> T:
        """If the key belongs to another request, that may be the same function from the client 0.3.0."""
        try:
            return submit()
        except Invalid as refused:
            if refused.type != "key-reused" or not self.is_live:
                raise
            self.is_live = False
            try:
                return submit()
            except (TypeError, AttributeError, pickle.PicklingError):
                raise refused from None

    def send(self, method: str, path: str, body: dict[str, Any], key: str | None = None) -> dict[str, Any]:
        """Sends a job, batch or schedule: without modes and times to a node of 0.3.0, which refuses them by name."""
        try:
            return self._nodes.json(method, path, body, key=key)
        except Invalid as error:
            if "file_metadata" not in str(error):
                raise
        for job in body.get("jobs") or [body.get("job", body)]:
            job.pop("file_metadata", None)
        return self._nodes.json(method, path, body, key=key)

    def job(self, calls: Sequence[Sequence[object]], is_chunk: bool = False) -> dict[str, Any]:
        """Only a live function takes several calls."""
        sender = Sender(self._nodes, JOB_INLINE_BYTES)
        if isinstance(self._program, Script):
            return {**self.shared, **self._program.job(calls[0])}
        if not self.is_live:
            return {**self.shared, **self._program.source_job(calls[0], sender)}
        own = self._program.job(calls, is_chunk, sender)
        files = {**self.shared.get("files", {}), **own.pop("files")}
        return {**self.shared, **own, **({"files": files} if files else {})}


def _parts(jobs: Iterable[dict[str, Any]]) -> Iterator[list[dict[str, Any]]]:
    """Divides jobs into batches that the cluster takes."""
    part: list[dict[str, Any]] = []
    part_bytes = 0
    for job in jobs:
        job_bytes = len(encode(job)) + 1
        if part and (len(part) == BATCH_JOBS or part_bytes + job_bytes > BATCH_BYTES):
            yield part
            part, part_bytes = [], 0
        part.append(job)
        part_bytes += job_bytes
    if part:
        yield part


def _results(batch: Batch[Any], has_chunks: bool, deadline: float | None) -> Iterator[Any]:
    # Each job is dropped with its result once that is yielded.
    jobs = batch._jobs
    jobs.reverse()
    try:
        while jobs:
            results = jobs[-1].result(None if deadline is None else deadline - time.monotonic())
            jobs.pop()
            yield from results if has_chunks else [results]
    except KeyboardInterrupt:
        advice = "; ".join(f"understudy batch cancel {id}" for id in batch.ids)
        left = sum(not job.done() for job in jobs)
        logging.getLogger("understudy").warning("unfinished jobs continue: %d. To cancel them: %s", left, advice)
        raise
    except (Exception, GeneratorExit):
        with contextlib.suppress(UnderstudyError):
            batch.cancel()
        raise
