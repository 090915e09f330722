"""Gives each call of a chunk what a job has: a new folder with the inputs, its own result files, and an empty `/tmp`.

The folders are:

    the job's folder          the result files of all calls, each under its own name
      .understudy-results/N   those of call N whose name is taken by other content, and those of a failed call
      .understudy-call        the folder of the call that runs
      .understudy-start       what that folder has at the start of each call
"""

# Each call would pay for the objects of pathlib.
# ruff: noqa: PTH100, PTH103, PTH109, PTH110, PTH114, PTH115, PTH117, PTH119, PTH120, PTH121, PTH123, PTH208

from __future__ import annotations

import contextlib
import json
import os
import re
import zlib
from typing import Any

from ._call import Call
from ._exceptions import missing_file
from ._folder import CallFolder, folders_above, identity_of, is_folder, is_storable, remove
from ._imports import import_effects
from ._messages import report

#: Has the result files that cannot have their own name in the job's folder.
ASIDE = ".understudy-results"
#: The job's folder in a sandbox.
ISOLATED_FOLDER = "/understudy/work"
#: There it begins with device and inode of the job's own `/tmp`, which a shared folder of the node may cover.
TEMPORARY_VARIABLE = "_UNDERSTUDY_TEMPORARY"
#: The largest list of result files that is printed. The recorded output has room for it beside the other reports.
PRINTED_LIST_BYTES = 32 << 10
#: So many names of discarded files are reported.
DISCARDED_NAMES = 20


class OutputError(Exception):
    """Fails a call whose function has returned."""


class Chunk(Call):
    def run(self) -> None:
        #: For each of the `outputs`: its name, and the patterns that are tried one after the other.
        self.outputs = self.main["_understudy_outputs"]
        # With a `workdir`, or a class that changes the folder, the calls share that as jobs do.
        own = os.environ.get("UNDERSTUDY_DIR")
        self.folder = CallFolder(os.getcwd()) if self.result_file and own and os.path.samefile(".", own) else None
        identities = os.environ.pop(TEMPORARY_VARIABLE, "").split()
        self.has_own_tmp = own == ISOLATED_FOLDER and identities[:1] == [identity_of("/tmp")]
        #: For each call, the entries of each of its results.
        self.kept: list[list[Any]] = []
        self.has_called = False
        #: The names in the folder that are inputs or results of the last call. `None` if that has failed.
        self.expected_names: set[str] | None = None
        self.discarded: set[str] = set()
        #: By the id of an exception, the removed file that has caused it.
        self.missed: dict[int, str] = {}
        pid = os.getpid()
        try:
            super().run()
        finally:
            if self.folder and os.getpid() == pid:
                self.folder.close()

    def load(self) -> Any:
        if self.folder:
            self.folder.enter()
        (self.function, *arguments), calls = super().load()
        # Only now, because each call needs what the imports have made.
        self.first_folder = os.getcwd()
        self.temporary_names = set(os.listdir("/tmp")) if self.has_own_tmp else None
        if self.folder and len(calls) > 1:
            self.folder.save_start(len(calls))
        # A function may import a module itself.
        import_effects.watch(self.emptied_folders())
        return (self.call_alone, *arguments), calls

    def unwrapped(self, function: Any) -> Any:
        return self.function

    def emptied_folders(self) -> list[str]:
        return [*super().emptied_folders(), *(["/tmp"] if self.has_own_tmp else [])]

    def call_alone(self, /, *args: Any, **keywords: Any) -> Any:
        if self.outputs:
            self.kept.append([])
        if self.has_called:
            self.clean_up()
        self.has_called = True
        self.expected_names = None
        try:
            value = self.function(*args, **keywords)
            if hasattr(value, "__await__"):
                value = __import__("asyncio").run(value)
        except Exception as error:
            self.note_missed(error)
            self.keep_results(has_succeeded=False)
            raise
        if self.outputs:
            self.keep_results(has_succeeded=True)
        elif self.folder:
            self.expected_names = self.folder.inputs
        return value

    def note_missed(self, error: Exception) -> None:
        if not self.folder or not self.folder.removed:
            return
        if name := missing_file(super().traceback_of(error)):
            with contextlib.suppress(OSError):
                path = os.path.abspath(name)
                # A call may have wanted to write into a folder that is gone.
                while not os.path.exists(os.path.dirname(path)):
                    path = os.path.dirname(path)
                if path in self.folder.removed:
                    self.missed[id(error)] = os.path.basename(path)

    def traceback_of(self, error: Exception) -> str:
        text = super().traceback_of(error)
        if name := self.missed.get(id(error)):
            said = f'"{name}" was made by an earlier call of this chunk, and removed between the calls'
            text += f"understudy: {said}; with chunksize=1 and without reuse, each call has its own process\n"
        return text

    def note_discarded(self) -> None:
        """By the rules of a node for a job."""
        if self.folder and self.expected_names is not None and len(self.discarded) < DISCARDED_NAMES:
            with contextlib.suppress(OSError):
                names = set(os.listdir(self.folder.own)) - self.expected_names - {"__pycache__"}
                names = {name for name in names if not name.startswith(".") and "\n" not in name}
                self.discarded.update(name for name in names if not self.is_unused(f"{self.folder.own}/{name}"))

    def clean_up(self) -> None:
        if not self.folder:
            os.chdir(self.first_folder)
        elif not self.folder.is_still_empty():
            if changed := self.folder.changed_paths():
                self.note_discarded()
                self.folder.reset(changed)
            os.chdir(self.first_folder)
        if self.temporary_names is not None:
            # Folders of the node may be mounted below the earlier names.
            for name in set(os.listdir("/tmp")) - self.temporary_names:
                # `multiprocessing` makes its folder once in a process.
                if not name.startswith("pymp-"):
                    if self.folder:
                        self.folder.note_removed(f"/tmp/{name}")
                    remove(f"/tmp/{name}")
        if import_effects.files or import_effects.folder:
            import_effects.restore_files()

    def keep_results(self, has_succeeded: bool) -> None:
        """After a failure, what exists is kept for who looks for the cause."""
        if not self.folder or not self.outputs:
            return
        aside = f"{ASIDE}/{len(self.kept):04}"
        paths, error = find_outputs(self.folder.own, self.outputs)
        for path in paths:
            self.folder.note_removed(f"{self.folder.own}/{path}")
            try:
                self.kept[-1].append(self.folder.keep(path, aside, is_aside=bool(error) or not has_succeeded))
            except OSError as cause:
                error = error or f'its output file "{path}" cannot be read: {cause}'
        if error and has_succeeded:
            raise OutputError(error)
        if has_succeeded:
            self.expected_names = self.folder.inputs | {path.partition("/")[0] for path in paths}

    def pickled_values(self, values: list[Any], failures: dict[int, Exception]) -> bytes:
        """First reports the files of each call."""
        self.note_discarded()
        if self.discarded:
            report("files-discarded", json.dumps(sorted(self.discarded)[:DISCARDED_NAMES]).encode())
        if self.folder and self.outputs:
            listed = zlib.compress(json.dumps(self.kept).encode())
            if len(listed) > PRINTED_LIST_BYTES:
                name = f"{ASIDE}/list-{zlib.crc32(listed):08x}"
                os.makedirs(f"{self.folder.top}/{ASIDE}", exist_ok=True)
                with open(f"{self.folder.top}/{name}", "wb") as file:
                    file.write(listed)
                listed = zlib.compress(json.dumps(name).encode())
            # The pattern that takes `ASIDE` must match something.
            open(self.result_file, "ab").close()
            report("files", listed)
        return super().pickled_values(values, failures)


