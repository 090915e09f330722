"""Part of the runner: what a job does beyond `_runner`, whose text cannot change because keys of 0.5.0 cover it.

`_runner_text` joins the parts to one module, so their names must differ, and each import among them takes one line.
"""

# Each call would pay for the objects of pathlib.
# ruff: noqa: PTH109, PTH120

from __future__ import annotations

import atexit
import contextlib
import copyreg
import functools
import json
import os
import sys
from pathlib import Path
from types import GetSetDescriptorType, MemberDescriptorType
from typing import Any, ClassVar

from ._caller import caller
from ._imports import count_open_files, flush_open_files, import_effects
from ._runner import PRINTED_BYTES, Call, classes_of, report
from ._top import ModuleTop, TopUnpickler, files_below, visible_names

#: Calls with the same value may share a process. In `client_env` it counts for neither `key` nor `cache`.
REUSE_VARIABLE = "_UNDERSTUDY_REUSE"
#: Has the `args` among the attributes of an item's exception. The client 0.5.0 skips such a name.
ARGUMENTS = "__args__"
#: Room for the name of an attribute and its place in the pickle.
ATTRIBUTE_BYTES = 32
#: The three streams, and the folder that lists them.
STANDARD_FILES = 4
#: So many names in the job's folder are examined for whether the call has used them.
UNUSED_NAMES = 50


def start_process() -> None:
    """A fork server runs this once for all its calls."""
    atexit.register(flush_open_files, STANDARD_FILES)
    caller.start()


@functools.lru_cache(maxsize=1)
def path_in(folder: str, name: str) -> Path:
    """The objects of pathlib would take a fifth of a short call."""
    return Path(folder, name)


