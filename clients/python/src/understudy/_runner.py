"""The script that runs a function on a node. Only its text is used, by a Python that may be as old as 3.8."""

from __future__ import annotations

from typing import Any


def _understudy_run(result_file: str, threads: int, preloaded: Any) -> None:
    import base64
    import contextlib
    import importlib.util
    import io
    import json
    import linecache
    import os
    import pickle
    import pkgutil
    import sys
    import traceback
    from pathlib import Path

    folder = Path(os.environ.get("UNDERSTUDY_DIR", "."))
    for name in ("OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS", "MKL_NUM_THREADS"):
        os.environ.setdefault(name, os.environ.get("OMP_NUM_THREADS", str(threads)))
    if __name__ == "__preload__":
        if preloaded[0]:
            sys.path.insert(0, str(folder / preloaded[0]))
            with contextlib.suppress(ImportError):
                importlib.import_module("cloudpickle")
            del sys.path[0]
        for name in preloaded[1]:
            with contextlib.suppress(Exception):
                importlib.import_module(name)
    if __name__ != "__main__":
        return
    if "numpy.random" in sys.modules:
        sys.modules["numpy.random"].seed()
    call = pickle.load(sys.stdin.buffer)

    def read(part: Any) -> Any:
        """A part is its content, or the name of an input. Arrays are made in place, so it must be writable."""
        if not isinstance(part, str):
            return bytearray(part)
        with (folder / part).open("rb") as file:
            file.readinto(data := bytearray(os.fstat(file.fileno()).st_size))
        return data

    def add_modules(part: Any, is_first: bool) -> None:
        path = folder / (part if isinstance(part, str) else f".understudy-modules-{len(sys.path)}")
        if not isinstance(part, str):
            path.write_bytes(part)
        sys.path.insert(0 if is_first else len(sys.path), str(path))

    class Unpickler(pickle.Unpickler):
        def find_class(self, where: str, name: str) -> Any:
            renamed = {} if is_live else {shared["module"]: "__main__", "pathlib._local": "pathlib"}
            return super().find_class(renamed.get(where, where), name)

    def pickled(value: Any, base: Any = pickle.Pickler) -> bytes:
        class Pickler(base):  # type: ignore[misc]
            def reducer_override(self, item: Any) -> Any:
                # The caller has the classes that it has sent, and gets them by name.
                if name := isinstance(item, type) and sent_classes.get(item):
                    return pkgutil.resolve_name, (name,)
                return NotImplemented if base is pickle.Pickler else super().reducer_override(item)

        try:
            Pickler(data := io.BytesIO(), 4).dump(value)
        except Exception as error:
            if is_live and base is pickle.Pickler:
                return pickled(value, sys.modules["cloudpickle"].Pickler)
            raise TypeError(f"the result cannot be pickled: {error}") from None
        return data.getvalue()

    def report(word: str, data: bytes) -> None:
        sys.stdout.flush()
        print("\n::" + word, base64.b64encode(data).decode(), file=sys.__stdout__)

    def load_live() -> Any:
        add_modules(call["cloudpickle"], True)
        for file, lines in {**shared["lines"], **call["lines"]}.items():
            lines = {**shared["lines"].get(file, {}), **lines}
            linecache.cache[file] = (0, None, [lines.get(at + 1, "\n") for at in range(max(lines))], file)
        (function, function_buffers), (args, buffers) = shared["live"], call["live"]
        # One unpickler reads both, because the arguments refer to objects of the function.
        reader = Unpickler(io.BytesIO(read(function) + read(args)), buffers=map(read, function_buffers + buffers))
        return reader.load(), reader.load()

    def load_source() -> Any:
        versions = "this node has Python {}.{} and the caller {}".format(*sys.version_info[:2], shared["version"])
        if isinstance(call["source"], str):
            sys.exit(f"understudy: {versions}, and the source text of the function cannot serve: {call['source']}")
        text, name, (args, buffers) = call["source"]
        text = read(text).decode()
        if "def " in text and shared["magic"] != importlib.util.MAGIC_NUMBER:
            print(f"understudy: {versions}, so the function runs from its source text", file=sys.stderr)
        linecache.cache["<function>"] = (0, None, text.splitlines(True), "<function>")
        names = vars(sys.modules["__main__"])
        exec(compile(text, "<function>", "exec"), names)
        first, calls = Unpickler(io.BytesIO(read(args)), buffers=map(read, buffers)).load()
        return (names[name] if name else first[0], *first[1:]), calls

    def value_of(args: Any) -> Any:
        value = function(*first_args, *args, **keywords)
        return __import__("asyncio").run(value) if hasattr(value, "__await__") else value

    shared = pickle.loads(read(call["shared"]))
    is_live = shared["magic"] == importlib.util.MAGIC_NUMBER
    sent_classes: Any = {}
    large = Path(result_file).absolute()
    if result_file:
        large.write_bytes(b"")
    try:
        for part, is_first in call["modules"]:
            add_modules(part, is_first)
        sys.path.insert(0, str(Path.cwd()))
        try:
            loaded = load_live() if is_live else None
        except Exception:
            # The source text needs less, such as no package that only an annotation names.
            if isinstance(call["source"], str):
                raise
            is_live, loaded = False, None
        (function, first_args, keywords), calls = loaded or load_source()
        if is_live:
            sent_classes = importlib.import_module("cloudpickle.cloudpickle")._DYNAMIC_CLASS_TRACKER_BY_CLASS
        values = [value_of(args) for args in calls]
        data = pickled(values if call["is_chunk"] else values[0])
    except Exception as error:
        below = error.__traceback__
        while below and below.tb_frame.f_code.co_filename == value_of.__code__.co_filename:
            below = below.tb_next
        traceback.print_exception(type(error), error, below)
        attributes = {}
        names = ("errno", "strerror", "filename", "filename2") if isinstance(error, OSError) else ()
        for name, value in {**{name: getattr(error, name) for name in names}, **vars(error)}.items():
            try:
                attributes[name] = pickled(value)
            except Exception:
                continue
        if attributes and len(data := pickled(attributes)) <= 128 << 10:
            report("attributes", data)
        report("raised", json.dumps([(kind.__module__, kind.__name__) for kind in type(error).__mro__]).encode())
        sys.exit(1)
    if result_file and len(data) > 128 << 10:
        large.write_bytes(data)
        data = b""
    report("result", data)
