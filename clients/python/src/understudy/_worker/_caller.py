"""Follows the caller's log levels, and compares the caller's packages with those of the node.

A fork server does both for its first job. Later calls pay for it only if their caller says something else.
"""

# Each call would pay for the objects of pathlib.
# ruff: noqa: PTH123, PTH208

from __future__ import annotations

import contextlib
import functools
import json
import os
import re
import sys
from typing import Any

#: In `client_env`, which counts for neither key nor cache. Its first line has a word `NAME=VERSION[:MODULE,…]` for each
#: distribution, and its second line the settings of `logging` as JSON. In the first job of a batch of chunks, a third
#: line has the number of calls in the first and in the last chunk, for `Cluster.find_batch`.
CALLER_VARIABLE = "_UNDERSTUDY_CALLER"


def normal_name(distribution: str) -> str:
    return re.sub(r"[-_.]+", "-", distribution).lower()


def installed_in(folders: list[str]) -> dict[str, tuple[str, str]]:
    """Version and metadata folder of each distribution. `importlib.metadata` would take longer than most calls."""
    found: dict[str, tuple[str, str]] = {}
    for folder in folders:
        with contextlib.suppress(OSError):
            for entry in sorted(os.listdir(folder)):
                words = entry.rpartition(".")[0].split("-")
                if entry.endswith((".dist-info", ".egg-info")) and len(words) > 1:
                    found.setdefault(normal_name(words[0]), (words[1], f"{folder}/{entry}"))
    return found


def metadata_text(folder: str, name: str) -> str:
    try:
        with open(f"{folder}/{name}", "rb") as file:
            return file.read().decode(errors="replace")
    except OSError:
        return ""


@functools.lru_cache(maxsize=4096)
def requirements_of(folder: str) -> list[str]:
    """The distributions that this one needs without its extras."""
    lines = re.findall(r"^Requires-Dist: *([\w.-]+)(.*)", metadata_text(folder, "METADATA"), re.M)
    names = [name for name, rest in lines if "extra" not in rest]
    names += re.findall(r"^[\w.-]+", f"\n{metadata_text(folder, 'requires.txt')}".partition("\n[")[0], re.M)
    return [normal_name(name) for name in names]


def with_requirements(distributions: list[str], installed: dict[str, tuple[str, str]]) -> list[str]:
    """Those of them that are installed, followed by all that they need."""
    found = [name for name in dict.fromkeys(distributions) if name in installed]
    for name in found:
        for needed in requirements_of(installed[name][1]):
            if needed in installed and needed not in found:
                found.append(needed)
    return found


class CallerPackages:
    def __init__(self, line: str, installed: dict[str, tuple[str, str]]) -> None:
        """`installed` are the node's."""
        self.line, self.installed = line, installed
        self.versions: dict[str, str] = {}
        self.modules: dict[str, list[str]] = {}
        for word in line.split():
            name, _, rest = word.partition("=")
            self.versions[name], _, modules = rest.partition(":")
            self.modules[name] = (modules or name.replace("-", "_")).split(",")
        both = [name for name in self.versions if name in self.installed]
        self.differing = [name for name in both if self.installed[name][0] != self.versions[name]]
        if self.differing:
            # Read here, so that no forked call has to.
            with_requirements(both, self.installed)

    def imported(self) -> list[str]:
        return [name for name, modules in self.modules.items() if any(one in sys.modules for one in modules)]

    def used_differences(self, named: list[str], imported_before: list[str]) -> list[list[str]]:
        """What was imported before a call counts only if its code names it, or a package that needs it."""
        imported = self.imported()
        used = [name for name in imported if name not in imported_before or self.has_any(name, named)]
        used = with_requirements(used, self.installed)
        differing = [name for name in self.differing if name in used and name in imported]
        return [[name, self.versions[name], self.installed[name][0]] for name in differing]

    def has_any(self, distribution: str, packages: list[str]) -> bool:
        return any(module.partition(".")[0] in packages for module in self.modules[distribution])

    def missing_module(self, error: BaseException | None) -> str:
        """That of the caller's packages which has caused this exception."""
        seen = set()
        while error is not None and id(error) not in seen:
            seen.add(id(error))
            if isinstance(error, ModuleNotFoundError) and error.name:
                for distribution, modules in self.modules.items():
                    is_part = any(f"{module}.".startswith(f"{error.name}.") for module in modules)
                    if is_part and distribution not in self.installed:
                        return error.name
            # A package may name a requirement in an error of its own. Others have dealt with the missing module.
            error = error.__cause__ or (error.__context__ if isinstance(error, ImportError) else None)
        return ""


