"""A function as a job: the live object for a node with this Python version, and its source text for others."""

from __future__ import annotations

import dataclasses
import functools
import hashlib
import importlib.util
import inspect
import math
import pickle
import sys
import warnings
from collections.abc import Mapping, Sequence
from types import CodeType, FunctionType, ModuleType
from typing import TYPE_CHECKING, Any

from . import _runner_text, _source_runner, _stub
from ._caller import is_package_name
from ._capture import Capture
from ._errors import UnderstudyError
from ._exclude import output_patterns
from ._files import Sender
from ._generators import is_generator
from ._maps import writable_map_of
from ._module_top import top_to_run
from ._modules import OwnCode, OwnModules, is_used_by_others
from ._parts import NamingPickler, Parts, Pickled, separated
from ._pickles import PROTOCOL, RESULT_FILE, pickled
from ._preload import FIRST_LINE, Preload
from ._source import HEAD, Source, is_installed
from ._warnings import Warner

if TYPE_CHECKING:
    from ._live import LivePickler

#: Tells a node that the script only reads its inputs named `.understudy-…`, and finds them without copies.
SECOND_LINE = "# understudy: shared inputs"
#: Tells a node to keep the small results of the job's calls as long as those of jobs.
CHUNK_LINE = "# understudy: chunk"
#: The largest archives in the payload of a job that can have no inputs.
TOP_LINE_BYTES = 64 << 10
#: Names by which a package finds its data.
OWN_FILE_NAMES = ("__file__", "__path__", "resources", "pkgutil")
#: Calls what has no definition of its own, and is found by its name or its object as an argument is.
CALL_FIRST = "lambda call, /, *args, **keywords: call(*args, **keywords)"


@dataclasses.dataclass(frozen=True)
class Chunks:
    """How the calls of a submission become jobs."""

    size: int = 1
    #: Whether a chunk makes its other calls after one has failed.
    keeps_going: bool = False
    #: Whether all arguments exist already. A generator may change an array between two items.
    is_stable: bool = True


