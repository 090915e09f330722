"""One call of `submit`, `map`, `batch` or `schedule`: turns a program and its arguments into jobs, and sends them."""

from __future__ import annotations

import dataclasses
import itertools
import pickle
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from . import _older_nodes, _packages
from ._errors import Invalid
from ._exclude import Exclusions
from ._files import Sender
from ._http import encode
from ._programs import Script
from ._receiving._feedback import Feedback, Group
from ._requirements import REQUIREMENTS_BYTES, Packages
from ._sending import _caller
from ._sending._capture import Capture, is_stable, originals
from ._sending._encoder import Chunks, Encoder
from ._sending._function import Function
from ._sending._modules import OwnModules
from ._sending._replay import Encoding, Envelope, read_envelope
from ._worker._caller import CALLER_VARIABLE
from ._worker._messages import REUSE_VARIABLE

if TYPE_CHECKING:
    from ._cluster import Cluster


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
#: In `client_env` of the first job of each batch, if a submission has several: the number of all its jobs, and after
#: the first batch the id of that.
PART_VARIABLE = "_UNDERSTUDY_PART"


@dataclasses.dataclass
class Encoded:
    """Some calls as jobs."""

    envelope: Envelope
    jobs: list[dict[str, Any]]
    #: For each job, the places of its calls.
    items: list[range]
    #: Whether the result of each job is a list of results.
    is_chunked: bool


