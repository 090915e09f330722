"""Opens the caller's writable `numpy.memmap`, or notices a write to its copy."""

from __future__ import annotations

import os
import sys
import zlib
from pathlib import Path
from typing import Any

#: The copies that stand for the caller's writable maps: file name, array, and checksum before the calls.
map_copies: list[tuple[str, Any, int]] = []


def file_id(path: str) -> tuple[int, int, int]:
    """Equal only for the same file on the same machine. Over a network, writers of one page undo each other."""
    found, machine = Path(path).stat(), Path("/etc/machine-id")
    name = os.uname().nodename.encode() + (machine.read_bytes() if machine.exists() else b"")
    return zlib.crc32(name), found.st_ino, found.st_size


def open_map(path: str, wanted_id: object, offset: int, strides: Any, copy: Any, is_memmap: bool) -> Any:
    """The caller's writable map where this is its machine, and otherwise the copy."""
    numpy = sys.modules["numpy"]
    try:
        whole = numpy.memmap(path, mode="r+") if file_id(path) == wanted_id else None
    except OSError:
        whole = None
    if whole is None:
        array = copy
        map_copies.append((path, copy, checksum(copy)))
    else:
        array = numpy.ndarray(copy.shape, copy.dtype, whole, offset, strides)
    return array.view(numpy.memmap) if is_memmap else array


def checksum(array: Any) -> int:
    return zlib.crc32(array.ravel("K").view("u1"))


def check_map_copies() -> None:
    for path, array, before in map_copies:
        if checksum(array) != before:
            raise RuntimeError(
                f"the call wrote to a numpy.memmap of {path}, and that would be lost: only a job without cache on "
                "the caller's machine opens the file itself. Return the values instead"
            )
