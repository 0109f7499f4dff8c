"""Writes the TOML of schemas, manifests and bindings."""

import json
from collections.abc import Mapping
from typing import Any


def document(**entries: Any) -> str:
    """A file of format 1. Entries that are None are left out."""
    return "\n".join(_pairs({"format": 1, **entries}))


def _pairs(table: Mapping[str, Any]) -> list[str]:
    return [f"{_value(key)} = {_value(value)}" for key, value in table.items() if value is not None]


def _value(value: Any) -> str:
    if isinstance(value, Mapping):
        return "{" + ", ".join(_pairs(value)) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(_value, value)) + "]"
    return json.dumps(value, ensure_ascii=False)
