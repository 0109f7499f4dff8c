"""A map as a source of DuckDB's Arrow scan."""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

import pyarrow as pa
import pyarrow.compute as pc
from duckdb._sources import ArrowScanSource
from duckdb._sources.nodes import Node

from .. import _gevent, _native
from .._session import complete
from .._sql import conform
from .condition import Condition, can_push, quote

if TYPE_CHECKING:
    from .._grid import Grid


class Table(ArrowScanSource):  # type: ignore[misc]
    """Each scan is a `SELECT` of its own, so a query may read the table several times. With `archive`, each
    scan of a map that has one is a query of that archive instead.

    NaN arrives as NULL, which is what the grid's conditions take it for. DuckDB would sort it above all numbers, and
    a condition would then keep other rows in DuckDB than in the grid.
    """

    schema_is_stable = True

    def __init__(self, grid: Grid, name: str, archive: bool) -> None:
        super().__init__(grid)
        self._grid = grid
        self._map = grid.map(name)
        self._reads_archive = archive and complete(self._map._rows._has_archive())
        self._schema = grid.sql(f"SELECT * FROM {quote(name)}").schema

    @property
    def column_names(self) -> list[str]:
        return list(self._schema.names)

    def __arrow_c_schema__(self) -> object:
        return self._schema.__arrow_c_schema__()

    def rows(self) -> int:
        """The planner's estimate, by which a join builds its hash table from the smaller side."""
        return _gevent.call_without_switching(self._map.size)

    def accepts(self, predicate: Node) -> bool:
        """Whether the grid applies this predicate. DuckDB applies the others."""
        return can_push(predicate)

    def stream(self, columns: Sequence[int] | None, filters: Sequence[Node]) -> tuple[object, bool]:
        """A stream of the rows that satisfy the accepted predicates, and whether it has exactly `columns`."""
        schema = pa.schema([self._schema.field(at) for at in columns]) if columns else self._schema
        batches = (
            self._batches(schema, Condition(filters)) if columns is None or columns else self._keys(Condition(filters))
        )
        reader = pa.RecordBatchReader.from_batches(schema, _gevent.without_switching(batches))
        return reader.__arrow_c_stream__(), bool(columns)

    def _keys(self, condition: Condition) -> Iterator[pa.RecordBatch]:
        """Whole rows of which only the key is read, for a query such as `count(*)` that needs no column."""
        key, *others = self._schema
        for batch in self._batches(pa.schema([key]), condition):
            nulls = [pa.nulls(len(batch), field.type) for field in others]
            yield pa.RecordBatch.from_arrays([*batch.columns, *nulls], schema=self._schema)

    def _batches(self, schema: pa.Schema, condition: Condition) -> Iterator[pa.RecordBatch]:
        batches = self._archived(condition) if self._reads_archive else self._selected(schema, condition)
        for batch in batches:
            yield pa.RecordBatch.from_arrays([*map(_nan_as_null, conform(batch, schema).columns)], schema=schema)

    def _selected(self, schema: pa.Schema, condition: Condition) -> Iterator[pa.RecordBatch]:
        # The names of a wide map may not fit a statement.
        selected = "*" if len(schema) == len(self._schema) else ", ".join(map(quote, schema.names))
        statement = f"SELECT {selected} FROM {quote(self._map.name)}"
        if condition.text:
            statement += f" WHERE {condition.text}"
        return self._grid.sql(statement, condition.parameters).batches()

    def _archived(self, condition: Condition) -> Iterator[pa.RecordBatch]:
        """The matching events of the whole history, with all their columns."""
        async_map = self._map._rows
        start = async_map._start_archive(condition.text, condition.parameters, None, False, _native.Progress())
        rows = complete(start)
        while (table := complete(async_map._next_archived(rows))) is not None:
            yield from table.to_batches()


def _nan_as_null(column: pa.Array) -> pa.Array:
    return pc.if_else(pc.is_nan(column), None, column) if pa.types.is_floating(column.type) else column
