"""The keywords of a submission, and how their Python values become the fields of a job."""

from __future__ import annotations

import difflib
import getpass
import inspect
import os
import re
import sys
import warnings
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any, Literal, TypeAlias, TypedDict

from . import _packages
from ._batch import Batch
from ._job import Job
from ._requirements import GivenPackages
from ._values import NODE_FIELDS, plain_field

StrPath: TypeAlias = "str | os.PathLike[str]"
#: Seconds, or a text such as `10m`.
Duration: TypeAlias = "float | str | timedelta"
Parent: TypeAlias = "Job[Any] | Batch[Any] | str"
ParentEnd: TypeAlias = "Parent | tuple[Parent, Literal['succeeded', 'failed', 'unsuccessful', 'ended']]"
Source: TypeAlias = "Parent | tuple[Parent, StrPath]"

#: Fields whose names functions got as keywords in earlier versions, and still get if they take them.
_NEWER_FIELDS = (*NODE_FIELDS, "exclude", "packages")


class JobFields(TypedDict, total=False):
    """The keywords of `submit`, `map`, `batch` and `schedule`. docs/reference/job-fields.md explains the fields."""

    #: What runs the payload, if not `sh` or `python`.
    class_: str
    #: The label `name`.
    name: str
    #: With the same key, the same submission gives the same job.
    key: str
    stdin: str | bytes | os.PathLike[str]
    env: Mapping[str, object]
    #: Files and folders to send, or their paths or contents by the names that they get.
    files: StrPath | Iterable[StrPath] | Mapping[str, StrPath | bytes]
    #: Patterns, like lines of a `.gitignore`, for what is left out of the folders in `files`.
    exclude: str | Iterable[str]
    #: Jobs and batches whose outputs the job waits for and gets; `(job, "parts/*")` for those that match.
    input_from: Source | Sequence[Source]
    workdir: StrPath
    outputs: StrPath | Iterable[StrPath]
    labels: Mapping[str, object]
    requires: Mapping[str, object]
    #: Names of the nodes on which the job may run.
    nodes: str | Sequence[str]
    #: Names of the nodes on which it must not run.
    exclude_nodes: str | Sequence[str]
    cpu: float | str
    memory: int | str
    resources: Mapping[str, float]
    if_unsatisfiable: Literal["wait", "fail"]
    delay: Duration
    run_at: datetime | str
    expires: datetime | Duration
    priority: int
    submitter: str
    user: str
    client_env: Mapping[str, str]
    home: Literal["node"]
    whole_output: bool
    limits: Mapping[str, object]
    timeout: Duration
    quiet_limit: Duration
    kill_grace: Duration
    #: A duration, or `auto`.
    lost_after: Duration
    nice: int
    isolated: bool
    image: str
    #: In place of those of the `Cluster`.
    packages: GivenPackages
    #: Names of stored secrets, which the program gets as variables.
    secrets: Sequence[str]
    #: Variables that no answer shows. `env` wins.
    private_env: Mapping[str, str]
    #: Give each attempt a token to read and requeue its job.
    credential: bool
    #: Do not start until released.
    held: bool
    #: 1 unless `retry` is given.
    max_attempts: int
    max_lost: int
    retry: Mapping[str, object]
    at_most_once: bool
    after: ParentEnd | Sequence[ParentEnd]
    webhook: str | Mapping[str, object] | Sequence[str | Mapping[str, object]]
    cache: bool | Duration


def split_keywords(program: object, given: Mapping[str, object]) -> tuple[dict[str, object], dict[str, object]]:
    """The fields of the job, and the keywords of its function. One that neither takes is left to `converted`."""
    fields = dict(given)
    if not callable(program) or not fields:
        return fields, {}
    named, takes_all = _parameters(program)
    of_job = JobFields.__annotations__.keys() - {name for name in _NEWER_FIELDS if takes_all or name in named}
    for name in sorted(named & fields.keys() & of_job):
        advice = "functools.partial gives it to the function"
        warnings.warn(f"{name} is taken as a field of the job; {advice}", RuntimeWarning, stacklevel=4)
    for name in NODE_FIELDS:
        if takes_all and name not in named and _are_names(fields.get(name)):
            advice = "to place the job with it, submit a function without **kwargs"
            warnings.warn(f"{name} is given to the function; {advice}", RuntimeWarning, stacklevel=4)
    if takes_all and "exclude" not in named and "files" in fields and _are_names(fields.get("exclude")):
        advice = "to leave files out with it, submit a function without **kwargs"
        warnings.warn(f"exclude is given to the function; {advice}", RuntimeWarning, stacklevel=4)
    packages = fields.get("packages")
    if takes_all and "packages" not in named and (_are_names(packages) or isinstance(packages, os.PathLike)):
        advice = "to install them for the job, use Cluster(packages=…)"
        warnings.warn(f"packages is given to the function; {advice}", RuntimeWarning, stacklevel=4)
    own = [name for name in fields if name not in of_job and (takes_all or name in named)]
    return fields, {name: fields.pop(name) for name in own}


