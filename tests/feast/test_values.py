"""Values, keys and names: the responses equal those of Feast's SQLite store."""

from decimal import Decimal
from math import inf, nan
from uuid import UUID
from zoneinfo import ZoneInfo

import pandas as pd
import pytest
from feast import Field
from feast import types as t
from feast.protos.feast.types.EntityKey_pb2 import EntityKey
from feast.protos.feast.types.Value_pb2 import Value
from repository import DAY, NOON, define, frame, read

import embergrid

IDS = [str(UUID(int=1)), str(UUID(int=2))]
#: Feast's type, the column's type, and two values.
SCALARS = {
    "flag": (t.Bool, "bool", [False, True]),
    "small": (t.Int32, "i32", [-(2**31), 0]),
    "large": (t.Int64, "i64", [2**63 - 1, -(2**63)]),
    "single": (t.Float32, "f32", [0.1, -inf]),
    "double": (t.Float64, "f64", [5e-324, -0.0]),
    "text": (t.String, "str", ["", "zwölf\0!"]),
    "blob": (t.Bytes, "bytes", [b"", b"\0\xff"]),
    "moment": (t.UnixTimestamp, "timestamp", [NOON, NOON.replace(year=1901)]),
    "uuid": (t.Uuid, "str", IDS),
    "time_uuid": (t.TimeUuid, "str", IDS),
    "decimal": (t.Decimal, "str", [Decimal("0.10"), Decimal("-7.25")]),
}
LISTS = {"small": "list<i64>", "large": "list<i64>", "text": "list<str>"}
FEATURES = {
    **SCALARS,
    **{f"{name}_list": (t.Array(kind), LISTS.get(name), [values, []]) for name, (kind, _, values) in SCALARS.items()},
    **{f"{name}_set": (t.Set(kind), None, [values, []]) for name, (kind, _, values) in SCALARS.items()},
    "json": (t.Json, "str", ['{"a": [1]}', "2"]),
    "image": (t.ImageBytes, "bytes", [b"GIF", b""]),
    "zoned": (t.ZonedTimestamp, None, [NOON.astimezone(ZoneInfo("Asia/Tokyo"))] * 2),
    "map": (t.Map, None, [{"a": 1}, {"a": 2}]),
    "struct": (t.Struct({"a": t.Int64}), None, [{"a": 1}, {"a": 2}]),
    "nested": (t.Array(t.Array(t.Int64)), None, [[[1], [2, 3]], []]),
}


def test_every_type_with_nulls_and_unknown_or_repeated_entities(twins, grid):
    # Feast does not write a frame that has only nulls.
    nulls = dict.fromkeys(FEATURES) | {"image": b""}
    twins.apply(define({name: kind for name, (kind, _, _) in FEATURES.items()}))
    twins.push("stats", frame(id=[1, 2], **{name: values for name, (_, _, values) in FEATURES.items()}))
    twins.push("stats", frame(id=[3], **nulls))
    assert twins.read(FEATURES, {"id": [3, 1, 9, 2, 1]})["flag"] == [None, False, None, True, False]

    typed = {name: column for name, (_, column, _) in FEATURES.items() if column}
    columns = grid.get("map", "feast_shop__stats")["spec"]["columns"]
    assert {each["name"]: each["type"] for each in columns if not each["name"].startswith("_")} == typed
    for row in grid.map("feast_shop__stats").get_all([1, 2]):
        assert [name for name in typed if row[name] is None] == []

    twins.push("stats", frame(id=[1], **nulls))
    twins.push("stats", frame(id=[3], **{name: values[:1] for name, (_, _, values) in FEATURES.items()}))
    assert twins.read(FEATURES, {"id": [1, 3]})["flag"] == [None, False]


def test_any_value_survives_in_a_feature_of_any_type(store):
    vector = Field(name="vector", dtype=t.Array(t.Float32), vector_length=2)
    ids = Field(name="ids", dtype=t.Array(t.Int64))
    view, entity = define({name: kind for name, (kind, _, _) in SCALARS.items()}, fields=[vector, ids])
    store.apply([view, entity])
    values = [Value(**{each.name: {} if each.message_type else each.default_value}) for each in Value.DESCRIPTOR.fields]
    values += [Value(double_val=nan), Value(float_val=nan), Value(float_val=3.4028234e38)]
    values += [Value(unix_timestamp_val=time) for time in (-(2**63), -62_135_596_800, 253_402_300_799, 2**40)]
    values += [Value(float_list_val={"val": elements}) for elements in ([1, 2], [1], [nan, inf])]
    values += [Value(int64_list_val={"val": elements}) for elements in ([2**63 - 1], [0] * 65_537)]
    keys = [EntityKey(join_keys=["id"], entity_values=[Value(int64_val=at)]) for at in range(len(values))]
    rows = [{feature.name: value for feature in view.features} for value in values]
    online, progress = store.provider.online_store, []
    online.online_write_batch(store.config, view, [(*each, NOON, None) for each in zip(keys, rows)], progress.append)
    assert str(online.online_read(store.config, view, keys)) == str([(NOON, row) for row in rows])
    assert sum(progress) == len(values)
    assert online.online_read(store.config, view, []) == []


