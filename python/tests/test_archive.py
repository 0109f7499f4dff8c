"""A map with an archive: its definition, `flush_archive`, and its files as other libraries read them."""

import pandas as pd
import polars as pl
import pyarrow.dataset
import pytest

import embergrid
from embergrid import Archive, Column, FilesConnection, Key, MapSpec

COLUMNS = [
    Column("time", "timestamp"),
    Column("tags", "list<str>", nullable=True),
    Column("shops", "list<i64>", nullable=True),
    Column("embedding", "vector<f32,2>", nullable=True),
    Column("photo", "bytes", nullable=True),
    Column("is_fraud", "bool", nullable=True, label=True),
]
#: The first two have left memory once they are archived.
ORDERS = {
    1: {"tags": ["new", "é"], "shops": [7, -(2**63)], "embedding": [0.5, -1.0], "photo": b"\x00\xff"},
    2: {"tags": None, "shops": None, "embedding": None, "photo": None},
    9: {"tags": [], "shops": [], "embedding": [0.0, 2.0], "photo": b""},
}


@pytest.fixture
def orders(grid, name, tmp_path):
    """The map, in which each order is from the day of the month that is its key."""
    lake = FilesConnection(name, directory=str(tmp_path), shared=True, serves="archives")
    archive = Archive(name, path="orders", max_age="1h")
    grid.apply([lake, MapSpec(name, key=Key("id", "i64"), events=True, columns=COLUMNS, ttl="2d", archive=archive)])
    assert grid.spec(MapSpec, name).archive == archive

    orders = grid.map(name)
    for key, row in ORDERS.items():
        orders.put(key, row | {"time": pd.Timestamp(2025, 3, key, tz="UTC")})
    return orders


def test_old_rows_leave_memory_for_files_that_other_libraries_read(orders, tmp_path):
    orders.set_label(9, "is_fraud", True)
    status = orders.flush_archive()
    assert (status["events"], status["changes"], orders.size()) == (3, 1, 1)

    events = tmp_path / "orders/events"
    by_polars = pl.read_parquet(events / "*/*.parquet", hive_partitioning=True).to_dicts()
    by_arrow = pyarrow.dataset.dataset(events, partitioning="hive").to_table().to_pylist()
    for rows in by_polars, by_arrow:
        assert {row["id"]: {column: row[column] for column in ORDERS[1]} for row in rows} == ORDERS
        assert sorted(str(row["archive_day"]) for row in rows) == ["2025-03-01", "2025-03-02", "2025-03-09"]

    changes = pl.read_parquet(tmp_path / "orders/changes/*/*.parquet")
    assert changes.select("id", "is_fraud").rows() == [(9, True)]


def test_duckdb_has_the_whole_history_with_the_labels_of_recalled_rows(grid, name, orders):
    orders.flush_archive()
    orders.update_all(pd.DataFrame({"id": [1], "is_fraud": [True]}))
    orders.recall()

    statement = f"SELECT id, is_fraud, tags FROM {name} ORDER BY id"
    assert grid.duckdb().execute(statement).fetchall() == [(1, True, ["new", "é"]), (2, None, None), (9, None, [])]
    assert grid.duckdb(archive=False).execute(f"SELECT count(*) FROM {name} WHERE id = 2").fetchall() == [(0,)]


def test_a_file_is_given_up(orders, tmp_path):
    orders.flush_archive()
    [file] = tmp_path.glob("orders/events/*-01/*.parquet")
    with pytest.raises(embergrid.InvalidError, match="is no file of an archive"):
        orders.flush_archive(discard=str(file))

    path = file.relative_to(tmp_path / "orders").as_posix()
    assert orders.flush_archive(take_over=True, discard=path)["events"] == 2
