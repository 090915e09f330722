"""A function as a job: the live object for a node with this Python version, and its source text for others."""

from __future__ import annotations

import functools
import importlib.util
import inspect
import math
import pickle
import sys
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from .._errors import UnderstudyError
from .._files import Sender
from ._capture import Capture
from ._module_top import top_to_run
from ._modules import is_used_by_others
from ._parts import NamingPickler, Parts
from ._pickles import PROTOCOL, RESULT_FILE
from ._source import Source, is_installed

if TYPE_CHECKING:
    from .._worker._messages import Pickled, SharedFields
    from ._live import LivePickler


class Function:
    """What all jobs of one submission share."""

    def __init__(self, function: Any, keywords: Mapping[str, object], fields: dict[str, Any]) -> None:
        if "stdin" in fields:
            raise TypeError("a function has no stdin: pass the data as an argument")
        self.args: tuple[object, ...] = ()
        self.keywords = dict(keywords)
        while type(function) is functools.partial and not _has_placeholder(function):
            self.args, self.keywords = (*function.args, *self.args), {**function.keywords, **self.keywords}
            function = function.func
        self.callable, inner = function, inspect.unwrap(function)
        self.module: str = "__main__" if is_installed(inner) else inner.__module__
        names = getattr(inner, "__globals__", None) if self.module == getattr(inner, "__module__", None) else None
        self.source = Source(self.module, names or vars(sys.modules[self.module]))
        #: The function's name in the source text, or why there is none. Neither if it needs no definition.
        self.name, self.no_source = "", ""
        is_method = inspect.ismethod(inner) or not hasattr(inner, "__qualname__")
        is_nested = "." in getattr(inner, "__qualname__", "").rpartition("<locals>.")[2]
        try:
            if self.source.owns(inner) and not is_method and not is_nested:
                self.name = self.source.add_definition(function)
        except Exception as error:
            self.no_source = str(error)
        #: The classes that were sent as they are now.
        self.classes: dict[str, type] = {}
        #: Whether it travels as the live object, and not only as source text.
        self.is_live = False
        self.outputs = [name.removesuffix("/") for name in fields.get("outputs", [])]
        self.needs_folder = any(fields.get(name) for name in ("files", "outputs", "workdir"))
        self.has_key, self.is_cached = "key" in fields, bool(fields.get("cache"))
        self.is_compared = self.has_key or self.is_cached
        self.threads = _threads(fields.get("cpu"))
        # Files in the folder of a user would be shared by all jobs.
        self.result_file = "" if "workdir" in fields else RESULT_FILE
        if self.result_file:
            fields["outputs"] = [*fields.get("outputs", []), RESULT_FILE]
        fields["class"] = fields.pop("class_", "python")
        fields["labels"] = {"name": getattr(inner, "__name__", type(inner).__name__), **fields.get("labels", {})}

    def prepare(self, sender: Sender, inline_bytes: int, runs_top: bool, is_before_0_6: bool = False) -> None:
        """Pickles the function and stores what all jobs share, unless it can travel only as source text."""
        try:
            from . import _live
        except ImportError:
            self._check_source("cloudpickle is not installed")
            return
        self.inline_bytes = inline_bytes
        self.own_module = None if self.module == "__main__" or is_used_by_others(self.module) else self.module
        self.definitions = _live.Definitions(self.own_module, self.is_compared, not self.is_cached, is_before_0_6)
        self.classes = self.definitions.classes
        self.top = top_to_run(self.own_module) if self.own_module and runs_top else None
        # A job with a working directory can have no inputs.
        self.sender = sender if self.result_file else None
        self.parts = Parts(self.sender)
        try:
            self._pickled = function = self.parts.pickled((self.callable, self.args, self.keywords), self._new_pickler)
        except UnderstudyError:
            raise
        except Exception as error:
            self._check_source(str(error))
            return
        shared: SharedFields = {
            "magic": importlib.util.MAGIC_NUMBER,
            "version": "{}.{}".format(*sys.version_info),
            "module": self.module,
            "live": function,
            "lines": self.pickler.lines,
        }
        self.shared = self.parts.add(pickle.dumps(shared, PROTOCOL), inline_bytes)
        self.is_live = True
        if not is_before_0_6:
            self.named = NamedCallable(self)

    def without_definition(self) -> tuple[object, ...]:
        """The callable, unless the source text defines it, with its first arguments and its keywords."""
        return None if self.name else self.callable, self.args, self.keywords

    def _new_pickler(self, *args: Any, **keywords: Any) -> LivePickler:
        from ._live import LivePickler

        self.pickler: LivePickler = LivePickler(self.definitions, None, *args, **keywords)
        return self.pickler

    def capture(self) -> Capture:
        """For the items. The pickle of a job refers to the objects in that of a live function."""
        return Capture(self.pickler.memo.copy() if self.is_live else (), self._has_changed)

    def _has_changed(self) -> bool:
        from ._live import LivePickler

        parts = Parts(self.sender, self.parts)
        pickler = functools.partial(LivePickler, self.definitions.copy(), None)
        return parts.pickled((self.callable, self.args, self.keywords), pickler) != self._pickled

    def _check_source(self, why_not_live: str) -> None:
        if why := self.no_source or self.source.difference:
            raise TypeError(f"the function cannot be sent: {why_not_live}, and {why}") from None


class NamedCallable:
    """The callable for a node with another Python, stored once for all jobs. Its pickle names classes of the source."""

    def __init__(self, function: Function) -> None:
        self.source = function.source.copy()
        self.parts = Parts(function.sender, function.parts, is_stable=True)
        self.pickled: Pickled = (b"", [])
        self._opens_maps = not function.is_cached
        if function.no_source or self.source.difference:
            return
        try:
            self.pickled = self.parts.pickled(function.without_definition(), self._new_pickler, function.inline_bytes)
        except UnderstudyError:
            raise
        except Exception as error:
            self.source.difference = str(error) or repr(error)

    def _new_pickler(self, *args: Any, **keywords: Any) -> NamingPickler:
        self.pickler = NamingPickler(self.source.add_used, self._opens_maps, *args, **keywords)
        return self.pickler


def _has_placeholder(function: functools.partial[Any]) -> bool:
    """Since Python 3.14, the arguments of a call can go between those of a partial."""
    return hasattr(functools, "Placeholder") and any(one is functools.Placeholder for one in function.args)


def _threads(cpu: Any) -> int:
    """As many as the job has reserved cores, so that the numerical libraries of several jobs share a node."""
    try:
        return max(1, math.ceil(float(cpu or 1)))
    except (ValueError, OverflowError):
        return 1
