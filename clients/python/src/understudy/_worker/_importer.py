"""Imports the runner from its archive. The job's script executes this file first, so it imports no other."""

from __future__ import annotations

from importlib.machinery import ModuleSpec
from typing import Any


class Importer:
    """`zipimport` would need a file, and compile each module twice."""

    def __init__(self, sources: dict[str, str]) -> None:
        #: By the name of the file, without `.py`.
        self.sources = sources

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        package, _, inner = name.partition(".")
        source = self.sources.get(inner or "__init__")
        if package != "_understudy" or source is None:
            return None
        return ModuleSpec(name, self, loader_state=source, is_package=not inner)  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: Any) -> None:
        exec(compile(module.__spec__.loader_state, f"<{module.__name__}>", "exec"), vars(module))