class CallerLogging:
    def __init__(self) -> None:
        self.line = ""
        #: By logger. The root has no name.
        self.levels: dict[str, int] = {}
        self.disabled = 0
        self.handler: Any = None
        self.is_of_root = False
        self.is_prepared = False

    def follow(self, line: str) -> None:
        import logging

        if not self.is_prepared:
            self.prepare(logging)
        settings = json.loads(line or "{}")
        self.line = line
        for name in self.levels:
            logging.getLogger(name).setLevel(logging.NOTSET if name else logging.WARNING)
        self.levels = settings.get("levels", {})
        for name, level in self.levels.items():
            logging.getLogger(name).setLevel(level)
        self.disabled = settings.get("disabled", logging.NOTSET)
        logging.disable(self.disabled)
        logging.root.removeHandler(self.handler)
        logging.lastResort, self.is_of_root = self.last_resort, False
        if "handler" not in settings:
            return
        self.is_of_root, level, text_format, date_format = settings["handler"]
        # It follows `sys.stderr`. As a handler of the root, it would keep a call from adding its own.
        logging.lastResort = self.handler = logging._StderrHandler(level)  # type: ignore[attr-defined]
        self.handler.setFormatter(logging.Formatter(text_format, date_format))

    def prepare(self, logging: Any) -> None:
        """The caller's settings give way to those of a call."""
        self.is_prepared, self.last_resort, configure = True, logging.lastResort, logging.basicConfig

        @functools.wraps(configure)
        def configure_anew(**options: Any) -> None:
            # `logging.info` and its like call it if the root has no handler.
            if self.is_of_root and sys._getframe(1).f_globals is vars(logging):
                logging.root.addHandler(self.handler)
                return
            logging.root.removeHandler(self.handler)
            if options.get("filename") or options.get("handlers"):
                self.drop_levels(logging)
            configure(**options)

        logging.basicConfig = configure_anew

    def drop_levels(self, logging: Any) -> None:
        """What the caller keeps from its console belongs in the log file of a call."""
        if logging.root.manager.disable == self.disabled:
            logging.disable(logging.NOTSET)
        for name, level in self.levels.items():
            logger = logging.getLogger(name)
            if logger.level == level:
                logger.setLevel(logging.NOTSET if name else min(level, logging.WARNING))

    def renew_named_levels(self) -> None:
        """The caller has set them after its imports."""
        if self.disabled:
            sys.modules["logging"].disable(self.disabled)
        for name, level in self.levels.items():
            if name:
                sys.modules["logging"].getLogger(name).setLevel(level)


class Caller:
    def __init__(self) -> None:
        self.text = ""
        self.packages = CallerPackages("", {})
        self.logging = CallerLogging()

    def start(self) -> None:
        """A fork server ends when a package is installed."""
        self.packages = CallerPackages("", installed_in(sys.path))
        self.follow()

    def follow(self) -> None:
        text = os.environ.get(CALLER_VARIABLE, "")
        if text == self.text:
            return
        self.text = text
        packages, logging, *_ = f"{text}\n".split("\n")
        if packages != self.packages.line:
            self.packages = CallerPackages(packages, self.packages.installed)
        if logging != self.logging.line:
            self.logging.follow(logging)


caller = Caller()
