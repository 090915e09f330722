"""Writes the files of results to a folder, by the rules of `understudy run`."""

from __future__ import annotations

import contextlib
import itertools
import os
import shutil
import tarfile
import tempfile
import time
from collections.abc import Iterable
from fractions import Fraction
from pathlib import Path, PurePosixPath

from ._errors import UnreadableResult
from ._files import EXCLUDED, Sent, content_id, leaves, sum_of
from ._http import CHUNK_BYTES, Nodes
from ._sending._pickles import RESULT_FILE
from ._warnings import Warner


def save(nodes: Nodes, address: str, folder: Path, sent: Sent, warner: Warner) -> list[Path]:
    """Unpacks the archive at this address."""
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryFile(dir=folder) as archive:
        nodes.download(address, archive)
        with tarfile.open(fileobj=archive) as tar:
            return unpack(tar, tar, folder, sent, warner)


def unpack(
    tar: tarfile.TarFile, entries: Iterable[tarfile.TarInfo], folder: Path, sent: Sent, warner: Warner
) -> list[Path]:
    """Nothing is written outside the folder, and no link leads out of it."""
    top, files = folder.resolve(), []
    with contextlib.ExitStack() as afterwards:
        for entry in sorted(entries, key=lambda entry: not entry.isdir()):
            path = folder / entry.name
            place = path.resolve() if entry.isdir() else path.parent.resolve() / path.name
            if leaves(PurePosixPath(entry.name)) or not place.is_relative_to(top):
                raise UnreadableResult(f"{entry.name} would lead out of {folder}")
            if entry.isdir():
                _add_folder(entry, place, afterwards)
            elif path.name != RESULT_FILE and _add_file(tar, entry, place, top, sent, warner):
                files.append(path)
    return files


def _add_folder(entry: tarfile.TarInfo, path: Path, afterwards: contextlib.ExitStack) -> None:
    if not path.is_dir():
        path.mkdir(entry.mode & 0o777, parents=True)
        afterwards.callback(_set_time, path, entry)
    mode = path.stat().st_mode
    if not mode & 0o200:
        path.chmod(mode | 0o700)
        afterwards.callback(path.chmod, mode)


def _add_file(tar: tarfile.TarFile, entry: tarfile.TarInfo, path: Path, top: Path, sent: Sent, warner: Warner) -> bool:
    """Returns whether the file or link of the job is at `path` afterwards."""
    content = tar.extractfile(entry) if entry.isfile() else None
    mode, has_conflict = entry.mode & 0o777, False
    is_excluded = any(sent.get(one) is EXCLUDED for one in (path, *path.parents))
    if is_excluded or path in sent:
        (before, mode_before), local = sent.get(path, EXCLUDED), content_id(path)
        result = sum_of(content) if content else f"-> {entry.linkname}"
        if result == before != local:
            said = f"{path} changed here after it was sent; your changes are kept, but the job did not see them"
            warner.warn("input-changed", said)
            return False
        if result == before and (mode == mode_before or not content):
            if _time_ns(entry) > path.lstat().st_mtime_ns:
                _set_time(path, entry)
            return True
        has_conflict = local not in ("", before, result)
    if not content and not (entry.issym() and Path(os.path.realpath(path.parent / entry.linkname)).is_relative_to(top)):
        warner.warn("link-outside", f"the link {path} to {entry.linkname} is left out: it leads out of {top}")
        return False
    if path.is_file():
        # What exists is not opened to people who had no access.
        mode &= ~sum(others for others in (0o070, 0o007) if not path.stat().st_mode & others)
    if has_conflict:
        names = (f"{path}.local{number if number > 1 else ''}" for number in itertools.count(1))
        aside = path.rename(next(itertools.filterfalse(os.path.lexists, names)))
        said = "was excluded, and the job has made one" if is_excluded else "was changed both here and by the job"
        warner.warn("local-file-kept", f"{path} {said}; your version is now {aside}")
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    if content:
        content.seek(0)
        with open(path, "xb", opener=lambda name, flags: os.open(name, flags, mode)) as file:
            shutil.copyfileobj(content, file, CHUNK_BYTES)
    else:
        path.symlink_to(entry.linkname)
    _set_time(path, entry)
    return True


def _time_ns(entry: tarfile.TarInfo) -> int:
    return int(Fraction(entry.pax_headers.get("mtime", str(entry.mtime))) * 10**9)


def _set_time(path: Path, entry: tarfile.TarInfo) -> None:
    # Windows cannot set the time of a link.
    with contextlib.suppress(NotImplementedError):
        os.utime(path, ns=(time.time_ns(), _time_ns(entry)), follow_symlinks=not entry.issym())
