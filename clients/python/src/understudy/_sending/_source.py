"""The source text of a function with all that it uses. Text, unlike bytecode, runs on other versions of Python."""

from __future__ import annotations

import ast
import copy
import functools
import inspect
import symtable
import sys
from collections.abc import Iterator
from pathlib import Path
from types import CodeType, FunctionType, ModuleType
from typing import Any

from ._modules import is_local
from ._pickles import is_plain, pickled
from ._same import DEFINITIONS, difference, parsed

#: The largest constant that is sent as part of the source.
CONSTANT_BYTES = 64 << 10
#: Annotations are not evaluated, so the worker needs none of their names.
HEAD = "from __future__ import annotations\n"
#: Modules that come with the job are in its folder.
OWN_MODULES = "__import__('sys').path.insert(0, __import__('os').getcwd())\n"


def is_installed(value: object) -> bool:
    """Whether something belongs to Python or to an installed package, so that a worker imports it."""
    name = getattr(value, "__module__", None)
    return name != "__main__" and not is_local(sys.modules.get(name or ""))


class Source:
    """Collects definitions of one module or notebook, each after those that it needs."""

    def __init__(self, module: str, names: dict[str, Any]) -> None:
        self.module = module
        self._names = names
        self._seen: set[str] = set()
        self._defined: dict[str, object] = {}
        self._imports: set[str] = set()
        self._definitions: list[str] = []
        #: Why the text may not give the objects that this program has.
        self.difference: str | None = None

    def copy(self) -> Source:
        other = copy.copy(self)
        other._seen, other._defined = set(self._seen), dict(self._defined)
        other._imports, other._definitions = set(self._imports), list(self._definitions)
        return other

    def text(self) -> str:
        return "\n".join([HEAD + OWN_MODULES + "\n".join(sorted(self._imports)), *self._definitions])

    def owns(self, value: object) -> bool:
        """Whether this is a function or class that was written in the module."""
        return callable(value) and hasattr(value, "__qualname__") and getattr(value, "__module__", None) == self.module

    def add_used(self, item: Any) -> None:
        """Adds the definition that an object in a pickle stands for."""
        if (inspect.isclass(item) or inspect.isfunction(item)) and self.owns(item):
            outer, _, rest = item.__qualname__.partition(".")
            is_member = rest and "<locals>" not in rest
            self.add_definition(getattr(sys.modules[self.module], outer) if is_member else item)

    def add_definition(self, value: Any) -> str:
        """Adds a function or class of the module, and returns its name."""
        inner = inspect.unwrap(value)
        name: str = inner.__name__
        if self._defined.setdefault(name, inner) is not inner:
            self.difference = f"two definitions are named {name}"
        if name in self._seen:
            return name
        if name == "<lambda>":
            raise TypeError("a lambda has no source text of its own: write it with def")
        if isinstance(inner, FunctionType) and inner.__closure__:
            used = ", ".join(inner.__code__.co_freevars)
            raise TypeError(f"{name} uses {used} of the function around it: pass that as an argument")
        text = self._text_of(inner)
        self._seen.add(name)
        try:
            self._add_uses(text, name)
            self.difference = self.difference or difference(value, text, self._names)
        except Exception as error:
            self.difference = str(error)
            raise
        self._definitions.append(text)
        return name

    def _text_of(self, value: Any) -> str:
        try:
            code = value.__code__ if isinstance(value, FunctionType) else None
            text = _text_of_code(code, id(code)) if code else inspect.getsource(value)
        except (OSError, TypeError):
            text = self._class_in_cells(value.__name__) if inspect.isclass(value) else ""
        # Removing the indentation would change texts of several lines.
        text = f"if True:\n{text}" if text[:1].isspace() else text
        try:
            node: Any = parsed(text).body[0]
        except (SyntaxError, IndexError):
            node = None
        if getattr(node.body[0] if isinstance(node, ast.If) else node, "name", None) != value.__name__:
            raise TypeError(
                f"the source of {value.__name__} cannot be read: it must stand as def or class in a notebook, "
                "or in a file that has not changed since it was imported"
            )
        return text.rstrip() + "\n"

    def _class_in_cells(self, name: str) -> str:
        """Python does not know where a class of a notebook stands, but IPython keeps the cells."""
        for cell in reversed(self._names.get("_ih", [])):
            try:
                nodes = ast.parse(cell).body
            except SyntaxError:
                continue
            for node in reversed(nodes):
                if isinstance(node, ast.ClassDef) and node.name == name:
                    return ast.unparse(node)
        return ""

    def _add_uses(self, text: str, user: str) -> None:
        needed, names, attributes = _names_in(text)
        for name in sorted(needed & self._names.keys()):
            self._add_name(name, user)
        for name in names:
            # A dataclass recognises `ClassVar` only if it is imported.
            if self._is_of_annotations(name):
                self._add_name(name, user)
        for attribute in attributes:
            first, _, rest = attribute.partition(".")
            module = self._names.get(first) if first in needed else None
            # `import xml` alone does not give `xml.dom`.
            if isinstance(module, ModuleType) and (inner := f"{module.__name__}.{rest}") in sys.modules:
                self._imports.add(f"__import__({inner!r})")

    def _is_of_annotations(self, name: str) -> bool:
        return name in ("ClassVar", "InitVar", "KW_ONLY", "typing", "dataclasses") and name in self._names

    def _add_name(self, name: str, user: str) -> None:
        if name in self._seen or name in ("__name__", "__file__"):
            return
        value = self._names[name]
        if self.owns(value) and not inspect.ismethod(value):
            if (defined := self.add_definition(value)) != name:
                self._definitions.append(f"{name} = {defined}\n")
        elif isinstance(value, ModuleType):
            self._imports.add(f"import {value.__name__}" + ("" if value.__name__ == name else f" as {name}"))
        elif is_plain(value) and len(constant := _constant(value)) <= CONSTANT_BYTES:
            self._definitions.append(f"{name} = {constant}\n")
        elif found := find_import(name, value, self.module):
            where, known = found
            self._imports.add(f"from {where} import {known}" + ("" if known == name else f" as {name}"))
        else:
            raise TypeError(f"{user} uses {name}, which is computed ({type(value).__name__}): pass it as an argument")
        self._seen.add(name)


