"""Makes what an import has done last as long as its module.

Between two calls in one process, a node or a chunk takes back the environment, `sys.path`, the umask, the current
folder and the files. A module stays, so what its import has changed of these is noted here, and done again.
"""

# Each call would pay for the objects of pathlib.
# ruff: noqa: PTH101, PTH102, PTH103, PTH109, PTH115, PTH120, PTH123, PTH208, PTH211

from __future__ import annotations

import contextlib
import gc
import io
import os
import stat
import sys
from collections.abc import Iterator
from typing import Any

#: After so many names, no further folders are searched for the files that an import makes.
SEARCHED_NAMES = 2_000
#: The most of such files that is made again for each call. Each counts as at least one block.
KEPT_BYTES = 4 << 20
BLOCK_BYTES = 4 << 10


class ProcessState:
    """What an import may change, and the next call would not find."""

    def __init__(self, folders: list[str]) -> None:
        self.variables = dict(os.environ)
        self.search_path = list(sys.path)
        self.umask = os.umask(0o077)
        os.umask(self.umask)
        self.folder = ""
        with contextlib.suppress(OSError):
            self.folder = os.getcwd()
        #: The names in each folder.
        self.names: dict[str, set[str]] = {}
        waiting, left = list(folders), SEARCHED_NAMES
        while waiting and left > 0:
            folder = waiting.pop(0)
            with contextlib.suppress(OSError), os.scandir(folder) as listing:
                entries = list(listing)
                self.names[folder] = {entry.name for entry in entries}
                waiting += [entry.path for entry in entries if entry.is_dir(follow_symlinks=False)]
                left -= len(entries)


class ImportEffects:
    """Those of all imports since `watch`."""

    def __init__(self) -> None:
        self.is_watching = False
        #: The folders that are emptied between two calls.
        self.folders: list[str] = []
        #: A removed variable has no value.
        self.variables: dict[str, str | None] = {}
        self.first_paths: list[str] = []
        self.last_paths: list[str] = []
        self.removed_paths: list[str] = []
        self.umask: int | None = None
        self.folder = ""
        #: Mode and content by path. A folder comes before what it has.
        self.files: dict[str, tuple[int, bytes]] = {}
        self.left_bytes = KEPT_BYTES
        #: Whether only a new process can serve the next job.
        self.needs_exit = False

    def watch(self, folders: list[str]) -> None:
        self.folders = folders
        if self.is_watching:
            return
        self.is_watching = True
        # Python has no public hook for the end of an import.
        machinery: Any = sys.modules["_frozen_importlib"]
        find_and_load = machinery._find_and_load

        def watched(name: str, *args: Any) -> Any:
            if name in sys.modules or name.partition(".")[0] in getattr(sys, "stdlib_module_names", ()):
                return find_and_load(name, *args)
            before = ProcessState(self.folders)
            machinery._find_and_load = find_and_load
            try:
                return find_and_load(name, *args)
            finally:
                machinery._find_and_load = watched
                self.add_changes_since(before)

        # With this name, `warnings` skips the frame when it looks for the importing line.
        watched.__code__ = watched.__code__.replace(co_filename=find_and_load.__code__.co_filename)
        machinery._find_and_load = watched

    def add_changes_since(self, before: ProcessState) -> None:
        now = ProcessState([])
        for name in before.variables.keys() | now.variables.keys():
            is_of_job = name.lstrip("_").startswith("UNDERSTUDY_")
            if before.variables.get(name) != now.variables.get(name) and not is_of_job:
                self.variables[name] = now.variables.get(name)
        added = [path for path in now.search_path if path not in before.search_path]
        # What precedes the standard library is meant to win.
        standard = os.path.dirname(os.__file__)
        front = now.search_path[: now.search_path.index(standard)] if standard in now.search_path else []
        self.first_paths[:0] = [path for path in added if path in front]
        self.last_paths += [path for path in added if path not in front]
        self.removed_paths = [path for path in self.removed_paths if path not in added]
        self.removed_paths += [path for path in before.search_path if path not in now.search_path]
        if now.umask != before.umask:
            self.umask = now.umask
        if now.folder != before.folder:
            self.folder = now.folder
        for folder, names in before.names.items():
            self.add_files(folder, names)

    def add_files(self, folder: str, known: set[str]) -> None:
        with contextlib.suppress(OSError):
            for name in set(os.listdir(folder)) - known - {"__pycache__"}:
                self.add_file(f"{folder}/{name}")

    def add_file(self, path: str) -> None:
        found = os.lstat(path)
        is_folder, size = stat.S_ISDIR(found.st_mode), max(found.st_size, BLOCK_BYTES)
        is_cached = "/.cache/" in path[len(self.folders[0]) :]
        if size > self.left_bytes or (is_cached and not is_folder):
            # A module can do without its cache.
            self.needs_exit = self.needs_exit or not is_cached
            return
        self.left_bytes -= size
        if is_folder:
            self.files[path] = (found.st_mode, b"")
            self.add_files(path, set())
        elif stat.S_ISLNK(found.st_mode):
            self.files[path] = (found.st_mode, os.fsencode(os.readlink(path)))
        elif stat.S_ISREG(found.st_mode):
            with open(path, "rb") as file:
                self.files[path] = (found.st_mode, file.read())

    def restore(self) -> None:
        for name, value in self.variables.items():
            if value is None:
                os.environ.pop(name, None)
            else:
                os.environ[name] = value
        if self.first_paths or self.last_paths or self.removed_paths:
            paths = dict.fromkeys([*self.first_paths, *sys.path, *self.last_paths])
            sys.path[:] = [path for path in paths if path not in self.removed_paths]
        if self.umask is not None:
            os.umask(self.umask)
        self.restore_files()

    def restore_files(self) -> None:
        """An input of the same name stays."""
        for path, (mode, content) in self.files.items():
            with contextlib.suppress(FileExistsError, NotADirectoryError):
                os.makedirs(os.path.dirname(path), exist_ok=True)
                if stat.S_ISLNK(mode):
                    os.symlink(content, path)
                    continue
                if stat.S_ISDIR(mode):
                    os.mkdir(path)
                else:
                    with open(path, "xb") as file:
                        file.write(content)
                os.chmod(path, stat.S_IMODE(mode))
        if self.folder:
            os.chdir(self.folder)


def visible_names(folder: str) -> list[str]:
    try:
        return [name for name in os.listdir(folder) if not name.startswith(".")]
    except OSError:
        return []


def files_below(path: str) -> Iterator[tuple[str, int]]:
    """Path and size of all that is no folder. What is not searched counts as a file."""
    waiting, left = [path], SEARCHED_NAMES
    while waiting:
        path, left = waiting.pop(), left - 1
        try:
            found = os.lstat(path)
            if stat.S_ISDIR(found.st_mode) and left > 0:
                waiting += [f"{path}/{name}" for name in os.listdir(path)]
            else:
                yield path, found.st_size
        except OSError:
            yield path, 0


def count_open_files() -> int:
    """0 if the system does not tell."""
    try:
        return len(os.listdir("/proc/self/fd"))
    except OSError:
        return 0


def flush_open_files(usual_count: int) -> None:
    """When Python collects a cycle, such as a module with its functions, it may close a file before its buffer."""
    if count_open_files() == usual_count:
        return
    kinds = (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom)
    for file in [one for one in gc.get_objects() if type(one) in kinds]:
        with contextlib.suppress(OSError, ValueError):
            file.flush()


import_effects = ImportEffects()
