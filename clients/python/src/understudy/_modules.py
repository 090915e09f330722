"""The user's own modules and packages: all outside the standard library and `site-packages`."""

from __future__ import annotations

import ast
import collections
import contextlib
import dataclasses
import functools
import importlib.util
import io
import re
import reprlib
import sys
import sysconfig
import warnings
import zipfile
from collections.abc import Mapping
from pathlib import Path
from types import FunctionType

from ._pickles import is_plain

#: The most Python text of one package.
PACKAGE_BYTES = 64 << 20
_PYTHON_SUFFIXES = (".py", ".pyc", ".pyi", ".typed")
#: Names by which code changes its environment.
ENVIRONMENT_NAMES = {"environ", "environb", "putenv", "load_dotenv"}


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


def is_local_path(path: str) -> bool:
    is_in_packages = not {"site-packages", "dist-packages"}.isdisjoint(Path(path).parts)
    return not is_in_packages and not Path(path).is_relative_to(sysconfig.get_path("stdlib"))


def is_local(module: object) -> bool:
    file = getattr(module, "__dict__", {}).get("__file__")
    return isinstance(file, str) and _is_local_file(file)


_is_local_file = functools.lru_cache(maxsize=1 << 14)(is_local_path)


def is_used_by_others(name: str) -> bool:
    """Whether another local module has this one or its definitions. A copy of them would then be a second one."""
    own = sys.modules.get(name)
    for other_name, other in list(sys.modules.items()):
        if other is not own and other_name not in ("__main__", "__mp_main__") and is_local(other):
            for value in list(vars(other).values()):
                # `isinstance` would evaluate a lazy proxy.
                is_defined_there = issubclass(type(value), (type, FunctionType)) and value.__module__ == name
                if is_defined_there or (value is own and not name.startswith(f"{other_name}.")):
                    return True
    return False


@functools.lru_cache(maxsize=64)
def archives(modules: frozenset[str]) -> list[tuple[bytes, bool]]:
    """The local ones of these modules with all that they import, and whether each archive precedes the node's own.

    A package that has more than Python files is complete only where it is installed, so that copy is preferred.
    """
    files: dict[bool, dict[str, bytes]] = {True: {}, False: {}}
    for texts, is_complete in map(_package, local_uses(modules)[1]):
        files[is_complete].update(texts)
    return [(archive(texts), is_complete) for is_complete, texts in files.items() if texts]


@functools.lru_cache(maxsize=64)
def local_uses(modules: frozenset[str]) -> tuple[Uses, set[str]]:
    """What the local ones of these modules use, with all local ones that they import; and their packages."""
    uses, packages = Uses(), set()
    pending, seen = [name for name in modules if name], {"__main__", "understudy", ""}
    while pending:
        if (name := pending.pop().partition(".")[0]) not in seen:
            seen.add(name)
            for one in map(_uses, _package(name)[0].values()):
                packages.add(name)
                uses.add(one)
                pending += one.imports
    return uses, packages


def warn_of_changed_constants(packages: set[str], sent_module: str | None) -> None:
    """A node imports these packages anew, so it does not see what this program has assigned to their variables."""
    for path, text in (item for name in packages for item in _package(name)[0].items()):
        module = path.removesuffix(".py").removesuffix("/__init__").replace("/", ".")
        values = getattr(sys.modules.get(module), "__dict__", {}) if module != sent_module else {}
        for name, written in _constants(text).items() if values else ():
            now = values.get(name, written)
            if not is_plain(now) or now != written:
                said = f"{module}.{name} is {reprlib.repr(now)} here, but nodes import {path}, where it is"
                warnings.warn(f"{said} {reprlib.repr(written)}: pass it as an argument", RuntimeWarning, stacklevel=2)


@functools.cache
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


@functools.cache
def _package(name: str) -> tuple[dict[str, bytes], bool]:
    """Is read once, so that an edit does not reach the later jobs of a running script."""
    try:
        spec = importlib.util.find_spec(name)
    except (ImportError, ValueError):
        spec = None
    texts, is_complete = {}, True
    if spec and spec.submodule_search_locations is None and spec.origin and spec.origin.endswith(".py"):
        return ({f"{name}.py": Path(spec.origin).read_bytes()} if is_local_path(spec.origin) else {}), True
    for folder in filter(is_local_path, (spec and spec.submodule_search_locations) or []):
        for path in filter(Path.is_file, Path(folder).rglob("*")):
            is_complete &= path.suffix in _PYTHON_SUFFIXES
            if path.suffix == ".py":
                texts[f"{name}/{path.relative_to(folder).as_posix()}"] = path.read_bytes()
    if sum(map(len, texts.values())) > PACKAGE_BYTES:
        raise ValueError(f"the package {name} has more than {PACKAGE_BYTES >> 20} MiB of Python files: install it")
    return texts, is_complete


@functools.cache
def _uses(text: bytes) -> Uses:
    try:
        nodes = list(ast.walk(ast.parse(text)))
    except (SyntaxError, ValueError):
        return Uses()
    imports = [one.name for node in nodes if isinstance(node, ast.Import) for one in node.names]
    imports += [node.module or "" for node in nodes if isinstance(node, ast.ImportFrom) and not node.level]
    names = set(re.findall(r"\w+", text.decode(errors="replace")))
    return Uses(set(imports), names, b"sys.path" in text or not names.isdisjoint(ENVIRONMENT_NAMES))


def archive(files: Mapping[str, bytes]) -> bytes:
    """A ZIP archive without times, so that equal files are stored once."""
    # Packages without `__init__.py` are found only by an entry of their folder.
    folders = {f"{folder}/": b"" for name in files for folder in map(Path.as_posix, Path(name).parents[:-1])}
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w") as packed:
        for name, content in sorted({**folders, **files}.items()):
            packed.writestr(zipfile.ZipInfo(name), content, zipfile.ZIP_DEFLATED)
    return data.getvalue()
