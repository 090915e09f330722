"""What the caller gets of an exception."""

from __future__ import annotations

import contextlib
import copyreg
import json
import re
from types import GetSetDescriptorType, MemberDescriptorType
from typing import Any

from ._messages import ARGUMENTS


def classes_of(error: Exception) -> bytes:
    return json.dumps([(kind.__module__, kind.__name__) for kind in type(error).__mro__]).encode()


@contextlib.contextmanager
def without_tblib() -> Any:
    """Dask lets tblib pickle all exceptions, and the caller reads none that needs a function of that package."""
    table = copyreg.dispatch_table
    taken = {kind: how for kind, how in table.items() if str(getattr(how, "__module__", "")).startswith("tblib.")}
    for kind in taken:
        del table[kind]
    try:
        yield
    finally:
        table.update(taken)


def own_values(error: Exception) -> dict[str, Any]:
    """Also those in slots, and in the fields of a class that is written in C."""
    values = {}
    for kind in type(error).__mro__:
        for name, member in vars(kind).items():
            # The `obj` of an `AttributeError` may be any object of the program. `pickle` leaves it out too.
            is_left_out = name.startswith("__") or name == "args" or (kind, name) == (AttributeError, "obj")
            if isinstance(member, (MemberDescriptorType, GetSetDescriptorType)) and not is_left_out:
                with contextlib.suppress(Exception):
                    value = getattr(error, name)
                    # A field of a built-in class reads as `None` while it is not set.
                    if value is not None or kind.__module__ != "builtins":
                        values[name] = value
    return {**values, **vars(error), ARGUMENTS: error.args}


def missing_file(traceback: str) -> str:
    """The path in the last `FileNotFoundError`, as Python or NumPy word it. Of a script there is only this text."""
    messages = re.findall(r"^FileNotFoundError: (.*)", traceback, re.MULTILINE)
    message: str = messages[-1] if messages else ""
    if message.endswith(" not found."):
        return message.rpartition(" not found.")[0]
    quoted = re.search(r"""(['"])(.+?)\1""", message)
    return quoted[2] if quoted else ""
