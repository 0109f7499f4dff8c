"""Feast's values in typed columns."""

import math
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from feast import Field
from feast.protos.feast.types.Value_pb2 import Value

from .._values import EPOCH

SECOND = timedelta(seconds=1)
#: The years 1 to 9999. Feast's marker of a missing time is outside.
EPOCH_SECONDS = range(-62_135_596_800, 253_402_300_800)
#: The most elements of a list column.
MAX_LIST = 65_536


@dataclass(frozen=True)
class Codec:
    """Converts between a column of the type `kind`, and the member `field` of Feast's `Value`."""

    kind: str
    field: str

    def to_cell(self, value: Value) -> Any:
        """None for a null, and for a value that the column cannot hold exactly."""
        return self._encode(getattr(value, self.field)) if value.HasField(self.field) else None

    def to_value(self, cell: Any) -> Value:
        return Value(**{self.field: self._decode(cell)})

    def _encode(self, content: Any) -> Any:
        return None if isinstance(content, float) and math.isnan(content) else content

    def _decode(self, cell: Any) -> Any:
        return cell


class TimeCodec(Codec):
    def _encode(self, content: Any) -> Any:
        return EPOCH + content * SECOND if content in EPOCH_SECONDS else None

    def _decode(self, cell: Any) -> Any:
        return (cell - EPOCH) // SECOND


@dataclass(frozen=True)
class VectorCodec(Codec):
    length: int

    def _encode(self, content: Any) -> Any:
        elements = list(content.val)
        return elements if len(elements) == self.length and all(map(math.isfinite, elements)) else None

    def _decode(self, cell: Any) -> Any:
        return {"val": cell}


class ListCodec(Codec):
    def _encode(self, content: Any) -> Any:
        return list(content.val) if len(content.val) <= MAX_LIST else None

    def _decode(self, cell: Any) -> Any:
        return {"val": cell}


#: By the name of Feast's `ValueType`.
CODECS = {
    "BOOL": Codec("bool", "bool_val"),
    "INT32": Codec("i32", "int32_val"),
    "INT64": Codec("i64", "int64_val"),
    "FLOAT": Codec("f32", "float_val"),
    "DOUBLE": Codec("f64", "double_val"),
    "STRING": Codec("str", "string_val"),
    "JSON": Codec("str", "json_val"),
    "UUID": Codec("str", "uuid_val"),
    "TIME_UUID": Codec("str", "time_uuid_val"),
    "DECIMAL": Codec("str", "decimal_val"),
    "BYTES": Codec("bytes", "bytes_val"),
    "PDF_BYTES": Codec("bytes", "bytes_val"),
    "IMAGE_BYTES": Codec("bytes", "bytes_val"),
    "UNIX_TIMESTAMP": TimeCodec("timestamp", "unix_timestamp_val"),
    "INT32_LIST": ListCodec("list<i64>", "int32_list_val"),
    "INT64_LIST": ListCodec("list<i64>", "int64_list_val"),
    "STRING_LIST": ListCodec("list<str>", "string_list_val"),
}


def codec_of(feature: Field) -> Codec | None:
    """None if no type of column matches, as for a set."""
    name, length = feature.dtype.to_value_type().name, feature.vector_length
    if name == "FLOAT_LIST" and length:
        return VectorCodec(f"vector<f32,{length}>", "float_list_val", length)
    return CODECS.get(name)
