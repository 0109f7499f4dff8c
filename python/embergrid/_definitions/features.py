"""Rolling features: one class for each aggregate."""

from collections import abc
from dataclasses import KW_ONLY

from .definition import Definition, Duration


class Feature(Definition):
    """A column that aggregates the earlier events of a row's entity. A row never counts itself.

    This is the base of `Count`, `Sum`, `Mean`, `Min`, `Max`, `Stddev`, `Slope`, `Distinct`, `First`, `Last`,
    `Unseen`, `Quantile` and `Sequence`. In these classes, `of` is the column or the SQL expression that is aggregated.

    Attributes:
        name: The name of the column.
        over: The window, such as `"24h"`. A list gives a column for each window, with its length appended to the name:
            `count_1h`, `count_7d`. A `timedelta` is spelled in its largest whole unit, so one day is `1d`.
        where: A SQL condition that selects the events. By default, all events count.
        events: Limits the window to this many of its newest events, at most `Rolling.keep`. An event whose value is
            null is one of them. `Sequence` has `n` instead.
    """

    _TAG_KEY = "agg"

    name: str
    _: KW_ONLY
    over: Duration | abc.Sequence[Duration]
    where: str | None = None
    events: int | None = None


class Count(Feature):
    """The number of events in the window. With `of`, the number of non-null values. See `Feature`.

    `half_life` adds exponential decay: an event of that age has half its weight.

    Example::

        Count("small_orders", over=["1h", "7d"], where="amount < 3")
    """

    _TAG = "count"

    _: KW_ONLY
    of: str | None = None
    half_life: Duration | None = None


class Sum(Feature):
    """The sum of the values in the window; 0 for an empty window. See `Feature`, and `Count` for `half_life`.

    Example::

        Sum("spent_7d", of="amount", over=timedelta(days=7))
    """

    _TAG = "sum"

    _: KW_ONLY
    of: str
    half_life: Duration | None = None


class Mean(Feature):
    """The arithmetic mean of the values in the window. See `Feature`, and `Count` for `half_life`."""

    _TAG = "mean"

    _: KW_ONLY
    of: str
    half_life: Duration | None = None


class Min(Feature):
    """The smallest value in the window. See `Feature`."""

    _TAG = "min"

    _: KW_ONLY
    of: str


class Max(Feature):
    """The largest value in the window. See `Feature`."""

    _TAG = "max"

    _: KW_ONLY
    of: str


class Stddev(Feature):
    """The sample standard deviation of the values in the window; null with fewer than two. See `Feature`."""

    _TAG = "stddev"

    _: KW_ONLY
    of: str


class Slope(Feature):
    """The least-squares slope of the values in the window: their trend. See `Feature`.

    Attributes:
        against: The column or the SQL expression on the x axis. By default it is the event time, and the slope is per
            second. The slope is null unless the window has two different values of it.

    Example::

        Slope("wear", of="vibration", against="cycle", events=30, over="90d")
    """

    _TAG = "slope"

    _: KW_ONLY
    of: str
    against: str | None = None


class Distinct(Feature):
    """The number of different values in the window. See `Feature`."""

    _TAG = "distinct"

    _: KW_ONLY
    of: str


class First(Feature):
    """The value of the earliest event in the window. See `Feature`."""

    _TAG = "first"

    _: KW_ONLY
    of: str


class Last(Feature):
    """The value of the latest event in the window. See `Feature`."""

    _TAG = "last"

    _: KW_ONLY
    of: str


class Unseen(Feature):
    """Whether this row's value is new within the window, such as a device that was not seen before. See `Feature`."""

    _TAG = "unseen"

    _: KW_ONLY
    of: str


class Quantile(Feature):
    """A quantile of the newest `Rolling.keep` values in the window, interpolated linearly. See `Feature`.

    Attributes:
        q: Its rank from 0 to 1, such as 0.5 for the median.
    """

    _TAG = "quantile"

    _: KW_ONLY
    of: str
    q: float


class Sequence(Feature):
    """The values of the newest `n` events in the window, oldest first. See `Feature`.

    The sequence of one integer or string is a list of the exact values, without the nulls. Any other is a vector of
    floats, in which a null is NaN.

    Attributes:
        of: One expression, or several. A vector has `n * len(of)` elements, event by event.
        n: The number of events, at most `Rolling.keep`.
        pad: The value that pads the start if the window has fewer than `n` events, and that replaces the nulls of a
            list. Without it, a list is then shorter, and a vector is null.
    """

    _TAG = "sequence"

    _: KW_ONLY
    of: str | abc.Sequence[str]
    n: int
    pad: float | str | None = None
