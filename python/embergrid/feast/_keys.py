"""Feast's entity keys, in a form that the SQL expression of a lookup can compute."""

from collections.abc import Sequence
from typing import Any

from feast import Field
from feast.feature_view import DUMMY_ENTITY_ID
from feast.protos.feast.types.EntityKey_pb2 import EntityKey
from feast.protos.feast.types.Value_pb2 import Value

from .._definitions import maps
from .._values import Key
from ..errors import InvalidError
from . import _names

#: By the name of Feast's `ValueType`. All other keys are texts.
KINDS: dict[str, maps.KeyType] = {"INT32": "i64", "INT64": "i64", "UNIX_TIMESTAMP": "i64", "BYTES": "bytes"}
#: A key has at most 1,024 bytes, one of which tells its type.
MAX_CONTENT_BYTES = 1_023


def spec(join_keys: Sequence[Field]) -> maps.Key:
    """The `key` of a map's spec."""
    names = sorted(key.name for key in join_keys if key.name != DUMMY_ENTITY_ID)
    kind: maps.KeyType = KINDS.get(join_keys[0].dtype.to_value_type().name, "str") if len(join_keys) == 1 else "str"
    return maps.Key(_names.of_column("__".join(names)) if names else "_key", kind)


def encode(entity: EntityKey, kind: str) -> Key:
    """The value of a single join key; of several, their texts in the order of their names, joined by `|`."""
    values = dict(zip(entity.join_keys, entity.entity_values, strict=True))
    parts = [_content(name, values[name]) for name in sorted(values)]
    if len(parts) == 1:
        return _text(parts[0]) if kind == "str" else parts[0]
    return "|".join(_text(part).replace("\\", "\\\\").replace("|", "\\|") for part in parts)


def fits(key: Key) -> bool:
    """Whether a row can have this key."""
    content = key.encode() if isinstance(key, str) else key
    return not isinstance(content, bytes) or len(content) <= MAX_CONTENT_BYTES


def _content(name: str, value: Value) -> Key:
    field = value.WhichOneof("val")
    content: Any = None if field in (None, "null_val") else getattr(value, field)
    if isinstance(content, int | str | bytes):
        return content
    raise InvalidError(f"the join key `{name}` is {content!r}", "give an integer, a string, bytes, a UUID or a time")


def _text(part: Key) -> str:
    return part.hex() if isinstance(part, bytes) else str(part)
