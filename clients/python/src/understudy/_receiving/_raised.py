"""Makes the exception of a function anew. No constructor of its class runs, because a node chooses class and values."""

from __future__ import annotations

import contextlib
import inspect
import json
import re
from collections.abc import Callable, Iterable, Iterator
from types import GetSetDescriptorType, MemberDescriptorType
from typing import Any, NamedTuple

from .._errors import JobFailed, safe_getattr, without_own_code
from .._worker._messages import ARGUMENTS
from ._reports import known_class


class ExceptionParts(NamedTuple):
    """What the runner says of an exception. Older runners say less."""

    raised: bytes | None
    attributes: bytes | None
    arguments: bytes | None = None


class Raised:
    """The exception of a call, as far as it can be read here."""

    def __init__(
        self, parts: ExceptionParts, traceback: str, own_module: str, sent: Iterable[type], read: Callable[[bytes], Any]
    ) -> None:
        names: list[tuple[str, str]] = json.loads(parts.raised or "[]")
        found = [known_class(module, name, own_module, sent) for module, name in names]
        #: Its class and the bases of that, where this program has them.
        self.classes = [kind for kind in found if kind]
        self.attributes: dict[str, Any] = {}
        self._module, self._name = names[0] if names else ("", "")
        self._message = _message_in(traceback, self._name)
        self._args: tuple[Any, ...] = (self._message,) if self._message else ()
        #: Whether the class can make its own message from the values that have arrived.
        self._is_whole = bool(found and found[0])
        pickles: dict[str, bytes] = {}
        with self._if_readable():
            pickles = dict(read(parts.attributes)) if parts.attributes else {}
        if arguments := parts.arguments or pickles.get(ARGUMENTS):
            with self._if_readable():
                self._args = tuple(read(arguments))
        else:
            self._is_whole = False
        self._own_names = set(pickles)
        for name, data in pickles.items():
            with self._if_readable():
                if not name.startswith("__") or name == "__notes__":
                    self.attributes[name] = read(data)

    @contextlib.contextmanager
    def _if_readable(self) -> Iterator[None]:
        """The failure matters more than a value that cannot be read."""
        try:
            yield
        except Exception:
            self._is_whole = False

    def original(self) -> Exception | None:
        """If values are missing, it is of a subclass that has the message from the traceback."""
        for kind in self.classes:
            with contextlib.suppress(Exception):
                # A `__getattr__` may ask an object that has not arrived.
                is_exact = self._is_whole and kind is self.classes[0] and not hasattr(kind, "__getattr__")
                return self._made(kind if is_exact else self._subclass(kind))
        return None

    def for_library(self, failure: JobFailed) -> Exception:
        """As other executors raise it in joblib and Dask. It is a `JobFailed` too, whose fields yield to its own."""
        for kind in self.classes:
            # It would end the loop of a library silently.
            if issubclass(kind, StopIteration):
                continue
            with contextlib.suppress(Exception):
                error = self._made(self._subclass(kind, JobFailed))
                for name in JobFailed.__annotations__:
                    if name not in self._own_names and not hasattr(kind, name):
                        vars(error)[name] = getattr(failure, name)
                # That has the traceback from the node.
                BaseException.__setattr__(error, "__cause__", failure)
                return error
        return failure

    def _subclass(self, kind: type[Exception], *first_bases: type) -> type[Exception]:
        """Has the name of the raised class, and is pickled as `kind`."""
        is_whole, message = self._is_whole and kind is self.classes[0], self._message

        def text(error: Exception) -> str:
            if is_whole:
                # The node leaves out what it cannot pickle.
                with contextlib.suppress(Exception):
                    return kind.__str__(error)
            return message

        def reduced(_: Exception, protocol: int) -> Any:
            return self._made(kind).__reduce_ex__(protocol)

        members = {"__module__": self._module, "__str__": text, "__reduce_ex__": reduced, **safe_getattr(kind)}
        return type(self._name, (*first_bases, kind), members)

    def _made(self, kind: type[Exception]) -> Exception:
        error = without_own_code(kind, self._args)
        for name, value in self.attributes.items():
            field = inspect.getattr_static(kind, name, None)
            if not isinstance(field, (MemberDescriptorType, GetSetDescriptorType)):
                vars(error)[name] = value
            # An `OSError` would print a `None` that was assigned.
            elif value is not None or field.__objclass__ is not OSError:
                with contextlib.suppress(TypeError, AttributeError):
                    field.__set__(error, value)
        return error


def _message_in(traceback: str, name: str) -> str:
    """What follows the name of the class at the end of a traceback."""
    heads = list(re.finditer(rf"^(?:[\w.<>]+\.)?{re.escape(name)}(?:: |$)", traceback, re.MULTILINE))
    return traceback[heads[-1].end() :].partition("\nunderstudy: ")[0].rstrip("\n") if heads else ""
