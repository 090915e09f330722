"""Functions and classes as they are now, by cloudpickle. Only a node with the same Python version can read that."""

from __future__ import annotations

import copy
import dis
import functools
import importlib.util
import linecache
import marshal
import sys
from pathlib import Path
from types import BuiltinFunctionType, CodeType, FunctionType, ModuleType
from typing import Any, NewType, TypeVar
from weakref import WeakKeyDictionary

import cloudpickle
from cloudpickle.cloudpickle import _dynamic_class_reduce

from ._environment import may_set_variables
from ._generators import is_generator
from ._modules import Uses, archive, is_local
from ._parts import Call, imported, random_function, writable_map
from ._pickles import is_plain
from ._source import find_import

#: Has no references between objects, which would depend on reference counts.
MARSHAL_VERSION = 2
_CACHED_FUNCTION = type(functools.cache(print))


class Definitions:
    """What the picklers of one submission share."""

    def __init__(self, own_module: str | None, is_compared: bool, opens_maps: bool, is_before_0_6: bool) -> None:
        #: Its functions and classes are sent although a node could import them.
        self.own_module = own_module
        #: For `key` and `cache`, the place of a function in its file must not count.
        self.is_compared = is_compared
        #: A result from the cache would not write to them.
        self.opens_maps = opens_maps
        #: Whether the bytes must be those of the clients 0.4.0 and 0.5.0.
        self.is_before_0_6 = is_before_0_6
        #: The classes that were sent, by the names under which results refer to them.
        self.classes: dict[str, type] = {}
        #: Whether something was sent that `pickle` would find by importing `own_module`.
        self.replaces_import = False
        #: Modules that unpickling imports, and that `LivePickler.modules` lacks because keys of 0.5.0 cover that.
        self.further_modules: set[str] = set()

    def copy(self) -> Definitions:
        """The classes stay shared."""
        other = copy.copy(self)
        other.further_modules = set(self.further_modules)
        return other

    def name_of(self, kind: type) -> str:
        name = f"{kind.__module__}:{kind.__qualname__}"
        while self.classes.setdefault(name, kind) is not kind:
            name += "'"
        return name


