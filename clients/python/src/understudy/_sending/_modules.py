"""The user's own modules and packages: all outside the standard library and `site-packages`."""

from __future__ import annotations

import ast
import collections
import contextlib
import dataclasses
import functools
import importlib.util
import io
import os
import re
import reprlib
import sys
import sysconfig
import warnings
import zipfile
from collections.abc import Mapping
from pathlib import Path
from types import FunctionType

from .._warnings import Warner, level_of_user
from ._environment import ENVIRONMENT_NAMES, may_set_variables
from ._module_files import description_of, source_of
from ._pickles import is_plain

#: The most Python text of one package.
PACKAGE_BYTES = 64 << 20
#: The most other files of one package that are compared with a node's copy.
COMPARED_FILES = 1_000
_PYTHON_SUFFIXES = (".py", ".pyc", ".pyi", ".typed")
#: Documents change no result, and two builds of the same sources differ.
_UNCOMPARED_SUFFIXES = (".md", ".rst", ".so", ".pyd", ".dylib", ".o")
#: Homebrew names the standard library by a link, and loads it from the real folder.
_STANDARD_FOLDERS = {Path(sysconfig.get_path("stdlib")), Path(os.__file__).parent}
_STANDARD_FOLDERS |= {folder.resolve() for folder in _STANDARD_FOLDERS}


@dataclasses.dataclass
class Uses:
    """What some code imports, and the variables and attributes that it names."""

    imports: set[str] = dataclasses.field(default_factory=set)
    names: set[str] = dataclasses.field(default_factory=set)
    #: Whether it may change the environment or `sys.path` before it imports something.
    prepares_imports: bool = False

    def add(self, other: Uses) -> None:
        self.imports |= other.imports
        self.names |= other.names
        self.prepares_imports |= other.prepares_imports


@functools.lru_cache(maxsize=1 << 14)
def is_local_path(path: str) -> bool:
    if not {"site-packages", "dist-packages"}.isdisjoint(Path(path).parts):
        return False
    return _STANDARD_FOLDERS.isdisjoint([*Path(path).parents, *Path(path).resolve().parents])


def is_local(module: object) -> bool:
    try:
        # Any ordinary access would load a lazy module.
        file = object.__getattribute__(module, "__dict__").get("__file__")
    except (AttributeError, TypeError):
        return False
    return isinstance(file, str) and is_local_path(file)


def is_used_by_others(name: str) -> bool:
    """Whether another local module has this one or its definitions. A copy of them would then be a second one."""
    own = sys.modules.get(name)
    for other_name, other in list(sys.modules.items()):
        if other is not own and other_name not in ("__main__", "__mp_main__") and is_local(other):
            for value in list(object.__getattribute__(other, "__dict__").values()):
                # `isinstance` would evaluate a lazy proxy.
                is_defined_there = issubclass(type(value), (type, FunctionType)) and value.__module__ == name
                if is_defined_there or (value is own and not name.startswith(f"{other_name}.")):
                    return True
    return False


@dataclasses.dataclass
class Package:
    """A package or a single module. Files have their paths in an archive."""

    sources: dict[str, bytes] = dataclasses.field(default_factory=dict)
    #: Without further files, the sources are all that a node needs.
    is_complete: bool = True
    other_files: dict[str, Path] = dataclasses.field(default_factory=dict)


@dataclasses.dataclass
class OwnCode:
    """The local ones of some modules, with all local ones that they import."""

    packages: dict[str, Package]
    uses: Uses

    @functools.cached_property
    def archives(self) -> list[tuple[bytes, bool]]:
        """One of the complete packages, and one of the others."""
        files: dict[bool, dict[str, bytes]] = {True: {}, False: {}}
        for package in self.packages.values():
            files[package.is_complete].update(package.sources)
        return [(_archive(tuple(sorted(texts.items()))), is_complete) for is_complete, texts in files.items() if texts]

    @functools.cached_property
    def other_files(self) -> dict[str, tuple[int, bytes]]:
        """Size and checksum, by which a node tells whether its copy of a package has the caller's data."""
        paths = {name: path for package in self.packages.values() for name, path in package.other_files.items()}
        return {name: description_of(paths[name]) for name in sorted(paths)}

    def warn_of_changed_constants(self, sent_module: str | None) -> None:
        """A node imports these packages anew, so it does not see what this program has assigned to their variables."""
        for path, text in (item for package in self.packages.values() for item in package.sources.items()):
            module = module_name(path)
            values = getattr(sys.modules.get(module), "__dict__", {}) if module != sent_module else {}
            for name, written in _constants(text).items() if values else ():
                now = values.get(name, written)
                if not is_plain(now) or now != written:
                    said = f"{module}.{name} is {reprlib.repr(now)} here, but nodes import {path}, where it is"
                    advice = "pass it as an argument"
                    warnings.warn(
                        f"{said} {reprlib.repr(written)}: {advice}", RuntimeWarning, stacklevel=level_of_user()
                    )


