"""The options of a load or an update from a frame, and its results."""

import json
import warnings
from collections.abc import Callable
from datetime import timedelta
from typing import Any

from . import _advice, _native
from ._columns import to_table
from ._frames import Frame, listed, wrap
from ._results import Updated
from ._values import MILLISECOND, Key, duration
from .errors import Error, InvalidError, LateRowsError, PutAllError, UpdateAllError, _of_class

type OnReport = Callable[[dict[str, Any]], object] | None


def options(
    skip_errors: bool | None,
    history: bool | None = None,
    label_delay: str | timedelta | None = None,
    replay: bool = True,
    lineage: bool = False,
    update: bool = False,
) -> _native.LoadArguments:
    if not replay and not history:
        raise InvalidError("replay=False applies only to history", "add history=True, or leave `replay` out")
    # A number of days that is taken for seconds would let the windows know the future.
    if not isinstance(label_delay, str | timedelta | None):
        raise InvalidError(f"label_delay={label_delay!r} has no unit", 'give a timedelta, or a string such as "7d"')
    if isinstance(label_delay, timedelta):
        label_delay = f"{duration('label_delay', label_delay) // MILLISECOND}ms"
    return dict(
        update=update, history=history, label_delay=label_delay, skip_errors=skip_errors, replay=replay, lineage=lineage
    )


def warn_rejected(rejected: tuple[int, str] | None) -> None:
    """Warns of the rows that a backfill has rejected, given their number and the first reason."""
    if rejected:
        count, reason = rejected
        _advice.warn(f"the backfill rejected {count:,} rows, the first because: {reason}")


def frame_of_updates(data: Any) -> Frame:
    """Rejects dicts with different keys: a column that one of them lacks would be set to null."""
    frame = wrap(data)
    if isinstance(data, list):
        for at, row in enumerate(data):
            if lacking := set(frame.names) - set(map(str, row)):
                hint = "give None for a null, or update other columns in another call"
                raise InvalidError(f"the dict at position {at:,} lacks {listed(sorted(lacking))}", hint)
    return frame


def tell(loaded: _native.LoadedFrame, on_report: OnReport) -> dict[str, Any]:
    """Passes the report to the caller, or else gives its notes and warnings as Python's warnings."""
    report: dict[str, Any] = json.loads(loaded["report"])
    if on_report:
        on_report(report)
    else:
        for warning in report["notes"] + report["warnings"]:
            _advice.warn(warning)
    return report


def scores(frame: Frame, loaded: _native.LoadedFrame, options: _native.LoadArguments, allow_late: bool) -> Any:
    """Returns the scores. Raises for rows that were rejected or too late, and warns of those that lack a score."""
    scores, late = frame.like(to_table(loaded["scores"]["columns"])), loaded["late"]
    warn_rejected(loaded["unreplayed"])
    if (nulls := loaded["scores"]["nulls"]) and not options["lineage"] and not loaded["is_pending"]:
        count, first, reason = nulls
        what = f"{count:,} rows were stored without a score, the first at position {first:,}: {reason}"
        _advice.warn(f"{what} (`lineage=True` gives the reason for each)")
    if errors := _errors(loaded):
        if loaded["is_pending"] and options["replay"] and len(errors) < frame.rows:
            what = "the history is incomplete, and was not replayed"
            warnings.warn(f"{what}: load the rejected rows with history=True, or call `backfill`", stacklevel=2)
        raise PutAllError(frame.take(list(errors)), errors, scores, late)
    if late and not allow_late:
        raise LateRowsError(late, scores)
    return scores


def updated(frame: Frame, loaded: _native.LoadedFrame, key: str, report: dict[str, Any]) -> Updated:
    """Raises for updates that were rejected, and warns of keys that changed nothing."""
    absent = _keys(frame, key, loaded["absent"])
    ambiguous = _keys(frame, key, loaded["ambiguous"])
    result = Updated(report["acknowledged"], absent, ambiguous, report["queued"])
    if errors := _errors(loaded):
        raise UpdateAllError(frame.take(list(errors)), errors, result)
    for keys, what, field in [(result.absent, "no row", "absent"), (result.ambiguous, "several rows", "ambiguous")]:
        if keys:
            counted = f"{len(keys):,} of {frame.rows:,} keys have {what}"
            warnings.warn(f"{counted} and changed nothing: {listed(keys, 5)} (see `.{field}`)", stacklevel=2)
    return result


def _keys(frame: Frame, key: str, positions: list[int]) -> list[Key]:
    if not positions:
        return []
    rows = wrap(frame.take(positions)).to_pandas().rename(columns=str)
    return list((rows[key] if key in rows else rows.index.get_level_values(key)).tolist())


def _errors(loaded: _native.LoadedFrame) -> dict[int, Error]:
    return {position: _of_class(kind, text) for position, kind, text in loaded["rejections"]}
