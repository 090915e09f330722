"""The folder that each call of a chunk finds as the first one did."""

# Each call would pay for the objects of pathlib.
# ruff: noqa: PTH101, PTH102, PTH103, PTH104, PTH106, PTH108, PTH112
# ruff: noqa: PTH113, PTH114, PTH115, PTH120, PTH208

from __future__ import annotations

import contextlib
import filecmp
import os
import shutil
import stat
import sys
import time
from collections.abc import Collection
from typing import Any

from ._watch import Watch

#: Stays from call to call, because modules remember what they have put below `HOME`.
CACHE = ".cache"
#: To compare so many stamps takes less time than to set up inotify.
COMPARED_STAMPS = 5_000
#: So many removed paths are remembered. What a module prepares once is among the first.
REMOVED_PATHS = 1_000
#: The clock that gives files their times makes a step in this time.
CLOCK_STEP_NS = 20_000_000


class CallFolder:
    """One path serves all calls, because modules remember it."""

    def __init__(self, top: str) -> None:
        self.top, self.own, self.start = top, f"{top}/.understudy-call", f"{top}/.understudy-start"
        #: Of the folder and all in it, as the call has got them.
        self.stamps: dict[str, tuple[int, ...]] = {}
        self.watch = Watch()
        #: What earlier calls have made, and later ones do not find.
        self.removed: set[str] = set()
        #: The results in the job's folder that are no folders.
        self.leaves: set[str] = set()
        #: The names that the job has begun with.
        self.inputs: set[str] = set()

    def enter(self) -> None:
        """Moves the inputs, and all that points to them."""
        names = os.listdir(self.top)
        self.inputs = set(names)
        os.mkdir(self.own, 0o700)
        for name in names:
            path = f"{self.top}/{name}"
            if name.startswith(".understudy-"):
                os.environ["_UNDERSTUDY_SHARED"] = f"{name}={path}\n{os.environ.get('_UNDERSTUDY_SHARED', '')}"
            elif is_folder(path):
                # Only a writable folder can be moved.
                mode = os.lstat(path).st_mode
                os.chmod(path, 0o700)
                os.rename(path, f"{self.own}/{name}")
                os.chmod(f"{self.own}/{name}", mode)
            else:
                os.rename(path, f"{self.own}/{name}")
        old_values = (self.top, os.environ.get("UNDERSTUDY_DIR", self.top))
        for name in ("HOME", "PWD", "UNDERSTUDY_DIR"):
            if os.environ.get(name) in old_values:
                os.environ[name] = self.own
        for index, path in enumerate(sys.path):
            if f"{path}/".startswith(f"{self.top}/"):
                sys.path[index] = self.own + path[len(self.top) :]
        os.chdir(self.own)

    def save_start(self, calls: int) -> None:
        mirror(self.own, self.start, {})
        self.add_stamps(self.own, {CACHE})
        if len(self.stamps) > 1 and len(self.stamps) * calls > COMPARED_STAMPS:
            self.watch.start()
            for path in filter(is_folder, self.stamps):
                self.watch.add(path)

    def changed_paths(self) -> list[str]:
        """Of those that a call begins with."""
        touched = self.watch.touched()
        paths = self.stamps if touched is None else touched
        return [path for path in paths if path in self.stamps and stamp_of(path) != self.stamps[path]]

    def reset(self, changed: list[str]) -> None:
        """Looks only into the inputs that have one of these paths, and copies only what a call has changed."""
        kept = {CACHE}
        now, before = stamp_of(self.own), self.stamps[self.own]
        # With another inode, the call has replaced the whole folder.
        if now[:1] == before[:1]:
            kept |= set(os.listdir(self.start)) - {path[len(self.own) + 1 :].partition("/")[0] for path in changed}
        for folder in filter(is_folder, changed):
            with contextlib.suppress(OSError):
                for name in set(os.listdir(folder)) - {CACHE}:
                    self.note_removed(f"{folder}/{name}")
        mirror(self.start, self.own, self.stamps, kept)
        self.add_stamps(self.own, kept)

    def note_removed(self, path: str) -> None:
        if path not in self.stamps and len(self.removed) < REMOVED_PATHS:
            self.removed.add(path)
            with contextlib.suppress(OSError):
                for name in os.listdir(path) if is_folder(path) else ():
                    self.note_removed(f"{path}/{name}")

    def add_stamps(self, path: str, kept: Collection[str] = ()) -> None:
        found = os.lstat(path)
        # A write in the same step of the clock would not show.
        if abs(time.time_ns() - found.st_mtime_ns) < CLOCK_STEP_NS:
            os.utime(path, ns=(found.st_atime_ns, found.st_mtime_ns - 2 * CLOCK_STEP_NS), follow_symlinks=False)
        self.stamps[path] = stamp_of(path)
        if stat.S_ISDIR(found.st_mode):
            self.watch.add(path)
            for name in os.listdir(path):
                if name not in kept:
                    self.add_stamps(f"{path}/{name}")

    def is_still_empty(self) -> bool:
        """Most calls use no files. They pay for one system call, which also shows that they have stayed here."""
        return len(self.stamps) == 1 and stamp_of(".") == self.stamps[self.own]

    def keep(self, path: str, aside: str, is_aside: bool) -> list[Any]:
        """Moves a result to the job's folder. Returns path, mode, time, link target and place of each entry."""
        source, flat = f"{self.own}/{path}", f"{self.top}/{path}"
        found = os.lstat(source)
        if not is_storable(source):
            return []
        target = os.readlink(source) if stat.S_ISLNK(found.st_mode) else ""
        if not target and not os.access(source, os.R_OK):
            raise PermissionError(f"{path} is not readable")
        is_aside = is_aside or not self.leaves.isdisjoint(folders_above(path))
        is_aside = is_aside or (os.path.lexists(flat) and not is_alike(source, flat))
        entries = [(path, found.st_mode, found.st_mtime_ns, target, aside if is_aside else "")]
        place = f"{self.top}/{aside}/{path}" if is_aside else flat
        if stat.S_ISDIR(found.st_mode):
            os.makedirs(place, exist_ok=True)
            os.chmod(source, 0o700)
            for name in sorted(os.listdir(source)):
                entries += self.keep(f"{path}/{name}", aside, is_aside)
        elif not os.path.lexists(place):
            os.makedirs(os.path.dirname(place), exist_ok=True)
            os.chmod(os.path.dirname(source), 0o700)
            os.rename(source, place)
            if not is_aside:
                self.leaves.add(path)
        return entries

    def close(self) -> None:
        self.watch.close()
        os.chdir(self.top)
        remove(self.own)
        remove(self.start)


