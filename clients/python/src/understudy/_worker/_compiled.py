"""Keeps the compiled code of the user's modules in the fork server, so that only the first call compiles them.

That call hands its code to the server through shared memory. If the server compiled the modules itself, each edit and
each further module would need a new server, with all its imports.
"""

from __future__ import annotations

import contextlib
import functools
import marshal
import mmap
import os
import struct
import sys
import zipimport
import zlib
from collections.abc import Callable
from types import CodeType
from typing import Any, TypeVar

T = TypeVar("T")

#: The most that one call hands over, and the most that a server keeps.
HANDED_BYTES = 8 << 20
KEPT_BYTES = 32 << 20
#: Size and checksum of an entry. A call may be killed while it writes.
HEADER = struct.Struct("<II")


class CodeCache:
    def __init__(self) -> None:
        self.values: dict[object, Any] = {}
        self.kept_bytes = 0
        self.handed: mmap.mmap | None = None
        self.server_pid = 0
        #: The processes that a call starts hand nothing over, because they run side by side.
        self.call_pid = 0

    def start_server(self) -> None:
        self.handed, self.server_pid = mmap.mmap(-1, HANDED_BYTES), os.getpid()
        os.register_at_fork(before=self.collect)

    def get(self, key: object, make: Callable[[], T]) -> T:
        """Key and value are of the types that `marshal` knows."""
        if key not in self.values:
            self.values[key] = make()
            if self.handed and self.call_pid == os.getpid() != self.server_pid:
                # What does not fit is left to the next call.
                with contextlib.suppress(ValueError):
                    entry: Any = (key, self.values[key])
                    data = marshal.dumps(entry)
                    self.handed.write(HEADER.pack(len(data), zlib.crc32(data)) + data)
        value: T = self.values[key]
        return value

    def collect(self) -> None:
        if not self.handed or os.getpid() != self.server_pid:
            return
        if self.kept_bytes > KEPT_BYTES:
            self.values, self.kept_bytes = {}, 0
        end = 0
        while end + HEADER.size < HANDED_BYTES:
            size, checksum = HEADER.unpack_from(self.handed, end)
            data = self.handed[end + HEADER.size : end + HEADER.size + size]
            if not size or zlib.crc32(data) != checksum:
                break
            key, value = marshal.loads(data)
            self.values[key] = value
            end += HEADER.size + size
        self.handed[:end] = bytes(end)
        self.kept_bytes += end


class ArchiveImporter(zipimport.zipimporter):
    """The name of an archive stands for its content. Before Python 3.10, an import does not use these methods."""

    def get_code(self, fullname: str) -> CodeType:
        return code_cache.get((self.archive, self.prefix, fullname), functools.partial(super().get_code, fullname))

    def get_filename(self, fullname: str) -> str:
        return self.get_code(fullname).co_filename


@functools.lru_cache(maxsize=16)
def cache_code_of(archive: str) -> None:
    def importer_for(path: str) -> ArchiveImporter:
        if not f"{path}/".startswith(f"{archive}/"):
            raise ImportError
        return ArchiveImporter(path)

    sys.path_hooks.insert(0, importer_for)


code_cache = CodeCache()
