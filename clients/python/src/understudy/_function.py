"""A function as a job: the live object for a node with this Python version, and its source text for others."""

from __future__ import annotations

import functools
import importlib.util
import inspect
import math
import pickle
import sys
from collections.abc import Callable, Mapping, Sequence
from types import CodeType, FunctionType, ModuleType
from typing import Any

from . import _runner, _source_runner
from ._errors import UnderstudyError
from ._files import Sender
from ._modules import archives, is_used_by_others, local_uses, warn_of_changed_constants
from ._parts import NamingPickler, Parts, Pickled, separated
from ._pickles import PROTOCOL, RESULT_FILE, pickled
from ._preload import FIRST_LINE, Preload
from ._source import Source, is_installed

#: Calls what has no definition of its own, and is found by its name or its object as an argument is.
CALL_FIRST = "lambda call, /, *args, **keywords: call(*args, **keywords)"


class Function:
    """Makes the jobs of one submission."""

    def __init__(self, function: Any, keywords: Mapping[str, object], fields: dict[str, Any]) -> None:
        if "stdin" in fields:
            raise TypeError("a function has no stdin: pass the data as an argument")
        self._args: tuple[object, ...] = ()
        self._keywords = dict(keywords)
        while type(function) is functools.partial:
            self._args, self._keywords = (*function.args, *self._args), {**function.keywords, **self._keywords}
            function = function.func
        self._function, inner = function, inspect.unwrap(function)
        self.module: str = "__main__" if is_installed(inner) else inner.__module__
        names = getattr(inner, "__globals__", None) if self.module == getattr(inner, "__module__", None) else None
        self._source = Source(self.module, names or vars(sys.modules[self.module]))
        #: The function's name in the source text, or why there is none. Neither if it needs no definition.
        self._name, self._no_source = "", ""
        is_method = inspect.ismethod(inner) or not hasattr(inner, "__qualname__")
        is_nested = "." in getattr(inner, "__qualname__", "").rpartition("<locals>.")[2]
        try:
            if self._source.owns(inner) and not is_method and not is_nested:
                self._name = self._source.add_definition(function)
        except Exception as error:
            self._no_source = str(error)
        #: The classes that were sent as they are now.
        self.classes: dict[str, type] = {}
        self._make_live: Callable[[Sequence[Sequence[object]], Parts], tuple[dict[str, Any], object]] | None = None
        self._is_compared = "key" in fields or bool(fields.get("cache"))
        self._threads = _threads(fields.get("cpu"))
        # Files in the folder of a user would be shared by all jobs.
        self._result_file = "" if "workdir" in fields else RESULT_FILE
        if self._result_file:
            fields["outputs"] = [*fields.get("outputs", []), RESULT_FILE]
        fields["class"] = fields.pop("class_", "python")
        fields["labels"] = {"name": getattr(inner, "__name__", type(inner).__name__), **fields.get("labels", {})}

    def prepare(self, sender: Sender, inline_bytes: int, preload: Preload) -> bool:
        """Stores what all jobs share. Returns false if the function can travel only as source text."""
        try:
            from . import _live
        except ImportError:
            self._check_source("cloudpickle is not installed")
            return False
        self._sender, self._inline_bytes = sender, inline_bytes
        own_module = None if self.module == "__main__" or is_used_by_others(self.module) else self.module
        definitions = _live.Definitions(own_module, self._is_compared)
        self.classes = definitions.classes
        picklers: list[_live.LivePickler] = []

        def pickler(*args: Any, **keywords: Any) -> Any:
            picklers[1:] = [_live.LivePickler(definitions, picklers[0] if picklers else None, *args, **keywords)]
            return picklers[-1]

        # A job with a working directory can have no inputs.
        self._shared_parts = parts = Parts(sender if self._result_file else None)
        try:
            function = parts.pickled((self._function, self._args, self._keywords), pickler)
        except UnderstudyError:
            raise
        except Exception as error:
            self._check_source(str(error))
            return False
        about = {"magic": importlib.util.MAGIC_NUMBER, "version": "{}.{}".format(*sys.version_info)}
        shared = {**about, "module": self.module, "live": function, "lines": picklers[0].lines}
        common = {
            "shared": parts.add(pickle.dumps(shared, PROTOCOL), inline_bytes),
            "cloudpickle": parts.add(_live.cloudpickle_archive(), 0),
        }

        checked: set[frozenset[str]] = set()

        def make_live(calls: Sequence[Sequence[object]], parts: Parts) -> tuple[dict[str, Any], object]:
            live, last = parts.pickled(calls, pickler), picklers[-1]
            found = archives(needed := frozenset(last.modules | last.uses.imports))
            if needed not in checked:
                checked.add(needed)
                warn_of_changed_constants(local_uses(needed)[1], None if own_module in needed else own_module)
            modules = [(parts.add(data, inline_bytes), is_first) for data, is_first in found]
            names = preload.modules(last.modules, last.uses, self._is_compared)
            stored = common["cloudpickle"] if isinstance(common["cloudpickle"], str) else ""
            preloaded = None if names is None else (stored, names)
            return {**common, "live": live, "lines": last.lines, "modules": modules}, preloaded

        self._make_live = make_live
        return True

    def job(self, calls: Sequence[Sequence[object]], is_chunk: bool, sender: Sender) -> dict[str, Any]:
        """The fields in which the jobs of a batch differ. The result of a chunk is the list of its results."""
        assert self._make_live
        parts = Parts(self._sender if self._result_file else None, self._shared_parts)
        calls = separated(calls, self._is_portable)
        live, preloaded = self._make_live(calls, parts)
        call = {**live, "source": self._source_form(calls, parts), "is_chunk": is_chunk}
        run = f"_understudy_run({self._result_file!r}, {self._threads}, {preloaded!r})\n"
        payload = (
            f"{FIRST_LINE if preloaded else ''}\nfrom __future__ import annotations\n\n{_text_of(_runner)}\n\n{run}"
        )
        return {"payload": payload, **sender.stdin(pickle.dumps(call, PROTOCOL)), "files": parts.files}

    def source_job(self, args: Sequence[object], sender: Sender) -> dict[str, Any]:
        """The job as source text alone. It is what the client 0.3.0 sends, byte for byte, and fits its keys."""
        if self._no_source:
            raise TypeError(self._no_source)
        first = self._args if self._name else (self._function, *self._args)
        stdin = sender.stdin(pickled(((*first, *args), self._keywords), self._add_used))
        if self._source.difference:
            raise TypeError(f"the function cannot be sent as source text: {self._source.difference}")
        call = f"_understudy_run({self._name or CALL_FIRST}, {self.module!r}, {self._result_file!r})\n"
        return {"payload": f"{self._source.text()}\n\n{_text_of(_source_runner)}\n\n{call}", **stdin}

    def _check_source(self, why_not_live: str) -> None:
        if why := self._no_source or self._source.difference:
            raise TypeError(f"the function cannot be sent: {why_not_live}, and {why}") from None

    def _source_form(self, calls: Sequence[Sequence[object]], parts: Parts) -> str | tuple[object, str, Pickled]:
        """The text, the name of the function, and the arguments; or why they would not mean the same."""
        if why := self._no_source or self._source.difference:
            return why
        first = (None if self._name else self._function, self._args, self._keywords)
        try:
            args = parts.pickled((first, calls), functools.partial(NamingPickler, self._add_used))
        except UnderstudyError:
            raise
        except Exception as error:
            return str(error)
        text = parts.add(self._source.text().encode(), self._inline_bytes)
        return self._source.difference or (text, self._name, args)

    def _is_portable(self, item: object) -> bool:
        """Whether both forms pickle this object alike."""
        is_named = isinstance(item, (type, FunctionType))
        return not isinstance(item, (CodeType, ModuleType)) and (not is_named or is_installed(item))

    def _add_used(self, item: Any) -> None:
        if (inspect.isclass(item) or inspect.isfunction(item)) and self._source.owns(item):
            outer, _, rest = item.__qualname__.partition(".")
            is_member = rest and "<locals>" not in rest
            self._source.add_definition(getattr(sys.modules[self.module], outer) if is_member else item)


def _threads(cpu: Any) -> int:
    """As many as the job has reserved cores, so that the numerical libraries of several jobs share a node."""
    try:
        return max(1, math.ceil(float(cpu or 1)))
    except (ValueError, OverflowError):
        return 1


@functools.cache
def _text_of(runner: ModuleType) -> str:
    return inspect.getsource(runner._understudy_run)
