"""Lists of ids and tags keep every element on their way in and out. PyArrow, Polars and DuckDB are the witnesses."""

import os
import subprocess

import duckdb
import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from sklearn.linear_model import Ridge

import embergrid
from embergrid import Column, Key

ROWS = [
    {"id": 1, "seen": [108_775_015, 2**63 - 1, -(2**63)], "tags": ["a,b", "", 'é"\n']},
    {"id": 2, "seen": [], "tags": None},
    {"id": 3, "seen": None, "tags": []},
    {"id": 4, "seen": [7], "tags": ["7"]},
]
TABLE = pa.Table.from_pylist(ROWS)
FRAMES = {
    "dicts": ROWS,
    "objects": pd.DataFrame(ROWS),
    "arrays": TABLE.to_pandas(),
    "arrow_dtype": TABLE.to_pandas(types_mapper=pd.ArrowDtype),
    "arrow": TABLE,
    "polars": pl.from_arrow(TABLE),
}


@pytest.fixture
def users(grid, name):
    columns = [Column("seen", "list<i64>", nullable=True), Column("tags", "list<str>", nullable=True)]
    return grid.create_map(name, key=Key("id", "i64"), columns=columns)


@pytest.fixture
def command(address):
    def run(*arguments):
        command = [os.environ["EMBERGRID_BINARY"], "--addr", address, *arguments]
        return subprocess.run(command, capture_output=True, text=True)

    return run


def stored(grid, name):
    return grid.sql(f"SELECT id, seen, tags FROM {name} ORDER BY id").to_list()


def types(grid, name):
    return {column["name"]: column["type"] for column in grid.get("map", name)["spec"]["columns"]}


@pytest.mark.parametrize("kind", FRAMES)
def test_a_frame_of_lists_gives_list_columns(grid, name, kind):
    grid.create_map(name, key="id", sample=FRAMES[kind]).put_all(FRAMES[kind])
    assert types(grid, name) == {"seen": "list<i64>", "tags": "list<str>"}
    assert stored(grid, name) == ROWS


def test_only_lists_with_floats_are_vectors(grid, name):
    sample = pd.DataFrame({"id": [1, 2], "same_length": [[1, 2], [3, 4]], "embedding": [[1, 2], [0.5, 1]]})
    sample["declared"] = pd.Series([[], None], dtype=pd.ArrowDtype(pa.list_(pa.string())))
    grid.create_map(name, key="id", sample=sample).put_all(sample)
    assert types(grid, name) == {"same_length": "list<i64>", "embedding": "vector<f32,2>", "declared": "list<str>"}

    for values, message in [
        ([[0.5], [0.5, 1]], "differ in length"),
        ([[1], ["a"]], "one type"),
        ([[1], 1], "one type"),
    ]:
        with pytest.raises(embergrid.InvalidError, match=f"`x`.*{message}"):
            grid.create_map(f"{name}_rejected", key="id", sample=pd.DataFrame({"id": [1, 2], "x": values}))


def test_every_result_has_lists(grid, name, users):
    with users.subscribe() as events:
        users.put(1, ROWS[0])
        event = next(event for event in events if event.row)
    assert event.row["seen"] == users.get(1)["seen"] == ROWS[0]["seen"]
    users.put_all(ROWS)

    query = grid.sql(f"SELECT id, seen, tags FROM {name} ORDER BY id")
    query.to_arrow().validate(full=True)
    assert query.to_arrow().to_pylist() == query.to_polars().to_dicts() == ROWS
    assert query.to_pandas()["seen"][0].tolist() == ROWS[0]["seen"]
    assert sorted(users.query(), key=lambda row: row["id"]) == ROWS
    assert grid.sql(f"SELECT seen FROM {name} WHERE id < 0").to_arrow().schema.types == [pa.large_list(pa.int64())]

    connection = grid.duckdb()
    assert connection.sql(f"FROM {name} ORDER BY id").fetchall() == [tuple(row.values()) for row in ROWS]
    assert connection.sql(f"SELECT id FROM {name} WHERE seen = [7] AND tags IS NOT NULL").fetchall() == [(4,)]


def test_a_list_is_a_parameter(users):
    users.put_all(ROWS)
    for seen in [2**53 + 1], np.array([2**53 + 1]), []:
        row = users.execute(2, "SET seen = :seen, tags = :tags", parameters={"seen": seen, "tags": ["a"]})
        assert (row["seen"], row["tags"]) == (list(seen), ["a"])


