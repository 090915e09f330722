"""What a job runs: a text is a shell script, a list a command, and a path a script file."""

from __future__ import annotations

import base64
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from ._http import as_text
from ._values import argument

#: Replaces the shell by the command, so that no word of it is read as code.
EXEC = 'exec "$@"\n'


class Script:
    """A program that gets its arguments as text."""

    def __init__(self, program: object, fields: dict[str, Any]) -> None:
        self._words: list[str] = []
        kind, payload = "sh", program
        if isinstance(program, os.PathLike):
            path = Path(program).expanduser()
            kind, payload = "python" if path.suffix.lower() == ".py" else "sh", path.read_bytes()
            if fields.get("class_", kind) in ("sh", "python"):
                payload = as_text(payload).encode(errors="surrogateescape")
            fields["labels"] = {"name": path.name, **fields.get("labels", {})}
        elif isinstance(program, (list, tuple)) and program:
            payload, self._words = EXEC, [argument(word) for word in program]
        if isinstance(payload, str):
            fields["payload"] = payload
        elif isinstance(payload, bytes):
            fields["payload_base64"] = base64.b64encode(payload).decode()
        else:
            raise TypeError(
                f"a program is a script as text, a command as a list, a Path or a function, not {program!r}"
            )
        fields["class"] = fields.pop("class_", kind)

    def job(self, args: Sequence[object]) -> dict[str, Any]:
        """The fields in which the jobs of a batch differ."""
        words = [*self._words, *map(argument, args)]
        return {"args": words} if words else {}
