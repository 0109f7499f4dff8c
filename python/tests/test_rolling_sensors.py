"""Sequences, decayed aggregates and quantiles equal those of polars, live and after a replay, and feed a model."""

import os
import subprocess
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import numpy as np
import polars as pl
import pyarrow.parquet as pq
import pytest
import requests
from onnx import TensorProto, helper, save

import embergrid
from embergrid import BindingSpec, Column, Count, Key, MapSpec, Mean, Quantile, Rolling, Sequence, Sum

VALUES, N, KEEP = ["temp", "rpm", "amps"], 15, 64
DECAY = {"half_life": "1m", "over": "2h"}
FEATURES = [
    Sequence("window", of=VALUES, n=N, over="1h"),
    Sequence("padded", of=VALUES, n=N, pad=0, over="1h"),
    Count("rate", **DECAY),
    Sum("total", of="temp", **DECAY),
    Mean("level", of="temp", **DECAY),
    Quantile("p95", of="temp", q=0.95, over="1h"),
]


def readings(rows):
    """Two pumps with a reading every few seconds, of which some lack the temperature. The older ones get folded."""
    draw = np.random.default_rng(88)
    start = datetime(2025, 3, 1, tzinfo=UTC)
    frame = pl.DataFrame(
        {
            "id": range(rows),
            "pump": draw.choice(["a", "b"], rows),
            "time": [start + timedelta(milliseconds=int(ms)) for ms in draw.integers(1, 8_000, rows).cumsum()],
            **{name: draw.normal(50, 10, rows) for name in VALUES},
        }
    )
    return frame.with_columns(temp=pl.when(pl.col("id") % 97 != 50).then("temp"))


def create(grid, name, features):
    columns = [Column("pump", "str"), Column("time", "timestamp")]
    return grid.create_map(
        name,
        key=Key("id", "i64", affinity="pump"),
        columns=columns + [Column(value, "f64", nullable=True) for value in VALUES],
        rolling=Rolling("pump", time="time", features=features),
    )


def by_polars(frame):
    """A feature holds the events before its row, so each sum is less the row's own term."""

    def decayed(term):
        return (term.ewm_sum_by("time", half_life=DECAY["half_life"]) - term).over("pump")

    def lags(pad):
        shifted = (pl.col(value).shift(lag, fill_value=pad) for lag in range(N, 0, -1) for value in VALUES)
        return pl.concat_list(each.over("pump").fill_null(np.nan).cast(pl.Float32) for each in shifted)

    temp, earlier = pl.col("temp"), pl.int_range(pl.len()).over("pump")
    total, values = decayed(temp.fill_null(0)), decayed(temp.is_not_null().cast(pl.Float64))
    return frame.with_columns(
        window=pl.when(earlier >= N).then(lags(None)),
        padded=lags(0),
        rate=decayed(pl.col("id") * 0.0 + 1),
        total=total,
        level=pl.when(earlier > 0).then(total / values),
        p95=temp.shift(1).rolling_quantile(0.95, "linear", window_size=KEEP, min_samples=1).over("pump"),
    )


def assert_features(stored, expected):
    stored = pl.from_arrow(stored).sort("id")
    for name in (feature.name for feature in FEATURES):
        assert stored[name].is_null().equals(expected[name].is_null()), name
        found, wanted = (np.array(frame[name].drop_nulls().to_list()) for frame in (stored, expected))
        np.testing.assert_allclose(found, wanted, rtol=1e-9, atol=1e-9, err_msg=name)


@pytest.mark.filterwarnings("ignore:altered the map")
@pytest.mark.parametrize("is_replayed", [False, True], ids=["live", "replayed"])
def test_polars_computes_the_same(grid, name, is_replayed):
    frame = readings(1_200)
    pumps = create(grid, name, [Count("n", over="1h")] if is_replayed else FEATURES)
    pumps.put_all(frame[:1_000])
    if is_replayed:
        pumps = create(grid, name, FEATURES)
        pumps.backfill()
    pumps.put_all(frame[1_000:])
    assert_features(pumps.query().to_arrow(), by_polars(frame))
    pumps.backfill(recompute=True)
    assert_features(pumps.query().to_arrow(), by_polars(frame))


