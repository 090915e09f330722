"""One call of `submit`, `map`, `batch` or `schedule`: turns a program and its arguments into jobs, and sends them."""

from __future__ import annotations

import hashlib
import pickle
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, TypeVar

from . import _caller, _older_nodes, _packages
from ._capture import Capture, is_stable, originals
from ._earlier_top import has_top, with_earlier_top
from ._errors import Invalid, Refused
from ._exclude import Exclusions
from ._feedback import Feedback, Group
from ._files import Sender
from ._function import Chunks, Function
from ._http import encode
from ._programs import Script
from ._requirements import REQUIREMENTS_BYTES, Packages
from ._runner_call import REUSE_VARIABLE
from ._runner_caller import CALLER_VARIABLE

if TYPE_CHECKING:
    from ._cluster import Cluster

T = TypeVar("T")

#: The limits of one batch of the cluster, with room for its name.
BATCH_JOBS = 10_000
BATCH_BYTES = (8 << 20) - (64 << 10)
#: For the packages of a batch as JSON. With their real size, an installation could change how a batch is divided.
PACKAGES_ROOM_BYTES = REQUIREMENTS_BYTES * 5 // 4
#: The limit of the patterns that a job keeps.
EXCLUDE_BYTES = 16 << 10
#: Files up to this size are part of their job. Those of a batch would be repeated in each job.
JOB_INLINE_BYTES = 256 << 10
BATCH_INLINE_BYTES = 1 << 10
#: The SHA-256 of the runner in the jobs of the client 0.4.0.
OLD_RUNNER_SUM = "0c42b4d75a0a5d4dafae4ecdde4ea030e22c4e45b496a6e441823f616fbb9919"


