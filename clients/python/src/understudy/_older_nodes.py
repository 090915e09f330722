"""Tells answers apart by their fields. Nodes before 0.6.0 lack some, so only here is the text of an answer compared."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from ._errors import Refused

_COUNTED = re.compile(r"(\d+) jobs: ")
_PACKAGES_REFUSAL = re.compile(r"\bpackages\W+is not a field|\bcommon\W+(is not supported|works only after)")


def jobs_of(warning: Mapping[str, Any]) -> int:
    """How many jobs a warning stands for."""
    if "jobs" in warning:
        return int(warning["jobs"])
    counted = _COUNTED.match(warning["text"])
    return int(counted[1]) if counted else 1


def lacks_file(refused: Refused) -> bool:
    """Whether no node has a stored file that the job names."""
    return "file-missing" in refused._codes or "is on no node" in str(refused)


def refuses_packages(refused: Refused) -> bool:
    return bool(_PACKAGES_REFUSAL.search(str(refused)))


def refused_fields(refused: Refused) -> list[str]:
    """The optional fields of a job that the node does not know."""
    return [name for name in ("file_metadata", "exclude") if name in str(refused)]
