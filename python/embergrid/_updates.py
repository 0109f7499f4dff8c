"""The input frame of a partial update, and the report of its results."""

from __future__ import annotations

import warnings
from typing import Any

from . import _native
from ._frames import Frame, listed, wrap
from ._loads import warn_recompute
from ._results import Updated
from ._values import Key
from .errors import InvalidError, UpdateAllError, _of_class


def frame_of(data: Any) -> Frame:
    """Refuses dicts with different keys: a column that one of them lacks would be set to null."""
    frame = wrap(data)
    if isinstance(data, list):
        for at, row in enumerate(data):
            if lacking := set(frame.names) - set(map(str, row)):
                hint = "give None for a null, or update other columns in another call"
                raise InvalidError(f"the dict at position {at:,} lacks {listed(sorted(lacking))}", hint)
    return frame


def conclude(frame: Frame, key: str, report: _native.UpdateReport) -> Updated:
    """Raises for rows that were refused, and warns of keys that changed nothing."""
    result = Updated(report["updated"], _keys(frame, key, report["absent"]), _keys(frame, key, report["ambiguous"]))
    for warning in report["warnings"]:
        warnings.warn(warning, stacklevel=2)
    warn_recompute(report["recompute_note"])
    if errors := {position: _of_class(kind, text) for position, kind, text in sorted(report["refusals"])}:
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
