"""The script of a function's job. Only its text is used. `Cluster.job` of every version looks for this name."""

from __future__ import annotations

from typing import Any


def _understudy_run(runner: str, *arguments: Any) -> None:
    import os
    import sys

    if "_understudy" not in sys.modules:
        if runner.startswith(".understudy-"):
            shared = dict(line.split("=", 1) for line in os.environ.get("_UNDERSTUDY_SHARED", "").splitlines())
            with open(shared.get(runner, f"{os.environ.get('UNDERSTUDY_DIR', '.')}/{runner}"), "rb") as file:  # noqa: PTH123
                runner = file.read().decode()
        sys.modules["_understudy"] = type(sys)("_understudy")
        exec(compile(runner, "<understudy>", "exec"), vars(sys.modules["_understudy"]))
    sys.modules["_understudy"].run(globals(), *arguments)