def take_size(program: object, fields: dict[str, Any], name: str, default: int | None) -> Any:
    """Removes `chunksize` or `buffersize` from the keywords, unless the function takes it as it did before 0.5.0."""
    if name not in fields:
        return default
    named, takes_all = _parameters(program) if callable(program) else ((), False)
    if name in named:
        return default
    if not takes_all:
        return fields.pop(name)
    if fields[name] is not None:
        advice = f"to set the {name} of the jobs, submit a function without **kwargs, such as lambda item: f(item)"
        said = f"{name} is given to the function; {advice}. If it is meant for the function, use functools.partial"
        warnings.warn(said, RuntimeWarning, stacklevel=3)
    return default


def _parameters(function: Any) -> tuple[set[str], bool]:
    """The keywords that a function names, and whether it takes all others too."""
    try:
        parameters = inspect.signature(function).parameters.values()
    except (ValueError, TypeError):
        return set(), True
    named = {one.name for one in parameters if one.kind in (one.POSITIONAL_OR_KEYWORD, one.KEYWORD_ONLY)}
    return named, any(one.kind == one.VAR_KEYWORD for one in parameters)


def _are_names(value: object) -> bool:
    if isinstance(value, (list, tuple)):
        return bool(value) and all(isinstance(one, str) for one in value)
    return isinstance(value, str)


def converted(given: Mapping[str, object]) -> dict[str, Any]:
    """The fields for the API, with the defaults of this client. `class_`, `key` and the inputs stay as given."""
    fields: dict[str, Any] = {"whole_output": True, **of_user()}
    # The job does not run in the environment of this program, so that must not count for the cache either.
    if given.get("packages"):
        fields.pop("client_env", None)
    for name, value in given.items():
        if name not in JobFields.__annotations__:
            close = difflib.get_close_matches(name, JobFields.__annotations__, 1, 0.75)
            # The command line calls them so.
            close = ["files"] if name in ("input", "inputs") else close
            raise TypeError(f"{name} is not a field of a job" + (f"; did you mean {close[0]}?" if close else ""))
        if value is not None:
            fields[name] = _converted(name, value)
    if fields.get("cache") and "client_env" in fields and not given.get("client_env") and "image" not in fields:
        fields["client_env"][_packages.VARIABLE] = _packages.checksum(sys.prefix)
    if "retry" not in fields:
        fields.setdefault("max_attempts", 1)
    if "name" in fields:
        fields["labels"] = {"name": fields.pop("name"), **fields.get("labels", {})}
    return fields


def _converted(name: str, value: Any) -> Any:
    if name == "workdir":
        return str(Path(value).expanduser().absolute())
    if name == "outputs":
        return [os.fspath(one) for one in ([value] if isinstance(value, (str, os.PathLike)) else value)]
    if name == "input_from":
        return _sources(value)
    return _parents(value) if name == "after" else plain_field(name, value)


def _parents(after: Any, on: str = "succeeded") -> list[dict[str, str]]:
    if isinstance(after, (str, Job)):
        return [{"job": after if isinstance(after, str) else after.id, "on": on}]
    if isinstance(after, Batch):
        return [{"job": batch, "on": on} for batch in after.ids]
    if isinstance(after, tuple) and len(after) == 2 and after[1] in ("succeeded", "failed", "unsuccessful", "ended"):
        return _parents(*after)
    return [parent for one in after for parent in _parents(one, on)]


def _sources(given: Any) -> list[dict[str, str]]:
    if isinstance(given, str) and ":" in given:
        given = tuple(given.split(":", 1))
    if isinstance(given, (str, Job, Batch)):
        return [{"job": parent["job"]} for parent in _parents(given)]
    if isinstance(given, tuple) and len(given) == 2 and isinstance(given[1], (str, os.PathLike)):
        pattern = os.fsdecode(given[1])
        # Two ids are two jobs.
        if not re.fullmatch("[0-7][0-9A-Z]{25}(:.*)?", pattern):
            return [{**source, "pattern": pattern} for source in _sources(given[0])]
    return [source for one in given for source in _sources(one)]


def of_user() -> dict[str, Any]:
    """Who submits, and from which environment: a node that has the same one uses its Python and its packages."""
    fields: dict[str, Any] = {}
    if sys.prefix != sys.base_prefix:
        fields["client_env"] = {"VIRTUAL_ENV": sys.prefix}
    elif Path(sys.prefix, "conda-meta").is_dir():
        fields["client_env"] = {"CONDA_PREFIX": sys.prefix}
    try:
        return {**fields, "user": getpass.getuser()}
    except (OSError, KeyError):
        return fields
