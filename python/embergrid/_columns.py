"""Columns to and from the extension. `src/columns.rs` is the other side."""

from contextlib import suppress
from dataclasses import dataclass
from datetime import timezone, tzinfo
from typing import TYPE_CHECKING, Any
from zoneinfo import ZoneInfo

import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.compute as pc

from . import _native
from ._values import EXACT_INTEGER, ZONE_HINT, Zone, is_array, normalize, parse_time, to_tzinfo
from .errors import InvalidError

if TYPE_CHECKING:
    from ._native import InputColumn, OutputColumn

ARROW_TYPES = {
    "bool": pa.bool_(),
    "i32": pa.int32(),
    "i64": pa.int64(),
    "f32": pa.float32(),
    "f64": pa.float64(),
    "str": pa.large_string(),
    "bytes": pa.large_binary(),
    "timestamp": pa.timestamp("ms", "UTC"),
}
#: Arrow's types that are handed over as buffers, and the grid's type for each.
BUFFERED = {
    pa.types.is_floating: "f64",
    pa.types.is_integer: "i64",
    pa.types.is_boolean: "bool",
    pa.types.is_string: "str",
    pa.types.is_large_string: "str",
    pa.types.is_string_view: "str",
    pa.types.is_timestamp: "timestamp",
    pa.types.is_date: "timestamp",
}
ARROW_LISTS = (pa.ListType, pa.LargeListType, pa.FixedSizeListType, pa.ListViewType, pa.LargeListViewType)
#: An element of a vector holds every integer up to this magnitude.
EXACT_F32_INTEGER = 2**24
#: Matches a time that ends with its offset from UTC.
HAS_OFFSET = r":.*(Z|[+-]\d\d:?\d\d)$"
BUILTINS = {bool: "bool", int: "i64", float: "f64", str: "str", bytes: "bytes"}


@dataclass(frozen=True)
class TypedColumn:
    """An Arrow array of one of the grid's types."""

    name: str
    array: pa.Array
    buffered: str

    def kind(self) -> str | None:
        return self.buffered

    def is_all_null(self) -> bool:
        return bool(self.array.null_count == len(self.array))

    def largest_magnitude(self) -> int:
        """The largest absolute value of its integers; 0 if it has none."""
        if not pa.types.is_integer(self.array.type):
            return 0
        return int(max(abs(end or 0) for end in pc.min_max(self.array).as_py().values()))

    def encode(self, zone: Zone, target: str | None = None) -> InputColumn:
        """`target` is the type of the column that it fills."""
        if self.is_all_null():
            return [None] * len(self.array), zone, target
        try:
            array = self._instants(zone) if self.buffered == "timestamp" else self.array
            array = array.cast(ARROW_TYPES[self.buffered])
        except pa.ArrowException:
            # Arrow cannot convert some value. Only that value's row should be rejected.
            return self.array.to_pylist(), zone, target
        nulls = array.is_null().to_numpy(zero_copy_only=False).tobytes() if array.null_count else b""
        if self.buffered == "bool":
            return "bool", nulls, array.fill_null(False).to_numpy(zero_copy_only=False).tobytes(), b""
        if self.buffered == "str":
            offsets = np.frombuffer(array.buffers()[1], np.int64, len(array) + 1, 8 * array.offset)
            text = array.buffers()[2][int(offsets[0]) : int(offsets[-1])]
            return "str", nulls, text.to_pybytes(), (offsets - offsets[0]).tobytes()
        return self.buffered, nulls, array.buffers()[1].slice(8 * array.offset, 8 * len(array)).to_pybytes(), b""

    def _instants(self, zone: Zone) -> pa.Array:
        array = self.array.cast(pa.timestamp("ms")) if pa.types.is_date(self.array.type) else self.array
        if array.type.tz is None:
            if zone is None:
                raise InvalidError(f"the times in the column `{self.name}` have no time zone", ZONE_HINT)
            array = _localized(array, to_tzinfo(zone))
        return pc.floor_temporal(array.cast(pa.timestamp(array.type.unit, "UTC")), unit="millisecond")


