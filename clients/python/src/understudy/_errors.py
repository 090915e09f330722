"""The exceptions of this package."""

from __future__ import annotations

import builtins
import contextlib
from typing import TYPE_CHECKING, Any, TypeVar

if TYPE_CHECKING:
    from ._job import Job

E = TypeVar("E", bound=Exception)
SHOWN_STDERR_LINES = 20


class UnderstudyError(Exception):
    """The base of all exceptions here."""


class Refused(UnderstudyError):
    """A node has refused a request. `type` is the word of the problem, such as `full`."""

    #: The job or batch that the refusal is about.
    _about = ""
    #: The codes of the errors in single fields.
    _codes: tuple[str, ...] = ()

    def __init__(self, message: str, type: str = "", status: int = 0) -> None:
        super().__init__(message)
        self.type = type
        self.status = status


class Invalid(Refused, ValueError):
    """A field is wrong, or something is too large."""


class NotFound(Refused, LookupError):
    """There is no such job or schedule, or its retention is over."""


class Unauthorized(Refused):
    """The token is missing or wrong, or its role does not allow this."""


class Unavailable(UnderstudyError, ConnectionError):
    """No node has answered, or none could decide. A submission may still have been accepted: `key=` finds it again."""


class UnreadableResult(UnderstudyError):
    """The job has succeeded, but its result cannot be had here."""


class JobFailed(UnderstudyError):
    """A job has failed. That of a function is also an instance of the class that the function has raised.

    The fields below hide those of the same names in that class. `__cause__` is the exception with its own values.
    """

    job: Job[Any]
    #: `exit`, `signal`, `timeout`, `quiet`, `memory`, `lost`, `unsatisfiable`, `expired`, `dependency` or `input`.
    reason: str
    exit_code: int | None
    #: The end of standard error.
    stderr: str
    #: The node of the last attempt.
    node: str | None

    def __str__(self) -> str:
        return str(self.args[0]) if self.args else ""


def refusal(status: int, problem: dict[str, Any]) -> Refused:
    """The exception for an error answer."""
    word = str(problem.get("type", "")).rsplit("/", 1)[-1]
    message = str(problem.get("detail") or problem.get("title") or f"HTTP status {status}")
    if status == 401 or word == "rate-limited":
        advice = "give Cluster(token_file=…) or Cluster(token=…), or set UNDERSTUDY_TOKEN_FILE"
        advice += ", or run `understudy login` with a new invitation"
        return Unauthorized(f"the token is missing or wrong: {advice}", word, status)
    kinds = {400: Invalid, 413: Invalid, 422: Invalid, 404: NotFound, 410: NotFound}
    refused = (Unauthorized if word == "forbidden" else kinds.get(status, Refused))(message, word, status)
    refused._about = str(problem.get("id") or "")
    refused._codes = tuple(error["code"] for error in problem.get("errors") or () if "code" in error)
    return refused


def without_own_code(kind: type[E], args: tuple[Any, ...]) -> E:
    """An exception that only the constructors of built-in classes have seen."""
    bases: list[Any] = [base for base in kind.__mro__ if vars(builtins).get(base.__name__) is base]
    try:
        error: E = bases[0].__new__(kind, *args)
    except TypeError:
        # That of `MemoryError` refuses a class with two bases.
        error = Exception.__new__(kind, *args)
    # That sets such fields as the `reason` of a `UnicodeDecodeError`.
    with contextlib.suppress(TypeError):
        bases[0].__init__(error, *args)
    vars(BaseException)["args"].__set__(error, args)
    return error


def safe_getattr(base: Any) -> dict[str, Any]:
    """Members for a subclass. `base` may ask an object that has not arrived, also while a traceback is printed."""

    def get(error: Exception, name: str) -> Any:
        try:
            return base.__getattr__(error, name)
        except Exception:
            raise AttributeError(name) from None

    return {"__getattr__": get} if hasattr(base, "__getattr__") else {}


def job_failure(
    job: Job[Any], info: dict[str, Any], raised: list[type[Exception]], items: str, advice: str
) -> JobFailed:
    """The exception for a failed job. It gets the first class of `raised` that can be a base of it."""
    failure = JobFailed()
    # A property of the base, such as the `reason` of an `HTTPError`, could not be set.
    members: dict[str, Any] = {"__module__": "understudy", **dict.fromkeys(JobFailed.__annotations__)}
    members["__setattr__"] = BaseException.__setattr__
    for base in raised:
        # The one would end a loop over results silently, and the other is printed without its message.
        if issubclass(base, (StopIteration, SyntaxError)):
            continue
        try:
            kind: type[JobFailed] = type("JobFailed", (JobFailed, base), {**members, **safe_getattr(base)})
            failure = without_own_code(kind, ())
            break
        except TypeError:
            continue
    result = info.get("result") or {}
    failure.job, failure.reason, failure.exit_code = job, info.get("reason") or "", result.get("exit_code")
    failure.stderr = result.get("stderr_tail") or ""
    failure.node = info["attempts"][-1]["node"] if info.get("attempts") else None
    place = f" on {failure.node}" if failure.node else ""
    first_line = f"job {job.id} failed{place}: {result.get('error') or failure.reason}{items and f' ({items})'}"
    lines = [first_line, *failure.stderr.splitlines()[-SHOWN_STDERR_LINES:]]
    failure.args = ("\n".join([*lines, advice] if advice else lines),)
    return failure
