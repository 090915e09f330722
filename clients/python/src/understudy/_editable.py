"""Finds the source of packages that were installed with `pip install -e`, by the rules of the command line."""

# `Path` raises an error for a folder that may not be entered.
# ruff: noqa: PTH110, PTH112

from __future__ import annotations

import collections
import contextlib
import itertools
import json
import os
import re
from pathlib import Path
from urllib.parse import unquote, urlsplit

#: Most files and folders that are looked at for one package or project.
ENTRIES = 20_000
#: A folder that is no package and has more entries holds data.
PLAIN_ENTRIES = 1_000
#: Outside its packages, only these files of a project count. The others may be results.
CODE = (".py", ".pyx", ".pxd", ".so", ".c", ".cc", ".cpp", ".h", ".hpp", ".f90")
#: How the modules begin in which setuptools and hatchling map packages to their source.
FINDERS = ("__editable__", "_editable_impl_")


def files(sites: list[Path]) -> list[Path]:
    """The source files that these folders `site-packages` name."""
    packages: set[Path] = set()
    folders: set[Path] = set()
    projects: set[Path] = set()
    for site in sites:
        for entry in _entries(site, ENTRIES):
            with contextlib.suppress(OSError, ValueError, LookupError, TypeError):
                if entry.name.endswith((".pth", ".egg-link")):
                    folders.update(_listed(Path(entry)))
                elif entry.name.startswith(FINDERS) and entry.name.endswith(".py"):
                    packages.update(_mapped(Path(entry)))
                elif entry.name.endswith(".dist-info"):
                    origin = json.loads(Path(entry, "direct_url.json").read_bytes())
                    if origin["dir_info"]["editable"]:
                        projects.add(Path(unquote(urlsplit(origin["url"]).path)).resolve())
    # All folders in these are packages, even without `__init__.py`.
    package_folders = {one for one in folders - projects if one.name == "src" or projects.intersection(one.parents)}
    for project in sorted(projects):
        # The other scripts of a project cannot be imported.
        if not any(source.is_relative_to(project) for source in packages | folders):
            folders.add(project)
            package_folders.add(project / "src")
    found = []
    for source in sorted(packages | folders):
        found.extend(_below(source, source in packages, package_folders) if os.path.isdir(source) else [source])
    return found


def _listed(file: Path) -> list[Path]:
    """The folders in a `.pth` file. Comments and lines with `import` name nothing that exists."""
    paths = [file.parent / line.rstrip() for line in file.read_text("utf-8", "replace").splitlines()]
    folders = [path.resolve() for path in paths if os.path.isdir(path)]
    return [folder for folder in folders if not folder.is_relative_to(file.parent)]


def _mapped(finder: Path) -> list[Path]:
    """A module is named without its ending, and a package may be named by its first file."""
    paths = []
    for line in finder.read_text("utf-8", "replace").splitlines():
        if line.startswith("MAPPING") or ".map_module(" in line:
            for text in re.split("['\"]", line):
                if text.startswith("/"):
                    name = text.removesuffix("/__init__.py")
                    paths += [Path(name).resolve(), Path(f"{name}.py").resolve()]
    return paths


def _below(top: Path, is_package: bool, package_folders: set[Path]) -> list[Path]:
    """All files of the packages below a folder, and the code beside them. Packages come first."""
    found: list[Path] = []
    waiting, left = collections.deque([(top, is_package)]), ENTRIES
    while waiting and left > 0:
        folder, in_package = waiting.popleft()
        entries = _entries(folder, min(left, ENTRIES if in_package or folder == top else PLAIN_ENTRIES + 1))
        left -= len(entries)
        if len(entries) > PLAIN_ENTRIES and not in_package and folder != top:
            continue
        for entry in entries:
            path = Path(entry)
            if entry.name.startswith(".") or entry.name in ("__pycache__", "node_modules") or path.suffix == ".pyc":
                continue
            if not os.path.isdir(path):
                if in_package or path.suffix in CODE:
                    found.append(path)
            elif os.path.exists(path / "__init__.py"):
                waiting.appendleft((path, True))
            elif entry.is_symlink() or os.path.exists(path / "pyvenv.cfg") or os.path.exists(path / "conda-meta"):
                continue
            elif in_package or folder in package_folders:
                waiting.appendleft((path, True))
            else:
                waiting.append((path, False))
    return found


def _entries(folder: Path, most: int) -> list[os.DirEntry[str]]:
    try:
        with os.scandir(folder) as entries:
            return sorted(itertools.islice(entries, most), key=lambda entry: entry.name)
    except OSError:
        return []
