"""Runs a function on a node. Its text becomes the module `_understudy` there, in a Python that may be as old as 3.8."""

from __future__ import annotations

import base64
import contextlib
import importlib.util
import io
import json
import linecache
import mmap
import os
import pickle
import pkgutil
import reprlib
import sys
import traceback
import zlib
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from typing import Any

#: The largest result, and the largest attributes of an exception, that are printed. The recorded output has room.
PRINTED_BYTES = 128 << 10
#: The same for the results of a chunk that has failed, which are printed beside such attributes.
PRINTED_PARTIAL_BYTES = 16 << 10
#: Tells the processes that `multiprocessing` starts anew where the call is.
CALL_VARIABLE = "_UNDERSTUDY_CALL"
ONLY_SOURCES = "so only the .py files were used; send the data with files=, or install the package there"
#: The functions by which cloudpickle makes a function or class.
MAKERS = ("_make_function", "_make_skeleton_class", "_make_skeleton_enum")

#: The copies that stand for the caller's writable maps: file name, array, and checksum before the calls.
map_copies: list[tuple[str, Any, int]] = []


def run(main: dict[str, Any], result_file: str, threads: int, preloaded: Any) -> None:
    """`main` are the variables of the job's script."""
    for name in ("OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS", "MKL_NUM_THREADS"):
        if name not in os.environ:
            os.environ[name] = os.environ.get("OMP_NUM_THREADS", str(threads))
    if main["__name__"] == "__preload__":
        preload(*preloaded)
    elif main["__name__"] == "__mp_main__":
        with Path(os.environ[CALL_VARIABLE]).open("rb") as file:
            Call(pickle.load(file), main, result_file).load()
    elif main["__name__"] == "__main__":
        if "numpy.random" in sys.modules:
            sys.modules["numpy.random"].seed()
        os.environ[CALL_VARIABLE] = f"/proc/{os.getpid()}/fd/0"
        call = Call(pickle.load(sys.stdin.buffer), main, result_file)
        try:
            call.run()
        finally:
            call.forget()


def preload(cloudpickle: str, modules: list[str]) -> None:
    if cloudpickle:
        sys.path.insert(0, path_of(cloudpickle))
        with contextlib.suppress(ImportError):
            importlib.import_module("cloudpickle")
        del sys.path[0]
    for name in modules:
        with contextlib.suppress(Exception):
            importlib.import_module(name)


def path_of(name: str) -> str:
    """A node that shares inputs lists them. Others copy them into the job's folder."""
    shared = dict(line.split("=", 1) for line in os.environ.get("_UNDERSTUDY_SHARED", "").splitlines())
    return shared.get(name) or f"{os.environ.get('UNDERSTUDY_DIR', '.')}/{name}"


def read(part: Any) -> bytes:
    """A part is its content, or the name of an input."""
    return Path(path_of(part)).read_bytes() if isinstance(part, str) else bytes(part)


def buffer_of(part: Any) -> Any:
    """Arrays are made in place, so it is writable. Writes stay private."""
    if not isinstance(part, str):
        return bytearray(part)
    with Path(path_of(part)).open("rb") as file:
        return mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY)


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


def first_difference(archive: str, other_files: dict[str, Any], folders: list[str] | None) -> str | None:
    """A file of the node's own copy of a sent package that is not as the caller has it."""
    import hashlib
    import zipfile

    with zipfile.ZipFile(archive) as packed:
        sources = {name: packed.read(name) for name in packed.namelist() if name.endswith(".py")}
    places: dict[str, list[Path]] = {}
    for top in {name.partition("/")[0] for name in sources}:
        name = top[:-3] if top.endswith(".py") else top
        spec = PathFinder.find_spec(name, folders) if folders else importlib.util.find_spec(name)
        if spec and spec.submodule_search_locations:
            places[top] = [Path(place) for place in spec.submodule_search_locations]
        elif spec and spec.origin:
            places[top] = [Path(spec.origin)]
    for name in [*sources, *other_files]:
        top, _, below = name.partition("/")
        for path in (place / below for place in places.get(top, ()) if not str(place).startswith(archive)):
            if not path.is_file():
                # An installation may leave out data and whole folders, such as that of the tests.
                is_same = name not in sources or not path.parent.is_dir()
            elif name in sources:
                is_same = path.read_bytes() == sources[name]
            else:
                size, digest = other_files[name]
                is_same = path.stat().st_size == size
                is_same = is_same and (not digest or hashlib.sha256(path.read_bytes()).digest() == digest)
            if not is_same:
                return str(path)
    return None


