"""The last N events, slopes and lists equal those of DuckDB: live, after a backfill and after a rebuild."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import duckdb
import numpy as np
import polars as pl
import pytest

from embergrid import Column, Context, Count, Distinct, First, Key, Mean, Rolling, Sequence, Slope, Windows

ROWS = 360
EVERY_ROW = "UNBOUNDED"

#: Each feature with its aggregate in SQL, and the number of earlier rows that this reads.
FEATURES = [
    (Mean("mean", of="temp", events=30, over="7d"), "avg(temp)", 30),
    (Distinct("parts", of="part", events=10, over="7d"), "count(DISTINCT part)", 10),
    (First("before", of="part", events=5, over="7d"), "first(part)", 5),
    (Slope("trend", of="temp", over="7d"), "regr_slope(temp, epoch(time))", EVERY_ROW),
    (Slope("wear", of="temp", against="cycle", events=30, over="7d"), "regr_slope(temp, cycle)", 30),
    (Sequence("seen", of="part", n=4, over="7d"), "list(part)", 4),
]


def cycles():
    """Each engine and each site has more of them than the grid keeps one by one."""
    draw = np.random.default_rng(118)
    start = datetime(2025, 3, 1, tzinfo=UTC)
    frame = pl.DataFrame(
        {
            "id": range(ROWS),
            "cycle": range(ROWS),
            "engine": draw.choice(["a", "b", "c"], ROWS),
            "site": draw.choice(["north", "south"], ROWS),
            "time": [start + timedelta(seconds=int(seconds)) for seconds in draw.integers(1, 400, ROWS).cumsum()],
            "temp": draw.normal(500, 10, ROWS) + np.arange(ROWS),
            "part": draw.integers(0, 12, ROWS) + 2**60,
        }
    )
    return frame.with_columns(temp=pl.when(pl.col("id") % 13 != 12).then("temp"))


def create(grid, name, features):
    def of(entity):
        return [replace(feature, name=f"{entity}_{feature.name}") for feature in features]

    columns = [Column("engine", "str"), Column("site", "str"), Column("time", "timestamp"), Column("part", "i64")]
    return grid.create_map(
        name,
        key=Key("id", "i64", affinity="engine"),
        columns=[*columns, Column("cycle", "i64"), Column("temp", "f64", nullable=True)],
        rolling=Rolling("engine", time="time", features=of("engine")),
        context=Context(deadline="60s", windows=[Windows("site", features=of("site"))]),
    )


def assert_features(engines, frame):
    stored = pl.from_arrow(engines.query().to_arrow()).sort("id")
    database = duckdb.connect()
    database.register("cycles", frame.to_arrow())

    for entity in ["engine", "site"]:
        for feature, aggregate, rows in FEATURES:
            window = f"PARTITION BY {entity} ORDER BY time ROWS BETWEEN {rows} PRECEDING AND 1 PRECEDING"
            query = f"SELECT {aggregate} OVER ({window}) FROM cycles ORDER BY id"
            expected = [value for (value,) in database.execute(query).fetchall()]
            column = stored[f"{entity}_{feature.name}"]

            if isinstance(feature, Sequence):
                assert column.to_list() == [value or [] for value in expected], column.name
            elif column.dtype.is_float():
                # The slope of one point is NaN in DuckDB, and null here.
                np.testing.assert_allclose(column, np.array(expected, float), rtol=1e-7, err_msg=column.name)
            else:
                assert column.to_list() == expected, column.name


@pytest.mark.filterwarnings("ignore:altered the map")
@pytest.mark.parametrize("is_replayed", [False, True], ids=["live", "replayed"])
def test_duckdb_computes_the_same(grid, name, is_replayed):
    frame = cycles()
    features = [Count("n", over="1h"), *(feature for feature, _, _ in FEATURES)]
    engines = create(grid, name, features[:1] if is_replayed else features)
    engines.put_all(frame[:280], history=False)
    if is_replayed:
        engines = create(grid, name, features)
        engines.backfill()

    engines.put_all(frame[280:320], history=False)
    engines.rebuild()
    engines.put_all(frame[320:], history=False)
    assert_features(engines, frame)

    report = engines.verify().verification
    assert {(found["differing"], found["approximate"]) for found in report.features} == {(0, 0)}
