"""What a result may be made of without `trust_results`. The right values are those of `pickle.loads`."""

import collections
import dataclasses
import datetime
import enum
import fractions
import os
import pickle
import zoneinfo
from typing import NamedTuple

import numpy as np
import pandas as pd
import pytest

from understudy import UnreadableResult
from understudy._receiving._results import unpickled
from understudy._sending._parts import Call

RAN = []


class Unit(enum.Enum):
    KM = 1000


class Pair(NamedTuple):
    left: int
    right: Unit


@dataclasses.dataclass
class Fit:
    pair: Pair

    def __post_init__(self):
        self.derived = 1
        RAN.append(self)


@dataclasses.dataclass(frozen=True, slots=True)
class Frozen:
    when: datetime.datetime


@dataclasses.dataclass
class Restoring:
    value: int = 0

    def __setstate__(self, state):
        RAN.append(state)


class Plain:
    pass


class Changed:
    """Is unpickled as this object, which then gets a state or items."""

    def __init__(self, item, state=None, items=()):
        self.reduced = (*Call(*item).__reduce__(), state, None, iter(items))

    def __reduce__(self):
        return self.reduced


def read(value):
    data = value if isinstance(value, bytes) else pickle.dumps(value, 4)
    RAN.clear()
    return unpickled(data, __name__, False, {})


def test_data_frames_come_back_as_they_were():
    days = pd.date_range("2026-01-01", periods=3, freq="D")
    columns = {"real": [1, 2, np.nan], "text": ["a", "b", None], "mixed": [1, "a", None], "span": days - days[0]}
    columns |= {"day": days, "local": days.tz_localize("Europe/Prague"), "month": days.to_period("M")}
    columns |= {kind: pd.array([1, None, 0], dtype=kind) for kind in ("Int64", "Float32", "boolean", "string")}
    frame = pd.DataFrame({**columns, "bin": pd.cut([1, 2, 3], 2), "kind": pd.Categorical(["x", "y", "x"])})
    frame.attrs["unit"] = "m"
    grouped = frame.groupby(["text", "day"]).agg({"real": ["sum", "mean"]})
    weekly = frame.set_index("day")[["real"]].resample("W").mean()
    for one in [frame, grouped, weekly, *map(frame.set_index, frame)]:
        pd.testing.assert_frame_equal(read(one), one, check_exact=True)
    for one in [frame.dtypes, frame.iloc[0], frame.iloc[1], *(frame[name] for name in frame)]:
        pd.testing.assert_series_equal(read(one), one, check_exact=True)
    assert read(frame).attrs == {"unit": "m"} and read(pd.NaT) is pd.NaT


def test_further_kinds_of_arrays_come_back():
    masked, records = np.ma.array([1, 2], mask=[0, 1]), np.rec.array([(1, 2.0)], names="a,b")
    assert repr(read(arrays := [masked, records, np.array(["a"], dtype="T")])) == repr(arrays)


def test_own_dataclasses_enums_and_named_tuples_come_back_without_running_their_code():
    when = datetime.datetime(2027, 3, 28, 12, tzinfo=zoneinfo.ZoneInfo("Europe/Prague"))
    value = [Fit(Pair(1, Unit.KM)), Frozen(when), collections.Counter("aab"), {fractions.Fraction(1, 3)}]
    again = read(value)
    assert (again, again[0].derived, RAN) == (value, 1, [])


@pytest.mark.parametrize(
    ("value", "named"),
    [
        (Call(os.getcwd), "posix.getcwd"),
        (Plain(), "test_results.Plain"),
        (Restoring(), "test_results.Restoring"),
        (Call(Fit, None), "a call of a test_results.Fit"),
        (Call(pd.read_pickle, "file"), "read_pickle"),
        (Call(getattr, pd.DataFrame(), "eval"), "the attribute eval"),
        (Call(Unit, "Made", "A B"), "an unusual call"),
        (Changed((pd.DataFrame,), {"_metadata": ["eval"]}), "the attribute eval"),
        (Changed((pd.DataFrame,), {"_constructor": Fit}), "the attribute _constructor"),
        (Changed((pd.DataFrame,), None, [(Fit, 1)]), "DataFrame with items"),
        # Would set an attribute of the class.
        (b"cfractions\nFraction\n(N(Vlimit_denominator\nNdtb.", "Fraction with attributes"),
        (b"(Nitest_results\nFit\n.", "an unusual way"),
    ],
    ids=lambda part: part if isinstance(part, str) else "",
)
def test_a_result_cannot_run_or_change_anything(value, named):
    with pytest.raises(UnreadableResult, match=f"{named}.*trust_results"):
        read(value)
    assert RAN == []