def is_absent(package: str, archive: str) -> bool:
    """A reused process has imported it from the archive already."""
    spec = importlib.util.find_spec(package)
    return not spec or all(place.startswith(archive) for place in spec.submodule_search_locations or [""])


class SentModules:
    """Puts the sent definitions into their module when that is imported, which `pickle` does to find them by name."""

    def __init__(self, definitions: dict[str, dict[str, Any]]) -> None:
        self.definitions = definitions
        self.loaders: dict[str, Any] = {}

    def find_spec(self, name: str, path: Any, target: Any = None) -> ModuleSpec | None:
        is_parent = any(module.startswith(f"{name}.") for module in self.definitions)
        if name not in self.definitions and not is_parent:
            return None
        specs = (finder.find_spec(name, path) for finder in sys.meta_path if finder is not self)
        spec = next(filter(None, specs), None)
        if spec and name not in self.definitions:
            return spec
        self.loaders[name] = spec and spec.loader
        spec = spec or ModuleSpec(name, None, is_package=is_parent)
        spec.loader = self  # type: ignore[assignment]
        return spec

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: Any) -> None:
        if loader := self.loaders[module.__name__]:
            module.__loader__ = module.__spec__.loader = loader
            loader.exec_module(module)
        vars(module).update(self.definitions.get(module.__name__, {}))


