"""The user's modules on the node."""

from __future__ import annotations

import importlib.util
import sys
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from typing import Any


def first_difference(archive: str, other_files: dict[str, Any], folders: list[str] | None) -> str | None:
    """A file of the node's own copy of a sent package that is not as the caller has it."""
    import hashlib
    import zipfile

    with zipfile.ZipFile(archive) as packed:
        sources = {name: packed.read(name) for name in packed.namelist() if name.endswith(".py")}
    places: dict[str, list[Path]] = {}
    for top in {name.partition("/")[0] for name in sources}:
        name = top[:-3] if top.endswith(".py") else top
        spec = PathFinder.find_spec(name, folders) if folders else importlib.util.find_spec(name)
        if spec and spec.submodule_search_locations:
            places[top] = [Path(place) for place in spec.submodule_search_locations]
        elif spec and spec.origin:
            places[top] = [Path(spec.origin)]
    for name in [*sources, *other_files]:
        top, _, below = name.partition("/")
        for path in (place / below for place in places.get(top, ()) if not str(place).startswith(archive)):
            if not path.is_file():
                # An installation may leave out data and whole folders, such as that of the tests.
                is_same = name not in sources or not path.parent.is_dir()
            elif name in sources:
                is_same = path.read_bytes() == sources[name]
            else:
                size, digest = other_files[name]
                is_same = path.stat().st_size == size
                is_same = is_same and (not digest or hashlib.sha256(path.read_bytes()).digest() == digest)
            if not is_same:
                return str(path)
    return None


def is_absent(package: str, archive: str) -> bool:
    """A reused process has imported it from the archive already."""
    spec = importlib.util.find_spec(package)
    return not spec or all(place.startswith(archive) for place in spec.submodule_search_locations or [""])


class SentModules:
    """Puts the sent definitions into their module when that is imported, which `pickle` does to find them by name."""

    def __init__(self, definitions: dict[str, dict[str, Any]]) -> None:
        self.definitions = definitions
        self.loaders: dict[str, Any] = {}

    def find_spec(self, name: str, path: Any, target: Any = None) -> ModuleSpec | None:
        is_parent = any(module.startswith(f"{name}.") for module in self.definitions)
        if name not in self.definitions and not is_parent:
            return None
        specs = (finder.find_spec(name, path) for finder in sys.meta_path if finder is not self)
        spec = next(filter(None, specs), None)
        if spec and name not in self.definitions:
            return spec
        self.loaders[name] = spec and spec.loader
        spec = spec or ModuleSpec(name, None, is_package=is_parent)
        spec.loader = self  # type: ignore[assignment]
        return spec

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: Any) -> None:
        if loader := self.loaders[module.__name__]:
            module.__loader__ = module.__spec__.loader = loader
            loader.exec_module(module)
        vars(module).update(self.definitions.get(module.__name__, {}))
