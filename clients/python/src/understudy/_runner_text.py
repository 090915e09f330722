"""The text that becomes the module `_understudy` on a node."""

from __future__ import annotations

import functools
import inspect
import re

from . import (
    _chunk_runner,
    _runner,
    _runner_call,
    _runner_caller,
    _runner_guard,
    _runner_imports,
    _runner_loader,
    _runner_top,
)


@functools.cache
def runner(is_chunk: bool) -> bytes:
    """The released text, followed by the parts that extend it."""
    parts = [_runner_imports, _runner_caller, _runner_guard, _runner_loader, _runner_top, _runner_call]
    parts += [_chunk_runner] if is_chunk else []
    text = "".join(map(inspect.getsource, parts))
    text = re.sub(r"^from (__future__|\._runner\w*) import .*", "", text, flags=re.M)
    text += "\nLiveUnpickler = TopUnpickler"
    return (
        inspect.getsource(_runner).encode()
        + f"{text}\nCall = {'Chunk' if is_chunk else 'FullCall'}\nstart_process()\n".encode()
    )
