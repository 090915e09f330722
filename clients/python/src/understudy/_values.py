"""Python values as the API takes them."""

from __future__ import annotations

import os
import re
from datetime import datetime, timedelta
from typing import Any

NODE_FIELDS = ("nodes", "exclude_nodes")
_UNITS_MS = {"ms": 1, "s": 1_000, "min": 60_000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
_DURATION_PART = r"(\d+(?:\.\d+)?) *(ms|s|min|m|h|d) *"


def plain_field(name: str, value: Any) -> Any:
    """The value of a field that names neither files nor jobs."""
    if name in ("timeout", "quiet_limit", "kill_grace", "lost_after", "delay", "run_at", "expires", "cache"):
        return time_text(value)
    if name in ("env", "labels", "requires"):
        return {key: argument(one, name) for key, one in value.items()}
    if name == "retry":
        return {key: time_text(one) if key in ("base", "max") else one for key, one in value.items()}
    if name in NODE_FIELDS:
        return [value] if isinstance(value, str) else list(value)
    return value


def duration_ms(text: str) -> int:
    """Reads a duration such as `90m` or `1h30m`."""
    if not re.fullmatch(f"(?:{_DURATION_PART})+", text):
        raise ValueError(f"{text!r} is no duration such as 90m")
    return round(sum(float(number) * _UNITS_MS[unit] for number, unit in re.findall(_DURATION_PART, text)))


def time_text(value: object) -> object:
    """A duration or a time as the API takes it. A time without a zone is in that of this machine."""
    if isinstance(value, datetime):
        return value.astimezone().isoformat(timespec="milliseconds")
    if isinstance(value, timedelta):
        value = value.total_seconds()
    if isinstance(value, (int, float)) and not isinstance(value, bool):
        return f"{round(value * 1000)}ms"
    return value


def argument(value: object, what: str = "an argument of a program") -> str:
    """The text that a program gets for a value."""
    if isinstance(value, os.PathLike):
        return os.fsdecode(value)
    # The text of any other object is rarely what was meant. Numbers of NumPy have `__float__`, and so have its arrays.
    if isinstance(value, str) or (hasattr(value, "__float__") and not hasattr(value, "__len__")):
        return str(value)
    raise TypeError(f"{what} must be text, a number or a path, not {type(value).__name__}")