@dataclass(frozen=True)
class ObjectColumn:
    """Python objects, each of which is accepted or rejected individually."""

    name: str
    objects: list[Any]
    #: The grid's type, if the frame declares one. Empty lists would not show it.
    declared: str | None = None

    def kind(self) -> str | None:
        """The grid's type of the values; None if all are null."""
        if self.declared:
            return self.declared

        arrays = [value for value in self.objects if is_array(value)]
        try:
            kinds = {kind for value in self.objects if not is_array(value) and (kind := _kind_of(value))}
            element_kinds = {kind for array in arrays for kind in _element_kinds(array)}
        except ValueError as error:
            raise InvalidError(f"the column `{self.name}`: {error}") from None

        # The arrays are judged together: `[1, 2]` is a list of integers, unless another row has `[0.5, 1]`.
        lengths = set(map(len, arrays))
        if kind := _native.array_kind(self.name, sorted(element_kinds), lengths.pop() if len(lengths) == 1 else None):
            kinds.add(kind)
        return _native.column_kind(self.name, sorted(kinds))

    def is_all_null(self) -> bool:
        return self.kind() is None

    def largest_magnitude(self) -> int:
        """The largest absolute value of its integers; 0 if it has none."""
        return max((abs(int(each)) for each in self.objects if isinstance(each, int | np.integer)), default=0)

    def encode(self, zone: Zone, target: str | None = None) -> InputColumn:
        """`target` is the type of the column that it fills."""
        return self.objects, zone, target


type Column = TypedColumn | ObjectColumn


def with_parsed_times(column: Column) -> Column:
    """The column with a `datetime` for each string that is a time, so that a time zone applies to it."""
    if isinstance(column, ObjectColumn):
        return ObjectColumn(column.name, list(map(parse_time, column.objects)))
    # Parsing in Python is slow, so strings that all have an offset stay as they are.
    if (
        column.kind() == "str"
        and not pc.all(pc.match_substring_regex(column.array.cast(pa.large_string()), HAS_OFFSET)).as_py()
    ):
        return ObjectColumn(column.name, list(map(parse_time, column.array.to_pylist())))
    return column


def feature_kind(column: Column, model_input: str) -> str:
    """The grid's type for a column that a model reads as `model_input`."""
    kind = column.kind()
    integers = [min(column.largest_magnitude(), 2**63 - 1)] if kind == "i64" else []
    return _native.feature_kind([kind] if kind else [], integers, model_input)


def vector_kind(column: Column) -> str | None:
    """The type of vector that holds all lists of integers in a column exactly; None if there is none."""
    arrays = [value for value in column.objects if is_array(value)] if isinstance(column, ObjectColumn) else []
    lengths = set(map(len, arrays))
    if len(lengths) != 1 or 0 in lengths:
        return None
    try:
        is_exact = np.abs(np.array(arrays, np.float64)).max() <= EXACT_F32_INTEGER
    except TypeError:
        # An element is `pd.NA`.
        return None
    return f"vector<f32,{lengths.pop()}>" if is_exact else None


def _localized(times: pa.Array, zone: tzinfo) -> pa.Array:
    """Arrow looks a zone up by name, which is reliable only for a `ZoneInfo`: `CET` may name a fixed offset."""
    if isinstance(zone, timezone):
        return pc.subtract_checked(times, pa.scalar(zone.utcoffset(None), pa.duration(times.type.unit)))
    if not (isinstance(zone, ZoneInfo) and zone.key):
        raise pa.ArrowNotImplementedError("Arrow does not know this zone")
    if pc.max(pc.year(times)).as_py() > 2037:
        raise pa.ArrowNotImplementedError("Arrow knows no daylight saving time after 2037")
    return pc.assume_timezone(times, zone.key)


