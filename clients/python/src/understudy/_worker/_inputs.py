"""Finds the parts of a call, which are in its fields or are inputs of its job."""

from __future__ import annotations

import mmap
import os
import zlib
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ._messages import Part


def path_of(name: str) -> str:
    """A node that shares inputs lists them. Others copy them into the job's folder."""
    shared = dict(line.split("=", 1) for line in os.environ.get("_UNDERSTUDY_SHARED", "").splitlines())
    return shared.get(name) or f"{os.environ.get('UNDERSTUDY_DIR', '.')}/{name}"


def read(part: Part) -> bytes:
    return Path(path_of(part)).read_bytes() if isinstance(part, str) else bytes(part)


def buffer_of(part: Part) -> Any:
    """Arrays are made in place, so it is writable. Writes stay private."""
    if not isinstance(part, str):
        return bytearray(part)
    with Path(path_of(part)).open("rb") as file:
        return mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY)


def archive_path(part: Part) -> str:
    if isinstance(part, str):
        return path_of(part)
    path = Path(os.environ.get("UNDERSTUDY_DIR", "."), f".understudy-modules-{zlib.crc32(part):x}")
    if not path.exists():
        path.write_bytes(part)
    return str(path)
