"""Whether running the source text of a definition again gives the object that this program has now."""

from __future__ import annotations
import __future__

import ast
import bisect
import dis
import enum
import functools
import inspect
from collections.abc import Iterator
from types import CodeType, FunctionType
from typing import Any

from ._pickles import is_plain

#: Instructions that depend on the rest of the file, not on the definition.
_IGNORED = ("PUSH_NULL", "EXTENDED_ARG", "NOP")
_UNKNOWN = object()
#: The analysis of so many definitions is kept, because each submission needs it.
DEFINITIONS = 1_024


@functools.lru_cache(maxsize=DEFINITIONS)
def parsed(text: str) -> ast.Module:
    return ast.parse(text)


def difference(value: Any, text: str, names: dict[str, Any]) -> str | None:
    """Says why the text cannot be shown to give this function or class. `names` are the globals of its module."""
    node: Any = parsed(text).body[0]
    node = node.body[0] if isinstance(node, ast.If) else node
    check = _class_difference if inspect.isclass(value) else _function_difference
    return check(value, node, text, names)


def _function_difference(value: Any, node: Any, text: str, names: dict[str, Any]) -> str | None:
    function, name = inspect.unwrap(value), node.name
    attributes = (vars(value).keys() | vars(function).keys()) - {"cache_parameters"}
    if added := [one for one in attributes if not one.startswith("__")]:
        return f"{name} has the attribute {min(added)}"
    code = function.__code__
    if not _is_compiled_from(code, text):
        return f"the file of {name} has changed since it was read"
    defaults = list(zip(node.args.defaults, function.__defaults__ or (), strict=False))
    keywords = zip(node.args.kwonlyargs, node.args.kw_defaults, strict=True)
    defaults += [(one, (function.__kwdefaults__ or {}).get(key.arg, _UNKNOWN)) for key, one in keywords if one]
    if len(node.args.defaults) != len(function.__defaults__ or ()):
        return f"the defaults of {name} have changed"
    for expression, default in defaults:
        if not _gives(expression, default, names):
            return f"the default {ast.unparse(expression)} of {name} may have another value now"
    return _decorator_difference(node)


@functools.lru_cache(maxsize=DEFINITIONS)
def _is_compiled_from(code: CodeType, text: str) -> bool:
    flags = code.co_flags & __future__.annotations.compiler_flag
    compiled = codes_in(compile(text, code.co_name, "exec", flags, dont_inherit=True))
    return instructions_of(code) in map(instructions_of, compiled)


def _decorator_difference(node: Any) -> str | None:
    for call in [one for one in node.decorator_list if isinstance(one, ast.Call)]:
        if any(_value(one, {}) is _UNKNOWN for one in [*call.args, *(keyword.value for keyword in call.keywords)]):
            return f"the arguments of @{ast.unparse(call)} may have other values now"
    return None


def _class_difference(kind: type, node: Any, text: str, names: dict[str, Any]) -> str | None:
    written: dict[str, Any] = {}
    for statement in node.body:
        targets = getattr(statement, "targets", [getattr(statement, "target", None)])
        written.update({one.id: statement.value for one in targets if isinstance(one, ast.Name)})
        written.update({statement.name: statement} if hasattr(statement, "name") else {})
    for name, value in vars(kind).items():
        statement = written.get(name) or written.get(name.removeprefix(f"_{kind.__name__}"))
        value = getattr(value, "__func__", value) if isinstance(value, (staticmethod, classmethod)) else value
        value = value.value if isinstance(value, enum.Enum) and type(value) is kind else value
        if isinstance(statement, ast.ClassDef) and inspect.isclass(value):
            found = _class_difference(value, statement, text, names)
        elif isinstance(statement, (ast.FunctionDef, ast.AsyncFunctionDef)) and isinstance(value, FunctionType):
            found = _function_difference(value, statement, text, {**names, **vars(kind)})
        elif _is_generated(kind, name, value) or _gives(_default_of(statement), value, {**names, **vars(kind)}):
            found = None
        else:
            found = f"{kind.__name__}.{name} may have another value than its source gives"
        if found:
            return found
    return _decorator_difference(node)


def _is_generated(kind: type, name: str, value: object) -> bool:
    """Whether Python, a base class or a decorator has made this attribute."""
    is_of_base = name.startswith("_") and (name.endswith("_") or issubclass(kind, (tuple, enum.Enum)))
    is_descriptor = hasattr(type(value), "__get__") and not isinstance(value, FunctionType)
    return is_of_base or is_descriptor or name == "_abc_impl" or (isinstance(kind, enum.EnumMeta) and is_plain(value))


def _default_of(expression: Any) -> Any:
    """The `default` of a dataclass's `field()`."""
    keywords = expression.keywords if isinstance(expression, ast.Call) else []
    return next((keyword.value for keyword in keywords if keyword.arg == "default"), expression)


def _gives(expression: Any, live: object, names: dict[str, Any]) -> bool:
    value = _value(expression, names)
    return value is not _UNKNOWN and (value is live or (is_plain(value) and repr(value) == repr(live)))


def _value(expression: Any, names: dict[str, Any]) -> object:
    """Calls are not evaluated: they could have effects, and another value each time."""
    if not isinstance(expression, ast.expr) or any(isinstance(one, ast.Call) for one in ast.walk(expression)):
        return _UNKNOWN
    try:
        return eval(compile(ast.Expression(expression), "", "eval"), dict(names))
    except Exception:
        return _UNKNOWN


def codes_in(code: CodeType) -> Iterator[CodeType]:
    yield code
    for inner in code.co_consts:
        if isinstance(inner, CodeType):
            yield from codes_in(inner)


def instructions_of(code: CodeType) -> list[object]:
    kept = [one for one in dis.get_instructions(code) if one.opname not in _IGNORED]
    found: list[object] = [code.co_name, code.co_varnames]
    for one in kept:
        argument = one.argval
        if one.opcode in dis.hasjrel:
            argument = bisect.bisect_left(kept, argument, key=lambda other: other.offset)
        elif isinstance(argument, CodeType):
            argument = instructions_of(argument)
        found.append((one.opname.replace("LOAD_METHOD", "LOAD_ATTR"), type(argument), argument))
    return found
