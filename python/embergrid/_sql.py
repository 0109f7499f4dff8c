"""Lazy queries, whose rows are an Arrow stream."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pandas as pd
import pyarrow as pa

from . import _gevent, _native
from ._columns import to_table
from ._results import Rows
from ._session import Session, complete
from ._values import Row
from .errors import ConflictError


class AsyncQuery:
    """A `Query` for asyncio, from `AsyncGrid.sql`. Arrow's stream interface blocks, so only `Query` has it."""

    def __init__(self, session: Session, statement: str, columns: list[_native.OutputColumn]) -> None:
        self._session = session
        self._statement = statement
        #: The columns of the result.
        self.schema: pa.Schema = to_table(columns).schema

    async def batches(self) -> AsyncIterator[pa.RecordBatch]:
        """See `Query.batches`."""
        rows = await self._start()
        while (batch := await self._next_batch(rows)) is not None:
            yield batch

    async def to_arrow(self) -> pa.Table:
        """See `Query.to_arrow`."""
        return pa.Table.from_batches([batch async for batch in self.batches()], self.schema)

    async def to_pandas(self) -> pd.DataFrame:
        """See `Query.to_pandas`."""
        return await self._session.compute(Rows(await self.to_arrow()).to_pandas)

    async def to_polars(self) -> Any:
        """See `Query.to_polars`."""
        return await self._session.compute(Rows(await self.to_arrow()).to_polars)

    async def _start(self) -> _native.SqlRows:
        return await self._session.run((await self._session.client()).sql(self._statement))

    async def _next_batch(self, rows: _native.SqlRows) -> pa.RecordBatch | None:
        columns = await self._session.run(rows.next_batch())
        if columns is None:
            return None
        # `*` may have gained columns since the schema was read. Arrow's readers would reinterpret one of another type.
        with contextlib.suppress(KeyError):
            table = to_table(columns).select(self.schema.names)
            if table.schema.equals(self.schema):
                return table.to_batches()[0]
        raise ConflictError("the columns of the map have changed since the query was made", "call `sql` again")


class Query:
    """A checked `SELECT`, from `Grid.sql`. It holds no rows, and runs each time that it is read.

    Iterating gives dicts. DuckDB, polars and pyarrow read it as an Arrow stream. Times are in UTC.
    """

    def __init__(self, query: AsyncQuery) -> None:
        self._query = query
        #: The columns of the result.
        self.schema: pa.Schema = query.schema

    def batches(self) -> Iterator[pa.RecordBatch]:
        """The rows as they arrive, in constant memory. Dropping the iterator cancels the query."""
        rows = complete(self._query._start())
        while (batch := complete(self._query._next_batch(rows))) is not None:
            yield batch

    def to_arrow(self) -> pa.Table:
        """All rows as an Arrow table."""
        return pa.Table.from_batches(list(self.batches()), self.schema)

    def to_pandas(self) -> pd.DataFrame:
        """All rows as a pandas frame. Integers with nulls become `Int64`, so that none is rounded."""
        return Rows(self.to_arrow()).to_pandas()

    def to_polars(self) -> Any:
        """All rows as a polars frame."""
        return Rows(self.to_arrow()).to_polars()

    def __arrow_c_schema__(self) -> object:
        return self.schema.__arrow_c_schema__()

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        batches = _gevent.without_switching(self.batches())
        return pa.RecordBatchReader.from_batches(self.schema, batches).__arrow_c_stream__(requested_schema)

    def __iter__(self) -> Iterator[Row]:
        for batch in self.batches():
            yield from batch.to_pylist()

    def __repr__(self) -> str:
        return f"<Query of {', '.join(self.schema.names)}: `to_pandas()` runs it>"
