"""`grid.sql`, and the libraries that read its Arrow stream."""

import asyncio
import subprocess
import sys

import duckdb
import numpy as np
import polars as pl
import pyarrow as pa
import pytest

import embergrid
from embergrid import Key


def fill(grid, name, rows):
    def frame(ids):
        return pa.table({"id": ids, "amount": ids / 2, "note": [f"{id:0100}" for id in ids]})

    stored = grid.create_map(name, key=Key("id", "i64"), sample=frame(np.arange(2)))
    for first in range(0, rows, 100_000):
        stored.put_all(frame(np.arange(first, min(first + 100_000, rows))))


@pytest.mark.smoke
def test_every_reader_gets_all_rows_of_the_same_query(grid, name):
    fill(grid, name, 5000)
    query = grid.sql(f"SELECT * FROM {name}")
    assert query.schema.names == ["id", "amount", "note"] and len(list(query.batches())) > 1
    assert duckdb.sql("SELECT count(*) FROM query a JOIN query b USING (id)").fetchall() == [(5000,)]
    for frame in [query.to_pandas(), query.to_polars(), pl.DataFrame(query), pa.table(query).to_pydict()]:
        assert sorted(frame["id"]) == list(range(5000))
    assert sorted(row["id"] for row in query.to_list()) == sorted(row["id"] for row in query) == list(range(5000))
    assert list(grid.sql(f"SELECT max(amount) AS top, NULL AS none FROM {name}")) == [{"top": 2499.5, "none": None}]
    assert grid.sql(f"SELECT * FROM {name} WHERE id < 0").to_arrow() == query.schema.empty_table()


def test_a_read_is_one_request(grid, name, monkeypatch):
    fill(grid, name, 3)
    monkeypatch.delattr(embergrid._native.Client, "sql_columns")
    for condition, count in ("id < 2", 2), ("false", 0):
        query = grid.sql(f"SELECT id FROM {name} WHERE {condition}")
        assert len(query.to_list()) == len(list(query)) == len(query.to_pandas()["id"]) == count


@pytest.mark.parametrize(
    "statement", ["CREATE TABLE t (id bigint)", " drop table t", "-- a\n/* b */ INSERT INTO t VALUES (1)"]
)
def test_a_statement_that_writes_fails_although_its_rows_are_not_read(grid, statement):
    with pytest.raises(embergrid.InvalidError, match="SQL only reads"):
        grid.sql(statement)


def test_a_failure_never_looks_like_the_end(grid, name):
    fill(grid, name, 5000)
    with pytest.raises(embergrid.InvalidError, match="did you mean `amount`"):
        grid.sql(f"SELECT amont FROM {name}").to_list()
    last = list(grid.sql(f"SELECT id FROM {name}"))[-1]["id"]
    query = grid.sql(f"SELECT note, 1 / (id - :last) AS x FROM {name}", last=last)
    assert next(query.batches()).num_rows > 0
    for read in query.to_arrow, query.to_list, lambda: list(query):
        with pytest.raises(embergrid.InvalidError, match=f"row {last}"):
            read()
    with pytest.raises(duckdb.Error, match="divided by zero"):
        duckdb.sql("SELECT sum(x) FROM query").fetchall()


def test_a_query_is_rejected_once_its_column_has_another_type(grid, name):
    def create(value):
        frame = pa.table({"id": [1], "a": [value]})
        grid.create_map(name, key=Key("id", "i64"), sample=frame).put_all(frame)

    create(1)
    query, unread = grid.sql(f"SELECT a FROM {name}"), grid.sql(f"SELECT a FROM {name}")
    assert query.schema.types == [pa.int64()]
    grid.drop_map(name)
    create(1.5)
    assert unread.to_arrow().to_pylist() == [{"a": 1.5}]
    with pytest.raises(embergrid.ConflictError, match="columns of the map have changed"):
        query.to_arrow()
    with pytest.raises(duckdb.Error, match="columns of the map have changed"):
        duckdb.sql("SELECT a FROM query").fetchall()


def test_asyncio(grid, name):
    async def read():
        query = (await embergrid.connect_async(grid.address)).sql(f"SELECT id FROM {name} ORDER BY id DESC")
        assert (await query.schema()).names == ["id"]
        return [list(frame["id"]) for frame in [await query.to_pandas(), await query.to_polars()]]

    fill(grid, name, 3)
    assert asyncio.run(read()) == [[2, 1, 0]] * 2


#: Each prints the sum of the lengths of the notes.
READERS = [
    "import pyarrow.compute as pc; print(sum(pc.sum(pc.utf8_length(b['note'])).as_py() for b in query.batches()))",
    "import duckdb; print(duckdb.sql('SELECT sum(length(note)) FROM query').fetchall()[0][0])",
    "import polars as pl; total = pl.scan_arrow_c_stream(query).select(pl.col('note').str.len_chars().sum());"
    "print(total.collect(engine='streaming').item())",
]


@pytest.mark.long
def test_five_million_rows_stream_in_under_300_mb(grid, name):
    fill(grid, name, 5_000_000)
    opening = f"import embergrid; query = embergrid.connect('{grid.address}').sql('SELECT * FROM {name}')"
    # Not `getrusage`, whose peak includes that of the parent.
    peak = "print(open('/proc/self/status').read().split('VmHWM:')[1].split()[0])"
    for reader in READERS:
        output = subprocess.check_output([sys.executable, "-c", f"{opening}; {reader}; {peak}"])
        total, kibibytes = map(int, output.split()[-2:])
        print(f"{kibibytes * 1024 / 1e6:.0f} MB: {reader}")
        assert total == 500_000_000 and kibibytes * 1024 < 300e6
    grid.delete("map", name)
