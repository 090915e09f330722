"""Reads the result of a function. Unless results are trusted, a pickle can call nothing of the sender's choice."""

from __future__ import annotations

import builtins
import collections
import dataclasses
import enum
import io
import pickle
import pkgutil
import sys
import zoneinfo
from collections.abc import Callable, Mapping
from typing import Any, ClassVar, NoReturn

from .._errors import UnreadableResult
from .._sending._modules import is_local

#: Types that are written in C, so that a pickle cannot change them. The fast unpickler may read these.
_BASIC = {
    "builtins": "bool int float complex str bytes bytearray list tuple dict set frozenset range slice",
    "collections": "OrderedDict deque defaultdict",
    "datetime": "date time datetime timedelta timezone",
    "decimal": "Decimal",
    "numpy": "ndarray dtype",
    "numpy.core.multiarray": "_reconstruct scalar",
    "numpy._core.multiarray": "_reconstruct scalar",
}
_FURTHER = {
    "builtins": "getattr",
    "collections": "Counter",
    "fractions": "Fraction",
    "numpy": "record recarray",
    "numpy._core._internal": "_convert_to_stringdtype_kwargs",
    "numpy.ma": "MaskedArray",
    "numpy.ma.core": "MaskedArray _mareconstruct",
    "numpy.rec": "recarray",
    "pathlib": "PosixPath PurePosixPath",
    "pyarrow.lib": "_restore_array py_buffer type_for_alias chunked_array",
    "pytz": "_p _UTC FixedOffset",
    "scipy.optimize._optimize": "OptimizeResult",
    "zoneinfo": "ZoneInfo",
}
#: Exceptions that are written in C, besides the built-in ones. They can be values of another, as in a `URLError`.
_EXCEPTIONS = {"socket": "gaierror herror", "ssl": "SSLError SSLCertVerificationError SSLEOFError"}
#: Their modules differ between the versions of pandas.
_PANDAS = """
    DataFrame Series BlockManager SingleBlockManager _unpickle_block NA Interval Period Categorical IntIndex
    Index RangeIndex MultiIndex CategoricalIndex DatetimeIndex TimedeltaIndex PeriodIndex IntervalIndex
    _new_Index _new_DatetimeIndex _new_TimedeltaIndex _new_IntervalIndex
    __pyx_unpickle_NDArrayBacked __pyx_unpickle_IntervalMixin _unpickle_timestamp _timedelta_unpickle
    _nat_unpickle __nat_unpickle BooleanArray IntegerArray FloatingArray StringArray ArrowStringArray
    DatetimeArray TimedeltaArray PeriodArray IntervalArray SparseArray
    BooleanDtype StringDtype CategoricalDtype DatetimeTZDtype PeriodDtype IntervalDtype SparseDtype Float32Dtype
    Float64Dtype Int8Dtype Int16Dtype Int32Dtype Int64Dtype UInt8Dtype UInt16Dtype UInt32Dtype UInt64Dtype
    Nano Micro Milli Second Minute Hour Day BusinessDay Week MonthBegin MonthEnd BusinessMonthBegin BusinessMonthEnd
    QuarterBegin QuarterEnd YearBegin YearEnd
"""
#: The attributes that hold the data of these classes. Others could name methods, which pandas would then fetch.
_PANDAS_STATE = """
    _mgr _typ _metadata attrs _flags _name 0.14.1 _data _mask _dtype _readonly _freq _left _right _pa_array
    _sparse_values _sparse_index _fill_value tz unit categories ordered subtype closed storage _storage _na_value
"""


def unpickled(
    data: bytes, own_module: str, is_trusted: bool, classes: Mapping[str, type], is_of_exception: bool = False
) -> Any:
    """The worker may know `own_module` as `__main__`. `classes` are those that it has got from here."""
    # Python 3.13 alone has paths in a module of that name.
    renamed = {"__main__": own_module, "pathlib._local": "pathlib"}

    class Unpickler(pickle.Unpickler):
        def find_class(self, module: str, name: str) -> Any:
            if not is_trusted and name not in _BASIC.get(module, "").split():
                raise _NotBasic
            if (module, name) == ("pkgutil", "resolve_name"):
                return lambda name: classes.get(name) or pkgutil.resolve_name(name)
            return super().find_class(renamed.get(module, module), name)

    try:
        return Unpickler(io.BytesIO(data)).load()
    except _NotBasic:
        return _CheckingUnpickler(data, renamed, classes, is_of_exception).load()


class _NotBasic(Exception):
    pass


def _refuse(what: str) -> NoReturn:
    raise UnreadableResult(
        f"the result has {what}: return numbers, text, containers, dates, NumPy arrays, data frames or your own "
        "dataclasses, or accept all classes with Cluster(trust_results=True) or UNDERSTUDY_TRUST_RESULTS=1. "
        "Cluster(trust_results=True).job(ID).result() reads it without running the job again"
    )


def _name_of(item: object) -> str:
    kind = item if isinstance(item, type) else type(item)
    return f"a {kind.__module__}.{kind.__qualname__}"


def _is_record(kind: object) -> bool:
    """Whether this is an enum, a named tuple, or a dataclass whose objects come and go without code of its own."""
    if not isinstance(kind, type):
        return False
    if issubclass(kind, enum.Enum) or (kind.__bases__ == (tuple,) and hasattr(kind, "_fields")):
        return True
    sets_state = getattr(kind, "__setstate__", None)
    has_code = kind.__new__ is not object.__new__ or hasattr(kind, "__del__")
    return (
        dataclasses.is_dataclass(kind) and not has_code and (not sets_state or sets_state.__module__ == "dataclasses")
    )


