"""A short form of a call and its value, for pages and tables. `crates/api-types/src/command/python_call.rs` reads it.

No code of the user runs for it, so objects are read only through the methods of built-in types.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import json
import os
import sys
from pathlib import PosixPath
from types import BuiltinFunctionType, FunctionType, GetSetDescriptorType, MethodType
from typing import Any

#: Released clients would show a further line as output, but their Base64 decoder skips these characters.
DIGITS = str.maketrans("0123456789abcdef", "!#$%&(),.:;?@[]^")
#: The limits as JSON. The first leaves room below 4 KiB for the note on missing entries.
VALUE_BYTES = 4_000
ARGUMENTS_BYTES = 1_000
LINE_CHARS = 200
#: Longer texts appear by their length. Most access tokens are too long for an argument.
VALUE_TEXT_CHARS = 200
ARGUMENT_TEXT_CHARS = 31
NAME_CHARS = 60
INT_BITS = 128
DICT_ENTRIES = 64
LIST_ENTRIES = 16
DEPTH = 4
#: After so many entries, no further container is opened.
READ_ENTRIES = 200
#: A node masks no shorter line of a secret.
SECRET_BYTES = 6
SECRETS_VARIABLE = "_UNDERSTUDY_SECRETS"


class Note(str):
    """Stands for what is not shown."""

    def __repr__(self) -> str:
        return str(self)


MASK = Note("***")


def type_field(kind: type, name: str) -> Any:
    """Bypasses the metaclass."""
    return vars(type)[name].__get__(kind)


def is_of_module(value: object, module: str) -> bool:
    found = type_field(type(value), "__module__")
    return type(found) is str and found == module


def attributes_of(value: object) -> Any:
    for kind in type_field(type(value), "__mro__"):
        descriptor = type_field(kind, "__dict__").get("__dict__")
        if type(descriptor) is GetSetDescriptorType:
            return descriptor.__get__(value)
    return {}


def name_of(function: Any) -> str:
    if type(function) is MethodType:
        function = function.__func__
    kind = type(function)
    if issubclass(kind, type):
        name = type_field(function, "__name__")
    elif kind is FunctionType or kind is BuiltinFunctionType or is_of_module(function, "numpy"):
        name = getattr(function, "__name__", None)
    else:
        name = dict.get(attributes_of(function), "__name__")
    return str.__str__(name if type(name) is str else type_field(kind, "__name__"))[:NAME_CHARS]


def parameters_of(function: Any) -> tuple[str, ...]:
    """Those of a wrapped function are not used, because its decorator may add or move arguments."""
    if type(function) is MethodType:
        return parameters_of(function.__func__)[1:]
    if type(function) is FunctionType:
        return function.__code__.co_varnames[: function.__code__.co_argcount]
    return ()


def sized_base(value: object) -> Any:
    for base in (dict, list, tuple, str, bytes, set):
        if issubclass(type(value), base):
            return base
    return None


def length_of(value: object) -> int:
    base = sized_base(value)
    return base.__len__(value) if base else 0


@functools.lru_cache(maxsize=512)
def secret_parts(value: str) -> list[str]:
    parts = {value, *(line.strip(" \t") for line in value.replace("\r", "\n").split("\n"))}
    return [" ".join(part.split()) for part in parts if len(os.fsencode(part)) >= SECRET_BYTES and part.strip()]


class Secrets:
    """A node cannot mask an encoded text. One before 0.7.0 does not name the secrets, so all variables count there."""

    def __init__(self) -> None:
        if SECRETS_VARIABLE in os.environ:
            names = os.environ[SECRETS_VARIABLE].split("=")
        else:
            names = [name for name in os.environ if not name.startswith(("UNDERSTUDY_", "_UNDERSTUDY_"))]
        self.parts: list[str] = []
        for name in [*names, "UNDERSTUDY_TOKEN", "UNDERSTUDY_JOB_TOKEN"]:
            self.parts += secret_parts(os.environ.get(name, ""))

    def are_in(self, text: str) -> bool:
        return any(map(" ".join(text.split()).__contains__, self.parts))

    def line(self, text: str) -> str:
        if self.are_in(text):
            return MASK
        return text if len(text) <= LINE_CHARS else text[: LINE_CHARS - 1] + "…"


class Copier:
    """Makes a small copy of plain values. Short entries get their room first."""

    def __init__(self, secrets: Secrets, left_bytes: int, text_chars: int) -> None:
        self.secrets, self.left_bytes, self.text_chars = secrets, left_bytes, text_chars
        self.left_entries = READ_ENTRIES

    def scalar(self, value: Any) -> Any:
        if is_of_module(value, "numpy"):
            numpy = sys.modules["numpy"]
            if issubclass(type(value), (numpy.number, numpy.bool_)):
                value = value.item()
        elif type(value) is PosixPath:
            value = str(value)
        kind = type(value)
        if value is None or kind is bool:
            return value
        if issubclass(kind, float):
            value = float.__float__(value)
        elif issubclass(kind, int) and int.bit_length(value) <= INT_BITS:
            value = int.__int__(value)
        elif issubclass(kind, str) and length_of(value) <= self.text_chars:
            value = str.encode(value, errors="replace").decode()
        else:
            return Note(f"<{name_of(kind)} of {length_of(value)}>" if sized_base(value) else f"<{name_of(kind)}>")
        return MASK if self.secrets.are_in(str(value)) else value

    def copy(self, value: Any, depth: int = DEPTH) -> Any:
        base, length = sized_base(value), length_of(value)
        is_container = base is dict or (base in (list, tuple) and length <= LIST_ENTRIES)
        if not is_container or not depth or self.left_entries <= 0:
            return self.scalar(value)
        if base is dict:
            entries = {self.scalar(key): one for key, one in itertools.islice(dict.items(value), DICT_ENTRIES)}
        else:
            entries = dict(enumerate(base.__iter__(value)))
        self.left_entries -= min(length, DICT_ENTRIES)
        copied = {key: self.scalar(one) for key, one in entries.items()}
        size = len(json.dumps(copied))
        if base is dict and depth == DEPTH and size > self.left_bytes:
            sizes = {key: len(json.dumps({key: one})) for key, one in copied.items()}
            for key in sorted(sizes, key=sizes.__getitem__, reverse=True):
                if size > self.left_bytes:
                    size -= sizes[key]
                    del copied[key]
        elif size > self.left_bytes or (depth < DEPTH and len(copied) < length):
            return self.scalar(value)
        self.left_bytes -= size
        nested = [key for key in copied if type(copied[key]) is Note]
        for key in sorted(nested, key=lambda key: length_of(entries[key])):
            copied[key] = self.copy(entries[key], depth - 1)
        if len(copied) < length:
            copied[Note("…")] = Note(f"<{length - len(copied)} more>")
        return copied if base is dict else base(copied.values())


class Summary:
    """Is made before any code of the user can remove a secret from the environment."""

    def __init__(self) -> None:
        self.secrets = Secrets()
        self.fields: dict[str, Any] = {}
        #: Whether the value is a list with the result of the only call.
        self.is_wrapped = False

    def add_call(self, function: Any, args: Any, keywords: Any, chunk_calls: int) -> None:
        """Comes before the call, which may change its arguments. A chunk gives its first call."""
        with contextlib.suppress(Exception):
            if is_of_module(function, "joblib.parallel") and name_of(function) == "BatchedCalls":
                chunk_calls = len(function.items)
                function, args, keywords = function.items[0]
            if type(function) is functools.partial:
                args, keywords = (*function.args, *args), {**function.keywords, **keywords}
                function = function.func
            self.is_wrapped = chunk_calls == 1
            given = dict(itertools.islice(itertools.chain(enumerate(args), keywords.items()), DICT_ENTRIES))
            copied = Copier(self.secrets, ARGUMENTS_BYTES, ARGUMENT_TEXT_CHARS).copy(given)
            words = [repr(copied.get(place, Note("…"))) for place in given if type(place) is int]
            words += [f"{key}={one!r}" for key, one in copied.items() if type(key) is not int]
            call = self.secrets.line(f"{name_of(function)}({', '.join(words)})")
            if chunk_calls > 1:
                self.fields = {"call": f"{call} and {chunk_calls - 1} more"}
            else:
                self.fields = {"call": call, "arguments": named_arguments(parameters_of(function), copied)}

    def add_value(self, value: Any) -> None:
        with contextlib.suppress(Exception):
            copied = Copier(self.secrets, VALUE_BYTES, VALUE_TEXT_CHARS).copy(value[0] if self.is_wrapped else value)
            text = json.dumps(copied, ensure_ascii=False)
            # The function may return a secret that it has parsed.
            if self.secrets.are_in(text) or self.secrets.are_in(repr(copied)):
                copied, text = MASK, json.dumps(MASK)
            self.fields.update(value=self.secrets.line(repr(copied)), json=text)

    def encoded(self) -> str:
        """The end of the line of `result` or `raised`."""
        with contextlib.suppress(Exception):
            if "call" in self.fields:
                text = json.dumps(self.fields, ensure_ascii=False, separators=(",", ":"))
                return f" ~{text.encode(errors='replace').hex().translate(DIGITS)}~"
        return ""


def named_arguments(parameters: tuple[str, ...], copied: dict[Any, Any]) -> list[tuple[str, str]]:
    """The numbers and texts among the arguments, and among the entries of those that are dictionaries."""
    named = {}
    for key, value in copied.items():
        if type(key) is int:
            named[parameters[key][:NAME_CHARS] if key < len(parameters) else f"arg{key + 1}"] = value
        else:
            named[key] = value
    for name, value in list(named.items()):
        for key, one in value.items() if type(value) is dict else ():
            named.setdefault(f"{name}.{key}" if str(key) in named else str(key), one)
    return [(name, str(one)) for name, one in named.items() if type(one) not in (Note, dict, list, tuple)]
