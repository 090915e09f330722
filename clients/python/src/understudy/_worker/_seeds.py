"""Seeds again the generators that the top of a module has seeded. All jobs would otherwise draw the same numbers."""

from __future__ import annotations

import ast
import contextlib
import dis
import functools
import itertools
import os
import sys
from collections.abc import Iterator
from types import CodeType, FunctionType, MethodType
from typing import Any

from ._compiled import code_cache
from ._guard import LeftOut, is_library_file

#: Functions that seed a generator, and those that make one.
SEEDING_CALLS = (
    "seed",
    "manual_seed",
    "manual_seed_all",
    "seed_everything",
    "seed_instance",
    "set_random_seed",
    "set_seed",
)
GENERATOR_CALLS = ("Random", "RandomState", "default_rng")
#: Only their functions get a seed from us.
SEEDED_PACKAGES = ("random", "numpy", "torch", "tensorflow", "keras", "cupy", "faker")
SEED_VARIABLE = "__understudy_seed__"
#: The most objects that are searched for generators, and the most in one container.
SEARCHED_OBJECTS = 2_000
SEARCHED_ITEMS = 256


def renew_seeds(text: bytes, variables: dict[str, Any]) -> None:
    """Those at the top of the module with this text and these variables."""
    for callee, statement in code_cache.get(text, functools.partial(compiled_seedings, text)):
        with contextlib.suppress(Exception, LeftOut):
            called = eval(callee, variables)
            if is_of_seeded_package(called):
                exec(statement, variables, {SEED_VARIABLE: new_seed()})
            else:
                renew_generators_of(called)


def new_seed() -> int:
    return int.from_bytes(os.urandom(4), "little") >> 1


def is_of_seeded_package(called: Any) -> bool:
    module = getattr(called, "__module__", None) or type(getattr(called, "__self__", None)).__module__
    return module.partition(".")[0] in SEEDED_PACKAGES


def renew_generators_of(function: Any) -> None:
    """Follows the variables, attributes and functions that it names, without calling it."""
    found: list[tuple[Any, frozenset[str]]] = [(function, frozenset())]
    seen = set()
    for value, names in itertools.islice(found, SEARCHED_OBJECTS):
        if (id(value), names) in seen:
            continue
        seen.add((id(value), names))
        with contextlib.suppress(Exception):
            if renew(value):
                continue
            inner: Any = getattr(value, "__wrapped__", value) if callable(value) else None
            if type(inner) in (FunctionType, MethodType):
                if is_library_file(inner.__code__.co_filename) and inner.__name__ not in SEEDING_CALLS:
                    continue
                names = code_cache.get(inner.__code__, functools.partial(seeded_names, inner.__code__))
                members = [inner.__globals__.get(name, sys.modules.get(name)) for name in names]
                members.append(getattr(value, "__self__", None))
            elif type(value) in (dict, list, tuple):
                members = list(itertools.islice(value.values() if type(value) is dict else value, SEARCHED_ITEMS))
            else:
                members = [getattr(value, name, None) for name in names]
            found += [(member, names) for member in members if member is not None]


def renew(value: Any) -> bool:
    """Returns true for a generator, and for a library's function that seeds one."""
    random, numpy = sys.modules.get("random"), sys.modules.get("numpy.random")
    if random and isinstance(value, random.Random):
        random.Random.seed(value, new_seed())
    elif numpy and isinstance(value, numpy.RandomState):
        numpy.RandomState.seed(value, new_seed())
    elif numpy and isinstance(value, numpy.Generator):
        # Its state alone would leave `spawn` as it was.
        value.bit_generator.__init__(new_seed())
    elif type(value).__module__.startswith("numba."):
        # Compiled functions have generators of their own.
        numba = sys.modules["numba._helperlib"]
        for state in (numba.rnd_get_np_state_ptr(), numba.rnd_get_py_state_ptr()):
            numba.rnd_seed(state, new_seed())
    elif callable(value) and getattr(value, "__name__", "") in SEEDING_CALLS and is_of_seeded_package(value):
        value(new_seed())
    else:
        return False
    return True


def seeded_names(code: CodeType) -> frozenset[str]:
    """All that the code names, but for a generator with a seed of its own, as in `SPLIT = default_rng(0)`."""
    steps = [one for one in dis.get_instructions(code) if one.opname.startswith(("LOAD", "STORE"))]
    fixed = set()
    for index in range(len(steps) - 2):
        maker, seed, target = steps[index : index + 3]
        if maker.argval in GENERATOR_CALLS and type(seed.argval) is int and target.opname == "STORE_GLOBAL":
            fixed.add(target.argval)
    return frozenset(code.co_names) - fixed


def compiled_seedings(text: bytes) -> list[tuple[CodeType, CodeType]]:
    """For each seeding, what it calls, and the statement with a new seed."""
    seedings = []
    for statement in seeding_statements(ast.parse(text)):
        call = statement.value
        call.args, call.keywords = [ast.Name(SEED_VARIABLE, ast.Load())], []
        again = ast.fix_missing_locations(ast.Module([statement], []))
        seedings.append((compile(ast.Expression(call.func), "<seed>", "eval"), compile(again, "<seed>", "exec")))
    return seedings


def seeding_statements(tree: ast.Module) -> Iterator[Any]:
    """Those of the top, and of the functions of the module that it calls."""
    functions = {one.name: one for one in tree.body if isinstance(one, ast.FunctionDef)}
    waiting: list[Any] = list(tree.body)
    while waiting:
        node = waiting.pop()
        if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef)):
            continue
        if isinstance(node, ast.If) and "'__main__'" in ast.dump(node.test):
            waiting += node.orelse
            continue
        waiting += [one for field in ("body", "orelse", "finalbody") for one in getattr(node, field, ())]
        call = getattr(node, "value", None)
        if not isinstance(call, ast.Call):
            continue
        name = getattr(call.func, "id", getattr(call.func, "attr", ""))
        if isinstance(call.func, ast.Name) and name in functions:
            waiting += functions.pop(name).body
        is_of_other = isinstance(node, ast.Assign) and isinstance(node.targets[0], ast.Attribute)
        if (isinstance(node, ast.Expr) and name in SEEDING_CALLS) or (is_of_other and name in GENERATOR_CALLS):
            yield node
