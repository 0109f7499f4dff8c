"""Lazy queries, whose rows are dicts or an Arrow stream."""

import contextlib
import re
from collections.abc import AsyncIterator, Iterator, Mapping
from typing import Any

import pandas as pd
import pyarrow as pa

from . import _gevent, _native, _parameters
from ._columns import to_table
from ._frames import listed
from ._parameters import Parameters
from ._processors import FullKey
from ._results import Rows
from ._session import Session, complete
from ._values import Row, Zone
from .errors import ConflictError, InvalidError

#: The map and the key of a row, by the prefix of the parameters that its columns become.
type Lookups = Mapping[str, tuple[str, FullKey]] | None

#: The first word of a statement, after any comments.
VERB = re.compile(r"(?:\s|--[^\n]*|/\*.*?\*/)*+(\w*)", re.DOTALL)
#: The remedy for each statement that would change something.
WRITES = {
    ("INSERT", "UPDATE", "MERGE"): "write rows with a map's `put`, `put_all` or `execute_where`",
    ("DELETE", "TRUNCATE"): "remove rows with a map's `remove` or `remove_where`",
    ("CREATE", "ALTER"): "a table is called a map here: define it with `grid.create_map` or `grid.apply`",
    ("DROP",): "a table is called a map here: delete it with `grid.drop_map`",
}


def to_statement(
    text: str, parameters: Parameters, values: dict[str, Any], lookups: Lookups, zone: Zone
) -> _native.Statement:
    """Converts the arguments of `Grid.sql`."""
    # A query is sent only when its rows are read. Nobody reads those of `CREATE TABLE`, which would seem to succeed.
    start = VERB.match(text)
    verb = start[1].upper() if start else ""
    for verbs, remedy in WRITES.items():
        if verb in verbs:
            raise InvalidError(f"SQL only reads, so there is no {verb}", remedy)

    named = _parameters.by_name(parameters)
    if repeated := named.keys() & values.keys():
        raise InvalidError(f"the parameter {listed(sorted(repeated))} is given twice", "keep one of the values")
    rows = [_lookup(name, row) for name, row in (lookups or {}).items()]
    return _native.Statement(_native.Sql(text, named | values, zone), rows)


def _lookup(name: str, row: Any) -> tuple[str, str, Any]:
    match row:
        case (str(map_name), (key, affinity)) if isinstance(row[1], tuple):
            return name, map_name, (key, affinity)
        case (str(map_name), key):
            return name, map_name, (key, None)
    raise InvalidError(f"the lookup `{name}` is {row!r}", 'give a map and a key, such as ("users", 17)')


def conform(table: pa.Table | pa.RecordBatch, schema: pa.Schema) -> Any:
    """The columns of a schema that a reader knows. `*` may have gained others since."""
    with contextlib.suppress(KeyError):
        table = table.select(schema.names)
        # Arrow's readers would reinterpret a column of another type.
        if table.schema.equals(schema):
            return table
    raise ConflictError("the columns of the map have changed", "call `sql` or `duckdb` again")


