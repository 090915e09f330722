"""The end of the script of a function that travels as source text alone. Keys of 0.3.0 depend on this exact text."""

from __future__ import annotations

from typing import Any


def _understudy_run(function: Any, module: str, result_file: str) -> None:
    import base64
    import json
    import pickle
    import sys
    import traceback
    from pathlib import Path

    class Unpickler(pickle.Unpickler):
        def find_class(self, where: str, name: str) -> Any:
            return super().find_class({module: "__main__", "pathlib._local": "pathlib"}.get(where, where), name)

    def report(word: str, data: bytes) -> None:
        sys.stdout.flush()
        print("\n::" + word, base64.b64encode(data).decode(), file=sys.__stdout__)

    large = Path(result_file).absolute()
    if result_file:
        large.write_bytes(b"")
    try:
        args, keywords = Unpickler(sys.stdin.buffer).load()
        value = function(*args, **keywords)
        if hasattr(value, "__await__"):
            value = __import__("asyncio").run(value)
        data = pickle.dumps(value, 4)
    except Exception as error:
        traceback.print_exception(type(error), error, error.__traceback__ and error.__traceback__.tb_next)
        report("raised", json.dumps([(kind.__module__, kind.__name__) for kind in type(error).__mro__]).encode())
        sys.exit(1)
    if result_file and len(data) > 128 << 10:
        large.write_bytes(data)
        data = b""
    report("result", data)
