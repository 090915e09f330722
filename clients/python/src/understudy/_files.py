"""Files and folders on their way to jobs."""

from __future__ import annotations

import base64
import hashlib
import io
import os
import stat
import tarfile
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from decimal import Decimal
from pathlib import Path, PurePath
from typing import IO, Any

from ._exclude import Exclusions, Listing
from ._folders import warn_of_contents
from ._http import CHUNK_BYTES, Answer, Nodes
from ._warnings import Warner

#: Files of a job that may be part of its submission.
INLINE_FILES = 64

#: Content and mode of the inputs as they were sent, by their places on this machine.
Sent = dict[Path, tuple[str, int]]
#: Stands for what `exclude` has kept back from a folder that returns as a result.
EXCLUDED = ("excluded", 0)
#: So many small contents are not looked for again, such as the code that all functions need.
REMEMBERED_CONTENTS = 64


class Sender:
    """Makes the fields for the files of one job. Up to `inline_bytes` are part of it; others are stored."""

    def __init__(self, nodes: Nodes, inline_bytes: int, remembered: dict[bytes, str] | None = None) -> None:
        """`remembered` has the sums of small contents that earlier submissions have stored."""
        self._nodes = nodes
        self._left_bytes = inline_bytes
        self._left_files = INLINE_FILES
        self._stored: set[str] = set()
        self._remembered = {} if remembered is None else remembered
        self._assumed: set[bytes] = set()
        self.sent: Sent = {}

    def files(self, given: Any, exclusions: Exclusions, outputs: Sequence[str], warner: Warner) -> dict[str, Any]:
        sources = given if isinstance(given, Mapping) else self._named(given)
        paths = {name: Path(source).expanduser() for name, source in sources.items() if not isinstance(source, bytes)}
        listings = {name: exclusions.listing(path, name) for name, path in paths.items() if path.is_dir()}
        # First, so that nothing is sent if a filter turns the warning into an exception.
        warn_of_contents({paths[name]: listing.entries for name, listing in listings.items()}, warner)
        files, metadata = {}, {}
        for name, source in sources.items():
            path, listing = paths.get(name), listings.get(name, Listing([], []))
            if path and (path.is_dir() or path.is_file()):
                metadata[name] = self._describe(path, listing.entries)
                if outputs:
                    self._note_sent(name, path, listing, outputs)
            files[name] = self._folder(paths[name], listing.entries) if name in listings else self._file(source)
        return {"files": files, "file_metadata": metadata} if metadata else {"files": files}

    def _describe(self, path: Path, entries: list[Path]) -> dict[str, str]:
        """Modes and times. They travel beside the content, so that they count neither for `key` nor for `cache`."""
        listed = ("{mode} {mtime} {path}\0".format(**_metadata(one), path=one.relative_to(path)) for one in entries)
        below = {"entries": self.store(io.BytesIO(os.fsencode("".join(listed))))} if entries else {}
        return {**_metadata(path.resolve()), **below}

    def _note_sent(self, name: str, path: Path, listing: Listing, outputs: Sequence[str]) -> None:
        real = path.resolve()
        for one in [real, *(real / entry.relative_to(path) for entry in listing.entries)]:
            self.sent[one] = (content_id(one), one.lstat().st_mode & 0o777)
        for below in (entry.relative_to(path) for entry in listing.excluded):
            # What an output names itself is meant to be replaced.
            if not any(Path(output).is_relative_to(name / below) for output in outputs):
                self.sent[real / below] = EXCLUDED

    def _named(self, given: Any) -> dict[str, Path]:
        paths: dict[str, Path] = {}
        for path in map(Path, [given] if isinstance(given, (str, os.PathLike)) else given):
            path = path.expanduser()
            name = Path(os.path.normpath(path.absolute())).name if leaves(path) else path.as_posix()
            if paths.setdefault(name, path) != path:
                raise ValueError(f"{paths[name]} and {path} would both be {name}: name them with files={{NAME: PATH}}")
        return paths

    def stdin(self, given: str | bytes | os.PathLike[str]) -> dict[str, Any]:
        with _opened(given.encode() if isinstance(given, str) else given) as content:
            inline = self._inline(content)
            return {"stdin": {"file": self.store(content)}} if inline is None else {"stdin_base64": inline}

    def _folder(self, folder: Path, entries: list[Path]) -> dict[str, Any]:
        with tempfile.TemporaryFile() as archive:
            _pack(folder, entries, archive)
            return {"archive": self.store(archive)}

    def _file(self, source: str | bytes | os.PathLike[str]) -> dict[str, Any]:
        with _opened(source) as content:
            is_program = not isinstance(source, bytes) and bool(os.fstat(content.fileno()).st_mode & 0o100)
            inline = self._inline(content)
            return {
                **({"file": self.store(content)} if inline is None else {"base64": inline}),
                "executable": is_program,
            }

    def _inline(self, content: IO[bytes]) -> str | None:
        head = content.read(self._left_bytes + 1)
        if len(head) > self._left_bytes or not self._left_files:
            return None
        self._left_bytes -= len(head)
        self._left_files -= 1
        return base64.b64encode(head).decode()

    def store_small(self, content: bytes) -> str:
        """As `store`, without a request if the cluster had this content at an earlier submission."""
        if stored := self._remembered.get(content):
            self._assumed.add(content)
            return stored
        if len(self._remembered) >= REMEMBERED_CONTENTS:
            self._remembered.clear()
        stored = self._remembered[content] = self.store(memoryview(content))
        return stored

    def store_again(self) -> bool:
        """Sends what `store_small` has taken to be there. Returns false if there is no such content."""
        assumed, self._assumed = self._assumed, set()
        for content in assumed:
            self.store(memoryview(content))
        return bool(assumed)

    def store(self, content: IO[bytes] | memoryview) -> str:
        """Sends what the cluster lacks of a file, and returns its sum."""
        size, digest = _size(content), sum_of(content)
        path, nodes = f"/api/v1/files/{digest}", self._nodes

        def send(server: str) -> Answer:
            known = nodes.send(server, "HEAD", path)
            if known.status == 200:
                return known
            offset = int(known.headers.get("Upload-Offset", 0))
            offset = offset if offset < size else 0
            # A refusal during the transfer would look like a broken connection.
            room = nodes.send(server, "GET", f"/api/v1/file-room?bytes={size - offset}")
            if room.status != 200:
                return room
            headers = {"Content-Length": str(size - offset)}
            if offset:
                headers["Content-Range"] = f"bytes {offset}-{size - 1}/{size}"
            sent = nodes.send(server, "PUT", path, _chunks(content, offset, size), headers, wait_s=60)
            if sent.status == 409:
                raise ConnectionError(sent.json().get("detail"))
            return sent

        if digest not in self._stored:
            nodes.ask(send)
            self._stored.add(digest)
        return f"sha256:{digest}"


