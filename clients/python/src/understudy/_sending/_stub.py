"""The script of a function's job. Only its text is used. `Cluster.job` of every version looks for this name."""

from __future__ import annotations

from typing import Any


def _understudy_run(runner: str, *arguments: Any) -> None:
    import sys

    if "_understudy" not in sys.modules:
        import base64, json, os, zlib  # noqa: E401, I001

        if runner.startswith(".understudy-"):
            shared = dict(line.split("=", 1) for line in os.environ.get("_UNDERSTUDY_SHARED", "").splitlines())
            with open(shared.get(runner, f"{os.environ.get('UNDERSTUDY_DIR', '.')}/{runner}"), "rb") as file:  # noqa: PTH123
                archive = file.read()
        else:
            archive = base64.b64decode(runner)
        sources = json.loads(zlib.decompress(archive))
        names: dict[str, Any] = {}
        exec(sources["_importer"], names)
        sys.meta_path.append(names["Importer"](sources))
    __import__("_understudy").run(globals(), *arguments)
