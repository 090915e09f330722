"""Seeds again the generators that the top of a module has seeded. All jobs would otherwise draw the same numbers."""

from __future__ import annotations

import ast
import contextlib
import functools
import os
import sys
from collections.abc import Iterator
from types import CodeType
from typing import Any

from ._compiled import code_cache
from ._guard import LeftOut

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
#: Only their functions get a seed from us. Of any other function, only its own calls of them are repeated.
SEEDED_PACKAGES = ("random", "numpy", "torch", "tensorflow", "keras", "cupy", "faker")
SEED_VARIABLE = "__understudy_seed__"


def renew_seeds(text: bytes, variables: dict[str, Any], callers: tuple[Any, ...] = ()) -> None:
    """Those at the top of the module with this text and these variables, or in the last function of `callers`."""
    first_line = callers[-1].__code__.co_firstlineno if callers else 0
    imports, seedings = code_cache.get((text, first_line), functools.partial(compiled_seedings, text, first_line))
    own: dict[str, Any] = {name: sys.modules[module] for name, module in imports.items() if module in sys.modules}
    if callers and hasattr(callers[-1], "__self__"):
        own[callers[-1].__code__.co_varnames[0]] = callers[-1].__self__
    for callee, statement in seedings:
        with contextlib.suppress(Exception, LeftOut):
            called = eval(callee, variables, own)
            module = getattr(called, "__module__", None) or type(called.__self__).__module__
            if module.partition(".")[0] in SEEDED_PACKAGES:
                own[SEED_VARIABLE] = int.from_bytes(os.urandom(4), "little") >> 1
                exec(statement, variables, own)
                continue
            called = getattr(called, "__wrapped__", called)
            if called not in callers:
                inner = called.__globals__
                renew_seeds(inner["__loader__"].get_data(inner["__file__"]), inner, (*callers, called))


def compiled_seedings(text: bytes, first_line: int) -> tuple[dict[str, str], list[tuple[CodeType, CodeType]]]:
    """The modules that functions import, by their variables. For each seeding, what it calls, and the new statement."""
    tree = ast.parse(text)
    statements = list(statements_run(tree, first_line))
    shared = [name for one in statements if isinstance(one, ast.Global) for name in one.names] if first_line else []
    imports, seedings = {}, []
    for statement in statements:
        if isinstance(statement, ast.Import) and statement.col_offset:
            imports.update({one.asname or one.name: one.name for one in statement.names})
        if is_seeding(statement, shared):
            call = statement.value
            call.args, call.keywords = [ast.Name(SEED_VARIABLE, ast.Load())], []
            body = [ast.Global(shared), statement] if shared else [statement]
            again = ast.fix_missing_locations(ast.Module(body, []))
            seedings.append((compile(ast.Expression(call.func), "<seed>", "eval"), compile(again, "<seed>", "exec")))
    return imports, seedings


def statements_run(tree: ast.Module, first_line: int) -> Iterator[Any]:
    """Those of the function in this line, or else of the top, and of the module's functions that they call."""
    functions = {one.name: one for one in tree.body if isinstance(one, ast.FunctionDef)}
    waiting: list[Any] = [] if first_line else list(tree.body)
    for one in ast.walk(tree) if first_line else ():
        if isinstance(one, ast.FunctionDef) and one.lineno - len(one.decorator_list) == first_line:
            waiting += one.body
    while waiting:
        node = waiting.pop()
        if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef)):
            continue
        if isinstance(node, ast.If) and "'__main__'" in ast.dump(node.test):
            waiting += node.orelse
            continue
        waiting += [one for field in ("body", "orelse", "finalbody") for one in getattr(node, field, ())]
        call = getattr(node, "value", None)
        if isinstance(call, ast.Call) and isinstance(call.func, ast.Name) and call.func.id in functions:
            waiting += functions.pop(call.func.id).body
        yield node


def is_seeding(statement: ast.stmt, shared: list[str]) -> bool:
    """`shared` are the variables that a function has declared as `global`."""
    call = getattr(statement, "value", None)
    if not isinstance(call, ast.Call):
        return False
    name = getattr(call.func, "id", getattr(call.func, "attr", ""))
    if isinstance(statement, ast.Assign):
        target = statement.targets[0]
        return name in GENERATOR_CALLS and (isinstance(target, ast.Attribute) or getattr(target, "id", "") in shared)
    return isinstance(statement, ast.Expr) and name in SEEDING_CALLS
