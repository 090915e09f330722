"""What a call is told about this program: the versions of its packages, and its settings of `logging`."""

from __future__ import annotations

import functools
import json
import logging
import re
import sys
import threading
from collections.abc import Iterable, Mapping
from pathlib import Path

from .._worker._caller import installed_in, metadata_text, with_requirements
from ._modules import is_local

#: Each job of a batch repeats both. What does not fit is left out.
VERSIONS_BYTES = 1_280
LOGGING_BYTES = 640
#: The most that both take in a request, with their escapes.
CALLER_BYTES = 2 << 10
#: The limits of `client_env`.
CLIENT_ENV_BYTES = 16 << 10
CLIENT_ENV_ENTRIES = 256
FORMAT_BYTES = 200
#: Jobs bring their own cloudpickle, and do not use this client.
_UNCOMPARED = ("cloudpickle", "understudy-client")
_RECORD_FIELDS = {*vars(logging.makeLogRecord({})), "asctime", "message"} - {"taskName"}


def has_room(client_env: Mapping[str, str]) -> bool:
    used = sum(len(f"{name}{value}".encode(errors="replace")) for name, value in client_env.items())
    return used + CALLER_BYTES <= CLIENT_ENV_BYTES and len(client_env) < CLIENT_ENV_ENTRIES


class Versions:
    """Of the packages that this program has imported, or that its functions name.

    A node of 0.5.0 starts another interpreter when the text changes, so all functions share one that grows.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._named: dict[str, None] = {}
        self._modules = 0
        self._imported: set[str] = set()
        #: The first that was seen of each distribution. An imported one stays as it is after an upgrade.
        self._words: dict[str, str] = {}
        self._line = ""

    def line(self, named: Iterable[str]) -> str:
        with self._lock:
            before = len(self._named), len(self._imported)
            self._named.update(dict.fromkeys(named))
            if len(sys.modules) != self._modules:
                self._modules = len(sys.modules)
                for name, module in list(sys.modules.items()):
                    if "." not in name and is_package_name(name) and not is_local(module):
                        self._imported.add(name)
            if before != (len(self._named), len(self._imported)):
                self._line = self._new_line()
            return self._line

    def _new_line(self) -> str:
        installed = installed_in([path for path in map(str, sys.path) if path.endswith("-packages")])
        for name in _UNCOMPARED:
            installed.pop(name, None)
        by_package: dict[str, list[str]] = {}
        for name, (_, folder) in installed.items():
            for module in _modules_of(folder):
                by_package.setdefault(module.partition(".")[0], []).append(name)
        named = [name for package in self._named for name in by_package.get(package, ())]
        imported = [name for package in sorted(self._imported) for name in by_package.get(package, ())]
        words, left_bytes = [], VERSIONS_BYTES
        for name in dict.fromkeys([*with_requirements(named, installed), *imported]):
            word = self._words.setdefault(name, _word(name, *installed[name]))
            if len(word) < left_bytes and re.fullmatch(r"[\w.,:=+!-]+", word, re.ASCII):
                words.append(word)
                left_bytes -= len(word) + 1
        return " ".join(sorted(words))


def is_package_name(name: str) -> bool:
    """Whether this name of a module may belong to a distribution that is compared."""
    return name not in sys.stdlib_module_names and name not in ("cloudpickle", "understudy", "") and name[0] != "_"


def _word(name: str, version: str, folder: str) -> str:
    modules = ",".join(_modules_of(folder))
    return f"{name}={version}" if modules in ("", name.replace("-", "_")) else f"{name}={version}:{modules}"


@functools.lru_cache(maxsize=4096)
def _modules_of(folder: str) -> list[str]:
    """The outermost modules of a distribution. One that shares a namespace has a name such as `google.protobuf`."""
    listed = metadata_text(folder, "top_level.txt").split()
    modules = [name for name in listed if Path(folder).with_name(f"{Path(name).name}.py").exists()]
    modules += [name for name in listed if Path(folder).parent.joinpath(name, "__init__.py").exists()]
    if not modules:
        record = metadata_text(folder, "RECORD")
        modules = re.findall(r"^(\w+)(?:\.[\w-]+)?\.(?:py|so),", record, re.M)
        for package in sorted(re.findall(r"^([\w/]+)/__init__\.py,", record, re.M), key=len):
            if not package.replace("/", ".").startswith(tuple(f"{outer}." for outer in modules)):
                modules.append(package.replace("/", "."))
    return sorted({name for name in modules or listed if is_package_name(name)})


def logging_line() -> str:
    """Empty if `logging` is as in a new program."""
    named = [one for one in list(logging.root.manager.loggerDict.values()) if isinstance(one, logging.Logger)]
    settings: dict[str, object] = {}
    if logging.root.manager.disable:
        settings["disabled"] = logging.root.manager.disable
    if handler := _handler([logging.root]) or _handler(named):
        settings["handler"] = [handler in logging.root.handlers, handler.level, *_formats(handler.formatter)]
    levels = {} if logging.root.level == logging.WARNING else {"": logging.root.level}
    left_bytes = LOGGING_BYTES - len(json.dumps(json.dumps({**settings, "levels": levels})))
    # Loggers near the root decide for the most messages.
    for logger in sorted((one for one in named if one.level), key=lambda one: (one.name.count("."), one.name)):
        left_bytes -= len(json.dumps(json.dumps({logger.name: logger.level})))
        if left_bytes >= 0:
            levels[logger.name] = logger.level
    if levels:
        settings["levels"] = levels
    return json.dumps(settings, separators=(",", ":")) if settings else ""


def _handler(loggers: list[logging.Logger]) -> logging.Handler | None:
    """The one that shows the most. A call's messages end on the console, so a handler for that goes first."""
    handlers = [one for logger in loggers for one in logger.handlers if not isinstance(one, logging.NullHandler)]
    console = [one for one in handlers if getattr(one, "stream", None) in (sys.stdout, sys.stderr)]
    return min(console or handlers, key=lambda one: one.level, default=None)


def _formats(formatter: logging.Formatter | None) -> list[str | None]:
    """Those of the message and of its time, if they need nothing of this program."""
    if formatter is None:
        return [None, None]
    if type(formatter) is logging.Formatter and type(formatter._style) is logging.PercentStyle:
        formats = [formatter._fmt, formatter.datefmt]
        fields = set(re.findall(r"%\((.*?)\)", formatter._fmt or ""))
        if fields and fields <= _RECORD_FIELDS and len(json.dumps(json.dumps(formats))) <= FORMAT_BYTES:
            return formats
    return [logging.BASIC_FORMAT, None]


versions = Versions()
