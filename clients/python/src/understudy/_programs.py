"""What a job runs: a text is a shell script, a list a command, a path a script file, and a callable a function."""

from __future__ import annotations

import base64
import functools
import inspect
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from . import _runner
from ._fields import argument
from ._files import Sender
from ._http import as_text
from ._pickles import RESULT_FILE, pickled
from ._source import Source, is_installed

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

    def job(self, args: Sequence[object], _: Sender) -> dict[str, Any]:
        """The fields in which the jobs of a batch differ."""
        words = [*self._words, *map(argument, args)]
        return {"args": words} if words else {}


class Function:
    """A function, which travels as source text. Its arguments are its standard input."""

    def __init__(self, function: Any, fields: dict[str, Any]) -> None:
        if "stdin" in fields:
            raise TypeError("a function has no stdin: pass the data as an argument")
        self._args: tuple[object, ...] = ()
        self._keywords: dict[str, object] = {}
        while isinstance(function, functools.partial):
            self._args, self._keywords = (*function.args, *self._args), {**function.keywords, **self._keywords}
            function = function.func
        inner = inspect.unwrap(function)
        is_method = inspect.ismethod(inner) or not hasattr(inner, "__qualname__")
        self.module: str = "__main__" if is_installed(inner) else inner.__module__
        names = getattr(inner, "__globals__", None) if self.module == getattr(inner, "__module__", None) else None
        self._source = Source(self.module, names or vars(sys.modules[self.module]))
        is_nested = "." in getattr(inner, "__qualname__", "").rpartition("<locals>.")[2]
        if self._source.owns(inner) and not is_method and not is_nested:
            self._name = self._source.add_definition(function)
        else:
            # What has no definition of its own is found by its name or its object, as an argument is.
            self._name, self._args = (
                "lambda call, /, *args, **keywords: call(*args, **keywords)",
                (function, *self._args),
            )
        # Files in the folder of a user would be shared by all jobs.
        self._result_file = "" if "workdir" in fields else RESULT_FILE
        if self._result_file:
            fields["outputs"] = [*fields.get("outputs", []), RESULT_FILE]
        fields["class"] = fields.pop("class_", "python")
        fields["labels"] = {"name": getattr(inner, "__name__", type(inner).__name__), **fields.get("labels", {})}

    def job(self, args: Sequence[object], sender: Sender) -> dict[str, Any]:
        """The fields in which the jobs of a batch differ."""
        stdin = sender.stdin(pickled(((*self._args, *args), self._keywords), self._add_used))
        call = f"_understudy_run({self._name}, {self.module!r}, {self._result_file!r})\n"
        return {"payload": f"{self._source.text()}\n\n{_runner_text()}\n\n{call}", **stdin}

    def _add_used(self, item: Any) -> None:
        if (inspect.isclass(item) or inspect.isfunction(item)) and self._source.owns(item):
            outer, _, rest = item.__qualname__.partition(".")
            is_member = rest and "<locals>" not in rest
            self._source.add_definition(getattr(sys.modules[self.module], outer) if is_member else item)


@functools.cache
def _runner_text() -> str:
    return inspect.getsource(_runner._understudy_run)