def _is_plain_exception(module: str, name: str) -> bool:
    if module != "builtins":
        return name in _EXCEPTIONS.get(module, "").split()
    kind = vars(builtins).get(name)
    return isinstance(kind, type) and issubclass(kind, Exception) and kind.__module__ == "builtins"


def _attribute(owner: Any, name: str) -> Any:
    """Stands for `getattr`, by which members of enums and time zones are pickled."""
    if isinstance(owner, enum.EnumMeta) and name in owner.__members__:
        return owner[name]
    if name == "_unpickle" and owner is zoneinfo.ZoneInfo:
        return getattr(owner, name)
    _refuse(f"the attribute {name} of {_name_of(owner)}")


def _pandas_state(state: object, owner: object) -> object:
    """Returns a copy, because the pickle could still change the original."""
    if isinstance(state, tuple):
        return tuple(_pandas_state(part, owner) for part in state)
    if not isinstance(state, dict):
        return state
    state = {name: value for name, value in state.items() if name != "_cache"}
    if "_metadata" in state:
        state["_metadata"] = list(state["_metadata"])
    if unknown := {*state, *state.get("_metadata", ())}.difference(_PANDAS_STATE.split()):
        _refuse(f"{_name_of(owner)} with the attribute {unknown.pop()}")
    return state


class _CheckingUnpickler(pickle._Unpickler):
    """The unpickler that is written in Python. Only there, calls and changes of objects can be checked."""

    stack: list[Any]
    metastack: list[list[Any]]

    def __init__(
        self, data: bytes, renamed: Mapping[str, str], classes: Mapping[str, type], is_of_exception: bool
    ) -> None:
        super().__init__(io.BytesIO(data))
        self._renamed, self._classes, self._is_of_exception = renamed, classes, is_of_exception
        #: What the pickle may call, by id.
        self._callable: dict[int, object] = {}

    def find_class(self, module: str, name: str) -> Any:
        module = self._renamed.get(module, module)
        is_pandas = f"{module}.".startswith(("pandas.arrays.", "pandas.core.", "pandas._libs.")) or module == "pandas"
        allowed = _PANDAS if is_pandas else f"{_BASIC.get(module, '')} {_FURTHER.get(module, '')}"
        if (module, name) == ("pkgutil", "resolve_name"):
            found: Any = self._own_class
        elif name in allowed.split() or (self._is_of_exception and _is_plain_exception(module, name)):
            found = _attribute if name == "getattr" else super().find_class(module, name)
        else:
            return self._own_class(f"{module}:{name}")
        return self._callable.setdefault(id(found), found)

    def _own_class(self, name: str) -> Any:
        """Imports nothing."""
        module, _, path = name.partition(":")
        found: Any = self._classes.get(name)
        if not found and (module == "__main__" or is_local(sys.modules.get(module))):
            found = sys.modules[module]
            for part in path.split("."):
                found = getattr(found, "__dict__", {}).get(part)
        if not _is_record(found):
            _refuse(f"a {module}.{path}")
        return found

    def _call(self) -> None:
        function, args = self.stack[-2:]
        if id(function) not in self._callable and not isinstance(function, enum.EnumMeta):
            _refuse(f"a call of {_name_of(function)}")
        name = getattr(function, "__name__", "")
        # These would set attributes without a check, or make a class.
        if (name.startswith("__pyx_") and args[-1] is not None) or (isinstance(function, enum.EnumMeta) and args[1:]):
            _refuse(f"an unusual call of {name}")
        self.stack[-2:] = [made := function(*args)]
        if function is _attribute and args[1] == "_unpickle":
            self._callable[id(made)] = made
        elif name == "_restore_array":
            made.validate(full=True)

    def _set_state(self) -> None:
        item, state = self.stack[-2:]
        package = "" if isinstance(item, type) else type(item).__module__.partition(".")[0]
        if package == "pandas":
            self.stack[-1] = _pandas_state(state, item)
        elif package and dataclasses.is_dataclass(item):
            parts = [part for part in (state if isinstance(state, tuple) else [state]) if isinstance(part, dict)]
            for name in (name for part in parts for name in part):
                if name.startswith("__") or isinstance(getattr(type(item), name, None), property):
                    _refuse(f"{_name_of(item)} with the attribute {name}")
        elif isinstance(item, Exception) and _is_plain_exception(package, type(item).__name__):
            if not isinstance(state, dict) or any(name.startswith("__") and name != "__notes__" for name in state):
                _refuse(f"{_name_of(item)} with unusual attributes")
        elif package != "numpy":
            _refuse(f"{_name_of(item)} with attributes")
        _STEPS[pickle.BUILD[0]](self)

    def _unusual(self) -> None:
        _refuse("an object that is made in an unusual way")

    dispatch: ClassVar[dict[int, Callable[[Any], None]]] = dict(pickle._Unpickler.dispatch)
    dispatch.update({pickle.REDUCE[0]: _call, pickle.BUILD[0]: _set_state})
    dispatch.update(dict.fromkeys(pickle.INST + pickle.OBJ + pickle.NEWOBJ_EX, _unusual))


_STEPS: Any = pickle._Unpickler.dispatch


def _only_for_containers(code: bytes, place: int | None) -> None:
    """The step adds items to the object at this place of the stack, or to the one below the last mark."""

    def step(unpickler: _CheckingUnpickler) -> None:
        item = unpickler.stack[place] if place else unpickler.metastack[-1][-1]
        if not isinstance(item, (dict, list, set, collections.deque)):
            _refuse(f"{_name_of(item)} with items")
        _STEPS[code[0]](unpickler)

    _CheckingUnpickler.dispatch[code[0]] = step


_only_for_containers(pickle.APPEND, -2)
_only_for_containers(pickle.SETITEM, -3)
for _code in (pickle.APPENDS, pickle.SETITEMS, pickle.ADDITEMS):
    _only_for_containers(_code, None)
