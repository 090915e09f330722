"""Reads the function and its arguments."""

from __future__ import annotations

import contextlib
import pickle
import sys
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ._top import ModuleTop

#: The functions by which cloudpickle makes a function or class.
MAKERS = ("_make_function", "_make_skeleton_class", "_make_skeleton_enum")


class LiveUnpickler(pickle.Unpickler):
    """Gives the sent state to the classes that the top has made. A second class would register itself again."""

    top: ModuleTop | None
    #: Gets the functions and classes that are made from their values.
    made: list[Any]
    #: Gets the classes of the top among them, with the members that they had.
    taken: list[tuple[Any, dict[str, Any]]]

    def find_class(self, module: str, name: str) -> Any:
        maker = super().find_class(module, name)
        if name not in MAKERS or not module.startswith("cloudpickle"):
            return maker
        # With `self` in the closure, a cycle would keep all arguments alive.
        top, made, taken = self.top, self.made, self.taken

        def make(*args: Any) -> Any:
            found = top.class_like(name, args) if top and name != "_make_function" else None
            if found is None:
                made.append(maker(*args))
            else:
                taken.append((found, dict(vars(found))))
                made.append(sys.modules["cloudpickle.cloudpickle"]._lookup_class_or_track(args[-2], found))
            return made[-1]

        return make


def restore_class(kind: type, members: dict[str, Any]) -> None:
    for name in {*vars(kind), *members}:
        with contextlib.suppress(Exception):
            if name not in members:
                delattr(kind, name)
            elif vars(kind).get(name, kind) is not members[name]:
                setattr(kind, name, members[name])


class SourceUnpickler(pickle.Unpickler):
    renamed: dict[str, str]

    def find_class(self, module: str, name: str) -> Any:
        return super().find_class(self.renamed.get(module, module), name)
