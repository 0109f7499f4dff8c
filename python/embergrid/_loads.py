"""The options of a bulk load, and the report of its results."""

from __future__ import annotations

import warnings
from datetime import timedelta
from typing import Any

from . import _native
from ._columns import to_table
from ._frames import Frame
from ._values import MILLISECOND, duration
from .errors import InvalidError, LateRowsError, PutAllError, _of_class


def options(history: bool | None, label_delay: str | timedelta | None, replay: bool) -> _native.HistoryOptions:
    if not replay and not history:
        raise InvalidError("replay=False applies only to history", "add history=True, or leave `replay` out")
    # A number of days that is taken for seconds would let the windows know the future.
    if not isinstance(label_delay, str | timedelta | None):
        raise InvalidError(f"label_delay={label_delay!r} is no text or timedelta", 'give its unit too, such as "7d"')
    if isinstance(label_delay, timedelta):
        label_delay = f"{duration('label_delay', label_delay) // MILLISECOND}ms"
    return {"history": history, "label_delay": label_delay, "replay": replay}


def warn_refused(refused: tuple[int, str] | None) -> None:
    """Warns of the rows that a backfill has refused, given their number and the first reason."""
    if refused:
        count, reason = refused
        warnings.warn(f"the backfill refused {count:,} rows, the first because: {reason}", stacklevel=2)


def warn_recompute(note: str | None) -> None:
    """Warns that replayed or served rows may lack the events that were written."""
    if note:
        warnings.warn(f"{note} (in Python: `backfill(recompute=True)`)", stacklevel=2)


def conclude(frame: Frame, report: _native.LoadReport, *, replay: bool, allow_late: bool, lineage: bool) -> Any:
    """Returns the scores. Raises for rows that were refused or too late, and warns of those that lack something."""
    scores, late = frame.like(to_table(report["scores"]["columns"])), report["late"]
    if existed := report["existed"]:
        what = f"{existed:,} rows existed: they keep the features of their first write"
        rest = "or its nulls if it was too late, and the times of their labels; use a new map to replace them"
        warnings.warn(f"{what}, {rest}", stacklevel=2)
    for warning in report["warnings"]:
        warnings.warn(warning, stacklevel=2)
    warn_refused(report["unreplayed"])
    warn_recompute(report["recompute_note"])
    if missed := report["missed"]:
        what = f"{len(missed):,} rows missed a read of their context, the first at position {missed[0]:,}"
        warnings.warn(f"{what}: those columns are null, and `__context` names the sections", stacklevel=2)
    if (nulls := report["scores"]["nulls"]) and not lineage and not report["is_pending"]:
        count, first, reason = nulls
        what = f"{count:,} rows were stored without a score, the first at position {first:,}: {reason}"
        warnings.warn(f"{what} (`lineage=True` gives the reason for each)", stacklevel=2)
    if errors := {position: _of_class(kind, text) for position, kind, text in report["refusals"]}:
        if report["is_pending"] and replay and len(errors) < frame.rows:
            what = "the history is incomplete, and was not replayed"
            warnings.warn(f"{what}: load the refused rows with history=True, or call `backfill`", stacklevel=2)
        raise PutAllError(frame.take(list(errors)), errors, scores, late)
    if late and not allow_late:
        raise LateRowsError(late, scores)
    return scores
