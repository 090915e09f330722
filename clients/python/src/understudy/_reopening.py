"""Finds the jobs of a batch that another program has submitted."""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import itertools
import re
from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Any
from urllib.parse import quote, urlencode

from ._errors import NotFound, UnreadableResult
from ._http import Nodes, encode
from ._sending._encoder import CHUNK_LINE
from ._sending._replay import Encoding, call_in_stdin, read_envelope
from ._submission import BATCH_BYTES, BATCH_JOBS, PART_VARIABLE
from ._worker._caller import CALLER_VARIABLE

#: As on the command line, a name is searched among so many batches.
SEARCHED_BATCHES = 10_000
QUERY_IDS = 100
ID_DIGITS = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
#: Batches that are further apart are not suspected of being one submission.
PARTS_APART_S = 600
BY_IDS = "find_batch([ID, …]) reads exactly the batches that you list"


def is_function(fields: dict[str, Any]) -> bool:
    return "\ndef _understudy_run(" in (fields.get("payload") or "")


@dataclasses.dataclass
class StoredBatch:
    """One batch of the cluster."""

    nodes: Nodes
    info: dict[str, Any]

    @property
    def id(self) -> str:
        return str(self.info["id"])

    @property
    def first_job(self) -> str:
        """Its id follows that of the batch."""
        head = self.id.rstrip("Z")
        return (head[:-1] + ID_DIGITS[ID_DIGITS.index(head[-1]) + 1]).ljust(len(self.id), "0")

    @functools.cached_property
    def fields(self) -> dict[str, Any]:
        return self.nodes.json("GET", f"/api/v1/jobs/{self.first_job}/fields")

    def variable(self, name: str) -> str:
        return str((self.fields.get("client_env") or {}).get(name, ""))

    def job_ids(self) -> list[str]:
        """The newest run of each job, in the order of submission, without the final job."""
        ids = []
        final = (self.info.get("final") or {}).get("id")
        for item in _listed(self.nodes, f"/api/v1/batches/{self.id}/items?output=none&limit={BATCH_JOBS}"):
            if item["in_chunk"] or self.info.get("steps"):
                advice = f"read it with: understudy output --batch {self.id}"
                raise UnreadableResult(f"batch {self.id} is a pipeline or has chunks of commands; {advice}")
            if item["job"]["id"] != final:
                ids.append(item["job"]["id"])
        if len(ids) != self.info["total"]:
            raise UnreadableResult(f"the node has {len(ids)} of the {self.info['total']} jobs of batch {self.id}")
        return ids

    def is_chunked(self) -> bool:
        if not is_function(self.fields):
            return False
        envelope = read_envelope(self.nodes, self.first_job, is_live=True)
        if not envelope or envelope.encoding not in (Encoding.V0_4, Encoding.V0_5):
            return CHUNK_LINE in self.fields["payload"].splitlines()
        call = call_in_stdin(self.nodes, self.fields)
        if not call:
            raise UnreadableResult(f"the input of batch {self.id} cannot be read, and only that tells if it has chunks")
        return bool(call["is_chunk"])

    def chunk_sizes(self) -> list[int]:
        """Empty for the batch of another person, or of a client before 0.7.0."""
        found = re.search(r"\n(\d+) (\d+)\Z", self.variable(CALLER_VARIABLE))
        return [int(found[1])] * (self.info["total"] - 1) + [int(found[2])] if found else []


def find(nodes: Nodes, wanted: str | Sequence[str]) -> list[StoredBatch]:
    """All batches of one submission, in its order."""
    if not wanted:
        raise ValueError("find_batch needs the name or the id of a batch")
    if not isinstance(wanted, str):
        return [_with_id(nodes, id) for id in wanted]
    if re.fullmatch(f"[0-7][{ID_DIGITS}]{{25}}", wanted.upper()):
        batch = _with_id(nodes, wanted.upper())
        namesakes = _with_name(nodes, batch.info["name"])
    else:
        namesakes = _with_name(nodes, wanted)
        if not namesakes:
            raise NotFound(f"no batch has the name {wanted}", "not-found", 404)
        batch = _newest_own(nodes, namesakes) or namesakes[0]
    if batch.variable(PART_VARIABLE):
        return _parts(batch, namesakes)
    if "\n_understudy_encoding = " not in (batch.fields.get("payload") or ""):
        _check_undivided(batch, namesakes)
    return [batch]


def _listed(nodes: Nodes, path: str) -> Iterator[dict[str, Any]]:
    page = nodes.json("GET", path)
    yield from page["items"]
    while page["next"]:
        page = nodes.json("GET", f"{path}&after={quote(page['next'])}")
        yield from page["items"]


def _with_id(nodes: Nodes, id: str) -> StoredBatch:
    return StoredBatch(nodes, nodes.json("GET", f"/api/v1/batches/{quote(id, safe='')}"))


def _with_name(nodes: Nodes, name: str) -> list[StoredBatch]:
    """The newest is first."""
    newest = itertools.islice(_listed(nodes, "/api/v1/batches?limit=500"), SEARCHED_BATCHES)
    return [StoredBatch(nodes, info) for info in newest if info["name"] == name]


def _newest_own(nodes: Nodes, batches: list[StoredBatch]) -> StoredBatch | None:
    me = nodes.json("GET", "/api/v1/self").get("name")
    for start in range(0, len(batches), QUERY_IDS) if me else ():
        by_job = {batch.first_job: batch for batch in batches[start : start + QUERY_IDS]}
        for job in _listed(nodes, "/api/v1/jobs?" + urlencode({"id": ",".join(by_job), "submitter": me})):
            return by_job[job["id"]]
    return None


def _parts(batch: StoredBatch, namesakes: list[StoredBatch]) -> list[StoredBatch]:
    total, _, first_id = batch.variable(PART_VARIABLE).partition(" ")
    if not total.isdigit():
        raise UnreadableResult(f"batch {batch.id} is only a part of another person's submission; {BY_IDS}")
    first = _with_id(batch.nodes, first_id) if first_id else batch
    parts, jobs = [first], first.info["total"]
    for later in reversed(list(itertools.takewhile(lambda one: one.id != first.id, namesakes))):
        with contextlib.suppress(NotFound):
            if jobs < int(total) and later.variable(PART_VARIABLE) == f"{total} {first.id}":
                parts.append(later)
                jobs += later.info["total"]
    if jobs != int(total):
        ids = ", ".join(part.id for part in parts)
        raise UnreadableResult(f"the cluster has {jobs} of the {total} jobs of this submission, in {ids}; {BY_IDS}")
    return parts


def _check_undivided(batch: StoredBatch, namesakes: list[StoredBatch]) -> None:
    """Clients before 0.7.0 do not mark parts. The sign of those is a large batch shortly before another of its name."""
    for later, earlier in itertools.pairwise(namesakes):
        if batch.id not in (later.id, earlier.id):
            continue
        began, ended = (datetime.fromisoformat(one.info["submitted_at"].removesuffix("Z")) for one in (earlier, later))
        if (ended - began).total_seconds() > PARTS_APART_S or earlier.variable(PART_VARIABLE):
            continue
        jobs = earlier.info["total"]
        if jobs == BATCH_JOBS or jobs * len(encode(earlier.fields)) > BATCH_BYTES // 2:
            raise UnreadableResult(f"the batches {earlier.id} and {later.id} may be parts of one submission; {BY_IDS}")
