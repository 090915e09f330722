"""The lines of a function's output in which the runner reports."""

from __future__ import annotations

import base64
import json
import re
import sys
from collections.abc import Iterable
from datetime import datetime
from typing import Any, get_args

from .._worker._messages import Word

_LINE = re.compile(rf"\n::({'|'.join(get_args(Word))}) (.*)".encode())


class Report:
    """The last line of each word counts, because the function itself may have printed such a line."""

    def __init__(self, output: bytes) -> None:
        self._output = output
        self._lines = {line[1].decode(): line for line in _LINE.finditer(output)}

    def printed(self) -> bytes:
        """What the function has printed."""
        parts, start = [], 0
        for line in sorted(self._lines.values(), key=re.Match.start):
            parts.append(self._output[start : line.start()])
            start = line.end() + 1
        return b"".join([*parts, self._output[start:]])

    def is_in_last(self, word: Word, count_bytes: int) -> bool:
        return word in self._lines and self._lines[word].start() >= len(self._output) - count_bytes

    def data(self, word: Word) -> bytes | None:
        try:
            return base64.b64decode(self._lines[word][2])
        except (KeyError, ValueError):
            return None

    def text(self, word: Word) -> str:
        return (self.data(word) or b"").decode(errors="replace")

    def values(self, word: Word) -> list[Any]:
        try:
            found = json.loads(self.text(word) or "[]")
        except ValueError:
            return []
        return found if isinstance(found, list) else []


def recorded_output(info: dict[str, Any]) -> bytes:
    result = info["result"] or {}
    return base64.b64decode(result.get("output_base64") or "") or str(result.get("output") or "").encode()


def seconds_of(attempt: dict[str, Any]) -> float:
    began, ended = (datetime.fromisoformat(attempt[name].removesuffix("Z")) for name in ("started_at", "finished_at"))
    return (ended - began).total_seconds()


def known_class(module: str, name: str, own_module: str, sent: Iterable[type]) -> type[Exception] | None:
    """The class of a function's exception, if it is known here. Nothing is imported for it."""
    kind = getattr(sys.modules.get(own_module if module == "__main__" else module), "__dict__", {}).get(name)
    kind = {(one.__module__, one.__name__): one for one in sent}.get((module, name), kind)
    return kind if isinstance(kind, type) and issubclass(kind, Exception) else None