class AsyncQuery:
    """A `Query` for asyncio, from `AsyncGrid.sql`. Arrow's stream interface blocks, so only `Query` has it.

    Example::

        rows = await grid.sql("SELECT id FROM payments WHERE card = :card", card="c-17").to_list()
    """

    def __init__(self, session: Session, statement: _native.Statement) -> None:
        self._session = session
        self._statement = statement
        self._schema: pa.Schema | None = None
        #: See `Query.models`.
        self.models: list[str] | None = None

    async def schema(self) -> pa.Schema:
        """See `Query.schema`."""
        if self._schema is None:
            columns = await self._session.run((await self._session.client()).sql_columns(self._statement))
            self._schema = to_table(columns).schema
        return self._schema

    async def to_list(self) -> list[Row]:
        """See `Query.to_list`."""
        self.models, rows = await self._session.run((await self._session.client()).sql_dicts(self._statement))
        return rows

    async def batches(self) -> AsyncIterator[pa.RecordBatch]:
        """See `Query.batches`."""
        rows = await self._start()
        while (batch := await self._next_batch(rows)) is not None:
            yield batch

    async def to_arrow(self) -> pa.Table:
        """See `Query.to_arrow`."""
        rows, batches = await self._start(), []
        while (batch := await self._next_batch(rows)) is not None:
            batches.append(batch)
        return pa.Table.from_batches(batches) if batches else self._to_table(rows.columns())

    async def to_pandas(self) -> pd.DataFrame:
        """See `Query.to_pandas`."""
        return await self._session.compute(Rows(await self.to_arrow()).to_pandas)

    async def to_polars(self) -> Any:
        """See `Query.to_polars`."""
        return await self._session.compute(Rows(await self.to_arrow()).to_polars)

    async def __aiter__(self) -> AsyncIterator[Row]:
        rows = await self._start()
        while dicts := await self._next_dicts(rows):
            for row in dicts:
                yield row

    async def _start(self) -> _native.SqlRows:
        rows = await self._session.run((await self._session.client()).sql(self._statement))
        self.models = rows.models
        return rows

    async def _next_dicts(self, rows: _native.SqlRows) -> list[Row] | None:
        return await self._session.run(rows.next_dicts())

    async def _next_batch(self, rows: _native.SqlRows) -> pa.RecordBatch | None:
        columns = await self._session.run(rows.next_columns())
        return None if columns is None else self._to_table(columns).to_batches()[0]

    def _to_table(self, columns: list[_native.OutputColumn]) -> pa.Table:
        return to_table(columns) if self._schema is None else conform(to_table(columns), self._schema)

    def __repr__(self) -> str:
        return "<embergrid.AsyncQuery: `await to_list()` or `await to_pandas()` runs it>"


class Query:
    """A `SELECT`, from `Grid.sql`. It holds no rows, and runs each time that it is read.

    Iterating gives dicts as they arrive. DuckDB, polars and pyarrow read it as an Arrow stream. Times are in UTC.

    Reading raises:
        InvalidError: The statement is wrong or not supported, such as a join; or it lacks a parameter.
        NotFoundError: The map, a model, or the row of a lookup does not exist.
        DeniedError: The user lacks `read` on one of the maps, or `predict` on a model.
    """

    def __init__(self, query: AsyncQuery) -> None:
        self._query = query

    @property
    def schema(self) -> pa.Schema:
        """The columns of the result. The first use asks a node, which checks the statement without running it.

        Later frames and batches keep these columns, or raise `ConflictError` if the map no longer has them.
        """
        return complete(self._query.schema())

    @property
    def models(self) -> list[str] | None:
        """The versions that `predict` used in the latest read, such as `["ranker@2"]`. None before the first read."""
        return self._query.models

    def to_list(self) -> list[Row]:
        """All rows as dicts. It is the fastest way to read a few rows."""
        return complete(self._query.to_list())

    def batches(self) -> Iterator[pa.RecordBatch]:
        """The rows as they arrive, in constant memory. Dropping the iterator cancels the query."""
        rows = complete(self._query._start())
        while (batch := complete(self._query._next_batch(rows))) is not None:
            yield batch

    def to_arrow(self) -> pa.Table:
        """All rows as an Arrow table."""
        return complete(self._query.to_arrow())

    def to_pandas(self) -> pd.DataFrame:
        """All rows as a pandas frame. `Rows.to_pandas` explains how nulls are converted."""
        return Rows(self.to_arrow()).to_pandas()

    def to_polars(self) -> Any:
        """All rows as a polars frame."""
        return Rows(self.to_arrow()).to_polars()

    def __arrow_c_schema__(self) -> object:
        return _gevent.call_without_switching(lambda: self.schema).__arrow_c_schema__()

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        schema, batches = _gevent.call_without_switching(lambda: self.schema), _gevent.without_switching(self.batches())
        return pa.RecordBatchReader.from_batches(schema, batches).__arrow_c_stream__(requested_schema)

    def __iter__(self) -> Iterator[Row]:
        rows = complete(self._query._start())
        while dicts := complete(self._query._next_dicts(rows)):
            yield from dicts

    def __repr__(self) -> str:
        return "<embergrid.Query: `to_list()` or `to_pandas()` runs it>"
