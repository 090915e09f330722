"""The result files of single calls of chunks. `_worker._chunk` says where they lie among those of the job."""

from __future__ import annotations

import contextlib
import functools
import json
import os
import stat
import tarfile
import tempfile
import zlib
from collections.abc import Generator, Sequence
from decimal import Decimal
from pathlib import Path, PurePosixPath
from typing import IO, Any, NamedTuple
from urllib.parse import quote

from . import _saving
from ._errors import NotFound, UnreadableResult
from ._files import sum_of
from ._job import Job
from ._receiving._reports import Report, recorded_output

#: Up to so many files are fetched one by one, and not with all files of their chunk.
SINGLE_FILES = 20


class Entry(NamedTuple):
    """A file, folder or link of a call."""

    path: str
    mode: int
    time_ns: int
    link_target: str
    #: The folder of the job that has it.
    place: str


class ChunkFiles:
    """Those of a chunk that has ended."""

    def __init__(self, chunk: Job[Any]) -> None:
        self.chunk = chunk

    @functools.cached_property
    def calls(self) -> list[list[list[Entry]]]:
        """For each call, the entries of each result. Empty without `outputs`, and for a chunk of the client 0.5.0."""
        report = Report(recorded_output(self.chunk.info())).data("files")
        listed = json.loads(zlib.decompress(report)) if report else []
        if isinstance(listed, str):
            listed = json.loads(zlib.decompress(self.chunk._read(f"/files/{quote(listed)}")))
        return [[[Entry(*entry) for entry in result] for result in call] for call in listed]

    def contents(self, entries: Sequence[Entry], folder: Path) -> Generator[IO[bytes], None, None]:
        """The content of each of these files, which is valid until the next one is taken."""
        names = [str(PurePosixPath(entry.place, entry.path)) for entry in entries]
        with tempfile.TemporaryFile(dir=folder) as archive:
            if len(names) > SINGLE_FILES and self._download_all(archive):
                with tarfile.open(fileobj=archive) as tar:
                    members = {str(PurePosixPath(member.name)): member for member in tar if member.isfile()}
                    for name in names:
                        content = tar.extractfile(members[name]) if name in members else None
                        if content is None:
                            raise UnreadableResult(f"job {self.chunk.id} has not kept {name}")
                        yield content
                return
        for name in names:
            with tempfile.TemporaryFile(dir=folder) as file:
                self.chunk._nodes.download(f"{self.chunk._path}/files/{quote(os.fsencode(name))}", file)
                yield file

    def _download_all(self, archive: IO[bytes]) -> bool:
        """Returns false if a large file is no longer kept. It may be that of another call."""
        try:
            self.chunk._nodes.download(f"{self.chunk._path}/files.tar", archive)
        except NotFound:
            return False
        return True


def save(wanted: dict[ChunkFiles, list[int]], folder: Path) -> list[Path]:
    """Writes the files of these calls of each chunk: to a folder for each call if two results of a name differ."""
    folder.mkdir(parents=True, exist_ok=True)
    results: dict[str, list[object]] = {}
    is_by_call = False
    with tempfile.TemporaryFile(dir=folder) as archive:
        with tarfile.open(fileobj=archive, mode="w") as tar:
            for files, indexes in wanted.items():
                for own in _pack(files, indexes, tar, folder):
                    is_by_call |= any(results.setdefault(name, content) != content for name, content in own.items())
        archive.seek(0)
        with tarfile.open(fileobj=archive) as tar:
            entries: dict[str, tarfile.TarInfo] = {}
            for entry in tar.getmembers():
                if not is_by_call:
                    entry.name = entry.name.partition("/")[2]
                entries.setdefault(entry.name, entry)
            chunk = next(iter(wanted)).chunk
            return _saving.unpack(tar, entries.values(), folder, chunk._sent, chunk._warner)


def _pack(files: ChunkFiles, indexes: list[int], tar: tarfile.TarFile, folder: Path) -> list[dict[str, list[object]]]:
    """Adds the entries of each call below its number. Returns for each what its results have, by their names."""
    entries = [entry for index in indexes for result in files.calls[index] for entry in result]
    contents = files.contents([entry for entry in entries if stat.S_ISREG(entry.mode)], folder)
    described = []
    with contextlib.closing(contents):
        for index in indexes:
            own: dict[str, list[object]] = {}
            for result in files.calls[index]:
                for entry in result:
                    content = next(contents) if stat.S_ISREG(entry.mode) else None
                    digest = _add(tar, f"{files.chunk._items[index] + 1:04}/{entry.path}", entry, content)
                    # A node keeps all single links of a job as one result.
                    name = "." if result[0].link_target else result[0].path
                    own.setdefault(name, []).append((entry.path, entry.link_target, digest))
            described.append(own)
    return described


def _add(tar: tarfile.TarFile, name: str, entry: Entry, content: IO[bytes] | None) -> str:
    """Returns the checksum of a file."""
    member = tarfile.TarInfo(name)
    member.mode = stat.S_IMODE(entry.mode)
    member.pax_headers = {"mtime": f"{Decimal(f'{entry.time_ns}e-9'):f}"}
    if content is None:
        member.type = tarfile.SYMTYPE if entry.link_target else tarfile.DIRTYPE
        member.linkname = entry.link_target
        tar.addfile(member)
        return ""
    digest = sum_of(content)
    member.size = content.seek(0, os.SEEK_END)
    content.seek(0)
    tar.addfile(member, content)
    return digest
