"""What `exclude` leaves out of a folder: each pattern is like a line of a `.gitignore` in it, as for `--exclude`."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Iterable, Sequence
from pathlib import Path

#: The most patterns that the braces of one may stand for.
ALTERNATIVES = 256
_CLASSES = {
    "alnum": "0-9A-Za-z",
    "alpha": "A-Za-z",
    "blank": r" \t",
    "cntrl": r"\x00-\x1f\x7f",
    "digit": "0-9",
    "graph": r"!-\~",
    "lower": "a-z",
    "print": r" -\~",
    "punct": r"!-/:-@\[-`{-\~",
    "space": r"\t-\r ",
    "upper": "A-Z",
    "xdigit": "0-9A-Fa-f",
}
_TOKEN = re.compile(r"\\.|\*+|\[[!^]?\]?(?:\[:[a-z]+:\]|\\.|[^]])*\]|.", re.DOTALL)
_MEMBER = re.compile(r"\[:([a-z]+):\]|\\(.)|(.)", re.DOTALL)
_BRACES = re.compile(r"(?<!\\)\{([^{}]*,[^{}]*)\}")


@dataclasses.dataclass
class _Rule:
    pattern: re.Pattern[str]
    #: It matches the whole path, not a name at any depth.
    is_anchored: bool
    may_be_absolute: bool = False
    is_for_folders: bool = False
    excludes: bool = True


@dataclasses.dataclass
class Listing:
    """What is below a folder, sorted. Nothing is listed below an excluded folder."""

    entries: list[Path]
    excluded: list[Path]


class Exclusions:
    """Patterns, of which the last one that matches decides."""

    def __init__(self, patterns: str | Iterable[str]) -> None:
        self._rules: list[_Rule] = []
        for pattern in [patterns] if isinstance(patterns, str) else map(str, patterns):
            # Brackets and `!` also stand for themselves, and `name/` is also a file.
            plain = pattern.rstrip("/")
            self._rules.append(_Rule(re.compile(_plain_regex(plain.removeprefix("./"))), "/" in plain))
            self._rules += map(_rule_of, _expanded(pattern, "exclude"))

    def listing(self, folder: Path, name: str) -> Listing:
        """Patterns can name a path below the folder, or begin with the folder's name or path."""
        names = [one for one in (name, folder.as_posix(), folder.absolute().as_posix()) if one != "."]
        found, pending = Listing([], []), [folder]
        while pending:
            for path in pending.pop().iterdir():
                is_folder = path.is_dir() and not path.is_symlink()
                if self._excludes(names, path.relative_to(folder).as_posix(), is_folder):
                    found.excluded.append(path)
                    continue
                found.entries.append(path)
                if is_folder:
                    pending.append(path)
        found.entries.sort()
        return found

    def _excludes(self, names: Sequence[str], path: str, is_folder: bool) -> bool:
        for rule in reversed(self._rules):
            if rule.is_for_folders and not is_folder:
                continue
            spellings = [path if rule.is_anchored else path.rpartition("/")[2]]
            for name in names if rule.is_anchored else ():
                if rule.may_be_absolute or not name.startswith("/"):
                    spellings.append(f"{name.lstrip('/')}/{path}")
            if any(map(rule.pattern.fullmatch, spellings)):
                return rule.excludes
        return False


def output_patterns(name: str) -> list[list[list[tuple[str, str]]]]:
    """What an output stands for if no file has its name: first with only `*` and `?` as wildcards, then with all.

    Each of the two has alternatives, and each of those a regular expression beside each part of its path.
    """
    if not re.search(r"[*?[{\\]", name):
        return []
    plain = [(part, _plain_regex(part)) for part in name.split("/")]
    alternatives = [one.rstrip("/").split("/") for one in _expanded(name, "outputs")]
    return [[plain], [[(part, _name_regex(part)) for part in parts] for parts in alternatives]]


def _plain_regex(name: str) -> str:
    return _name_regex(name.replace("\\", r"\\").replace("[", r"\["))


def _expanded(pattern: str, field: str) -> list[str]:
    pending, done = [pattern], []
    while pending:
        text = pending.pop()
        if found := _BRACES.search(text):
            pending += [text[: found.start()] + one + text[found.end() :] for one in found[1].split(",")]
        else:
            done.append(text)
        if len(pending) + len(done) > ALTERNATIVES:
            raise ValueError(f"{field} {pattern}: its braces stand for more than {ALTERNATIVES} patterns")
    return sorted(set(done))


def _rule_of(line: str) -> _Rule:
    line = line if line.endswith("\\ ") else line.rstrip(" \r\n")
    path = line.removeprefix("!").rstrip("/")
    *folders, last = path.removeprefix("./").lstrip("/").split("/")
    regex = "".join("(?:[^/]+/)*" if name == "**" else f"{_name_regex(name)}/" for name in folders)
    regex += ".+" if last == "**" else _name_regex(last)
    may_be_absolute = path.startswith("/") and not path.startswith("/*")
    return _Rule(re.compile(regex, re.DOTALL), "/" in path, may_be_absolute, line.endswith("/"), line[:1] != "!")


def _name_regex(name: str) -> str:
    regex = ""
    for token in _TOKEN.findall(name):
        if token[0] == "*":
            regex += "[^/]*"
        elif token == "?":
            regex += "[^/]"
        elif token[0] == "[" and token not in ("[", "[]", "[!]", "[^]"):
            regex += _bracket_regex(token[1:-1])
        else:
            regex += re.escape(token[1:] if token[0] == "\\" else token)
    return regex


def _bracket_regex(text: str) -> str:
    is_negated = text[0] in "!^"
    members = ""
    for kind, escaped, plain in _MEMBER.findall(text[is_negated:]):
        members += _CLASSES.get(kind, "") + (plain if plain == "-" else re.escape(escaped + plain))
    regex = f"(?!/)[{'^' * is_negated}{members}]"
    try:
        re.compile(regex)
    except re.error:
        # A range that runs backwards matches nothing.
        return "(?!)"
    return regex
