"""A checksum of the packages that pip and conda have installed, so that `cache` gives no result of other packages."""

from __future__ import annotations

import contextlib
import csv
import functools
import hashlib
import json
from pathlib import Path

#: In `client_env`. A job takes no earlier result that was made with another value.
VARIABLE = "_UNDERSTUDY_PACKAGES"
#: A larger file that its record has no checksum for counts with its size and time.
FILE_BYTES = 32 << 20
#: Most records whose checksum is remembered.
RECORDS = 4096


def checksum(prefix: str) -> str:
    """Installing the same files again leaves it as it is."""
    top, total = Path(prefix), hashlib.sha256()
    for record in sorted([*top.glob("conda-meta/*.json"), *top.glob("lib/*/site-packages/*.dist-info/RECORD")]):
        with contextlib.suppress(OSError, ValueError, csv.Error):
            total.update(_of_record(record, record.stat().st_mtime_ns))
    return total.hexdigest()


@functools.lru_cache(maxsize=RECORDS)
def _of_record(record: Path, _modified_ns: int) -> bytes:
    if record.suffix == ".json":
        package = json.loads(record.read_bytes())
        sums = [package.get("sha256") or package.get("md5")]
    else:
        sums = []
        for name, recorded, _ in sorted(filter(None, csv.reader(record.read_text("utf-8", "replace").splitlines()))):
            # The files beside the record tell how and from where the package was installed.
            if not name.startswith(f"{record.parent.name}/") and not name.endswith(".pyc"):
                sums.append((name, recorded or _of_file(record.parent.parent / name)))
    return hashlib.sha256(repr((record, sums)).encode()).digest()


def _of_file(path: Path) -> str:
    try:
        found = path.stat()
        if found.st_size > FILE_BYTES:
            return f"{found.st_size} {found.st_mtime_ns}"
        return hashlib.sha256(path.read_bytes()).hexdigest()
    except OSError:
        return ""