def test_a_sequence_with_nan_passes_every_interface(grid, address, name, tmp_path):
    def command(*arguments):
        return subprocess.check_output([os.environ["EMBERGRID_BINARY"], "--addr", address, *arguments], text=True)

    pumps = create(grid, name, [Sequence("window", of=["temp", "rpm"], n=1, over="1h")])
    pumps.put_all(readings(2).with_columns(pump=pl.lit("a"), temp=pl.lit(None, pl.Float64), rpm=7.0))
    as_json = requests.get(f"http://{address}/v1/maps/{name}/rows/1?affinity=a").json()["row"]["window"]
    assert as_json == ["NaN", 7]
    at = (readings(2)["time"][1] + timedelta(seconds=1)).isoformat()
    assert command("map", "features", name, "a", "--at", at) == 'window = ["NaN",7.0]\n'
    assert grid.sql(f'SELECT "window"[1] IS NULL AS n FROM {name} WHERE id = 1').to_list() == [{"n": True}]
    for given in [as_json, [np.nan, 7], [None, 7], np.array([np.nan, 7], np.float32)]:
        assert grid.sql(f"SELECT :v[1] IS NULL AND :v[2] = 7 AS n FROM {name} LIMIT 1", v=given).to_list()[0]["n"]

    found = [pumps.get(1, affinity="a")["window"]]
    for suffix in ["csv", "jsonl", "parquet"]:
        path = tmp_path / f"rows.{suffix}"
        command("map", "export", name, path)
        columns = [Column("window", "vector<f32,2>", nullable=True)]
        copy = grid.create_map(f"{name}_{suffix}", key=Key("id", "i64"), columns=columns)
        ignored = ["pump", "time", "__created", "__admitted_us", "__corrected", *VALUES]
        command("map", "load", f"{name}_{suffix}", path, "--ignore-columns", ",".join(ignored))
        found.append(copy.get(1, affinity="a")["window"])
        assert copy.get(0, affinity="a")["window"] is None
    found.append(pq.read_table(path).sort_by("id")["window"][1].as_py())
    np.testing.assert_array_equal(found, [[np.nan, 7]] * 5)


@pytest.mark.filterwarnings("ignore:.* stored without a score")
@pytest.mark.parametrize("null", ["reject", "nan"])
def test_a_model_reads_the_sequence_and_the_row(grid, address, name, tmp_path, null):
    """The model weighs each element of its input [rows, 16, 3] by its position, and takes NaN for 0."""
    weights = np.arange(48, dtype=np.float32).reshape(16, 3)
    nodes = [
        helper.make_node("IsNaN", ["x"], ["absent"]),
        helper.make_node("Where", ["absent", "zero", "x"], ["filled"]),
        helper.make_node("Mul", ["filled", "weights"], ["terms"]),
        helper.make_node("ReduceSum", ["terms", "axes"], ["y"], keepdims=0),
    ]
    constants = [
        helper.make_tensor("zero", TensorProto.FLOAT, [], [0]),
        helper.make_tensor("weights", TensorProto.FLOAT, [16, 3], weights.ravel()),
        helper.make_tensor("axes", TensorProto.INT64, [2], [1, 2]),
    ]
    x = helper.make_tensor_value_info("x", TensorProto.FLOAT, ["rows", 16, 3])
    y = helper.make_tensor_value_info("y", TensorProto.FLOAT, ["rows"])
    graph = helper.make_graph(nodes, "weighted", [x], [y], constants)
    version = tmp_path / "1"
    version.mkdir()
    save(helper.make_model(graph, opset_imports=[helper.make_opsetid("", 17)]), version / "model.onnx")
    (version / "manifest.toml").write_text(
        f"format = 1\nname = '{name}'\nversion = 1\nfile = 'model.onnx'\nkind = 'onnx'\n"
        f"[[inputs]]\nname = 'x'\ntype = 'f32'\nfeatures = {['window', *VALUES]}\nnull = '{null}'\n"
    )
    subprocess.check_call([os.environ["EMBERGRID_BINARY"], "--addr", address, "model", "deploy", name, version])
    pumps = create(grid, name, FEATURES[:1])
    grid.apply(BindingSpec(name, map=name, model=f"{name}@1", outputs={"y": "y"}, deadline="60s"))

    frame = readings(200)
    pumps.put_all(frame)
    rows = by_polars(frame).iter_rows(named=True)
    inputs = np.array([(row["window"] or [None] * 45) + [row[value] for value in VALUES] for row in rows], np.float32)
    expected = (np.nan_to_num(inputs) if null == "nan" else inputs) @ weights.ravel()
    stored = pumps.query().to_pandas().sort_values("id")["y"]
    np.testing.assert_allclose(stored.astype(float), expected, rtol=1e-5)
    assert np.isnan(expected).any() == (null == "reject")


def test_the_arguments_of_a_feature_change_only_by_force(grid, name):
    create(grid, name, FEATURES).put_all(readings(1))
    create(grid, name, grid.spec(MapSpec, name).rolling.features)
    for feature, change in zip(FEATURES, [{"n": 3}, {"pad": 1}, {"half_life": "2m"}]):
        with pytest.raises(embergrid.ConflictError, match="force=True"):
            create(grid, name, [replace(feature, **change)])
