"""Part of the runner: runs the top of the function's module, which the function itself travels without."""

from __future__ import annotations

import contextlib
import importlib
import os
import sys
import traceback
from collections.abc import Iterator
from typing import Any

#: The methods of `Cluster` that ask a node.
REQUESTS = ("submit", "map", "batch", "schedule", "job", "status")
#: Each has a global random generator, and a function `seed`.
SEEDED_MODULES = ("random", "numpy.random", "torch")


class TopSubmits(BaseException):
    """Ends the top of a module where it turns to the cluster. The caller has done that already."""


class ModuleTop:
    """The one attempt of a process to import the module."""

    def __init__(self, name: str, last_setup_line: int, uses_client: bool) -> None:
        #: Why the import has failed.
        self.note = ""
        #: Whether that has left out a line which may change what the function returns.
        self.has_missed_setup = False
        if name in sys.modules:
            return
        try:
            with without_output(), without_requests() if uses_client else contextlib.nullcontext():
                importlib.import_module(name)
        except (Exception, SystemExit, TopSubmits) as error:
            line = 0
            for frame, number in traceback.walk_tb(error.__traceback__):
                if frame.f_globals.get("__name__") == name and frame.f_code.co_name == "<module>":
                    line = number
            place = f"stopped in line {line}" if line else "did not run"
            cause = traceback.format_exception_only(type(error), error)[-1].strip()
            if isinstance(error, TopSubmits):
                cause = 'it uses the cluster outside `if __name__ == "__main__":`'
            else:
                self.has_missed_setup = 0 < last_setup_line >= line
            self.note = f"the top of the module {name} {place} on the node, so what it sets up may be missing: {cause}"
        # After a seed at the top, all jobs would draw the same numbers.
        for seeded in SEEDED_MODULES:
            with contextlib.suppress(Exception):
                sys.modules[seeded].seed()


@contextlib.contextmanager
def without_output() -> Iterator[None]:
    """The caller has seen it. The streams stay the same objects, because a handler of `logging` keeps them."""
    copies = {number: os.dup(number) for number in (1, 2)}
    null = os.open(os.devnull, os.O_WRONLY)
    for number in copies:
        os.dup2(null, number)
    os.close(null)
    try:
        yield
    finally:
        for stream in (sys.stdout, sys.stderr):
            with contextlib.suppress(Exception):
                stream.flush()
        for number, copy in copies.items():
            os.dup2(copy, number)
            os.close(copy)


def refuse_request(*_args: Any, **_keywords: Any) -> None:
    raise TopSubmits


@contextlib.contextmanager
def without_requests() -> Iterator[None]:
    """A node may have any version of the client. If it has none, a stand-in lets the lines after the import run."""
    stand_ins = []
    try:
        cluster = importlib.import_module("understudy").Cluster
    except Exception:
        members: dict[str, Any] = dict.fromkeys([*REQUESTS, "__enter__", "__exit__"], refuse_request)
        members.update(__init__=lambda *_, **__: None, __class_getitem__=classmethod(lambda kind, _: kind))
        # It also stands for the exceptions and warnings.
        cluster = type("Cluster", (Warning,), members)
        client: Any = type(sys)("understudy")
        client.__file__, client.__path__, client.__getattr__ = "<understudy>", [], lambda _: cluster
        stand_ins = ["understudy", "understudy.joblib"]
        sys.modules.update(dict.fromkeys(stand_ins, client))
    methods = {name: vars(cluster)[name] for name in REQUESTS if name in vars(cluster)}
    for name in methods:
        setattr(cluster, name, refuse_request)
    try:
        yield
    finally:
        for name, method in methods.items():
            setattr(cluster, name, method)
        for name in stand_ins:
            del sys.modules[name]