class Call:
    """What one job does: one call of a function, or a chunk of them."""

    def __init__(self, call: dict[str, Any], main: dict[str, Any], result_file: str) -> None:
        self.call, self.main = call, main
        self.result_file = result_file and Path(result_file).absolute()
        self.shared = pickle.loads(read(call["shared"]))
        self.is_live = self.shared["magic"] == importlib.util.MAGIC_NUMBER
        #: The classes that the caller has sent, with their names there.
        self.sent_classes: Any = {}
        #: The sent functions and classes.
        self.sent_by_id: dict[int, Any] = {}
        self.finder: SentModules | None = None
        #: Said after a failure that it may have caused, and if the code looks for files beside itself.
        self.note = ""
        #: Why the function does not run as the live object.
        self.source_note = ""

    def run(self) -> None:
        if self.result_file and "_UNDERSTUDY_SHARED" not in os.environ:
            # Older nodes require it.
            self.result_file.write_bytes(b"")
        values: list[Any] = []
        failures: dict[int, Exception] = {}
        try:
            (function, first_args, keywords), calls = self.load()
            for index, args in enumerate(calls):
                try:
                    value = function(*first_args, *args, **keywords)
                    values.append(__import__("asyncio").run(value) if hasattr(value, "__await__") else value)
                except Exception as error:
                    failures[index] = error
                    values.append(None)
                    if not self.call.get("keeps_going"):
                        break
            check_map_copies()
            data = self.pickled_values(values, failures)
            if not failures:
                if self.note and self.call.get("reads_own_files"):
                    report("package-data", self.note.encode(errors="replace"))
                if self.source_note:
                    report("from-source", self.source_note.encode())
                self.report_large("result", data, PRINTED_BYTES)
                return
        except Exception as error:
            self.report_failure(error)
        else:
            if self.call["is_chunk"]:
                self.report_partial(data, failures, calls)
            self.report_failure(failures[min(failures)])
        sys.exit(1)

    def load(self) -> Any:
        """Returns the function with its first arguments and keywords, and the further arguments of each call."""
        self.add_modules()
        try:
            if self.is_live:
                return self.load_live()
        except Exception:
            # The source text needs less, such as no package that only an annotation names.
            if isinstance(self.call["source"], str):
                raise
            self.is_live = False
        return self.load_source()

    def forget(self) -> None:
        """The next call in a reused process may bring other definitions of the same names."""
        map_copies.clear()
        if self.finder:
            sys.meta_path.remove(self.finder)
            for name in self.finder.loaders:
                sys.modules.pop(name, None)
        if self.sent_classes:
            self.sent_classes.clear()
            sys.modules["cloudpickle.cloudpickle"]._DYNAMIC_CLASS_TRACKER_BY_ID.clear()

    def archive_path(self, part: Any) -> str:
        if isinstance(part, str):
            return path_of(part)
        path = Path(os.environ.get("UNDERSTUDY_DIR", "."), f".understudy-modules-{zlib.crc32(part):x}")
        if not path.exists():
            path.write_bytes(part)
        return str(path)

    def add_modules(self) -> None:
        """The node's own copy of a package has its data too, so that is used as long as it equals the caller's."""
        folder = str(Path.cwd())
        sys.path.insert(0, folder)
        for part, is_complete in self.call["modules"]:
            archive = self.archive_path(part)
            if is_complete:
                difference = None if self.result_file else first_difference(archive, {}, [folder])
            else:
                other_files = pickle.loads(read(self.call["other_files"])) if "other_files" in self.call else {}
                difference = first_difference(archive, other_files, None)
                packages = {name.partition("/")[0] for name in other_files}
                for name in sorted(name for name in packages if is_absent(name, archive)):
                    self.note = f"the node has no copy of the package {name}, {ONLY_SOURCES}"
            if difference:
                self.note = f"{difference} differs from the caller's, {ONLY_SOURCES}"
                sys.path.insert(0, archive)
            else:
                sys.path.insert(sys.path.index(folder) + 1 if is_complete else len(sys.path), archive)

    def load_live(self) -> Any:
        call, shared = self.call, self.shared
        if "cloudpickle" not in sys.modules:
            part = self.main["_understudy_cloudpickle"]
            sys.path.insert(0, self.archive_path(part if part.startswith(".") else base64.b64decode(part)))
        for file, lines in {**shared["lines"], **call["lines"]}.items():
            lines = {**shared["lines"].get(file, {}), **lines}
            linecache.cache[file] = (0, None, [lines.get(at + 1, "\n") for at in range(max(lines))], file)
        (function, function_buffers), (args, buffers) = shared["live"], call["live"]
        # One unpickler reads both, because the arguments refer to objects of the function.
        reader = LiveUnpickler(
            io.BytesIO(read(function) + read(args)), buffers=map(buffer_of, function_buffers + buffers)
        )
        reader.made = []
        loaded = reader.load(), reader.load()
        self.sent_classes = importlib.import_module("cloudpickle.cloudpickle")._DYNAMIC_CLASS_TRACKER_BY_CLASS
        self.sent_by_id = {id(one): one for one in reader.made}
        self.publish(reader.made)
        return loaded

    def publish(self, made: list[Any]) -> None:
        """Gives the sent functions and classes their names, so that `pickle` and `multiprocessing` find them."""
        by_module: dict[str, dict[str, Any]] = {}
        # A wrapper comes before the function that it wraps, and has the same name.
        for one in made:
            if one.__qualname__.isidentifier():
                by_module.setdefault(one.__module__, {}).setdefault(one.__qualname__, one)
        for one in made:
            names, used = by_module.get(one.__module__, {}), getattr(one, "__globals__", {})
            names.update({name: used[name] for name in names.keys() & used.keys()})
        self.main.update(by_module.pop("__main__", {}))
        own = self.shared["module"]
        if own in by_module and own not in sys.modules:
            self.finder = SentModules({own: by_module[own]})
            sys.meta_path.insert(0, self.finder)

    def load_source(self) -> Any:
        call, shared = self.call, self.shared
        versions = "this node has Python {}.{} and the caller {}".format(*sys.version_info[:2], shared["version"])
        if isinstance(call["source"], str):
            sys.exit(f"understudy: {versions}, and the source text of the function cannot serve: {call['source']}")
        text, name, (args, buffers) = call["source"]
        text = read(text).decode()
        if "def " in text and shared["magic"] != importlib.util.MAGIC_NUMBER:
            self.source_note = f"{versions}, so the function runs from its source text"
            print(f"understudy: {self.source_note}", file=sys.stderr)
        linecache.cache["<function>"] = (0, None, text.splitlines(True), "<function>")
        exec(compile(text, "<function>", "exec"), self.main)
        reader = SourceUnpickler(io.BytesIO(read(args)), buffers=map(buffer_of, buffers))
        reader.renamed = {shared["module"]: "__main__", "pathlib._local": "pathlib"}
        first, calls = reader.load()
        return (self.main[name] if name else first[0], *first[1:]), calls

    def pickled(self, value: Any, base: Any = pickle.Pickler) -> bytes:
        sent_classes, sent_by_id = self.sent_classes, self.sent_by_id

        class Pickler(base):  # type: ignore[misc]
            def reducer_override(self, item: Any) -> Any:
                # The caller has the classes that it has sent, and gets them by name.
                if name := isinstance(item, type) and sent_classes.get(item):
                    return pkgutil.resolve_name, (name,)
                if base is pickle.Pickler and id(item) in sent_by_id:
                    raise pickle.PicklingError("a sent function returns by value")
                return NotImplemented if base is pickle.Pickler else super().reducer_override(item)

        try:
            Pickler(data := io.BytesIO(), 4).dump(value)
        except Exception as error:
            if self.is_live and base is pickle.Pickler:
                return self.pickled(value, sys.modules["cloudpickle"].Pickler)
            raise TypeError(f"the result cannot be pickled: {error}") from None
        return data.getvalue()

    def pickled_values(self, values: list[Any], failures: dict[int, Exception]) -> bytes:
        """In a chunk, a result that cannot be pickled becomes a failure of its item alone."""
        if not self.call["is_chunk"]:
            return self.pickled(values[0])
        with contextlib.suppress(TypeError):
            return self.pickled(values)
        for index, value in enumerate(values):
            try:
                self.pickled(value)
            except TypeError as error:
                values[index], failures[index] = None, error
        return self.pickled(values)

    def report_large(self, word: str, data: bytes, printed_bytes: int) -> None:
        if self.result_file and len(data) > printed_bytes:
            self.result_file.write_bytes(data)
            data = b""
        report(word, data)

    def report_partial(self, data: bytes, failures: dict[int, Exception], calls: Any) -> None:
        """What each item of a chunk has given."""
        described = {}
        for index, error in failures.items():
            arguments = ", ".join(map(reprlib.repr, calls[index]))
            described[index] = (arguments, self.traceback_of(error), classes_of(error), self.attributes_of(error))
        self.report_large("partial", pickle.dumps((data, described), 4), PRINTED_PARTIAL_BYTES)

    def report_failure(self, error: Exception) -> None:
        sys.stderr.write(self.traceback_of(error))
        if attributes := self.attributes_of(error):
            report("attributes", attributes)
        report("raised", classes_of(error))

    def traceback_of(self, error: Exception) -> str:
        below = error.__traceback__
        while below and below.tb_frame.f_globals is globals():
            below = below.tb_next
        text = "".join(traceback.format_exception(type(error), error, below))
        return f"{text}understudy: {self.note}\n" if self.note else text

    def attributes_of(self, error: Exception) -> bytes:
        attributes = {}
        names = ("errno", "strerror", "filename", "filename2") if isinstance(error, OSError) else ()
        for name, value in {**{name: getattr(error, name) for name in names}, **vars(error)}.items():
            with contextlib.suppress(TypeError):
                attributes[name] = self.pickled(value)
        data = self.pickled(attributes) if attributes else b""
        return data if len(data) <= PRINTED_BYTES else b""


class LiveUnpickler(pickle.Unpickler):
    #: Gets the functions and classes that are made from their values.
    made: list[Any]

    def find_class(self, module: str, name: str) -> Any:
        found, made = super().find_class(module, name), self.made
        if name not in MAKERS or not module.startswith("cloudpickle"):
            return found

        def make(*args: Any) -> Any:
            made.append(found(*args))
            return made[-1]

        return make


class SourceUnpickler(pickle.Unpickler):
    renamed: dict[str, str]

    def find_class(self, module: str, name: str) -> Any:
        return super().find_class(self.renamed.get(module, module), name)


def classes_of(error: Exception) -> bytes:
    return json.dumps([(kind.__module__, kind.__name__) for kind in type(error).__mro__]).encode()


def report(word: str, data: bytes) -> None:
    sys.stdout.flush()
    # One write, because standard output is not buffered.
    print(f"\n::{word} {base64.b64encode(data).decode()}\n", end="", file=sys.__stdout__)