def find_import(name: str, value: object, own_module: str | None) -> tuple[str, str] | None:
    """Another module that has this object, and its name there. Public modules are preferred, as they stay."""
    own_name = getattr(value, "__name__", None)
    found = [
        (
            any(part.startswith("_") for part in where.split(".")),
            where != getattr(value, "__module__", None),
            len(where),
            where,
            known,
        )
        for where, module in list(sys.modules.items())
        if where not in (own_module, "__main__", "__mp_main__") and isinstance(module, ModuleType)
        for known in (name, own_name)
        if isinstance(known, str) and known != "_" and vars(module).get(known) is value
    ]
    if not found:
        return None
    *_, where, known = min(found)
    return where, known


@functools.lru_cache(maxsize=DEFINITIONS)
def _text_of_code(code: CodeType, identity: int) -> str:
    """Equal code may stand in two places, with other defaults. So its identity counts."""
    return inspect.getsource(code)


@functools.lru_cache(maxsize=DEFINITIONS)
def _names_in(text: str) -> tuple[set[str], list[str], list[str]]:
    """The globals that a definition reads, all its names, and its attributes such as `xml.dom`."""
    needed = set(_global_names(symtable.symtable(HEAD + text, "<definition>", "exec")))
    nodes = list(ast.walk(parsed(text)))
    names = [node.id for node in nodes if isinstance(node, ast.Name)]
    return needed, names, [ast.unparse(node) for node in nodes if isinstance(node, ast.Attribute)]


def _global_names(table: symtable.SymbolTable) -> Iterator[str]:
    for symbol in table.get_symbols():
        # The body of a class may read a global before it binds the same name.
        if symbol.is_referenced() and (symbol.is_global() or isinstance(table, symtable.Class)):
            yield symbol.get_name()
    for child in table.get_children():
        if "annotation" not in str(child.get_type()).lower():
            yield from _global_names(child)


def _constant(value: object) -> str:
    if isinstance(value, Path):
        return f"__import__('pathlib').Path({str(value)!r})"
    try:
        if ast.literal_eval(text := repr(value)) == value:
            return text
    except (ValueError, SyntaxError, MemoryError, RecursionError):
        pass
    return f"__import__('pickle').loads({pickled(value)!r})"
