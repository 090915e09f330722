"""The text that becomes the module `_understudy` on a node."""

from __future__ import annotations

import functools
import inspect
import re

from ._worker import _call, _caller, _chunk, _guard, _imports, _loader, _runner, _top


@functools.cache
def runner(is_chunk: bool) -> bytes:
    """The released text, followed by the parts that extend it."""
    parts = [_imports, _caller, _guard, _loader, _top, _call]
    parts += [_chunk] if is_chunk else []
    text = "".join(map(inspect.getsource, parts))
    text = re.sub(r"^from (__future__|\._\w+) import .*", "", text, flags=re.M)
    text += "\nLiveUnpickler = TopUnpickler"
    return (
        inspect.getsource(_runner).encode()
        + f"{text}\nCall = {'Chunk' if is_chunk else 'FullCall'}\nstart_process()\n".encode()
    )