class Submission:
    """What the jobs of one call share. Their files are sent once, when it is made."""

    def __init__(
        self,
        cluster: Cluster,
        program: object,
        keywords: Mapping[str, object],
        fields: dict[str, Any],
        inline_bytes: int,
        group: Group,
    ) -> None:
        self._nodes, self._generators, self.reuse_id = cluster._nodes, cluster._generators, cluster._reuse_id
        packages: Packages | None = fields.pop("packages", None)
        self.packages = packages.for_program(program) if packages else None
        self.warner = group.warner_for_submission()
        self.feedback = Feedback(group, program, self.packages is not None)
        self.feedback.has_same_packages = bool(packages and packages.installed)
        outputs = fields.get("outputs", [])
        given = dict(fields)
        runs_top = cluster._runs_module_top
        self._program = Function(program, keywords, fields, runs_top) if callable(program) else Script(program, fields)
        self.module = self._program.module if isinstance(self._program, Function) else None
        self.key: str | None = fields.pop("key", None)
        if self.key is not None and not (self.key and self.key.isascii() and self.key.isprintable()):
            raise ValueError("key must be printable ASCII, and not empty")
        self._sender = sender = Sender(self._nodes, inline_bytes, cluster._remembered)
        self._exclude: list[str] = []
        if "exclude" in fields and "files" not in fields:
            raise TypeError("exclude leaves parts out of the folders in files, and there is no files=")
        if "files" in fields:
            exclude = fields.pop("exclude", ())
            patterns = [exclude] if isinstance(exclude, str) else [str(pattern) for pattern in exclude]
            fields.update(sender.files(fields["files"], Exclusions(patterns), outputs, self.warner))
            # The command line ignores only blanks and carriage returns at the end of a pattern.
            self._exclude = [pattern.rstrip("\n") for pattern in patterns]
        if "stdin" in fields:
            fields.update(sender.stdin(fields.pop("stdin")))
        self.shared = fields
        self.sent = sender.sent
        preparation = (sender, inline_bytes, cluster._preload, self.warner, bool(self.reuse_id))
        self._this_form = self._program
        #: The function as the client 0.5.0 sent it. It is made first, because generators and pickling change objects.
        self._last_form: Function | None = None
        if self.key and callable(program) and not self.packages:
            self._last_form = Function(program, keywords, given, runs_top=False)
            self._last_form.is_last_form = True
            self._last_form.prepare(*preparation)
        #: Whether a function travels as the live object, and not only as source text.
        self.is_live = isinstance(self._program, Function) and self._program.prepare(*preparation)
        self._logging = _caller.logging_line() if self.is_live else ""
        self._capture: Capture | None = None

    @property
    def classes(self) -> dict[str, type]:
        """Those that were sent as they are now."""
        return self._program.classes if isinstance(self._program, Function) else {}

    def calls(self, iterables: Sequence[Iterable[Any]]) -> Iterator[tuple[Any, ...]]:
        """The arguments of each call for `job`, which sends them as they were yielded."""
        if isinstance(self._program, Script) or all(map(is_stable, iterables)):
            return zip(*iterables, strict=False)
        self._capture = self._program.capture() if self.is_live else Capture((), lambda: False)
        return self._capture.calls(iterables)

    def chunk_size(self, wanted: int) -> int:
        """How many calls a job makes."""
        is_possible = self.is_live and isinstance(self._program, Function) and self._program.allows_chunks
        return wanted if is_possible else 1

    def in_this_or_last_form(self, submit: Callable[[], T]) -> T:
        """If the key belongs to another request, that may have the same calls from the client 0.5.0."""
        # With `buffersize`, that client may have submitted only the first jobs.
        self._program = self._this_form
        try:
            return submit()
        except Invalid as refused:
            if refused.type != "key-reused" or not self.is_live or not self._last_form:
                raise
            self._program = self._last_form
        # Its bytes would divide a large batch in other places.
        self.shared.get("client_env", {}).pop(_packages.VARIABLE, None)
        return submit()

    def in_either_form(self, submit: Callable[[], T]) -> T:
        """If the key belongs to another request, that may be the same function from an older client."""
        try:
            return self.in_this_or_last_form(submit)
        except Invalid as refused:
            if refused.type != "key-reused" or not self.is_live or not self._last_form:
                raise
            assert isinstance(self._program, Function)
            self._program.old_runner = self._old_runner_in(refused._about)
            self.is_live = bool(self._program.old_runner)
            try:
                return submit()
            except (TypeError, AttributeError, pickle.PicklingError):
                raise refused from None

    def _old_runner_in(self, id: str) -> str:
        """The runner of the client 0.4.0, if this job or batch has it."""
        payload = self._fields_of(id).get("payload")
        found = re.search(r"^def _understudy_run\(.*\n(?=\n\n_understudy_run\()", payload or "", re.M | re.S)
        return found[0] if found and hashlib.sha256(found[0].encode()).hexdigest() == OLD_RUNNER_SUM else ""

    def _fields_of(self, id: str) -> dict[str, Any]:
        """Those of a job, or of one job of a batch. Empty if it is forgotten."""
        try:
            jobs = self._nodes.json("GET", f"/api/v1/jobs?batch={id}&limit=1")["items"]
        except Refused:
            jobs = []
        try:
            return self._nodes.json("GET", f"/api/v1/jobs/{jobs[0]['id'] if jobs else id}/fields")
        except Refused:
            return {}

    def send(self, method: str, path: str, body: dict[str, Any], key: str | None = None) -> dict[str, Any]:
        """Sends a job, batch or schedule."""
        if not self.packages:
            return self._send(method, path, body, key)
        try:
            return self._send(method, path, self.packages.added_to(body), key)
        except Invalid as refused:
            if _older_nodes.refuses_packages(refused):
                said = "packages works only after all nodes are updated to version 0.6.0"
                raise Invalid(said, refused.type, refused.status) from None
            if refused.type != "key-reused" or not self.packages.installed:
                raise
            earlier = (self._fields_of(refused._about).get("packages") or {}).get("requirements", [])
            if gone := self.packages.lacking(earlier):
                refused.args = (f"{refused}; that has {gone}, which is no longer installed here",)
                raise
        # A restarted script gets its jobs back although further packages have been installed here since.
        return self._send(method, path, self.packages.without_newer(earlier).added_to(body), key)

    def _send(self, method: str, path: str, body: dict[str, Any], key: str | None) -> dict[str, Any]:
        """A restarted script gets its jobs back although other parts of the function's module have been edited."""
        try:
            return self._request(method, path, body, key)
        except Invalid as refused:
            jobs = body.get("jobs") or [body]
            if refused.type != "key-reused" or not any(map(has_top, jobs)):
                raise
            as_earlier = with_earlier_top(jobs, self._fields_of(refused._about))
            if as_earlier == jobs:
                raise
        return self._request(method, path, {**body, "jobs": as_earlier} if "jobs" in body else as_earlier[0], key)

    def _request(self, method: str, path: str, body: dict[str, Any], key: str | None) -> dict[str, Any]:
        """Leaves out the optional fields that an older node refuses by name."""
        jobs = body.get("jobs") or [body.get("job", body)]
        self._add_exclude(jobs, body)
        while True:
            try:
                return self._nodes.json(method, path, body, key=key)
            except Invalid as error:
                if _older_nodes.lacks_file(error) and self._sender.store_again():
                    continue
                refused = _older_nodes.refused_fields(error)
                if not any(name in job for job in jobs for name in refused):
                    raise
            for job in jobs:
                for name in refused:
                    job.pop(name, None)

    def _add_exclude(self, jobs: list[dict[str, Any]], body: dict[str, Any]) -> None:
        """Comes last, so that the patterns do not change how jobs are divided into batches, which have a key each."""
        if not self._exclude:
            return
        pattern_bytes = sum(len(pattern.encode(errors="replace")) + 1 for pattern in self._exclude)
        body_bytes = len(encode(body)) + len(jobs) * len(encode({"exclude": self._exclude}))
        if pattern_bytes > EXCLUDE_BYTES or body_bytes > BATCH_BYTES:
            text = "there is no room to store the patterns of exclude; repeat them with retry --input"
            self.warner.warn_once("exclude-not-stored", text)
            return
        for job in jobs:
            job["exclude"] = self._exclude

    def job(self, calls: Sequence[Sequence[object]], chunks: Chunks) -> dict[str, Any]:
        """Only a live function takes several calls."""
        sender = Sender(self._nodes, JOB_INLINE_BYTES)
        if isinstance(self._program, Script):
            return {**self.shared, **self._program.job(calls[0])}
        if self._capture:
            calls = originals(calls) if self._program.is_last_form else self._capture.values(calls)
        if not self.is_live:
            return {**self.shared, **self._program.source_job(calls[0], sender)}
        own = self._program.job(calls, chunks, sender)
        if not self._program.old_runner and not self._program.is_last_form:
            self._generators.add_job(self._program.generators, self.warner)
        if variables := self._client_env(self._program):
            own["client_env"] = variables
        files = {**self.shared.get("files", {}), **own.pop("files")}
        return {**self.shared, **own, **({"files": files} if files else {})}

    def _client_env(self, function: Function) -> dict[str, str]:
        variables: dict[str, str] = dict(self.shared.get("client_env", {}))
        if self.reuse_id:
            variables[REUSE_VARIABLE] = f"{self.reuse_id} {function.modules_sum}"
        if not function.is_last_form and _caller.has_room(variables):
            variables[CALLER_VARIABLE] = f"{_caller.versions.line(function.named_packages)}\n{self._logging}"
        return variables


def in_batches(
    jobs: Iterable[dict[str, Any]], has_key: bool, has_packages: bool = False
) -> Iterator[list[dict[str, Any]]]:
    """Divides jobs into batches that the cluster takes."""
    most_bytes = BATCH_BYTES - PACKAGES_ROOM_BYTES if has_packages else BATCH_BYTES
    part: list[dict[str, Any]] = []
    part_bytes = 0
    for job in jobs:
        job_bytes = len(encode(job)) + 1
        if has_key and (said := job.get("client_env", {}).get(CALLER_VARIABLE)):
            # Each batch has a key, so a restarted script must divide them alike, whatever its packages are then.
            job_bytes += _caller.CALLER_BYTES - len(encode(said))
        if part and (len(part) == BATCH_JOBS or part_bytes + job_bytes > most_bytes):
            yield part
            part, part_bytes = [], 0
        part.append(job)
        part_bytes += job_bytes
    if part:
        yield part
