"""The entry of the runner: in a fork server, in a job, or in a process that `multiprocessing` has started."""

from __future__ import annotations

import atexit
import contextlib
import functools
import importlib.util
import os
import pickle
import sys
from pathlib import Path
from typing import Any

from ._call import STANDARD_FILES, Call
from ._caller import caller
from ._compiled import code_cache
from ._imports import flush_open_files
from ._inputs import path_of

#: Tells the processes that `multiprocessing` starts anew where the call is.
CALL_VARIABLE = "_UNDERSTUDY_CALL"


def run(main: dict[str, Any], result_file: str, threads: int, preloaded: Any) -> None:
    """`main` are the variables of the job's script."""
    start_process()
    kind = Call
    if "_understudy_outputs" in main:
        from ._chunk import Chunk

        kind = Chunk
    for name in ("OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS", "MKL_NUM_THREADS"):
        if name not in os.environ:
            os.environ[name] = os.environ.get("OMP_NUM_THREADS", str(threads))
    if main["__name__"] == "__preload__":
        preload(*preloaded)
    elif main["__name__"] == "__mp_main__":
        with Path(os.environ[CALL_VARIABLE]).open("rb") as file:
            Call(pickle.load(file), main, result_file).load()
    elif main["__name__"] == "__main__":
        code_cache.call_pid = os.getpid()
        if "numpy.random" in sys.modules:
            sys.modules["numpy.random"].seed()
        os.environ[CALL_VARIABLE] = f"/proc/{os.getpid()}/fd/0"
        call = kind(pickle.load(sys.stdin.buffer), main, result_file)
        try:
            call.run()
        finally:
            call.forget()


def preload(cloudpickle: str, modules: list[str]) -> None:
    from . import _top  # noqa: F401

    code_cache.start_server()
    if cloudpickle:
        sys.path.insert(0, path_of(cloudpickle))
        with contextlib.suppress(ImportError):
            importlib.import_module("cloudpickle")
        del sys.path[0]
    for name in modules:
        with contextlib.suppress(Exception):
            importlib.import_module(name)


@functools.lru_cache(maxsize=1)
def start_process() -> None:
    """A fork server runs this once for all its calls."""
    atexit.register(flush_open_files, STANDARD_FILES)
    caller.start()