class OwnModules:
    """The modules as they are at one submission."""

    def __init__(self, warner: Warner) -> None:
        self._warner = warner
        self._packages: dict[str, Package] = {}
        self._found: dict[frozenset[str], OwnCode] = {}
        self._found_with_top: dict[frozenset[str], OwnCode | None] = {}

    def needed_by(self, modules: frozenset[str], sent_module: str | None) -> OwnCode:
        """The definitions of `sent_module` travel with their values."""
        if modules not in self._found:
            self._found[modules] = code = self._find(modules)
            code.warn_of_changed_constants(None if sent_module in modules else sent_module)
        return self._found[modules]

    def with_top_of(self, sent_module: str, modules: frozenset[str]) -> OwnCode | None:
        """Also what the import of `sent_module` needs. `None` if that cannot be sent: the function may do without."""
        if modules not in self._found_with_top:
            try:
                self._found_with_top[modules] = self._find(modules | {sent_module})
            except (OSError, ValueError) as error:
                said = f"the top of the module {sent_module} does not run on the nodes: {error}"
                self._warner.warn_once("package-data", said)
                self._found_with_top[modules] = None
        return self._found_with_top[modules]

    def _find(self, modules: frozenset[str]) -> OwnCode:
        code = OwnCode({}, Uses())
        pending, seen = [name for name in modules if name], {"__main__", "understudy", ""}
        while pending:
            name = pending.pop().partition(".")[0]
            if name in seen:
                continue
            seen.add(name)
            if name not in self._packages:
                self._packages[name] = self._read(name)
            for uses in map(_uses, self._packages[name].sources.values()):
                code.packages[name] = self._packages[name]
                code.uses.add(uses)
                pending += uses.imports
        return code

    def _read(self, name: str) -> Package:
        try:
            spec = importlib.util.find_spec(name)
        except (ImportError, ValueError):
            spec = None
        files = {}
        if spec and spec.submodule_search_locations is None and spec.origin and spec.origin.endswith(".py"):
            files = {f"{name}.py": Path(spec.origin)} if is_local_path(spec.origin) else {}
        for folder in filter(is_local_path, (spec and spec.submodule_search_locations) or []):
            for path in filter(Path.is_file, Path(folder).rglob("*")):
                files[f"{name}/{path.relative_to(folder).as_posix()}"] = path
        package = Package()
        for inner, path in sorted(files.items()):
            if path.suffix == ".py":
                package.sources[inner] = source_of(path, module_name(inner), self._warner)
            elif path.suffix not in _PYTHON_SUFFIXES:
                package.is_complete = False
                is_compared = path.suffix not in _UNCOMPARED_SUFFIXES and "/." not in inner
                if is_compared and len(package.other_files) < COMPARED_FILES:
                    package.other_files[inner] = path
        if sum(map(len, package.sources.values())) > PACKAGE_BYTES:
            raise ValueError(f"the package {name} has more than {PACKAGE_BYTES >> 20} MiB of Python files: install it")
        return package


def module_name(path: str) -> str:
    return path.removesuffix(".py").removesuffix("/__init__").replace("/", ".")


@functools.lru_cache(maxsize=1 << 14)
def _constants(text: bytes) -> dict[str, object]:
    """The public variables that a module assigns once, and with a literal. An empty container is rather a cache."""
    found = {}
    with contextlib.suppress(SyntaxError, ValueError):
        tree = ast.parse(text)
        stored = (node.id for node in ast.walk(tree) if isinstance(node, ast.Name) and type(node.ctx) is ast.Store)
        counts = collections.Counter(stored)
        for node in (node for node in tree.body if isinstance(node, (ast.Assign, ast.AnnAssign)) and node.value):
            name = getattr(node.targets[0] if isinstance(node, ast.Assign) else node.target, "id", "_")
            with contextlib.suppress(ValueError, TypeError):
                value = ast.literal_eval(node.value or "")
                if counts[name] == 1 and not name.startswith("_") and value not in ([], {}) and is_plain(value):
                    found[name] = value
    return found


@functools.lru_cache(maxsize=1 << 14)
def _uses(text: bytes) -> Uses:
    try:
        nodes = list(ast.walk(ast.parse(text)))
    except (SyntaxError, ValueError):
        return Uses()
    imports = [one.name for node in nodes if isinstance(node, ast.Import) for one in node.names]
    imports += [node.module or "" for node in nodes if isinstance(node, ast.ImportFrom) and not node.level]
    names = set(re.findall(r"\w+", text.decode(errors="replace")))
    uses = Uses(set(imports), names, b"sys.path" in text)
    if not names.isdisjoint(ENVIRONMENT_NAMES):
        with contextlib.suppress(SyntaxError):
            uses.prepares_imports |= may_set_variables(compile(text, "<module>", "exec", dont_inherit=True))
    return uses


def archive(files: Mapping[str, bytes]) -> bytes:
    """A ZIP archive without times, so that equal files are stored once."""
    # Packages without `__init__.py` are found only by an entry of their folder.
    folders = {f"{folder}/": b"" for name in files for folder in map(Path.as_posix, Path(name).parents[:-1])}
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w") as packed:
        for name, content in sorted({**folders, **files}.items()):
            packed.writestr(zipfile.ZipInfo(name), content, zipfile.ZIP_DEFLATED)
    return data.getvalue()


@functools.lru_cache(maxsize=16)
def _archive(files: tuple[tuple[str, bytes], ...]) -> bytes:
    return archive(dict(files))