class LivePickler(cloudpickle.Pickler):  # type: ignore[misc]
    """Gives equal bytes for equal objects in each run of a script, and notes what the node needs besides."""

    def __init__(self, definitions: Definitions, earlier: LivePickler | None, *args: Any, **keywords: Any) -> None:
        """With `earlier`, it continues that one's stream, and refers to its objects."""
        super().__init__(*args, **keywords)
        self._definitions = definitions
        #: Source lines for tracebacks, by file and number.
        self.lines: dict[str, dict[int, str]] = {}
        #: What the code in the pickle uses when it runs.
        self.uses = Uses()
        #: Modules that unpickling imports.
        self.modules: set[str] = set(earlier.modules) if earlier else set()
        #: The random generators in the pickle.
        self.generators: list[object] = list(earlier.generators) if earlier else []
        if earlier:
            self.uses.add(earlier.uses)
            self.memo = earlier.memo  # type: ignore[has-type]
            self.globals_ref = dict(earlier.globals_ref)  # type: ignore[has-type]

    def reducer_override(self, item: Any) -> Any:
        if isinstance(item, CodeType):
            self._note_uses(item)
            return marshal.loads, (marshal.dumps(self._placed(item), MARSHAL_VERSION),)
        if type(item) is WeakKeyDictionary:
            # As in `singledispatch`.
            return WeakKeyDictionary, (dict(item),)
        if isinstance(item, ModuleType):
            self.modules.add(item.__name__)
        elif isinstance(item, (type, FunctionType, TypeVar, NewType, _CACHED_FUNCTION)):
            reduced = self._definition(item)
            if reduced is NotImplemented:
                self.modules.add(item.__module__)
            return reduced
        if callable(item):
            # Such as a `ufunc` of NumPy, which is pickled as its name alone.
            owner = item if isinstance(item, BuiltinFunctionType) else type(item)
            self._definitions.further_modules.add(owner.__module__ or "")
        reduced = random_function(item) or writable_map(item, self._definitions.opens_maps)
        if not reduced and is_generator(item):
            self.generators.append(item)
        return reduced or NotImplemented

    def _definition(self, item: Any) -> Any:
        is_own = item.__module__ in ("__main__", self._definitions.own_module)
        if is_own and item.__module__ != "__main__" and "<" not in getattr(item, "__qualname__", "<"):
            self._definitions.replaces_import = True
        if isinstance(item, FunctionType):
            reduced = self._dynamic_function_reduce(item) if is_own else super().reducer_override(item)
            if reduced is not NotImplemented:
                names = reduced[2][1]["__globals__"]
                further = self._definitions.further_modules
                names.update({name: _imported_or_value(name, value, further) for name, value in names.items()})
            return reduced
        if isinstance(item, type):
            reduced = _dynamic_class_reduce(item) if is_own else super().reducer_override(item)
            if reduced is NotImplemented or len(reduced) < 3:
                return reduced
            # In place of a random identifier.
            make, (*args, _, extra), *rest = reduced
            if not self._definitions.is_before_0_6:
                # Python notes them in the class when it first pickles an instance. That is no change of the function.
                rest[0][0].pop("__slotnames__", None)
            return make, (*args, self._definitions.name_of(item), extra), *rest
        if isinstance(item, TypeVar):
            return (TypeVar, (item.__name__, *item.__constraints__)) if is_own else NotImplemented
        if isinstance(item, NewType):
            return (NewType, (item.__name__, item.__supertype__)) if is_own else NotImplemented
        if is_own or "<locals>" in item.__qualname__:
            return Call(functools.lru_cache, *item.cache_parameters().values()), (item.__wrapped__,)
        return NotImplemented

    def _note_uses(self, code: CodeType) -> None:
        imports = set(_imports_of(code))
        names = set(code.co_names)
        self.uses.add(Uses(imports, names, {"sys", "path"} <= names or may_set_variables(code)))
        for inner in code.co_consts:
            if isinstance(inner, CodeType):
                self._note_uses(inner)

    def _placed(self, code: CodeType) -> CodeType:
        """Notes the lines of the code. Returns it with the file name and numbers under which the node has them."""
        file, shift = code.co_filename, 0
        if self._definitions.is_compared:
            file, shift = f"{code.co_name}, part {len(self.lines) + 1}", 1 - code.co_firstlineno
            file = file if Path(code.co_filename).stem.isdigit() else f"{Path(code.co_filename).name}, {file}"

        def moved(one: CodeType) -> CodeType:
            for number in {one.co_firstlineno, *(line for *_, line in one.co_lines() if line)}:
                self.lines.setdefault(file, {})[number + shift] = linecache.getline(code.co_filename, number) or "\n"
            consts = tuple(moved(inner) if isinstance(inner, CodeType) else inner for inner in one.co_consts)
            return one.replace(co_filename=file, co_firstlineno=one.co_firstlineno + shift, co_consts=consts)

        return moved(code)


@functools.lru_cache(maxsize=1024)
def _imports_of(code: CodeType) -> tuple[str, ...]:
    """Reading the instructions would take a tenth of each `submit`."""
    return tuple(one.argval for one in dis.get_instructions(code) if one.opname == "IMPORT_NAME")


def _imported_or_value(name: str, value: object, modules: set[str]) -> object:
    """What came from an installed module, such as `environ`, is the node's own. That is added to `modules`."""
    if isinstance(value, (ModuleType, type, FunctionType)) or is_plain(value):
        return value
    found = find_import(name, value, None)
    if not found or is_local(sys.modules[found[0]]):
        return value
    modules.add(found[0])
    return imported(*found)


@functools.cache
def cloudpickle_archive() -> bytes:
    """The installed module, compiled, because a node cannot keep what it compiles from an archive."""
    files = {}
    for path in Path(cloudpickle.__file__).parent.glob("*.py"):
        code = compile(path.read_bytes(), f"cloudpickle/{path.name}", "exec", dont_inherit=True)
        # The flag 1 says that there is no source to compare with.
        header = importlib.util.MAGIC_NUMBER + (1).to_bytes(12, "little")
        files[f"cloudpickle/{path.name}c"] = header + marshal.dumps(code, MARSHAL_VERSION)
    return archive(files)
