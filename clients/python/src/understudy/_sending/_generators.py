"""Notices a random generator that is copied into several jobs, which then all draw the same numbers."""

from __future__ import annotations

import pickle
import random
import sys
from collections.abc import Iterable

from .._warnings import Warner

#: So many generators are remembered.
RECENT = 64


def is_generator(item: object) -> bool:
    numpy = sys.modules.get("numpy.random")
    kinds = (random.Random, numpy.Generator, numpy.RandomState) if numpy else random.Random
    return issubclass(type(item), kinds)


class Generators:
    """Those that one `Cluster` has sent."""

    def __init__(self) -> None:
        #: By id: the object, which keeps that id from being used again, and its state.
        self._sent: dict[int, tuple[object, bytes]] = {}
        self._has_warned = False

    def add_job(self, generators: Iterable[object], warner: Warner) -> None:
        for generator in () if self._has_warned else generators:
            try:
                state = pickle.dumps(generator)
            except Exception:
                continue
            _, earlier = self._sent.pop(id(generator), (None, None))
            self._sent[id(generator)] = (generator, state)
            if len(self._sent) > RECENT:
                self._sent.pop(next(iter(self._sent)), None)
            if state == earlier:
                self._has_warned = True
                warner.warn(
                    "shared-generator",
                    f"several jobs get a copy of one random {type(generator).__name__}, so they draw the same numbers; "
                    "give each its own, as in cluster.map(simulate, rng.spawn(100)), or pass each a seed",
                )
                return
