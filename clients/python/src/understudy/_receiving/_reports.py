"""The last line of a function's output, in which `_runner` reports its result or its exception."""

from __future__ import annotations

import base64
import sys
from collections.abc import Iterable
from typing import Any


def split_report(output: bytes, word: str) -> tuple[bytes, bytes | None]:
    """What a function has printed, and what the last line reports under this word."""
    printed, mark, rest = output.rpartition(f"\n::{word} ".encode())
    line, _, later = rest.partition(b"\n")
    return (printed + later, base64.b64decode(line)) if mark else (output, None)


def text_of_report(output: bytes, word: str) -> str:
    """Empty also if the function itself has printed such a line."""
    try:
        report = split_report(output, word)[1]
    except ValueError:
        return ""
    return (report or b"").decode(errors="replace")


def recorded_output(info: dict[str, Any]) -> bytes:
    result = info["result"] or {}
    return base64.b64decode(result.get("output_base64") or "") or str(result.get("output") or "").encode()


def known_class(module: str, name: str, own_module: str, sent: Iterable[type]) -> type[Exception] | None:
    """The class of a function's exception, if it is known here. Nothing is imported for it."""
    kind = getattr(sys.modules.get(own_module if module == "__main__" else module), "__dict__", {}).get(name)
    kind = {(one.__module__, one.__name__): one for one in sent}.get((module, name), kind)
    return kind if isinstance(kind, type) and issubclass(kind, Exception) else None