def _size(content: IO[bytes] | memoryview) -> int:
    return len(content) if isinstance(content, memoryview) else content.seek(0, os.SEEK_END)


def sum_of(content: IO[bytes] | memoryview) -> str:
    digest = hashlib.sha256()
    for chunk in _chunks(content, 0, _size(content)):
        digest.update(chunk)
    return digest.hexdigest()


def content_id(path: Path) -> str:
    """A text that differs if the content of a file or the target of a link does. Empty for anything else."""
    if path.is_symlink():
        return f"-> {_target(path)}"
    if not path.is_file():
        return ""
    with path.open("rb") as content:
        return sum_of(content)


def _target(link: Path) -> str:
    return os.readlink(link)  # noqa: PTH115 (Path would shorten `./a/`)


def _metadata(path: Path) -> dict[str, str]:
    found = path.lstat()
    return {"mode": f"{stat.S_IMODE(found.st_mode):o}", "mtime": f"{Decimal(f'{found.st_mtime_ns}e-9'):f}"}


def _opened(source: str | bytes | os.PathLike[str]) -> IO[bytes]:
    return io.BytesIO(source) if isinstance(source, bytes) else Path(source).expanduser().open("rb")


def leaves(path: PurePath) -> bool:
    return path.is_absolute() or ".." in path.parts


def _chunks(content: IO[bytes] | memoryview, offset: int, size: int) -> Iterator[Any]:
    if isinstance(content, memoryview):
        yield from (content[at : at + CHUNK_BYTES] for at in range(offset, size, CHUNK_BYTES))
        return
    content.seek(offset)
    while offset < size:
        chunk = content.read(min(CHUNK_BYTES, size - offset))
        if not chunk:
            raise ValueError(f"{getattr(content, 'name', 'a file')} has changed while it was sent")
        offset += len(chunk)
        yield chunk


def _pack(folder: Path, entries: list[Path], archive: IO[bytes]) -> None:
    """Without times and owners, so that an unchanged folder has the same sum and is not sent again."""
    with tarfile.open(fileobj=archive, mode="w", format=tarfile.GNU_FORMAT) as tar:
        for path in entries:
            entry = tarfile.TarInfo(path.relative_to(folder).as_posix())
            entry.mode = 0o755 if path.lstat().st_mode & 0o100 else 0o644
            if path.is_symlink():
                entry.type, entry.linkname = tarfile.SYMTYPE, _target(path)
                tar.addfile(entry)
            elif path.is_dir():
                entry.type = tarfile.DIRTYPE
                tar.addfile(entry)
            elif path.is_file():
                entry.size = path.stat().st_size
                with path.open("rb") as content:
                    tar.addfile(entry, content)
