"""The large values of calls, each of which is stored once however many jobs use it."""

from __future__ import annotations

import io
import pickle
import sys
from collections.abc import Callable, Sequence
from types import BuiltinFunctionType, MethodType
from typing import TYPE_CHECKING, Any

from .._files import Sender
from ._maps import map_arguments, writable_map_of

if TYPE_CHECKING:
    from .._worker._messages import Part, Pickled

#: Values above this size are stored as files of their own.
PART_BYTES = 256 << 10
#: The most such files of a job. Further values are part of its standard input.
PARTS = 256
#: The most bytes of recent values that are kept. To compare one is far quicker than to compute its checksum again.
RECENT_BYTES = 512 << 20
RECENT_PARTS = 16
#: Has buffers outside the stream. Every Python since 3.8 reads it.
PROTOCOL = 5


class Parts:
    """The inputs of one job, or those that all jobs of a batch share. Without a sender, nothing is stored."""

    def __init__(self, sender: Sender | None, shared: Parts | None = None, is_stable: bool = False) -> None:
        """With `is_stable`, no code of the user runs between the jobs, so an object keeps its content."""
        self._sender, self._is_stable = sender, is_stable
        self.files: dict[str, dict[str, str]] = dict(shared.files) if shared else {}
        #: Contents by their names in the cluster. The one used last is at the end.
        self._recent: dict[str, bytes] = shared._recent if shared else {}
        #: The names of buffers, by the id of the object that has them. That is kept, so that its id stays its own.
        self._by_id: dict[int, tuple[object, str]] = shared._by_id if shared and is_stable else {}

    def add(self, data: bytes | memoryview, inline_bytes: int = PART_BYTES) -> Part:
        if self._sender is None or len(data) <= inline_bytes or len(self.files) >= PARTS:
            return bytes(data)
        if isinstance(data, bytes) and len(data) <= PART_BYTES:
            stored = self._sender.store_small(data)
        elif isinstance(data, bytes) or isinstance(data.obj, bytes):
            stored = self._store_unless_recent(self._sender, data)
        else:
            _, stored = self._by_id.pop(id(data.obj), (None, ""))
            if not stored:
                stored = self._sender.store(data) if self._is_stable else self._store_unless_recent(self._sender, data)
            self._by_id[id(data.obj)] = (data.obj, stored)
            if len(self._by_id) > RECENT_PARTS:
                del self._by_id[next(iter(self._by_id))]
        name = f".understudy-{stored[-32:]}"
        self.files[name] = {"file": stored}
        return name

    def _store_unless_recent(self, sender: Sender, data: bytes | memoryview) -> str:
        recent = self._recent
        stored = next((name for name, old in recent.items() if len(old) == len(data) and old.startswith(data)), "")
        content = recent.pop(stored, None) or bytes(data)
        stored = stored or sender.store(memoryview(content))
        recent[stored] = content
        while len(recent) > RECENT_PARTS or sum(map(len, recent.values())) > RECENT_BYTES:
            del recent[next(iter(recent))]
        return stored

    def pickled(self, value: object, make: Callable[..., pickle.Pickler], inline_bytes: int = PART_BYTES) -> Pickled:
        """`make` gets the arguments of a pickler. Large arrays at any depth become parts."""
        stream, buffers = io.BytesIO(), []

        def stays_inside(buffer: pickle.PickleBuffer) -> bool:
            if memoryview(buffer).nbytes <= PART_BYTES:
                return True
            buffers.append(self.add(buffer.raw()))
            return False

        make(stream, PROTOCOL, buffer_callback=stays_inside).dump(value)
        return self.add(stream.getvalue(), inline_bytes), buffers


class Call:
    """Is unpickled as the value of a call."""

    def __init__(self, function: Any, *args: object) -> None:
        self._reduced = (function, args)

    def __reduce__(self) -> tuple[Any, tuple[object, ...]]:
        return self._reduced

    def __call__(self) -> None:
        """Lets it stand for the function of another call."""


class NamingPickler(pickle.Pickler):
    """Sends functions and classes by name, and shows each object to `on_object` first."""

    def __init__(self, on_object: Callable[[object], None], opens_maps: bool, *args: Any, **keywords: Any) -> None:
        super().__init__(*args, **keywords)
        self._on_object, self._opens_maps = on_object, opens_maps

    def reducer_override(self, item: Any) -> Any:
        self._on_object(item)
        return random_function(item) or writable_map(item, self._opens_maps) or NotImplemented


def imported(module: str, name: str) -> Call:
    """Is unpickled as this attribute of a module of the node."""
    return Call(getattr, Call(__import__, module, None, None, [name]), name)


def writable_map(item: object, may_open: bool) -> tuple[Any, tuple[object, ...]] | None:
    """A copy of it would drop what the call writes."""
    whole = writable_map_of(item)
    return None if whole is None else (imported("_understudy", "open_map"), map_arguments(item, whole, may_open))


def random_function(item: object) -> tuple[Any, tuple[object, ...]] | None:
    """`random.random` and the like are methods of a generator. With a copy of it, all jobs would draw equal numbers."""
    # A frozen distribution of SciPy refers to the generator itself.
    if item is getattr(sys.modules.get("numpy.random.mtrand"), "_rand", False):
        return imported("numpy.random.mtrand", "_rand").__reduce__()
    if isinstance(item, (MethodType, BuiltinFunctionType)) or type(item).__name__ == "cython_function_or_method":
        module = type(getattr(item, "__self__", None)).__module__.removesuffix(".mtrand")
        name = getattr(item, "__name__", "")
        if module in ("random", "numpy.random") and getattr(__import__(module, fromlist=[name]), name, None) is item:
            return imported(module, name).__reduce__()
    return None


def separated(calls: Sequence[Sequence[object]], is_portable: Callable[[object], bool]) -> list[tuple[object, ...]]:
    """Turns each large argument that is no array into a buffer, so that it becomes a part too."""
    replaced: dict[int, object] = {}

    def check(item: object) -> None:
        if not is_portable(item) or writable_map_of(item) is not None:
            raise pickle.PicklingError

    def separate(value: object) -> object:
        if isinstance(value, (int, float)) or (isinstance(value, (str, bytes)) and len(value) < PART_BYTES // 4):
            return value
        if id(value) not in replaced:
            replaced[id(value)], stream = value, io.BytesIO()
            try:
                NamingPickler(check, False, stream, PROTOCOL, buffer_callback=lambda _: False).dump(value)
                if stream.tell() > PART_BYTES:
                    stream = io.BytesIO()
                    NamingPickler(check, False, stream, PROTOCOL).dump(value)
                    replaced[id(value)] = Call(pickle.loads, pickle.PickleBuffer(stream.getvalue()))
            except Exception:
                # It stays among the other arguments, whose pickler can do more, or tells the cause.
                return value
        return replaced[id(value)]

    return [tuple(map(separate, args)) for args in calls]
