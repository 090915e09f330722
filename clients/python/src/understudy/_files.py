"""Files and folders on their way to jobs, and back."""

from __future__ import annotations

import base64
import hashlib
import io
import os
import shutil
import tarfile
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path, PurePosixPath
from typing import IO, Any

from ._errors import UnreadableResult
from ._http import CHUNK_BYTES, Answer, Nodes
from ._pickles import RESULT_FILE

#: Files of a job that may be part of its submission.
INLINE_FILES = 64


class Sender:
    """Makes the fields for the files of one job. Up to `inline_bytes` are part of it; others are stored."""

    def __init__(self, nodes: Nodes, inline_bytes: int) -> None:
        self._nodes = nodes
        self._left_bytes = inline_bytes
        self._left_files = INLINE_FILES

    def files(self, given: Any) -> dict[str, Any]:
        if isinstance(given, Mapping):
            return {name: self._file(source) for name, source in given.items()}
        paths: dict[str, Path] = {}
        for path in map(Path, [given] if isinstance(given, (str, os.PathLike)) else given):
            path = path.expanduser()
            name = Path(os.path.normpath(path.absolute())).name if _leaves(path) else path.as_posix()
            if paths.setdefault(name, path) != path:
                raise ValueError(f"{paths[name]} and {path} would both be {name}: name them with files={{NAME: PATH}}")
        return {name: self._file(path) for name, path in paths.items()}

    def stdin(self, given: str | bytes | os.PathLike[str]) -> dict[str, Any]:
        with _opened(given.encode() if isinstance(given, str) else given) as content:
            inline = self._inline(content)
            return {"stdin": {"file": self._store(content)}} if inline is None else {"stdin_base64": inline}

    def _file(self, source: str | bytes | os.PathLike[str]) -> dict[str, Any]:
        if not isinstance(source, bytes) and Path(source).expanduser().is_dir():
            with tempfile.TemporaryFile() as archive:
                _pack(Path(source).expanduser(), archive)
                return {"archive": self._store(archive)}
        with _opened(source) as content:
            is_program = not isinstance(source, bytes) and bool(os.fstat(content.fileno()).st_mode & 0o100)
            inline = self._inline(content)
            return {
                **({"file": self._store(content)} if inline is None else {"base64": inline}),
                "executable": is_program,
            }

    def _inline(self, content: IO[bytes]) -> str | None:
        head = content.read(self._left_bytes + 1)
        if len(head) > self._left_bytes or not self._left_files:
            return None
        self._left_bytes -= len(head)
        self._left_files -= 1
        return base64.b64encode(head).decode()

    def _store(self, content: IO[bytes]) -> str:
        """Sends what the cluster lacks of a file, and returns its sum."""
        size, digest = content.seek(0, os.SEEK_END), hashlib.sha256()
        for chunk in _chunks(content, 0, size):
            digest.update(chunk)
        path, nodes = f"/api/v1/files/{digest.hexdigest()}", self._nodes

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

        nodes.ask(send)
        return f"sha256:{digest.hexdigest()}"


def _opened(source: str | bytes | os.PathLike[str]) -> IO[bytes]:
    return io.BytesIO(source) if isinstance(source, bytes) else Path(source).expanduser().open("rb")


def _leaves(path: Path | PurePosixPath) -> bool:
    return path.is_absolute() or ".." in path.parts


def _chunks(content: IO[bytes], offset: int, size: int) -> Iterator[bytes]:
    content.seek(offset)
    while offset < size:
        chunk = content.read(min(CHUNK_BYTES, size - offset))
        if not chunk:
            raise ValueError(f"{getattr(content, 'name', 'a file')} has changed while it was sent")
        offset += len(chunk)
        yield chunk


def _pack(folder: Path, archive: IO[bytes]) -> None:
    """Without times and owners, so that an unchanged folder has the same sum and is not sent again."""
    with tarfile.open(fileobj=archive, mode="w", format=tarfile.GNU_FORMAT) as tar:
        for path in sorted(folder.rglob("*")):
            entry = tarfile.TarInfo(path.relative_to(folder).as_posix())
            entry.mode = 0o755 if path.lstat().st_mode & 0o100 else 0o644
            if path.is_symlink():
                entry.type, entry.linkname = tarfile.SYMTYPE, str(path.readlink())
                tar.addfile(entry)
            elif path.is_dir():
                entry.type = tarfile.DIRTYPE
                tar.addfile(entry)
            elif path.is_file():
                entry.size = path.stat().st_size
                with path.open("rb") as content:
                    tar.addfile(entry, content)


def save(nodes: Nodes, address: str, folder: Path) -> list[Path]:
    """Unpacks the archive at this address. Nothing is written outside the folder, and no link leads out of it."""
    folder.mkdir(parents=True, exist_ok=True)
    top, written = folder.resolve(), []
    with tempfile.TemporaryFile(dir=folder) as archive:
        nodes.download(address, archive)
        with tarfile.open(fileobj=archive) as tar:
            for entry in tar:
                path = folder / entry.name
                if _leaves(PurePosixPath(entry.name)) or not (
                    path if entry.isdir() else path.parent
                ).resolve().is_relative_to(top):
                    raise UnreadableResult(f"{entry.name} would lead out of {folder}")
                if entry.isdir():
                    path.mkdir(parents=True, exist_ok=True)
                elif path.name != RESULT_FILE and _unpack(tar, entry, path, top):
                    written.append(path)
    return written


def _unpack(tar: tarfile.TarFile, entry: tarfile.TarInfo, path: Path, top: Path) -> bool:
    content = tar.extractfile(entry) if entry.isfile() else None
    if content is None and not (entry.issym() and (path.parent / entry.linkname).resolve().is_relative_to(top)):
        return False
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    if content is None:
        path.symlink_to(entry.linkname)
        return True
    mode = 0o777 if entry.mode & 0o100 else 0o666
    with open(path, "xb", opener=lambda name, flags: os.open(name, flags, mode)) as file:
        shutil.copyfileobj(content, file, CHUNK_BYTES)
    return True