def stamp_of(path: str) -> tuple[int, ...]:
    """Differs after a change of a file, or of the names in a folder."""
    try:
        found = os.lstat(path)
    except OSError:
        return ()
    return found.st_ino, found.st_mode, found.st_size, found.st_mtime_ns, found.st_ctime_ns


def identity_of(path: str) -> str:
    found = os.lstat(path)
    return f"{found.st_dev}:{found.st_ino}"


def is_folder(path: str) -> bool:
    return os.path.isdir(path) and not os.path.islink(path)


def is_storable(path: str) -> bool:
    return os.path.islink(path) or os.path.isfile(path) or os.path.isdir(path)


def is_alike(one: str, other: str) -> bool:
    """Whether both are folders, or files or links with the same content."""
    if os.path.islink(one) or os.path.islink(other):
        return os.path.islink(one) and os.path.islink(other) and os.readlink(one) == os.readlink(other)
    if os.path.isdir(one):
        return os.path.isdir(other)
    # It remembers answers by name, size and time.
    filecmp.clear_cache()
    return filecmp.cmp(one, other, shallow=False)


def folders_above(path: str) -> list[str]:
    return [path[:index] for index, character in enumerate(path) if character == "/"]


def remove(path: str) -> None:
    if is_folder(path):
        os.chmod(path, 0o700)
        for name in os.listdir(path):
            remove(f"{path}/{name}")
        os.rmdir(path)
    elif os.path.lexists(path):
        os.unlink(path)


def mirror(source: str, target: str, stamps: dict[str, tuple[int, ...]], kept: Collection[str] = ()) -> None:
    """Makes `target` what `source` is, or removes it. A file that still has its stamp stays, and so does `kept`."""
    if is_folder(source):
        if not is_folder(target):
            remove(target)
            os.mkdir(target)
        os.chmod(target, 0o700)
        for name in {*os.listdir(source), *os.listdir(target)}.difference(kept):
            mirror(f"{source}/{name}", f"{target}/{name}", stamps)
        shutil.copystat(source, target)
    elif target not in stamps or stamp_of(target) != stamps[target]:
        remove(target)
        if is_storable(source):
            shutil.copy2(source, target, follow_symlinks=False)
