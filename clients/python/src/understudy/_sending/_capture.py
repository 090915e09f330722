"""Keeps the items of a `map` as they were yielded, because a generator may change an object and yield it again.

Each argument is pickled when it is yielded, and again when its job is made. If both are equal, the object itself is
sent, so that the calls of a chunk share it as they share the items of a list. Otherwise the first pickle gives a copy.
"""

from __future__ import annotations

import functools
import itertools
import sys
import warnings
import weakref
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from typing import Any

from .._warnings import level_of_user
from ._parts import PART_BYTES
from ._snapshots import IMMUTABLE, Snapshot, take

#: What a larger item has in common with the next one gets a snapshot of its own, which later items share.
COMMON_BYTES = 16 << 10
#: The most such snapshots in one item.
COMMON_PARTS = 16
#: A longer list or the like is not searched for them.
DIVIDED_LENGTH = 1_000
#: No code of the user runs between their items.
_STABLE = {list, tuple, range, str, set, frozenset, dict, type({}.keys()), type({}.values()), type({}.items())}
_STABLE |= {itertools.repeat, itertools.count, itertools.product, itertools.combinations, itertools.permutations}


def is_stable(items: object) -> bool:
    """Whether this iterable can change no item while the next ones are taken."""
    return type(items) in _STABLE or _is_array(items)


class Capture:
    """Takes the snapshots of one submission."""

    def __init__(self, of_function: Container[int], has_function_changed: Callable[[], bool]) -> None:
        """`of_function` has the ids of the objects that were sent with the function, before the first item."""
        self._of_function = of_function
        self._has_function_changed = has_function_changed
        #: The newest snapshot of each object, by its id.
        self._newest: weakref.WeakValueDictionary[int, Snapshot] = weakref.WeakValueDictionary()
        #: The objects in the large items of this call and of the one before, by their ids.
        self._of_this_call: dict[int, object] = {}
        self._of_last_call: dict[int, object] = {}
        #: The large arguments from stable iterables since the last job. To look at each call would take too long.
        self._large: dict[int, Snapshot] = {}

    def calls(self, iterables: Sequence[Iterable[Any]]) -> Iterator[tuple[object, ...]]:
        """The arguments of each call, with snapshots in place of those that can change."""
        are_stable = list(map(is_stable, iterables))
        for args in zip(*iterables, strict=False):
            self._of_last_call, self._of_this_call = self._of_this_call, {}
            # The variable keeps the snapshots of common arguments for the next call.
            call = tuple(map(self._argument, args, are_stable))
            yield call

    def _argument(self, value: object, is_of_stable: bool) -> object:
        if type(value) in IMMUTABLE or (type(value) is tuple and IMMUTABLE.issuperset(map(type, value))):
            return value
        if is_of_stable and id(value) in self._large:
            self._large[id(value)].is_assumed = True
            return self._large[id(value)]
        earlier = self._newest.get(id(value))
        is_long = isinstance(value, (list, tuple, dict, set)) and len(value) > DIVIDED_LENGTH
        try:
            snapshot = self._kept(value, is_long or self._is_of_function(value) or bool(earlier and earlier.is_whole))
        except Exception:
            # The pickler of the job can do more, or tells the cause.
            return value
        if is_of_stable and sum(one.own_bytes for one in [snapshot, *snapshot.parts]) > PART_BYTES:
            self._large[id(value)] = snapshot
        return snapshot

    def _kept(self, value: object, is_whole: bool) -> Snapshot:
        """Returns the earlier snapshot if the object has not changed since."""
        parts: dict[int, Snapshot] = {}

        def part_for(item: object) -> Snapshot | None:
            # Only arrays are parts of parts, because other objects may refer to each other.
            is_part = _is_large_array(item)
            if not is_part and not is_whole:
                is_part = self._is_of_function(item) or (len(parts) < COMMON_PARTS and self._is_common(item))
            if is_part and item is not value and id(item) not in parts:
                parts[id(item)] = self._kept(item, is_whole=True)
            return parts.get(id(item))

        snapshot, memo = take(value, is_whole, part_for)
        earlier = self._newest.get(id(value))
        if earlier and earlier.equals(snapshot):
            return earlier
        snapshot.copy_buffers()
        self._newest[id(value)] = snapshot
        if not is_whole and snapshot.own_bytes > COMMON_BYTES:
            self._of_this_call.update(memo.copy())
        return snapshot

    def _is_of_function(self, item: object) -> bool:
        return id(item) in self._of_function and _may_change(item)

    def _is_common(self, item: object) -> bool:
        if id(item) in self._of_last_call:
            return _may_change(item) or type(item) is tuple
        earlier = self._newest.get(id(item))
        return earlier is not None and earlier.is_whole

    def values(self, calls: Sequence[Sequence[object]]) -> list[tuple[object, ...]]:
        """The arguments of a job's calls as they were yielded."""
        self._large.clear()
        has_function_changed = functools.cache(self._has_function_changed)
        found: dict[Snapshot, object] = {}

        def is_current(snapshot: Snapshot) -> bool:
            # The job would refer to the object as it was sent with the function.
            if self._is_of_function(snapshot.original) and has_function_changed():
                return False
            parts = {id(part.original): part for part in snapshot.parts}
            if all(value_of(part) is part.original for part in parts.values()):
                now, _ = take(snapshot.original, snapshot.is_whole, lambda item: parts.get(id(item)))
                if snapshot.equals(now):
                    return True
            if snapshot.is_assumed:
                _warn_of_change(snapshot.original)
            return False

        def value_of(given: object) -> object:
            if type(given) is not Snapshot:
                return given
            if given not in found:
                found[given] = given.original if is_current(given) else given.restored(value_of)
            return found[given]

        return [tuple(map(value_of, args)) for args in calls]


def originals(calls: Sequence[Sequence[object]]) -> list[tuple[object, ...]]:
    """The arguments as they are now, which is how the client 0.5.0 sent them."""
    return [tuple(one.original if type(one) is Snapshot else one for one in args) for args in calls]


def _warn_of_change(argument: object) -> None:
    said = f"a large {type(argument).__name__} from a list or itertools.repeat has changed while the items were taken"
    advice = "so several calls get its first value; yield it from the generator that changes it"
    warnings.warn(f"{said}, {advice}", RuntimeWarning, stacklevel=level_of_user())


def _may_change(item: object) -> bool:
    """An object that is hashed by its value does not."""
    return type(item).__hash__ in (None, object.__hash__)


def _is_array(item: object) -> bool:
    return type(item) is getattr(sys.modules.get("numpy"), "ndarray", None)


def _is_large_array(item: Any) -> bool:
    return _is_array(item) and item.nbytes > PART_BYTES and not item.dtype.hasobject
