"""Arrays over a writable `numpy.memmap`, by which the calls of joblib collect their output."""

from __future__ import annotations

import os
import sys
from typing import Any

from .._worker._maps import file_id


def writable_map_of(item: Any) -> Any:
    """The map that this array is a part of, if a write to the array goes to its file."""
    numpy = sys.modules.get("numpy")
    if not numpy or type(item) not in (numpy.ndarray, numpy.memmap) or not item.flags.writeable or not item.size:
        return None
    while isinstance(item.base, numpy.ndarray):
        item = item.base
    return item if getattr(item, "mode", None) in ("r+", "w+") and not item.dtype.hasobject else None


def map_arguments(array: Any, whole: Any, may_open: bool) -> tuple[object, ...]:
    """Those of the runner's `open_map`."""
    numpy = sys.modules["numpy"]
    path = os.fspath(whole.filename or "an unnamed file")
    try:
        wanted_id = file_id(path) if may_open else None
    except OSError:
        wanted_id = None
    offset = whole.offset + array.ctypes.data - whole.ctypes.data
    # The same memory, but not known as a map.
    content = numpy.asarray(_Memory(array))
    return path, wanted_id, offset, array.strides, content.view(array.dtype), type(array) is numpy.memmap


class _Memory:
    def __init__(self, array: Any) -> None:
        self.array = array
        self.__array_interface__ = array.__array_interface__
