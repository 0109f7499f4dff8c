"""The schema that a map needs to hold a sample's rows and a model's scores."""

from __future__ import annotations

from typing import Any

import pyarrow as pa

from . import _native, _toml
from ._columns import Column, TypedColumn
from ._frames import Frame, listed
from ._model import ModelVersion, Score
from .errors import ConflictError, InvalidError


def feature_columns(model: ModelVersion, sample: Frame, present: _native.MapInfo | None) -> list[Column]:
    """The model's features: as the map has them, else as the sample does."""
    kinds = {column["name"]: column["type"] for column in (present["columns"] if present else [])}
    return [
        TypedColumn(name, pa.nulls(0), kinds[name]) if name in kinds else sample.column(name, "feature")
        for name in model.features
    ]


def plan(
    name: str,
    key: str,
    sample: Frame,
    features: dict[str, str],
    scores: dict[str, Score],
    present: _native.MapInfo | None,
) -> str | None:
    """The text of the schema file; None if the `present` map lacks nothing. `features` has their types."""
    if present and present["key"] != key:
        raise ConflictError(f"the key of the map `{name}` is `{present['key']}`, not `{key}`")
    key_type = present["key_type"] if present else _key_type(sample, key)
    columns = {column["name"]: column for column in (present["columns"] if present else [])}
    known = len(columns)
    for column in [*sample.data_names, *features]:
        if column != key and column not in columns:
            columns[column] = _data_column(column, sample, features)
    if taken := [score for score in scores if score == key or (score in columns and not columns[score]["is_score"])]:
        hint = 'drop or rename the column, or give the score another name: score="risk"'
        raise InvalidError(f"{listed(taken)} names both a column and a score", hint)
    for column, score in scores.items():
        columns.setdefault(column, {"name": column, "type": score.kind, "is_score": True})
    if len(columns) == known:
        return None
    declared = [column | {"is_rolling": None} for column in columns.values() if not column.get("is_rolling")]
    document = _toml.document(
        map=name,
        key={"name": key, "type": key_type, "affinity": present["affinity"] if present else None},
        ttl=f"{present['ttl_ms']}ms" if present and present["ttl_ms"] else None,
        max_idle=f"{present['max_idle_ms']}ms" if present and present["max_idle_ms"] else None,
        columns=[column | {"is_score": None} for column in declared if not column["is_score"]],
        scores=[{"name": column["name"], "type": column["type"]} for column in declared if column["is_score"]],
    )
    return f"{document}\n{present['rolling']}" if present and present["rolling"] else document


def _key_type(sample: Frame, key: str) -> str:
    kind = sample.column(key, "key").kind()
    if kind not in ("i64", "str", "bytes"):
        hint = 'keys are integers, texts or bytes: convert it, for example with `astype("Int64")`'
        raise InvalidError(f"the key `{key}` is {kind or 'null'} in the sample", hint)
    return kind


def _data_column(name: str, sample: Frame, features: dict[str, str]) -> dict[str, Any]:
    kind = features.get(name) or sample.column(name).kind()
    if kind is None:
        hint = "take a sample in which it has a value, or give it a type with `astype`"
        raise InvalidError(f"the column `{name}` has neither a type nor a value in the sample", hint)
    # Whether a feature may be null is for the model's manifest to say, version by version.
    return {"name": name, "type": kind, "nullable": True, "is_score": False}
