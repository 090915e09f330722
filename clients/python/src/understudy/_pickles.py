"""Arguments and results of functions as bytes."""

from __future__ import annotations

import datetime
import decimal
import fractions
import io
import logging
import pathlib
import pickle
import re
from collections.abc import Callable
from typing import Any

from ._errors import UnreadableResult

#: Every Python since 3.4 reads it.
PROTOCOL = 4
#: The file in which a function leaves a result that is too large for its output.
RESULT_FILE = ".understudy-result"
#: The most items of a constant.
PLAIN_ITEMS = 10_000
_PLAIN = {type(None), bool, int, float, complex, str, bytes, range, re.Pattern, decimal.Decimal, fractions.Fraction}
_PLAIN |= {datetime.date, datetime.time, datetime.datetime, datetime.timedelta, datetime.timezone, logging.Logger}
#: What a result may be made of. None of these runs code of the sender's choice.
_ALLOWED = {
    "builtins": "bool int float complex str bytes bytearray list tuple dict set frozenset range slice",
    "collections": "OrderedDict Counter deque defaultdict",
    "datetime": "date time datetime timedelta timezone",
    "decimal": "Decimal",
    "fractions": "Fraction",
    "pathlib": "PosixPath PurePosixPath",
    "numpy": "ndarray dtype",
    "numpy.core.multiarray": "_reconstruct scalar",
    "numpy._core.multiarray": "_reconstruct scalar",
}


def is_plain(value: object) -> bool:
    """Whether this is a number, text, date, path, pattern or logger, or a small container of them."""
    pending = [value]
    for _ in range(PLAIN_ITEMS):
        if not pending:
            return True
        item = pending.pop()
        if isinstance(item, (list, tuple, set, frozenset, dict)) and type(item).__module__ == "builtins":
            pending.extend([*item, *item.values()] if isinstance(item, dict) else item)
        elif type(item) not in _PLAIN and not isinstance(item, pathlib.PurePath):
            return False
    return False


def pickled(value: object, on_object: Callable[[object], None] = lambda _: None) -> bytes:
    """`on_object` sees each function, class and instance in the value."""

    class Pickler(pickle.Pickler):
        def reducer_override(self, item: object) -> Any:
            on_object(item)
            return NotImplemented

    buffer = io.BytesIO()
    Pickler(buffer, PROTOCOL).dump(value)
    return buffer.getvalue()


def unpickled(data: bytes, own_module: str, is_trusted: bool) -> Any:
    """Reads a result. The worker knows `own_module` as `__main__`."""

    class Unpickler(pickle.Unpickler):
        def find_class(self, module: str, name: str) -> Any:
            # Python 3.13 alone has paths in a module of that name.
            module = {"__main__": own_module, "pathlib._local": "pathlib"}.get(module, module)
            if not is_trusted and name not in _ALLOWED.get(module, "").split():
                raise UnreadableResult(
                    f"the result has a {module}.{name}: return numbers, text, containers, dates or NumPy arrays, "
                    "or accept all classes with Cluster(trust_results=True)"
                )
            return super().find_class(module, name)

    return Unpickler(io.BytesIO(data)).load()