def find_outputs(folder: str, outputs: list[Any]) -> tuple[list[str], str]:
    """As a node does for a job: the paths, none below another one, and the first error."""
    found: set[str] = set()
    errors = []
    for name, patterns in outputs:
        if any(os.path.islink(f"{folder}/{above}") for above in folders_above(name)):
            errors.append(f'its output file "{name}" cannot be read: it is a link, or lies behind one')
            continue
        paths = [name] if os.path.lexists(f"{folder}/{name}") else []
        for alternatives in patterns:
            paths = paths or [path for parts in alternatives for path in matches(folder, "", parts)]
        paths = [path for path in paths if is_storable(f"{folder}/{path}")]
        if not paths:
            errors.append(f'its output file "{name}" is not there')
        found.update(paths)
    for name, _ in outputs:
        link = f"{folder}/{name}"
        if name in found and os.path.islink(link):
            target = os.path.relpath(os.path.realpath(link), folder)
            is_output = os.path.exists(link) and not found.isdisjoint([target, *folders_above(target)])
            if os.path.isabs(os.readlink(link)) or not is_output:
                found.remove(name)
                errors.append(
                    f'its output file "{name}" cannot be read: it is a link to something that is not an output'
                )
    return sorted(path for path in found if found.isdisjoint(folders_above(path))), errors[0] if errors else ""


def matches(folder: str, below: str, parts: list[tuple[str, str]]) -> list[str]:
    """Each part of the pattern comes with its regular expression. `below` is empty or ends with a slash."""
    (part, regex), rest = parts[0], parts[1:]
    is_any_depth = part == "**" and bool(rest)
    takes_hidden = part.startswith(".") or (part == "**" and not rest and bool(below))
    found = matches(folder, below, rest) if is_any_depth else []
    for name in os.listdir(f"{folder}/{below}"):
        if (name.startswith(".") and not takes_hidden) or not re.fullmatch(regex, name, re.DOTALL):
            continue
        if not rest:
            found.append(below + name)
        elif is_folder(f"{folder}/{below}{name}"):
            found += matches(folder, f"{below}{name}/", parts if is_any_depth else rest)
    return found
