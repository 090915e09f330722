"""Lets a key find its job after an edit of the function's module that has left the function as it was."""

from __future__ import annotations

import re
from typing import Any

_TOP_LINE = re.compile(r"^_understudy_top = .*", re.MULTILINE)
_INPUT = re.compile(r"'(\.understudy-\w{32})'")
#: The modules to preload, at the end of the payload. They follow the imports in the module, and change no result.
_PRELOADED = re.compile(r"\[[\w.', ]*\]\)\)\n\Z")


def has_top(job: dict[str, Any]) -> bool:
    return bool(_TOP_LINE.search(job.get("payload") or ""))


def with_earlier_top(jobs: list[dict[str, Any]], earlier: dict[str, Any]) -> list[dict[str, Any]]:
    """The jobs as they would be with the module's text of an earlier one, of which these are the fields."""
    line, preloaded = _found(_TOP_LINE, earlier), _found(_PRELOADED, earlier)
    if not line:
        return jobs
    stored = earlier.get("files") or {}
    inputs = {name: {"file": stored[name].get("file")} for name in _INPUT.findall(line) if name in stored}
    has_other_imports = preloaded and all(_found(_PRELOADED, job) != preloaded for job in jobs)
    changed = []
    for job in jobs:
        payload = _TOP_LINE.sub(lambda _: line, job["payload"])
        if has_other_imports:
            payload = _PRELOADED.sub(preloaded, payload)
        replaced = _INPUT.findall(_found(_TOP_LINE, job))
        files = {name: one for name, one in job.get("files", {}).items() if name not in replaced} | inputs
        changed.append({**job, "payload": payload, **({"files": files} if files else {})})
    return changed


def _found(pattern: re.Pattern[str], job: dict[str, Any]) -> str:
    found = pattern.search(job.get("payload") or "")
    return found[0] if found else ""