class Function:
    """Makes the jobs of one submission."""

    def __init__(
        self, function: Any, keywords: Mapping[str, object], fields: dict[str, Any], runs_top: bool = True
    ) -> None:
        if "stdin" in fields:
            raise TypeError("a function has no stdin: pass the data as an argument")
        self._args: tuple[object, ...] = ()
        self._keywords = dict(keywords)
        while type(function) is functools.partial and not _has_placeholder(function):
            self._args, self._keywords = (*function.args, *self._args), {**function.keywords, **self._keywords}
            function = function.func
        self._function, inner = function, inspect.unwrap(function)
        self.module: str = "__main__" if is_installed(inner) else inner.__module__
        names = getattr(inner, "__globals__", None) if self.module == getattr(inner, "__module__", None) else None
        self._source = Source(self.module, names or vars(sys.modules[self.module]))
        #: The function's name in the source text, or why there is none. Neither if it needs no definition.
        self._name, self._no_source = "", ""
        is_method = inspect.ismethod(inner) or not hasattr(inner, "__qualname__")
        is_nested = "." in getattr(inner, "__qualname__", "").rpartition("<locals>.")[2]
        try:
            if self._source.owns(inner) and not is_method and not is_nested:
                self._name = self._source.add_definition(function)
        except Exception as error:
            self._no_source = str(error)
        #: The classes that were sent as they are now.
        self.classes: dict[str, type] = {}
        #: The random generators of the last job.
        self.generators: list[object] = []
        #: Differs if the last job needs other modules of the user.
        self.modules_sum = ""
        #: The installed packages that the code of the last job names.
        self.named_packages: list[str] = []
        #: The runner of the client 0.4.0, if the jobs have to equal those that it has submitted.
        self.old_runner = ""
        #: Whether the jobs are made as the client 0.5.0 made them.
        self.is_last_form = False
        self._outputs = [name.removesuffix("/") for name in fields.get("outputs", [])]
        self._runs_top = runs_top
        self._needs_folder = any(fields.get(name) for name in ("files", "outputs", "workdir"))
        self._has_key, self._is_cached = "key" in fields, bool(fields.get("cache"))
        self._is_compared = self._has_key or self._is_cached
        self._threads = _threads(fields.get("cpu"))
        # Files in the folder of a user would be shared by all jobs.
        self._result_file = "" if "workdir" in fields else RESULT_FILE
        if self._result_file:
            fields["outputs"] = [*fields.get("outputs", []), RESULT_FILE]
        fields["class"] = fields.pop("class_", "python")
        fields["labels"] = {"name": getattr(inner, "__name__", type(inner).__name__), **fields.get("labels", {})}

    def prepare(self, sender: Sender, inline_bytes: int, preload: Preload, warner: Warner, is_reused: bool) -> bool:
        """Stores what all jobs share. Returns false if the function can travel only as source text."""
        try:
            from . import _live
        except ImportError:
            self._check_source("cloudpickle is not installed")
            return False
        self._inline_bytes, self._preload, self._modules = inline_bytes, preload, OwnModules(warner)
        self._is_reused = is_reused
        # A node would write an archive into the job's folder. Keys of 0.4.0 need that form.
        self._archive_bytes = inline_bytes if self._has_key and not is_reused else 0
        self._own_module = None if self.module == "__main__" or is_used_by_others(self.module) else self.module
        self._definitions = _live.Definitions(
            self._own_module, self._is_compared, not self._is_cached, self.is_last_form
        )
        self.classes = self._definitions.classes
        self._top = top_to_run(self._own_module) if self._own_module and self._runs_top else None
        self._picklers: list[LivePickler] = []
        # A job with a working directory can have no inputs.
        self._sender = sender if self._result_file else None
        self._shared_parts = parts = Parts(self._sender)
        try:
            self._pickled = function = parts.pickled((self._function, self._args, self._keywords), self._pickler)
        except UnderstudyError:
            raise
        except Exception as error:
            self._check_source(str(error))
            return False
        about = {"magic": importlib.util.MAGIC_NUMBER, "version": "{}.{}".format(*sys.version_info)}
        shared = {**about, "module": self.module, "live": function, "lines": self._picklers[0].lines}
        self._common = {
            "shared": parts.add(pickle.dumps(shared, PROTOCOL), inline_bytes),
            "cloudpickle": parts.add(_live.cloudpickle_archive(), 0),
        }
        return True

    def capture(self) -> Capture:
        """For the items of a live function. The pickle of a job refers to the objects in that of the function."""
        return Capture(self._picklers[0].memo.copy(), self._has_changed)

    def _has_changed(self) -> bool:
        from ._live import LivePickler

        parts = Parts(self._sender, self._shared_parts)
        pickler = functools.partial(LivePickler, self._definitions, None)
        return parts.pickled((self._function, self._args, self._keywords), pickler) != self._pickled

    @property
    def allows_chunks(self) -> bool:
        """A node takes the outputs from a `workdir` only at the end of a job that has succeeded."""
        return self.is_last_form or bool(self._result_file) or not self._outputs

    def _pickler(self, *args: Any, **keywords: Any) -> LivePickler:
        """The first one is for the function. Each later one continues its stream."""
        from ._live import LivePickler

        first = self._picklers[0] if self._picklers else None
        self._picklers[1:] = [LivePickler(self._definitions, first, *args, **keywords)]
        return self._picklers[-1]

    def job(self, calls: Sequence[Sequence[object]], chunks: Chunks, sender: Sender) -> dict[str, Any]:
        """The fields in which the jobs of a batch differ. The result of a chunk is the list of its results."""
        parts = Parts(self._sender, self._shared_parts, chunks.is_stable)
        calls = separated(calls, self._is_portable)
        live, last = parts.pickled(calls, self._pickler), self._picklers[-1]
        self.generators = last.generators
        used = frozenset(last.modules | last.uses.imports)
        needed = self._modules.needed_by(used, self._own_module)
        with_top = self._with_top(used)
        own = with_top or needed
        top_line = self._top_line(parts) if with_top and self._has_key else ""
        listed = needed if top_line else own
        modules = [(parts.add(data, self._archive_bytes), is_complete) for data, is_complete in listed.archives]
        call: dict[str, Any] = {**self._common, "live": live, "lines": last.lines, "modules": modules}
        call.update(source=self._source_form(calls, parts), is_chunk=chunks.size > 1)
        # A restarted script gets its jobs back although it has written into its package.
        if own.other_files and not self._has_key:
            call["other_files"] = parts.add(pickle.dumps(own.other_files, PROTOCOL), self._inline_bytes)
            call["reads_own_files"] = bool(needed.other_files) and not needed.uses.names.isdisjoint(OWN_FILE_NAMES)
        if chunks.keeps_going and chunks.size > 1:
            call["keeps_going"] = True
        needs_client = with_top is not None and _uses_client(with_top)
        if with_top and self._top and not top_line:
            call["top"] = (self._top.last_setup_line, needs_client)
        if with_top and self._needs_folder:
            call["needs_folder"] = True
        self.named_packages = self._packages_among(used, own)
        packages = self._packages_among(used, listed) if top_line else self.named_packages
        if packages and not self.is_last_form:
            call["packages"] = packages
        self.modules_sum = hashlib.sha256(repr((modules, call.get("other_files"), top_line)).encode()).hexdigest()[:16]
        names = self._preload.modules(last.modules, last.uses, own, self._is_compared, needs_client)
        # A reused process keeps what its calls import, and each list of modules would need another process.
        is_chunk = chunks.size > 1 and not self.is_last_form
        payload = self._payload([] if self._is_reused and names else names, parts, is_chunk, top_line)
        job = {"payload": payload, **sender.stdin(pickle.dumps(call, PROTOCOL)), "files": parts.files}
        if is_chunk and self._outputs:
            # The pattern also takes the folder for results whose names collide.
            job["outputs"] = [*self._outputs, f"{RESULT_FILE}*"]
        return job

    def _with_top(self, used: frozenset[str]) -> OwnCode | None:
        """The modules of a job that runs the top of the function's module. As in loky, a lambda alone needs none."""
        if self._top and self._definitions.replaces_import:
            return self._modules.with_top_of(self.module, used)
        return None

    def _top_line(self, parts: Parts) -> str:
        """All that only the top needs, in one line of the payload. An earlier job's line can then take its place."""
        code = self._modules.with_top_of(self.module, frozenset())
        if not code or not self._top:
            return ""
        if not self._sender and sum(len(data) for data, _ in code.archives) > TOP_LINE_BYTES:
            return ""
        top = {
            "modules": [(parts.add(data, 0), is_complete) for data, is_complete in code.archives],
            "top": (self._top.last_setup_line, _uses_client(code)),
            "packages": self._packages_among(frozenset(), code),
        }
        return f"\n_understudy_top = {top!r}\n"

    def _packages_among(self, used: frozenset[str], own: OwnCode) -> list[str]:
        modules = used | own.uses.imports | self._definitions.further_modules
        packages = {name.partition(".")[0] for name in modules if name} - own.packages.keys()
        return sorted(filter(is_package_name, packages - {self.module.partition(".")[0]}))

    def _payload(self, preloaded_modules: list[str] | None, parts: Parts, is_chunk: bool, top_line: str) -> str:
        stored = self._common["cloudpickle"] if isinstance(self._common["cloudpickle"], str) else ""
        preloaded = None if preloaded_modules is None else (stored, preloaded_modules)
        first_line = FIRST_LINE if preloaded else ""
        arguments = f"{self._result_file!r}, {self._threads}, {preloaded!r}"
        if self.old_runner:
            return f"{first_line}\n{HEAD}\n{self.old_runner}\n\n_understudy_run({arguments})\n"
        runner = parts.add(_runner_text.released_runner() if self.is_last_form else _runner_text.runner(is_chunk), 0)
        runner = runner if isinstance(runner, str) else runner.decode()
        head = HEAD
        if is_chunk:
            outputs = [(name, output_patterns(name)) for name in sorted(self._outputs)]
            head = f"{CHUNK_LINE}\n{HEAD}\n_understudy_outputs = {outputs!r}\n"
        head += top_line
        return f"{first_line}\n{SECOND_LINE}\n{head}\n{_text_of(_stub)}\n_understudy_run({runner!r}, {arguments})\n"

    def source_job(self, args: Sequence[object], sender: Sender) -> dict[str, Any]:
        """The job as source text alone. It is what the client 0.3.0 sends, byte for byte, and fits its keys."""
        if self._no_source:
            raise TypeError(self._no_source)
        first = self._args if self._name else (self._function, *self._args)
        stdin = sender.stdin(pickled(((*first, *args), self._keywords), self._add_to_source_job))
        if self._source.difference:
            raise TypeError(f"the function cannot be sent as source text: {self._source.difference}")
        call = f"_understudy_run({self._name or CALL_FIRST}, {self.module!r}, {self._result_file!r})\n"
        return {"payload": f"{self._source.text()}\n\n{_text_of(_source_runner)}\n\n{call}", **stdin}

    def _check_source(self, why_not_live: str) -> None:
        if why := self._no_source or self._source.difference:
            raise TypeError(f"the function cannot be sent: {why_not_live}, and {why}") from None

    def _source_form(self, calls: Sequence[Sequence[object]], parts: Parts) -> str | tuple[object, str, Pickled]:
        """The text, the name of the function, and the arguments; or why they would not mean the same."""
        if why := self._no_source or self._source.difference:
            return why
        first = (None if self._name else self._function, self._args, self._keywords)
        try:
            args = parts.pickled((first, calls), functools.partial(NamingPickler, self._add_used, not self._is_cached))
        except UnderstudyError:
            raise
        except Exception as error:
            return str(error)
        text = parts.add(self._source.text().encode(), self._inline_bytes)
        return self._source.difference or (text, self._name, args)

    def _is_portable(self, item: object) -> bool:
        """Whether both forms pickle this object alike."""
        if isinstance(item, (type, FunctionType)):
            return is_installed(item)
        return not isinstance(item, (CodeType, ModuleType)) and not is_generator(item)

    def _add_to_source_job(self, item: Any) -> None:
        if writable_map_of(item) is not None:
            said = "this function travels as source text alone, so what it writes to a numpy.memmap is lost"
            warnings.warn(said, RuntimeWarning, stacklevel=2)
        self._add_used(item)

    def _add_used(self, item: Any) -> None:
        if (inspect.isclass(item) or inspect.isfunction(item)) and self._source.owns(item):
            outer, _, rest = item.__qualname__.partition(".")
            is_member = rest and "<locals>" not in rest
            self._source.add_definition(getattr(sys.modules[self.module], outer) if is_member else item)


def _uses_client(code: OwnCode) -> bool:
    return any(name.partition(".")[0] == "understudy" for name in code.uses.imports)


def _has_placeholder(function: functools.partial[Any]) -> bool:
    """Since Python 3.14, the arguments of a call can go between those of a partial."""
    return hasattr(functools, "Placeholder") and any(one is functools.Placeholder for one in function.args)


def _threads(cpu: Any) -> int:
    """As many as the job has reserved cores, so that the numerical libraries of several jobs share a node."""
    try:
        return max(1, math.ceil(float(cpu or 1)))
    except (ValueError, OverflowError):
        return 1


@functools.cache
def _text_of(runner: ModuleType) -> str:
    return inspect.getsource(runner._understudy_run)