def test_materialize_in_several_batches(twins, grid, tmp_path):
    ids, path = list(range(2_500)), tmp_path / "stats.parquet"
    first = frame(id=ids, n=ids, vector=[[0.5, key] for key in ids])
    pd.concat([first, first.head(10).assign(n=-1, time=NOON + 2 * DAY)], ignore_index=True).to_parquet(path)
    twins.apply(define(path=path, fields=[Field(name="vector", dtype=t.Array(t.Float32), vector_length=2)]))
    twins.materialize(NOON - DAY, NOON + DAY)
    assert twins.read(["n", "vector"], {"id": ids})["n"] == ids
    assert grid.map("feast_shop__stats").get(7)["vector"] == [0.5, 7]
    twins.materialize_incremental(NOON + 3 * DAY)
    assert twins.read(["n"], {"id": [9, 10]})["n"] == [-1, 10]


KEYS = {
    "int32": {"id": (t.Int32, [-1, 0])},
    "int64": {"id": (t.Int64, [2**63 - 1, 2**63 - 2])},
    "string": {"id": (t.String, ["", "a|é"])},
    "bytes": {"id": (t.Bytes, [b"", b"\xff"])},
    "time": {"id": (t.UnixTimestamp, [NOON, NOON + DAY])},
    "uuid": {"id": (t.Uuid, IDS)},
    "mixed": {"z": (t.Int64, [1, 11]), "a": (t.Bytes, [b"\xff", b"\xff"]), "m": (t.Int32, [11, 1])},
    "separators": {"a": (t.String, ["x|y", "x", "x\\", "x|y\\"]), "b": (t.String, ["z", "y|z", "y|z", "z"])},
}


@pytest.mark.parametrize("keys", KEYS.values(), ids=KEYS)
def test_keys(twins, keys):
    entities = {name: values for name, (_, values) in keys.items()}
    rows = frame(**entities).reset_index(names="n")
    twins.apply(define(keys={name: kind for name, (kind, _) in keys.items()}))
    twins.push("stats", rows)
    assert twins.read(["n"], entities)["n"] == list(rows["n"])


def test_a_view_without_entities(twins, tmp_path):
    frame(n=[7]).to_parquet(tmp_path / "total.parquet")
    twins.apply(define(keys={}, name="total", path=tmp_path / "total.parquet") + define())
    twins.materialize(NOON - DAY, NOON + DAY, ["total"])
    assert twins.read(["n"], {"id": [1, 2]}, view="total")["n"] == [7, 7]


def test_names_that_the_grid_does_not_allow(twins):
    features = ["this", "__key", "_event_us", "a b", "a.b", "a_b", "A_b", "größe", "年齢", "1st", "f" * 200, "f" * 201]
    views = ["größe", "grüße", "a-b", "a_b", "a__b", "v" * 80, "v" * 81]
    twins.apply([each for view in views for each in define(dict.fromkeys(features, t.Int64), name=view)])
    for at, view in enumerate(views):
        twins.push(view, frame(id=[1], **{name: value for value, name in enumerate(features, 100 * at)}))
    for at, view in enumerate(views):
        assert twins.read(features, {"id": [1]}, view)["this"] == [100 * at]


@pytest.mark.parametrize(("bad", "message"), [({"id": [1, None]}, "key `id`"), ({"time": [NOON, None]}, "event time")])
def test_a_batch_with_a_malformed_record_stores_nothing(store, grid, bad, message):
    store.apply(define())
    with pytest.raises(embergrid.InvalidError, match=f"position 1: .*{message}"):
        store.push("stats", frame(**{"id": [1, 2], "n": 1} | bad))
    assert grid.map("feast_shop__stats").size() == 0


def test_a_row_beyond_the_limit_is_an_error(store):
    store.apply(define({"n": t.String}))
    with pytest.raises(embergrid.InvalidError, match="feast_shop__stats.*limit"):
        store.push("stats", frame(id=[1, 17], n=["a", "a" * 2**20]))


def test_a_key_that_is_too_long_to_store_is_absent(store):
    longest, too_long = "x" * 1_023, "é" * 512
    store.apply(define(keys={"id": t.String}))
    store.push("stats", frame(id=[longest], n=1))
    assert read(store, [too_long, longest]) == [None, 1]
    assert read(store, [too_long]) == [None]
    with pytest.raises(embergrid.InvalidError, match="limit"):
        store.push("stats", frame(id=[too_long], n=1))
