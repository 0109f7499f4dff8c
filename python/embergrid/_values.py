"""Single values. The extension converts None, bool, int, float, str and bytes; this module converts the rest."""

import re
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta, tzinfo
from decimal import Decimal
from typing import Any, Literal
from uuid import UUID
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import numpy as np
import pandas as pd

from .errors import InvalidError

type Key = int | str | bytes | UUID
type Row = dict[str, Any]
type Zone = str | tzinfo | None
type TimeUnit = Literal["s", "ms", "us", "ns"] | None
#: A number of seconds, a `timedelta`, or a text with its unit such as `"24h"`.
type Seconds = float | timedelta | str

#: A 64-bit float holds every integer up to this magnitude.
EXACT_INTEGER = 2**53
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
MILLISECOND = timedelta(milliseconds=1)
#: The units of a duration in a resource file, in milliseconds.
UNITS_MS = {"ms": 1, "s": 1_000, "m": 60_000, "h": 3_600_000, "d": 86_400_000, "w": 604_800_000}
ZONE_HINT = 'give the time zone, as in timezone="UTC" or timezone="Europe/Paris"'


def normalize(value: Any, zone: Zone) -> tuple[str, Any]:
    """Returns `("plain", builtin)`, `("timestamp", epoch milliseconds)` or `("vector", little-endian f32)`."""
    if isinstance(value, np.datetime64):
        value = pd.Timestamp(value)
    if value is pd.NA or value is pd.NaT:
        return "plain", None
    if isinstance(value, date):
        return "timestamp", (_aware(value, zone) - EPOCH) // MILLISECOND
    if isinstance(value, np.generic) and value.dtype.kind in "biu":
        return "plain", value.item()
    if isinstance(value, Decimal) and _is_integer(value):
        return "plain", int(value)
    if isinstance(value, np.floating | Decimal):
        return "plain", float(value)
    if isinstance(value, UUID | pd.Interval):
        return "plain", str(value)
    if isinstance(value, bytearray | memoryview):
        return "plain", bytes(value)
    if isinstance(value, list | tuple | np.ndarray):
        vector = np.asarray(value)
        if vector.ndim == 1 and vector.dtype.kind in "biuf":
            return "vector", _singles(value, vector).tobytes()
    raise InvalidError(f"no column can hold this {type(value).__name__}", "convert it to a number, a string or bytes")


def is_array(value: Any) -> bool:
    """Whether it is one of the sequences that fill a list or a vector."""
    return isinstance(value, list | tuple) or (isinstance(value, np.ndarray) and value.ndim > 0)


def elements(value: Any) -> Any:
    """The elements of an array; None for any other value."""
    if not is_array(value):
        return None
    # Built-in values are read much faster than those of numpy. But `tolist` would turn a time into nanoseconds.
    return value.tolist() if isinstance(value, np.ndarray) and value.dtype.kind not in "mM" else value


def parse_time(value: Any) -> Any:
    """A `datetime` if the value is a string with a date or a time in ISO 8601; otherwise the value itself."""
    # Digits alone may be a Unix timestamp, which Python would read as a date.
    if isinstance(value, str) and re.match(r"\d{4}-", value):
        with suppress(ValueError):
            return datetime.fromisoformat(value)
    return value


def instant_ms(name: str, value: date | np.datetime64 | str, zone: Zone = None) -> int:
    """Reads the argument `name`, which is a time, as epoch milliseconds. `zone` applies if it has none."""
    time = pd.Timestamp(value) if isinstance(value, np.datetime64) else parse_time(value)
    if not isinstance(time, date):
        raise InvalidError(
            f"{name}={value!r} is not a time", 'give a datetime, or a string such as "2026-01-31T12:00Z"'
        )
    if zone is None and getattr(time, "tzinfo", None) is None:
        raise InvalidError(f"{name}={value!r} has no time zone", "give it a `tzinfo`, or end a string with `Z` for UTC")
    return (_aware(time, zone) - EPOCH) // MILLISECOND


def _singles(given: Any, vector: Any) -> Any:
    """`vector`, the array of the elements `given`, as 32-bit floats. Rejects overflow and rounded big integers."""
    with np.errstate(over="ignore"):
        singles = vector.astype("<f4")
    for at in np.flatnonzero(np.abs(singles) >= EXACT_INTEGER):
        element, single = given[at], float(singles[at])
        if isinstance(element, int | np.integer) and int(element) != single:
            raise InvalidError(
                f"the element {element} would be rounded as a 32-bit float", "convert it to a float first"
            )
        if np.isinf(single) and np.isfinite(element):
            raise InvalidError(f"the element {element} does not fit a 32-bit float")
    return singles


def _is_integer(value: Decimal) -> bool:
    """Whether it is written as one, or is one whose digits a float would lose."""
    is_large = value.is_finite() and EXACT_INTEGER < abs(value) < 2**64
    return value.as_tuple().exponent == 0 or (is_large and value == value.to_integral_value())


def _aware(value: date, zone: Zone) -> datetime:
    if isinstance(value, pd.Timestamp):
        value = value.to_pydatetime(warn=False)
    moment = value if isinstance(value, datetime) else datetime(value.year, value.month, value.day)
    if moment.utcoffset() is not None:
        return moment
    if zone is None:
        raise InvalidError(f"{value} has no time zone", ZONE_HINT)
    moment = moment.replace(tzinfo=to_tzinfo(zone))
    if moment.replace(fold=0).utcoffset() != moment.replace(fold=1).utcoffset():
        raise InvalidError(f"clocks in {zone} skipped or repeated {value}", "give this time its offset")
    return moment


def to_tzinfo(zone: str | tzinfo) -> tzinfo:
    # A zone of pytz has a wrong offset when it is attached with `replace`: take its name.
    zone = getattr(zone, "zone", None) or zone
    try:
        return zone if isinstance(zone, tzinfo) else ZoneInfo(zone)
    except ZoneInfoNotFoundError, ValueError, OSError:
        raise InvalidError(f"there is no time zone `{zone}`", ZONE_HINT) from None


def from_epoch_ms(milliseconds: int) -> datetime:
    return EPOCH + milliseconds * MILLISECOND


def duration(name: str, value: Seconds, *, allow_zero: bool = False) -> timedelta:
    """Reads the argument `name`, which must be positive and finite."""
    given = parse_duration(name, value) if isinstance(value, str) else value
    seconds = given.total_seconds() if isinstance(given, timedelta) else float(given)
    if not 0 <= seconds < timedelta.max.total_seconds() or (seconds == 0 and not allow_zero):
        raise InvalidError(f"{name}={value!r} is not a duration", "give seconds above 0, or a timedelta")
    return timedelta(seconds=seconds)


def parse_duration(name: str, text: str) -> timedelta:
    """Reads the argument `name` as resource files spell a duration."""
    found = re.fullmatch(r"([0-9]+)([a-z]+)", text)
    if found and found[2] in UNITS_MS:
        with suppress(OverflowError):
            return int(found[1]) * UNITS_MS[found[2]] * MILLISECOND
    hint = f'write an integer and one of {", ".join(UNITS_MS)}, such as "24h"; or give a timedelta'
    raise InvalidError(f"{name}={text!r} is not a duration", hint)


def format_duration(value: timedelta) -> str:
    """Spells whole milliseconds as the grid does: in the largest unit that divides them, up to days."""
    milliseconds = value // MILLISECOND
    unit = next(unit for unit in ("d", "h", "m", "s", "ms") if milliseconds % UNITS_MS[unit] == 0)
    return f"{milliseconds // UNITS_MS[unit]}{unit}"
