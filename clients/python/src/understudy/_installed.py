"""What `packages="same"` means: a requirement for each package that is installed in this Python."""

from __future__ import annotations

import dataclasses
import functools
import importlib.metadata
import json
import re
import sys
from collections.abc import Collection
from pathlib import Path
from typing import Any

from ._sending._modules import is_local_path

TOOLS = ("pip", "setuptools", "wheel", "uv", "understudy-client")
#: An error names so many packages.
SHOWN_PACKAGES = 5
_PYTHON_INSTALLERS = ("pip", "uv", "poetry", "pdm")
_SYSTEM_FOLDERS = ("/usr/lib/", "/usr/lib64/", "/nix/store/")


@dataclasses.dataclass(frozen=True)
class Installed:
    """One package, as a node can get it."""

    name: str
    line: str
    #: The names of the packages that it always needs.
    requires: frozenset[str]
    #: Says where it is from if PyPI would have no such package, or another build of it.
    origin: str
    #: Whether it is left out unless another package requires it.
    is_optional: bool


def name_in(line: str) -> str:
    """The normalised name with which a requirement begins. Empty for an option or a comment."""
    found = re.match(r"\s*([A-Za-z0-9][A-Za-z0-9._-]*)", line)
    return re.sub(r"[-_.]+", "-", found[1]).lower() if found else ""


def same_packages(replaced: Collection[str], has_index: bool) -> list[str]:
    """The requirements in the order of their names, without those that the user has written."""
    kept = [package for package in _installed(tuple(map(_stamp, sys.path))) if package.name not in replaced]
    required = {name for package in kept if not package.is_optional for name in package.requires}
    kept = [package for package in kept if not package.is_optional or package.name in required]
    foreign = [f"{package.line} ({package.origin})" for package in kept if package.origin]
    if foreign and not has_index:
        more = f" and {len(foreign) - SHOWN_PACKAGES} more" if len(foreign) > SHOWN_PACKAGES else ""
        raise ValueError(
            f'packages="same" cannot tell where the nodes get {", ".join(foreign[:SHOWN_PACKAGES])}{more}. '
            'List what the jobs need, as in packages=["numpy==2.4.6"], or name an index that has these versions, as in '
            'packages=["same", "--extra-index-url https://pypi.org/simple"]'
        )
    return [package.line for package in kept]


def _stamp(entry: object) -> tuple[str, int]:
    """Differs after an installation. Other folders change with each file that the program writes."""
    folder = Path(str(entry))
    is_site = not is_local_path(str(folder)) and folder.is_dir()
    return str(entry), folder.stat().st_mtime_ns if is_site else 0


@functools.lru_cache(maxsize=1)
def _installed(stamps: tuple[tuple[str, int], ...]) -> list[Installed]:
    """Of two packages with one name, the first in `sys.path` is imported."""
    found: dict[str, Installed | None] = {}
    for distribution in importlib.metadata.distributions(path=[folder for folder, _ in stamps]):
        # An interrupted installation leaves folders without metadata.
        if not distribution.read_text("METADATA") and not distribution.read_text("PKG-INFO"):
            continue
        metadata = distribution.metadata
        name = name_in(metadata["Name"] or "")
        if name and name not in found:
            found[name] = _package(name, distribution, metadata)
    return [package for _, package in sorted(found.items()) if package]


def _package(name: str, distribution: importlib.metadata.Distribution, metadata: Any) -> Installed | None:
    """`None` for a project of the user, whose source travels with a function."""
    installer = (distribution.read_text("INSTALLER") or "").strip().lower()
    folder = str(distribution.locate_file(""))
    # A build leaves such metadata in the folder of a project.
    if not installer and is_local_path(folder):
        return None
    manager = _manager(installer, folder)
    # conda records the folder in which it has built the package.
    direct = {} if manager else json.loads(distribution.read_text("direct_url.json") or "{}")
    if direct.get("dir_info", {}).get("editable"):
        return None
    is_of_file = direct.get("url", "").startswith("file:")
    line, origin = f"{name}=={metadata['Version']}", ""
    if is_of_file:
        # For a package that requires it, a node would take the one of this name from PyPI.
        origin = "from a local file"
    elif direct:
        line = f"{name} @ {_address(direct)}"
    elif "+" in line:
        origin = "a local version"
    # Without compiled code, a package of conda equals that of PyPI.
    elif manager and (manager != "conda" or "-none-any" not in (distribution.read_text("WHEEL") or "")):
        origin = f"from {manager}"
    if sys.platform == "darwin" and _is_only_for_macos(metadata.get_all("Classifier") or []):
        line += ' ; sys_platform == "darwin"'
    always = [one for one in metadata.get_all("Requires-Dist") or [] if not re.search(r";.*\bextra\b", one)]
    return Installed(name, line, frozenset(map(name_in, always)), origin, is_of_file or name in TOOLS)


def _manager(installer: str, folder: str) -> str:
    """Who has installed a package, unless it came from an index of Python packages."""
    if installer.startswith(_PYTHON_INSTALLERS):
        return ""
    if installer == "conda" or (Path(sys.prefix, "conda-meta").is_dir() and Path(folder).is_relative_to(sys.prefix)):
        return "conda"
    return "the system" if installer == "brew" or folder.startswith(_SYSTEM_FOLDERS) else ""


def _address(direct: dict[str, Any]) -> str:
    """What `direct_url.json` names, with its commit or checksum."""
    address: str = direct["url"]
    fragments = []
    if repository := direct.get("vcs_info"):
        address = f"{repository['vcs']}+{address}@{repository['commit_id']}"
    elif checksum := direct.get("archive_info", {}).get("hashes", {}).get("sha256"):
        fragments.append(f"sha256={checksum}")
    if "subdirectory" in direct:
        fragments.append(f"subdirectory={direct['subdirectory']}")
    return f"{address}#{'&'.join(fragments)}" if fragments else address


def _is_only_for_macos(classifiers: list[str]) -> bool:
    systems = [one for one in classifiers if one.startswith("Operating System ::")]
    return bool(systems) and all("MacOS" in system for system in systems)