class FullCall(Call):
    #: By module.
    tops: ClassVar[dict[str, ModuleTop]] = {}
    #: How many a reused process has between two jobs.
    open_files = 0

    def __init__(self, call: dict[str, Any], main: dict[str, Any], result_file: str) -> None:
        super().__init__(call, main, "")
        self.result_file = result_file and path_in(os.getcwd(), result_file)
        self.top: ModuleTop | None = None
        #: What the function's module had under the names of the sent definitions.
        self.replaced: dict[str, Any] = {}
        #: Empty modules in place of those that cannot be imported.
        self.stand_ins: list[str] = []
        self.imported_before: list[str] = []
        self.has_reported_versions = False
        TopUnpickler.top, TopUnpickler.taken = None, []
        if top := main.get("_understudy_top"):
            # A job with a key has it there.
            call["modules"] = [*call["modules"], *top["modules"]]
            call["packages"] = [*call.get("packages", []), *top["packages"]]
            call["top"] = top["top"]

    def run(self) -> None:
        caller.follow()
        if caller.packages.differing:
            self.imported_before = caller.packages.imported()
        if REUSE_VARIABLE not in os.environ:
            super().run()
            return
        if not FullCall.open_files:
            FullCall.open_files = count_open_files()
            import_effects.watch_exit_handlers()
        super().run()
        if import_effects.needs_exit:
            sys.exit(0)
        flush_open_files(FullCall.open_files)

    def add_modules(self) -> None:
        super().add_modules()
        if import_effects.is_watching:
            import_effects.restore()
        elif FullCall.open_files:
            import_effects.watch(self.emptied_folders())
        if "top" in self.call:
            name = self.shared["module"]
            last_setup_line, uses_client = self.call["top"]
            if name not in self.tops:
                self.tops[name] = ModuleTop(name, last_setup_line, uses_client, self.emptied_folders())
                caller.logging.renew_named_levels()
            TopUnpickler.top = self.top = self.tops[name]
            if self.top.folder and not self.call.get("needs_folder"):
                os.chdir(self.top.folder)

    def emptied_folders(self) -> list[str]:
        """Those that the next call finds without the files of this one. A `TMPDIR` of the user has files of others."""
        own, temporary = os.environ.get("UNDERSTUDY_DIR", ""), os.environ.get("TMPDIR", "")
        attempt = os.path.dirname(self.main.get("__file__", ""))
        return [own, temporary] if attempt and temporary.startswith(attempt) else [own]

    def publish(self, made: list[Any]) -> None:
        """The module stays for later calls, and has the sent definitions only during this one."""
        if not self.top:
            super().publish(made)
            return
        name = self.shared["module"]
        module = sys.modules.pop(name, None)
        super().publish(made)
        if module is None:
            module = self.stand_in(name)
        sys.modules[name] = module
        if self.finder:
            sys.meta_path.remove(self.finder)
            definitions, self.finder = self.finder.definitions[name], None
            self.replaced = {one: vars(module)[one] for one in definitions if one in vars(module)}
            vars(module).update(definitions)

    def stand_in(self, name: str) -> Any:
        parent = name.rpartition(".")[0]
        if parent and parent not in sys.modules:
            self.stand_in(parent).__path__ = []
        self.stand_ins.append(name)
        return sys.modules.setdefault(name, type(sys)(name))

    def forget(self) -> None:
        super().forget()
        TopUnpickler.restore_classes()
        if self.replaced and self.shared["module"] in sys.modules:
            vars(sys.modules[self.shared["module"]]).update(self.replaced)
        for name in self.stand_ins:
            sys.modules.pop(name, None)

    def report_large(self, word: str, data: bytes, printed_bytes: int) -> None:
        self.report_versions()
        self.report_unused()
        # After a failure, the traceback has it.
        if word == "result" and self.top and self.top.has_missed_setup:
            print(f"understudy: {self.top.note}", file=sys.stderr)
        super().report_large(word, data, printed_bytes)

    def is_unused(self, path: str) -> bool:
        """Whether it has no files but those that the top has made."""
        made = self.top.files if self.top else {}
        return all(made.get(file) == size for file, size in files_below(path))

    def report_unused(self) -> None:
        """The node lists them among what the job has left behind."""
        own = os.environ.get("UNDERSTUDY_DIR", "")
        if not self.call["is_chunk"] and self.result_file:
            names = [name for name in visible_names(own)[:UNUSED_NAMES] if self.is_unused(f"{own}/{name}")]
            if names:
                report("files-unused", json.dumps(names).encode())

    def report_versions(self) -> None:
        if caller.packages.differing and not self.has_reported_versions:
            self.has_reported_versions = True
            if used := caller.packages.used_differences(self.call.get("packages", []), self.imported_before):
                report("package-version", json.dumps(used).encode())

    def report_partial(self, data: bytes, failures: dict[int, Exception], calls: Any) -> None:
        # That of the first failure comes with it.
        missing = [name for name in map(caller.packages.missing_module, failures.values()) if name]
        if missing and not caller.packages.missing_module(failures[min(failures)]):
            report("missing-module", missing[0].encode())
        super().report_partial(data, failures, calls)

    def report_failure(self, error: Exception) -> None:
        sys.stderr.write(self.traceback_of(error))
        self.report_versions()
        self.report_unused()
        if missing := caller.packages.missing_module(error):
            report("missing-module", missing.encode())
        values = self.pickled_attributes(error)
        if arguments := values.pop(ARGUMENTS, b""):
            report("arguments", arguments)
        if values:
            report("attributes", self.pickled(values))
        report("raised", classes_of(error))

    def traceback_of(self, error: Exception) -> str:
        text = super().traceback_of(error)
        return f"{text}understudy: {self.top.note}\n" if self.top and self.top.note else text

    def attributes_of(self, error: Exception) -> bytes:
        """Those of an item of a chunk."""
        return self.pickled(self.pickled_attributes(error))

    def pickled_attributes(self, error: Exception) -> dict[str, bytes]:
        """As many as the recorded output has room for, the small ones first."""
        pickles = {}
        for name, value in own_values(error).items():
            with contextlib.suppress(TypeError), without_tblib():
                pickles[name] = self.pickled(value)
        left_bytes = PRINTED_BYTES
        for name in sorted(pickles, key=lambda name: len(pickles[name])):
            left_bytes -= len(name) + len(pickles[name]) + ATTRIBUTE_BYTES
            if left_bytes < 0:
                del pickles[name]
        return pickles


@contextlib.contextmanager
def without_tblib() -> Any:
    """Dask lets tblib pickle all exceptions, and the caller reads none that needs a function of that package."""
    table = copyreg.dispatch_table
    taken = {kind: how for kind, how in table.items() if str(getattr(how, "__module__", "")).startswith("tblib.")}
    for kind in taken:
        del table[kind]
    try:
        yield
    finally:
        table.update(taken)


def own_values(error: Exception) -> dict[str, Any]:
    """Also those in slots, and in the fields of a class that is written in C."""
    values = {}
    for kind in type(error).__mro__:
        for name, member in vars(kind).items():
            # The `obj` of an `AttributeError` may be any object of the program. `pickle` leaves it out too.
            is_left_out = name.startswith("__") or name == "args" or (kind, name) == (AttributeError, "obj")
            if isinstance(member, (MemberDescriptorType, GetSetDescriptorType)) and not is_left_out:
                with contextlib.suppress(Exception):
                    value = getattr(error, name)
                    # A field of a built-in class reads as `None` while it is not set.
                    if value is not None or kind.__module__ != "builtins":
                        values[name] = value
    return {**values, **vars(error), ARGUMENTS: error.args}
