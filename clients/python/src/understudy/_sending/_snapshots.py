"""An object with its pickle of an earlier moment, which shows whether it has changed, and gives what it was."""

from __future__ import annotations

import dataclasses
import functools
import io
import pickle
import sys
from collections.abc import Callable
from types import CellType, CodeType, FunctionType, ModuleType
from typing import Any, TypeVar

from ._maps import writable_map_of
from ._parts import PROTOCOL, Call, random_function

#: A longer text is not copied, so that it stays one object.
COPIED_TEXT_LENGTH = 1_000
IMMUTABLE = {type(None), bool, int, float, complex, str, bytes, range}
#: They are sent by name or with their definition, which a generator does not change.
_DEFINITIONS = (type, FunctionType, ModuleType, CodeType, TypeVar, type(functools.cache(print)))


@dataclasses.dataclass(eq=False)
class Snapshot:
    original: object
    data: bytes
    buffers: list[Any]
    #: What the pickle only refers to: definitions, long texts, and the snapshots of parts.
    references: list[object]
    #: Whether objects of built-in types, such as lists, stay inside. That is several times faster.
    is_whole: bool
    #: Whether it also stands for moments at which the object was not looked at.
    is_assumed: bool = False

    @property
    def parts(self) -> list[Snapshot]:
        return [one for one in self.references if type(one) is Snapshot]

    @property
    def own_bytes(self) -> int:
        return len(self.data) + sum(map(len, self.buffers))

    def equals(self, later: Snapshot) -> bool:
        if self.data != later.data:
            return False
        # Equal data has as many references and buffers.
        for old, new in zip(self.references, later.references, strict=True):
            if old is not new and not (type(old) is Snapshot and type(new) is Snapshot and old.equals(new)):
                return False
        # `==` compares a view item by item, which is far slower.
        pairs = zip(self.buffers, later.buffers, strict=True)
        return all(len(old) == len(new) and old.startswith(new) for old, new in pairs)

    def copy_buffers(self) -> None:
        """Until then they are views of the object's own memory."""
        self.buffers = [bytes(view) if view.readonly else bytearray(view) for view in self.buffers]

    def restored(self, value_of: Callable[[object], object]) -> object:
        """A copy of the object as it was. `value_of` gives what each reference stands for."""
        unpickler = _Unpickler(io.BytesIO(self.data), buffers=self.buffers)
        unpickler.references = [value_of(one) for one in self.references]
        return unpickler.load()


def take(value: object, is_whole: bool, part_for: Callable[[object], Snapshot | None]) -> tuple[Snapshot, Any]:
    """Also returns the pickler's memo. `part_for` says which objects inside have snapshots of their own."""
    stream = io.BytesIO()
    buffers: list[pickle.PickleBuffer] = []
    pickler = (_Pickler if is_whole else _DividingPickler)(stream, buffers.append, part_for)
    pickler.dump(value)
    views = [buffer.raw() for buffer in buffers]
    return Snapshot(value, stream.getvalue(), views, pickler.references, is_whole), pickler.memo


class _Pickler(pickle.Pickler):
    def __init__(
        self, stream: io.BytesIO, on_buffer: Callable[[Any], None], part_for: Callable[[object], Snapshot | None]
    ) -> None:
        if cloudpickle := sys.modules.get("cloudpickle"):
            self.dispatch_table = cloudpickle.Pickler.dispatch_table
        super().__init__(stream, PROTOCOL, buffer_callback=on_buffer)
        self._part_for = part_for
        self.references: list[object] = []

    def reducer_override(self, item: Any) -> Any:
        if item is _reference:
            return NotImplemented
        # The functions of `(lambda: n for n in numbers)` share one variable.
        if type(item) is FunctionType and item.__closure__ and "<" in item.__qualname__:
            return _with_cells, (Call(_reference, self._add(item)), item.__closure__)
        if type(item) is CellType:
            return CellType, (), [item.cell_contents], None, None, _fill
        if _is_kept(item):
            return _reference, (self._add(item),)
        part = self._part_for(item)
        return NotImplemented if part is None else (_reference, (self._add(part),))

    def _add(self, reference: object) -> int:
        self.references.append(reference)
        return len(self.references) - 1


class _DividingPickler(_Pickler):
    def persistent_id(self, item: Any) -> int | None:
        """Gets also the objects of built-in types, which `reducer_override` does not."""
        kind = type(item)
        if kind in (str, bytes) and len(item) > COPIED_TEXT_LENGTH:
            return self._add(item)
        part = self._part_for(item) if kind in (list, dict, set, tuple, bytearray) else None
        return None if part is None else self._add(part)


class _Unpickler(pickle.Unpickler):
    references: list[object]

    def persistent_load(self, index: int) -> object:
        return self.references[index]

    def find_class(self, module: str, name: str) -> Any:
        """Each other class and function is a reference."""
        found = super().find_class(module, name)
        return self.persistent_load if found is _reference else found


def _reference(index: int) -> None:
    """In a pickle, it stands for `_Unpickler.persistent_load`."""


def _is_kept(item: object) -> bool:
    """Whether a copy would not mean the same."""
    if type(item) is object or issubclass(type(item), _DEFINITIONS):
        return True
    return bool(random_function(item)) or writable_map_of(item) is not None


def _with_cells(function: FunctionType, cells: tuple[CellType, ...]) -> FunctionType:
    made = FunctionType(function.__code__, function.__globals__, function.__name__, function.__defaults__, cells)
    for name in (*functools.WRAPPER_ASSIGNMENTS, "__kwdefaults__", "__dict__"):
        setattr(made, name, getattr(function, name))
    return made


def _fill(cell: CellType, contents: list[object]) -> None:
    cell.cell_contents = contents[0]
