"""Asks inotify which files were opened or changed, so that nobody has to look at all of them."""

from __future__ import annotations

import contextlib
import os
import struct

#: All but IN_ACCESS and IN_CLOSE_NOWRITE. A write through a map shows only by its IN_OPEN.
EVENTS = 0xFEE
#: Watch, kind, cookie, and the length of the name that follows.
EVENT = struct.Struct("iIII")
READ_BYTES = 64 << 10


class Watch:
    def __init__(self) -> None:
        self.descriptor = -1
        #: By the number of their watch.
        self.folders: dict[int, str] = {}

    def start(self) -> None:
        with contextlib.suppress(ImportError, AttributeError, OSError):
            import ctypes

            self.system = ctypes.CDLL(None)
            self.descriptor = self.system.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)

    def add(self, folder: str) -> None:
        if self.descriptor >= 0:
            number = self.system.inotify_add_watch(self.descriptor, os.fsencode(folder), EVENTS)
            self.folders[number] = folder
            if number < 0:
                self.close()

    def touched(self) -> set[str] | None:
        """Those since the last time, with their folders. `None` if the kernel does not tell, or has lost events."""
        events = b""
        try:
            while more := os.read(self.descriptor, READ_BYTES):
                events += more
        except BlockingIOError:
            pass
        except OSError:
            return None
        paths, end = set(), 0
        while end < len(events):
            number, _, _, size = EVENT.unpack_from(events, end)
            end += EVENT.size + size
            if number not in self.folders:
                return None
            folder, name = self.folders[number], os.fsdecode(events[end - size : end].rstrip(b"\0"))
            paths.update([folder, f"{folder}/{name}"] if name else [folder])
        return paths

    def close(self) -> None:
        with contextlib.suppress(OSError):
            os.close(self.descriptor)
        self.descriptor = -1
