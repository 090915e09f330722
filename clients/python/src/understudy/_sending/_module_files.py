"""The files of the user's modules, as this program has them: an edit counts once the module is reloaded."""

from __future__ import annotations

import dataclasses
import functools
import hashlib
import sys
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import FunctionType, ModuleType

from .._warnings import Warner
from ._same import codes_in, instructions_of

#: Of a larger file that is not Python, only the size is compared.
SUMMED_BYTES = 4 << 20


@dataclasses.dataclass
class _Source:
    stamp: tuple[int, int, int]
    text: bytes
    #: That of the imported module. A reload replaces it.
    spec: object


_sources: dict[Path, _Source] = {}


def source_of(path: Path, module_name: str, warner: Warner) -> bytes:
    """The text from which the module was imported, or from which it would be imported now."""
    module, known, stamp = sys.modules.get(module_name), _sources.get(path), _stamp(path)
    spec = getattr(module, "__spec__", None)
    if known and known.stamp == stamp:
        known.spec = spec
        return known.text
    # IPython's autoreload also replaces functions without a reload.
    if known and module and known.spec is spec and not _differing_function(module, known.text):
        return known.text
    text = path.read_bytes()
    _sources[path] = _Source(stamp, text, spec)
    if name := module and _differing_function(module, text):
        said = f"{path} was edited after its import, so nodes import it with another {name} than this program has"
        warner.warn_once("module-edited", f"{said}; call importlib.reload({module_name})")
    return text


def imported_text(module_name: str) -> bytes:
    """That of an imported module as far as it is known, without a warning. Empty if there is no such file."""
    module = sys.modules.get(module_name)
    path = Path(getattr(module, "__file__", None) or "")
    known = _sources.get(path)
    if known and known.spec is getattr(module, "__spec__", None):
        return known.text
    try:
        return path.read_bytes()
    except OSError:
        return b""


def description_of(path: Path) -> tuple[int, bytes]:
    """The size of a file, and its checksum unless it is large."""
    stamp = _stamp(path)
    return stamp[0], _checksum(path, stamp) if stamp[0] <= SUMMED_BYTES else b""


@functools.lru_cache(maxsize=1 << 14)
def _checksum(path: Path, stamp: object) -> bytes:
    return hashlib.sha256(path.read_bytes()).digest()


def _stamp(path: Path) -> tuple[int, int, int]:
    found = path.stat()
    return found.st_size, found.st_mtime_ns, found.st_ctime_ns


def _differing_function(module: ModuleType, text: bytes) -> str | None:
    """A function or method of the module that the text defines in another way."""
    # Other loaders, such as that of pytest, may have rewritten the code.
    if type(getattr(module, "__loader__", None)) is not SourceFileLoader:
        return None
    try:
        written = list(codes_in(compile(text, "<module>", "exec", dont_inherit=True)))
    except (SyntaxError, ValueError):
        return "module"
    named = list(vars(module).items())
    for kind in [value for _, value in named if issubclass(type(value), type)]:
        named += vars(kind).items()
    for name, function in named:
        if type(function) is not FunctionType or function.__code__.co_filename != module.__file__:
            continue
        code = function.__code__
        # A reload leaves the functions that the file no longer has.
        candidates = [one for one in written if one.co_name == code.co_name == name]
        if candidates and code not in candidates and instructions_of(code) not in map(instructions_of, candidates):
            return name
    return None
