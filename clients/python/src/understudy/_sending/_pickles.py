"""Arguments and constants of the source form as bytes."""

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

#: Every Python since 3.4 reads it.
PROTOCOL = 4
#: The file in which a function leaves a result that is too large for its output.
RESULT_FILE = ".understudy-result"
#: The most items of a constant.
PLAIN_ITEMS = 10_000
_PLAIN = {type(None), bool, int, float, complex, str, bytes, range, re.Pattern, decimal.Decimal, fractions.Fraction}
_PLAIN |= {datetime.date, datetime.time, datetime.datetime, datetime.timedelta, datetime.timezone, logging.Logger}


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
