"""Jobs that the cluster makes at fixed times."""

from __future__ import annotations

import os
from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Any, Generic, TypeVar
from urllib.parse import quote, urlencode

from ._errors import Invalid
from ._fields import of_user
from ._http import Nodes
from ._job import Job
from ._values import time_text

T = TypeVar("T")


class Schedule(Generic[T]):
    """A schedule of the cluster. It stays until it is removed."""

    def __init__(self, nodes: Nodes, name: str, follow: Callable[[dict[str, Any]], Job[T]]) -> None:
        self.name = name
        self._nodes = nodes
        self._follow = follow
        self._path = f"/api/v1/schedules/{quote(name, safe='')}"

    def info(self) -> dict[str, Any]:
        """The schedule as the HTTP API shows it now: its next times, and how the last runs ended."""
        return self._nodes.json("GET", self._path)

    def run(self) -> Job[T]:
        """Makes its job now."""
        query = urlencode({"user": of_user().get("user", "")})
        try:
            job = self._nodes.json("POST", f"{self._path}/run?{query}")
        except Invalid:
            # Nodes before 0.6.0 refuse the parameter. Any other refusal comes again.
            job = self._nodes.json("POST", f"{self._path}/run")
        return self._follow(job)

    def pause(self, until: datetime | timedelta | float | str | None = None) -> None:
        """Makes no jobs until `resume`, or until a time or the end of a duration."""
        query = "" if until is None else "?" + urlencode({"until": time_text(until)})
        self._nodes.json("POST", f"{self._path}/pause{query}")

    def resume(self) -> None:
        self._nodes.json("POST", f"{self._path}/resume")

    def remove(self) -> None:
        """Its jobs stay."""
        self._nodes.json("DELETE", self._path)

    def __repr__(self) -> str:
        return f"<Schedule {self.name!r}>"


def local_zone() -> str:
    """The time zone of this machine, whose clock the times of a crontab mean."""
    named = os.environ.get("TZ", "").lstrip(":") or "/etc/localtime"
    if not named.startswith("/"):
        return named
    _, found, zone = os.path.realpath(named).partition("/zoneinfo/")
    offset = datetime.now().astimezone().strftime("%z")
    return zone.removeprefix("posix/") if found else f"{offset[:3]}:{offset[3:5]}"
