"""The binding of `score_on_write`: which one it is, and what a call changes in it."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping
from typing import Any

from . import _native
from ._model import ModelVersion, Score

MAX_NAME = 64
KEY = "__key"


def find_owner(
    map_name: str, bindings: list[_native.BindingInfo], model: str, columns: list[str]
) -> _native.BindingInfo | None:
    """The binding to change: the one with exactly these columns, or our own of the same model with some of them."""
    # Only hashed names are certainly generated: users also name their bindings `map-score`.
    own_name = re.compile(re.escape(map_name[: MAX_NAME - 9]) + "-[0-9a-f]{8}")
    default_name = binding_name(map_name, columns)
    for binding in bindings:
        written = {*binding["outputs"]}
        is_own = binding["model"] == model and written & {*columns} and own_name.fullmatch(binding["name"])
        # A new binding would overwrite the one that has its name.
        if written == {*columns} or is_own or binding["name"] == default_name:
            return binding
    return None


def binding_name(map_name: str, scores: list[str]) -> str:
    """`map-score` where that is a valid and unambiguous name. Names of bindings are global."""
    name = f"{map_name}-{''.join(scores)}"
    if len(scores) == 1 and scores[0].isidentifier() and name.isascii() and len(name) <= MAX_NAME:
        return name
    return f"{map_name[: MAX_NAME - 9]}-{hashlib.sha256(repr((map_name, scores)).encode()).hexdigest()[:8]}"


def features(spec: Mapping[str, Any], version: ModelVersion, key: str) -> dict[str, str]:
    """The expressions of a spec, with one for the key exactly if this version reads it."""
    own = {name: text for name, text in spec.get("features", {}).items() if (name, text) != (key, KEY)}
    return {key: KEY} | own if key in version.features else own


def outputs(spec: Mapping[str, Any], held: Mapping[str, str], scores: Mapping[str, Score]) -> dict[str, str]:
    """The outputs of a spec, with these scores. A column that has `held` the same keeps its spelling."""
    changed = {column: each.selector for column, each in scores.items() if not each.matches(held.get(column, ""))}
    return {**spec.get("outputs", {}), **changed}