@dataclasses.dataclass
class Accepted:
    """A job or a batch that the cluster has."""

    answer: dict[str, Any]
    items: list[range]
    is_chunked: bool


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
        self._program = Function(program, keywords, fields) if callable(program) else Script(program, fields)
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
        if "workdir" not in fields and group.library != "dask":
            self.feedback.inputs = list(fields.get("files", ()))
        if "stdin" in fields:
            fields.update(sender.stdin(fields.pop("stdin")))
        self.shared = fields
        self.sent = sender.sent
        self._preload, self._modules = cluster._preload, OwnModules(self.warner)
        #: The function as clients before 0.6.0 sent it. It comes first, because generators and pickling change objects.
        self._old_function: Function | None = None
        if self.key and callable(program) and not self.packages:
            self._old_function = Function(program, keywords, given)
            self._old_function.prepare(sender, inline_bytes, runs_top=False, is_before_0_6=True)
        if isinstance(self._program, Function):
            self._program.prepare(sender, inline_bytes, cluster._runs_module_top)
        self.is_live = isinstance(self._program, Function) and self._program.is_live
        #: The encoder of new jobs, and that of the last earlier job.
        self._encoders = [(Envelope(), self._new_encoder(Envelope()))]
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
        self._capture = self._program.capture()
        return self._capture.calls(iterables)

    def chunk_size(self, wanted: int, envelope: Envelope) -> int:
        """How many calls a job makes."""
        encoder = self._encoder(envelope)
        return wanted if isinstance(encoder, Encoder) and encoder.allows_chunks else 1

    def _encoder(self, envelope: Envelope) -> Encoder | Script:
        for known, encoder in self._encoders:
            if known == envelope:
                return encoder
        encoder = self._new_encoder(envelope)
        self._encoders[1:] = [(envelope, encoder)]
        return encoder

    def _new_encoder(self, envelope: Envelope) -> Encoder | Script:
        if isinstance(self._program, Script):
            return self._program
        function = self._program
        if self._old_function and envelope.encoding < Encoding.V0_6:
            function = self._old_function
        return Encoder(function, envelope, self._modules, self._preload, bool(self.reuse_id))

    def encode(self, calls: Iterable[tuple[Any, ...]], chunks: Chunks, envelope: Envelope) -> Encoded:
        encoder = self._encoder(envelope)
        chunks = dataclasses.replace(chunks, size=self.chunk_size(chunks.size, envelope))
        encoded = Encoded(envelope, [], [], chunks.size > 1)
        for chunk, items in in_chunks(calls, chunks.size):
            encoded.jobs.append(self._job(encoder, chunk, chunks, envelope))
            encoded.items.append(items)
        return encoded

    def send_job(self, calls: Sequence[tuple[Any, ...]], chunks: Chunks, key: str | None) -> Accepted:
        """Submits as many of the first calls as one job makes."""

        def send(envelope: Envelope) -> Accepted:
            encoded = self.encode(calls[: self.chunk_size(chunks.size, envelope)], chunks, envelope)
            (job,) = envelope.with_preloaded(encoded.jobs)
            return Accepted(self.send("POST", "/api/v1/jobs", job, envelope, key), encoded.items, encoded.is_chunked)

        return self._with_replay(send, Envelope())

    def send_batches(
        self, calls: Iterable[tuple[Any, ...]], chunks: Chunks, common: Mapping[str, object]
    ) -> Iterator[Accepted]:
        """Each batch has a key of its own, so each may be new or of any earlier run. A key needs a list of calls."""
        # All jobs are made first, so that a wrong argument leaves nothing submitted.
        new = earlier = self.encode(calls, chunks, Envelope())
        sent_batches = sent_jobs = 0
        first_id = ""

        def send(envelope: Envelope) -> Accepted:
            nonlocal earlier
            if envelope not in (new.envelope, earlier.envelope):
                earlier = self.encode(calls, chunks, envelope)
            encoded = new if envelope == new.envelope else earlier
            left = envelope.with_preloaded(encoded.jobs[sent_jobs:])
            jobs = next(in_batches(left, bool(self.key), bool(self.packages)), [])
            key = self.key and f"{self.key}/{sent_batches}"
            # `send` changes the jobs, which must not move the end of a later batch.
            jobs = list(map(dict, jobs))
            items = encoded.items[sent_jobs : sent_jobs + len(jobs)]
            if jobs:
                _note_layout(jobs[0], encoded, items, first_id)
            answer = self.send("POST", "/api/v1/jobs/batch", {**common, "jobs": jobs}, envelope, key)
            return Accepted(answer, items, encoded.is_chunked)

        while sent_jobs < len(new.jobs):
            accepted = self._with_replay(send, new.envelope)
            if earlier.envelope.encoding < Encoding.V0_6 and chunks.size > 1:
                # Those chunks have other sizes and results, so the rest must be like them.
                new = earlier
            first_id = first_id or accepted.answer["batch"]
            sent_batches += 1
            sent_jobs += len(accepted.items)
            yield accepted

    def _with_replay(self, send: Callable[[Envelope], Accepted], envelope: Envelope) -> Accepted:
        """If the key belongs to another request, that may have the same calls in another envelope."""
        try:
            return send(envelope)
        except Invalid as error:
            if error.type != "key-reused":
                raise
            refused = error
        # The refusal of a batch names its first job.
        earlier = read_envelope(self._nodes, refused._about, self.is_live)
        if earlier is None or earlier == envelope:
            raise refused
        try:
            return send(earlier)
        except Invalid as error:
            if _older_nodes.lacks_file(error):
                refused.args = (f"{refused}; its files have expired, so it is compared after all nodes are updated",)
            elif error.type != "key-reused":
                raise
        except (TypeError, AttributeError, pickle.PicklingError):
            # That encoding cannot express these calls.
            pass
        if self.packages and self.packages.installed and (gone := self.packages.lacking(earlier.requirements or [])):
            refused.args = (f"{refused}; that has {gone}, which is no longer installed here",)
        raise refused

    def send(
        self, method: str, path: str, body: dict[str, Any], envelope: Envelope, key: str | None = None
    ) -> dict[str, Any]:
        """Sends a job, batch or schedule."""
        packages = self.packages
        if not packages:
            return self._request(method, path, body, key)
        if envelope.requirements is not None:
            packages = packages.without_newer(envelope.requirements)
        try:
            return self._request(method, path, packages.added_to(body), key)
        except Invalid as refused:
            if not _older_nodes.refuses_packages(refused):
                raise
            said = "packages works only after all nodes are updated to version 0.6.0"
            raise Invalid(said, refused.type, refused.status) from None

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

    def _job(
        self, encoder: Encoder | Script, calls: Sequence[Sequence[object]], chunks: Chunks, envelope: Envelope
    ) -> dict[str, Any]:
        if isinstance(encoder, Script):
            return {**self.shared, **encoder.job(calls[0])}
        if self._capture:
            calls = originals(calls) if envelope.encoding < Encoding.V0_6 else self._capture.values(calls)
        own = encoder.job(calls, chunks, Sender(self._nodes, JOB_INLINE_BYTES))
        if envelope == Envelope():
            self._generators.add_job(encoder.generators, self.warner)
        if variables := self._client_env(encoder, envelope):
            own["client_env"] = variables
        files = {**self.shared.get("files", {}), **own.pop("files", {})}
        return {**self.shared, **own, **({"files": files} if files else {})}

    def _client_env(self, encoder: Encoder, envelope: Envelope) -> dict[str, str]:
        """It does not count for a key, but its bytes decide where a large batch is divided."""
        variables: dict[str, str] = dict(self.shared.get("client_env", {}))
        if envelope.encoding < Encoding.V0_6:
            variables.pop(_packages.VARIABLE, None)
        if self.reuse_id and encoder.encoding != Encoding.V0_3:
            variables[REUSE_VARIABLE] = f"{self.reuse_id} {encoder.modules_sum}"
        if encoder.encoding >= Encoding.V0_6 and _caller.has_room(variables):
            variables[CALLER_VARIABLE] = f"{_caller.versions.line(encoder.named_packages)}\n{self._logging}"
        return variables


def _note_layout(job: dict[str, Any], encoded: Encoded, items: list[range], first_id: str) -> None:
    """Gives the first job of a batch what `Cluster.find_batch` needs. That counts for neither key nor cache."""
    variables = dict(job.get("client_env", {}))
    if len(items) < len(encoded.items):
        variables[PART_VARIABLE] = f"{len(encoded.items)} {first_id}".strip()
    # Any other variable would need a further fork server. The runners of earlier clients expect two lines.
    if encoded.is_chunked and CALLER_VARIABLE in variables and encoded.envelope == Envelope():
        variables[CALLER_VARIABLE] += f"\n{len(items[0])} {len(items[-1])}"
    if variables:
        job["client_env"] = variables


def in_chunks(calls: Iterable[tuple[Any, ...]], size: int) -> Iterator[tuple[list[tuple[Any, ...]], range]]:
    """The calls of each job, with their places."""
    left, first = iter(calls), 0
    while chunk := list(itertools.islice(left, size)):
        yield chunk, range(first, first + len(chunk))
        first += len(chunk)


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
