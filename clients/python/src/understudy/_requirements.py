"""Turns `packages=` into the field of a job. The node that takes the job checks the lines."""

from __future__ import annotations

import dataclasses
import importlib
import os
import re
import shlex
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Literal, TypeAlias

from ._http import as_text
from ._installed import name_in, same_packages

#: `"same"`, a requirements file, a list of these and of lines, or the object that the API takes. `False` is none.
GivenPackages: TypeAlias = (
    "str | os.PathLike[str] | Sequence[str | os.PathLike[str]] | Mapping[str, object] | Literal[False]"
)

#: The cluster's limit for the requirements of a job.
REQUIREMENTS_BYTES = 1 << 20
#: The most files that `packages=` reads with `-r`.
REQUIREMENTS_FILES = 100
#: They start no program.
BUILT_IN_CLASSES = ("echo", "sleep", "burn", "hash")
#: They submit functions of their own, which a node can only read if it has them too.
LIBRARIES = ("joblib", "dask")
#: Without these flags, `uv export` leaves out where the packages come from.
_WITH_SOURCES = "--emit-index-url --emit-find-links > requirements.txt"
# Other endings can be those of packages, such as ruamel.yaml.
_FILE = re.compile(r"[^\s:-][^\s:]*\.txt|pyproject\.toml|environment\.ya?ml")
_INCLUDE = re.compile(r"\s*(?:-r|--requirement(?=[\s=]))[\s=]*(.+?)(\s+#.*|\s*)")
_INDEX = re.compile(r"\s*(-i|-f|--index-url|--extra-index-url|--find-links)")
_SCRIPT_BLOCK = re.compile(r"^# /// script$\n((?:^#(?: .*)?$\n)*?)^# ///$", re.MULTILINE)


@dataclasses.dataclass(frozen=True)
class Packages:
    """What the environment of a job is made of."""

    #: Those that the user has written.
    lines: list[str]
    #: The lines that `"same"` stands for.
    installed: list[str]
    #: The other members of the field.
    versions: dict[str, object]

    def added_to(self, body: dict[str, Any]) -> dict[str, Any]:
        """The request for a batch, a schedule or a job, with the field once in it."""
        field = {"packages": {"requirements": [*self.lines, *self.installed], **self.versions}}
        if "jobs" in body:
            return {**body, "common": field}
        return {**body, "job": {**body["job"], **field}} if "job" in body else {**body, **field}

    def for_program(self, program: object) -> Packages:
        """Adds this program's version of Python for a function, and that of joblib or Dask for a call of theirs."""
        if not callable(program):
            return self
        # A function travels as the live object only to the same version. A node also knows a function by this.
        versions = {"preferred_python": "{}.{}".format(*sys.version_info), **self.versions}
        lines = list(self.lines)
        library = str(getattr(program, "__module__", "")).partition(".")[0]
        if library in LIBRARIES and library not in map(name_in, [*self.lines, *self.installed]):
            lines.append(f"{library}=={sys.modules[library].__version__}")
        return Packages(lines, self.installed, versions)

    def lacking(self, earlier_lines: Sequence[str]) -> str:
        """The first version among the lines of an earlier job that these do not have."""
        text = "\n".join([*self.lines, *self.installed])
        return next((line for line in earlier_lines if re.fullmatch(r"\S+==\S+", line) and line not in text), "")

    def without_newer(self, earlier_lines: Sequence[str]) -> Packages:
        """Leaves out what was installed here after a job with these lines was submitted."""
        names = set(map(name_in, earlier_lines))
        return dataclasses.replace(self, installed=[line for line in self.installed if name_in(line) in names])


def read_packages(given: Any) -> Packages | None:
    if given is None or given is False:
        return None
    versions: dict[str, object] = {}
    if isinstance(given, Mapping):
        versions.update(given)
        given = versions.pop("requirements", [])
    if isinstance(given, (str, os.PathLike)):
        given = [given if given == "same" else Path(given)]
    if not isinstance(given, (list, tuple)) or not all(isinstance(one, (str, os.PathLike)) for one in given):
        raise TypeError(f'packages must be "same", a requirements file, or a list of requirements, not {given!r}')
    reader = _Reader()
    for entry in given:
        # A node would look for a package of this name.
        if isinstance(entry, os.PathLike) or _FILE.fullmatch(entry):
            reader.add_file(Path(entry).expanduser())
        elif entry != "same":
            reader.add_text(entry, Path())
    if reader.python:
        versions.setdefault("python", reader.python)
    installed = []
    if "same" in given:
        installed = same_packages(set(map(name_in, reader.lines)), any(map(_INDEX.match, reader.lines)))
    return Packages(reader.lines, installed, versions)


def _check_kind(path: Path) -> None:
    """Refuses a file that lists packages in another format, in the words of the command line."""
    if path.name in ("pyproject.toml", "uv.lock"):
        advice = f"write its requirements with `uv export --no-emit-project {_WITH_SOURCES}`"
    elif path.suffix in (".toml", ".yml", ".yaml", ".ipynb"):
        advice = "in its environment, write the requirements with `pip list --format=freeze > requirements.txt`"
    else:
        return
    raise ValueError(f"packages: {path}: is not a requirements file; {advice}")


class _Reader:
    """Collects lines, with those of the files that they name."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        #: The versions that a script accepts.
        self.python = ""
        self._files: set[Path] = set()

    def add_text(self, text: str, folder: Path) -> None:
        for line in text.splitlines():
            include = _INCLUDE.fullmatch(line)
            if include and "://" not in include[1]:
                self.add_file(folder / Path(include[1].strip("\"'").replace("\\", "/")).expanduser())
            else:
                self.lines.append(line)

    def add_file(self, path: Path) -> None:
        _check_kind(path)
        if path.resolve() in self._files:
            return
        self._files.add(path.resolve())
        if len(self._files) > REQUIREMENTS_FILES:
            raise ValueError(f"packages names more than {REQUIREMENTS_FILES} files")
        try:
            with path.open("rb") as file:
                # UTF-16 takes two bytes for a letter.
                saved = file.read(2 * REQUIREMENTS_BYTES + 2)
        except FileNotFoundError:
            advice = 'name a requirements file, or give a list, as in packages=["numpy==2.4.6"]'
            raise FileNotFoundError(f"packages: there is no file {path}; {advice}") from None
        text = as_text(saved).encode(errors="replace").decode()
        if len(text) >= REQUIREMENTS_BYTES:
            raise ValueError(f"{path} has more than 1 MiB; add --no-hashes to `uv export` for a shorter file")
        if path.suffix.lower() == ".py":
            self._add_script(text.replace("\r\n", "\n"), path)
        else:
            self.add_text(text, path.parent)

    def _add_script(self, text: str, path: Path) -> None:
        """Takes the dependencies of a block as in PEP 723."""
        block = _SCRIPT_BLOCK.search(text)
        if not block:
            raise ValueError(f"packages: {path} has no block that begins with `# /// script`")
        export = f"`uv export --script {shlex.quote(str(path))} {_WITH_SOURCES}` writes its packages"
        if sys.version_info < (3, 11):
            raise ValueError(f"packages: reading {path} needs Python 3.11; {export}")
        tomllib = importlib.import_module("tomllib")
        script = tomllib.loads(re.sub(r"^# ?", "", block[1], flags=re.MULTILINE))
        # They say where packages come from, and PyPI may have others of the same names.
        if script.get("tool", {}).get("uv"):
            raise ValueError(f"packages: [tool.uv] in {path} is not read; {export}")
        self.lines += script.get("dependencies", [])
        self.python = script.get("requires-python", "")
