"""A checksum of installed and editable packages, so that `cache` gives no result of other packages."""

from __future__ import annotations

import contextlib
import csv
import functools
import hashlib
import json
import stat
import sys
from pathlib import Path

from . import _editable

#: In `client_env`. A job takes no earlier result that was made with another value.
VARIABLE = "_UNDERSTUDY_PACKAGES"
#: A larger file that its record has no checksum for counts with its size and time.
FILE_BYTES = 32 << 20
#: Most records whose checksum is remembered.
RECORDS = 4096
#: After so much source, further files count with their size and time.
READ_BYTES = 512 << 20


def checksum(prefix: str) -> str:
    """Installing the same files again leaves it as it is."""
    top, total = Path(prefix), hashlib.sha256()
    # Those of the user and of the base interpreter are in `sys.path` if the environment includes them.
    imported = [Path(folder) for folder in map(str, sys.path) if folder.endswith(("site-packages", "dist-packages"))]
    sites = sorted({site.resolve() for site in [*top.glob("lib/*/site-packages"), *imported]})
    records = list(top.glob("conda-meta/*.json"))
    for site in sites:
        records.extend(site.glob("*.dist-info/RECORD"))
    for record in sorted(records):
        with contextlib.suppress(OSError, ValueError, csv.Error):
            total.update(_of_record(record, record.stat().st_mtime_ns))
    left_bytes = READ_BYTES
    for path in _editable.files(sites):
        with contextlib.suppress(OSError):
            found = path.stat()
            if not stat.S_ISREG(found.st_mode):
                continue
            text = f"{found.st_size} {found.st_mtime_ns}"
            if found.st_size <= min(FILE_BYTES, left_bytes):
                left_bytes -= found.st_size
                text = _of_source(path, (found.st_size, found.st_mtime_ns, found.st_ctime_ns))
            total.update(repr((path, text)).encode())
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


@functools.lru_cache(maxsize=_editable.ENTRIES)
def _of_source(path: Path, _version: tuple[int, int, int]) -> str:
    return _of_file(path)


def _of_file(path: Path) -> str:
    try:
        found = path.stat()
        if found.st_size > FILE_BYTES:
            return f"{found.st_size} {found.st_mtime_ns}"
        return hashlib.sha256(path.read_bytes()).hexdigest()
    except OSError:
        return ""