@pytest.mark.parametrize("element", [None, pd.NA, np.nan, 0.5, 2**63, np.uint64(2**63), "7", [7]])
def test_an_element_that_does_not_fit_rejects_its_row(users, element):
    with pytest.raises(embergrid.InvalidError, match="`seen`: element 2"):
        users.put(1, {"seen": [1, element]})
    with pytest.raises(embergrid.PutAllError) as raised:
        users.put_all([{"id": 1, "seen": (1, element)}, {"id": 2, "seen": np.array([1.0, 2**24 + 1])}])
    assert list(raised.value.errors) == [0]
    assert users.get(2)["seen"] == [1, 2**24 + 1]


WRITERS = {
    "pyarrow": lambda path: pq.write_table(TABLE, path),
    "pyarrow_2": lambda path: pq.write_table(TABLE, path, data_page_version="2.0", use_compliant_nested_type=False),
    "polars": lambda path: pl.from_arrow(TABLE).write_parquet(path),
    "duckdb": lambda path: duckdb.from_arrow(TABLE).write_parquet(str(path)),
}


@pytest.mark.parametrize("writer", WRITERS)
def test_parquet_of_other_libraries_is_loaded(grid, name, users, command, tmp_path, writer):
    WRITERS[writer](tmp_path / "rows.parquet")
    assert command("map", "load", name, tmp_path / "rows.parquet").returncode == 0
    assert stored(grid, name) == ROWS


def test_other_libraries_read_an_export(name, users, command, tmp_path):
    users.put_all(ROWS)
    path = tmp_path / "rows.parquet"
    assert command("map", "export", name, path).returncode == 0
    for table in pq.read_table(path), pl.read_parquet(path).to_arrow(), pa.table(duckdb.read_parquet(str(path))):
        assert table.select(TABLE.column_names).sort_by("id").to_pylist() == ROWS


@pytest.mark.parametrize(
    ("seen", "message"),
    [
        (pa.array([[1, None]]), "`seen`: element 2 of the list is null"),
        (pa.array([[1, 2**63]], pa.list_(pa.uint64())), "`seen`: element 2"),
        (pa.array([[0] * 65_537]), "`seen`: the list has more than 65,536 elements"),
        (pa.array([[1.0, 2**24 + 1]]), "`seen` is list<i64>: a vector of 2"),
        (pa.array([[[1]]]), "`seen` has an unsupported type"),
    ],
    ids=["null", "unsigned", "long", "floats", "nested"],
)
def test_a_list_in_parquet_that_does_not_fit_is_rejected(name, users, command, tmp_path, seen, message):
    pq.write_table(pa.table({"id": [1], "seen": seen}), tmp_path / "rows.parquet")
    assert message in command("map", "load", name, tmp_path / "rows.parquet").stderr
    assert users.size() == 0


def test_a_model_reads_a_list_of_ids(grid, name):
    random = np.random.default_rng(0)
    seen = 2**24 + random.integers(0, 8, (50, 3))
    sample = pd.DataFrame({"seen": seen.tolist()})
    model = Ridge().fit(seen, (seen % 2).sum(axis=1))
    grid.deploy(name, model, sample=sample, alias="live")

    users = grid.score_on_write(
        name, key="id", model=f"{name}@live", sample=sample.reset_index(names="id"), deadline=60
    )
    assert types(grid, name) == {"seen": "list<i64>"}
    for scores in users.put_all(sample.reset_index(names="id")), grid.predict(name, sample):
        np.testing.assert_allclose(scores[name], model.predict(seen), atol=1e-5)


def test_several_lists_that_a_model_reads_as_floats_are_vectors_unless_that_rounds_them(grid, name):
    random = np.random.default_rng(0)
    arrays = {"pixels": random.integers(0, 256, (50, 4)), "counts": random.integers(0, 9, (50, 2))}
    arrays["seen"] = 2**24 + random.integers(0, 8, (50, 3))
    sample = pd.DataFrame({column: array.tolist() for column, array in arrays.items()})
    matrix = np.hstack(list(arrays.values()))
    model = Ridge().fit(matrix, (matrix % 2).sum(axis=1))
    grid.deploy(name, model, sample=sample, alias="live")

    rows = sample.reset_index(names="id")
    images = grid.score_on_write(name, key="id", model=f"{name}@live", sample=rows, deadline=60)
    assert types(grid, name) == {"pixels": "vector<f32,4>", "counts": "vector<f32,2>", "seen": "list<i64>"}
    for scores in images.put_all(rows), grid.predict(name, sample):
        np.testing.assert_allclose(scores[name], model.predict(matrix), atol=1e-5)

    with pytest.raises(embergrid.InvalidError, match=r"both lists.*declare the others as `vector<f32,N>`"):
        grid.predict(name, sample.assign(counts=[[2**24 + 1, 0]] * 50))
