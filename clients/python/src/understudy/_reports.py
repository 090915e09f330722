"""The last line of a function's output, in which `_runner` reports its result or its exception."""

from __future__ import annotations

import base64
import json
import sys
from collections.abc import Iterable


def split_report(output: bytes, word: str) -> tuple[bytes, bytes | None]:
    """What a function has printed, and what the last line reports under this word."""
    printed, mark, rest = output.rpartition(f"\n::{word} ".encode())
    line, _, later = rest.partition(b"\n")
    return (printed + later, base64.b64decode(line)) if mark else (output, None)


def raised_classes(report: bytes | None, own_module: str, sent: Iterable[type]) -> tuple[type[Exception], ...]:
    """The classes of a function's exception that are known here. Nothing is imported for them."""
    found, known = [], {(kind.__module__, kind.__name__): kind for kind in sent}
    for module, name in json.loads(report or "[]"):
        kind = getattr(sys.modules.get(own_module if module == "__main__" else module), "__dict__", {}).get(name)
        kind = known.get((module, name), kind)
        # The one would end a loop over results silently, and the other is printed without its message.
        if (
            isinstance(kind, type)
            and issubclass(kind, Exception)
            and not issubclass(kind, (StopIteration, SyntaxError))
        ):
            found.append(kind)
    return tuple(found)
