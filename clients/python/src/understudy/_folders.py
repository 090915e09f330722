"""Warns of what is in the folders that are sent. The command line has the same rules: tests/input-warnings.json."""

from __future__ import annotations

import itertools
import stat
from collections.abc import Mapping
from pathlib import Path

from ._warnings import Warner

SECRET_NAMES = (
    ".env",
    ".pgpass",
    ".netrc",
    "id_rsa",
    "id_dsa",
    "id_ecdsa",
    "id_ed25519",
    "id_ecdsa_sk",
    "id_ed25519_sk",
)
#: A file `.env.*` with such an ending shows only which variables there are.
EXAMPLE_ENDINGS = (".example", ".sample", ".template", ".dist")
#: So much of a file `*.pem` or `*.key` is searched for a private key.
KEY_HEAD_BYTES = 64 << 10
NAMED_PATHS = 3


def warn_of_contents(folders: Mapping[Path, list[Path]], warner: Warner) -> None:
    """Each folder comes with the entries that are sent."""
    secrets, links, specials = [], [], []
    for folder, entries in folders.items():
        for path in entries:
            found = path.lstat()
            if stat.S_ISLNK(found.st_mode):
                if not stays_inside(path.relative_to(folder), path.readlink()):
                    links.append(path)
            elif stat.S_ISREG(found.st_mode):
                if found.st_size and _is_secret(path):
                    secrets.append(path)
            elif not stat.S_ISDIR(found.st_mode):
                specials.append(path)
    if secrets:
        said = f"what usually holds passwords or keys is sent and stored with the job: {_listed(secrets)}"
        warner.warn_once("secret-file", f"{said}; exclude={secrets[0].name!r} keeps it here")
    if links:
        warner.outside_link = links[0]
        said = f"links are sent as links, and the job may not find what is outside their folder: {_listed(links)}"
        warner.warn_once("link-outside", f"{said}; put a copy in the place of the link")
    if specials:
        said = f"sockets, pipes and devices are not sent: {_listed(specials)}"
        warner.warn_once("special-file", f"{said}; if the job needs the data, write it to a file")


def stays_inside(link: Path, target: Path) -> bool:
    """Whether a link at this path below a folder leads to a place in that folder, whatever other links it passes."""
    if target.anchor:
        return False
    down = list(itertools.dropwhile(lambda part: part == "..", target.parts))
    up = len(target.parts) - len(down)
    return up < len(link.parts) and ".." not in down


def _is_secret(file: Path) -> bool:
    if file.name in SECRET_NAMES:
        return True
    if file.name.startswith(".env."):
        return not file.name.endswith(EXAMPLE_ENDINGS)
    if file.suffix not in (".pem", ".key"):
        return False
    with file.open("rb") as content:
        return b"PRIVATE KEY" in content.read(KEY_HEAD_BYTES)


def _listed(paths: list[Path]) -> str:
    named = ", ".join(map(str, paths[:NAMED_PATHS]))
    more = len(paths) - NAMED_PATHS
    return f"{named} and {more} more" if more > 0 else named