def _kind_of(value: Any) -> str | None:
    if value is None or (isinstance(value, float) and value != value):
        return None
    for builtin, kind in BUILTINS.items():
        if isinstance(value, builtin):
            return kind
    form, plain = normalize(value, "UTC")
    if form == "plain":
        return _kind_of(plain)
    return f"vector<f32,{len(plain) // 4}>" if form == "vector" else form


def _element_kinds(array: Any) -> set[str]:
    """The grid's types of the elements that are not null. NaN counts as a float, since a vector holds it."""
    elements = array[:1] if isinstance(array, np.ndarray) and array.dtype != object else array
    one_of_each_type = dict(zip(map(type, elements), elements, strict=True)).values()
    kinds = ("f64" if isinstance(each, float | np.floating) else _kind_of(each) for each in one_of_each_type)
    return {kind for kind in kinds if kind}


def from_pandas(name: str, values: pd.Series | pd.Index) -> Column:
    dtype = values.dtype.categories.dtype if isinstance(values.dtype, pd.CategoricalDtype) else values.dtype
    # Arrow infers a type for objects, and would treat a naive time as UTC.
    if not pd.api.types.is_object_dtype(dtype) and not isinstance(dtype, pd.IntervalDtype | pd.PeriodDtype):
        with suppress(pa.ArrowException, TypeError):
            return from_arrow(name, pa.array(values, from_pandas=True))
    return ObjectColumn(name, values.tolist())


def from_arrow(name: str, array: pa.Array | pa.ChunkedArray) -> Column:
    if isinstance(array, pa.ChunkedArray):
        array = array.combine_chunks()
    if pa.types.is_dictionary(array.type):
        array = array.dictionary_decode()
    if kind := _buffered_kind(array.type):
        return TypedColumn(name, array, kind)
    if isinstance(array.type, ARROW_LISTS) and (element := _buffered_kind(array.type.value_type)) in ("i64", "str"):
        return ObjectColumn(name, array.to_pylist(), f"list<{element}>")
    return ObjectColumn(name, array.to_pylist())


def _buffered_kind(arrow_type: pa.DataType) -> str | None:
    return next((kind for matches, kind in BUFFERED.items() if matches(arrow_type)), None)


def to_table(columns: list[OutputColumn]) -> pa.Table:
    return pa.table({column["name"]: _to_array(column) for column in columns})


def to_pandas(table: pa.Table) -> pd.DataFrame:
    """See `Rows.to_pandas`. Arrow would give objects for bools with nulls, and round large integers."""
    frame: pd.DataFrame = table.to_pandas()
    for at, (name, column) in enumerate(zip(table.column_names, table.columns, strict=True)):
        if not column.null_count:
            continue
        if pa.types.is_boolean(column.type):
            frame.isetitem(at, column.cast(pa.float64()).to_pandas())
        elif TypedColumn(name, column, "i64").largest_magnitude() >= EXACT_INTEGER:
            frame.isetitem(at, column.to_pandas(types_mapper=lambda _: pd.Int64Dtype()))
    return frame


def _to_array(column: OutputColumn) -> pa.Array:
    kind, data, nulls = column["kind"], column["data"], np.frombuffer(column["nulls"], bool)
    if kind == "bool":
        return pa.array(np.frombuffer(data, bool), mask=nulls)
    validity = pa.py_buffer(np.packbits(~nulls, bitorder="little"))
    if kind.startswith("vector"):
        vectors = pa.list_(pa.float32(), int(kind.removeprefix("vector<f32,").removesuffix(">")))
        return pa.Array.from_buffers(vectors, len(nulls), [validity], children=[pa.array(np.frombuffer(data, "f4"))])
    if kind.startswith("list"):
        [elements] = map(_to_array, column["children"])
        offsets = pa.py_buffer(column["offsets"])
        return pa.Array.from_buffers(pa.large_list(elements.type), len(nulls), [validity, offsets], children=[elements])
    buffers = [column["offsets"], data] if kind in ("str", "bytes") else [data]
    return pa.Array.from_buffers(ARROW_TYPES[kind], len(nulls), [validity, *map(pa.py_buffer, buffers)])
