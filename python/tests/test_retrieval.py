"""Point-in-time retrieval gives the features that DuckDB computes from the same events."""

import io
import json
import os
import subprocess
import time
import warnings

import duckdb
import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest

import embergrid
from embergrid import Column, Context, Count, Distinct, Key, Last, Rolling, Sequence, Sum, Windows

NOW = pd.Timestamp.now("UTC").floor("s")
MINUTE, HOUR, DAY = pd.Timedelta(minutes=1), pd.Timedelta(hours=1), pd.Timedelta(days=1)
START = NOW - 30 * DAY

COLUMNS = [
    Column("card", "i64"),
    Column("shop", "str"),
    Column("time", "timestamp"),
    Column("amount", "f64"),
    Column("is_fraud", "bool", nullable=True, label=True),
]
OF_CARD = [Count("n", over="1d"), Sum("spent", of="amount", over="3d"), Last("before", of="shop", over="1d")]
CONTEXT = Context(
    deadline="60s",
    windows=[
        Windows("shop", features=[Count("sales", over="12h"), Distinct("buyers", of="card", over="12h")]),
        Windows("shop", on="is_fraud", features=[Count("frauds", over="2d")]),
    ],
)


def create(grid, name, features=OF_CARD, columns=COLUMNS, **more):
    rolling = Rolling("card", time="time", keep=1000, features=features)
    return grid.create_map(name, key=Key("id", "i64"), columns=columns, rolling=rolling, **more)


def events(count, seed=118):
    """Payments on the hour, so that many pairs tie with an event or with the start of a window."""
    draw = np.random.default_rng(seed)
    frame = pd.DataFrame(
        {
            "id": range(count),
            "card": draw.integers(0, 20, count),
            "shop": draw.choice(list("abcde"), count),
            "time": START + np.sort(draw.integers(0, 240, count)) * HOUR,
            "amount": draw.integers(1, 100, count).astype(float),
        }
    )
    return frame.drop_duplicates(["card", "time"])


def command(address, *arguments, **options):
    line = [os.environ["EMBERGRID_BINARY"], "--addr", address, "map", "features", *map(str, arguments)]
    return subprocess.run(line, text=True, capture_output=True, **options)


@pytest.mark.smoke
def test_features_equal_those_of_duckdb(grid, name):
    past = events(600)
    past["is_fraud"] = past["id"] % 9 == 0
    past["is_fraud_at"] = (past["time"] + DAY).where(past["is_fraud"])
    payments = create(grid, name, context=CONTEXT)
    payments.put_all(past, history=True)

    # The events themselves, other times, unknown entities and duplicates, in no order and with a repeated index.
    others = events(300, seed=1).assign(card=lambda frame: frame["card"] + 3).replace({"shop": {"e": "z"}})
    pairs = pd.concat([past, others, others.head(5)])[["card", "shop", "time"]].sample(frac=1, random_state=0)
    pairs["place"] = range(len(pairs))

    def window(aggregate, entity, span, column="time"):
        recent = f"e.{column} < p.time AND e.{column} > p.time - INTERVAL '{span}'"
        return f"(SELECT {aggregate} FROM past e WHERE e.{entity} = p.{entity} AND {recent})"

    db = duckdb.connect()
    db.execute("SET TimeZone = 'UTC'")
    expected = db.sql(f"""
        SELECT {window("count(*)", "card", "1 day")} AS n,
               {window("coalesce(sum(amount), 0)", "card", "3 days")} AS spent,
               {window("arg_max(e.shop, e.time)", "card", "1 day")} AS before,
               {window("count(*)", "shop", "12 hours")} AS sales,
               {window("count(DISTINCT e.card)", "shop", "12 hours")} AS buyers,
               {window("count(*)", "shop", "2 days", "is_fraud_at")} AS frauds
        FROM pairs p ORDER BY place""").pl()
    assert expected["frauds"].max() > 1

    for history in (False, True):
        found = payments.get_features(payments.get_features(pairs, history=history), entity="shop", history=history)
        pd.testing.assert_frame_equal(found[pairs.columns], pairs)
        assert list(found.columns) == [*pairs.columns, *expected.columns]
        assert pl.from_pandas(found[expected.columns]).rows() == expected.rows()

    # The rows have the same values, since no card has two payments at one time.
    stored = payments.query().to_pandas()
    again = payments.get_features(stored, features=["n", "spent"], prefix="then_")
    assert (again["n"] == again["then_n"]).all() and (again["spent"] == again["then_spent"]).all()


def test_a_late_event_and_a_backdated_label_count_from_their_arrival(grid, name):
    payments = create(grid, name, context=CONTEXT)

    def now():
        time.sleep(0.05)
        moment = pd.Timestamp.now("UTC").floor("ms")
        time.sleep(0.05)
        return moment

    def pay(id, moment):
        payments.put(id, {"card": 1, "shop": "a", "time": moment, "amount": 1.0})

    first = now()
    pay(1, first)
    before = now()
    pay(2, first - 10 * MINUTE)
    payments.update_all([{"id": 1, "is_fraud": True, "is_fraud_at": first + pd.Timedelta(milliseconds=1)}])
    after = now()
    # The clock of this writer is ahead.
    pay(3, after + MINUTE / 2)

    pairs = pd.DataFrame({"shop": "a", "time": [first, before, after, after + MINUTE / 2]})
    known = payments.get_features(pairs, entity="shop")
    assert (list(known["sales"]), list(known["frauds"])) == ([0, 1, 2, 2], [0, 0, 1, 1])
    stated = payments.get_features(pairs, entity="shop", history=True)
    assert (list(stated["sales"]), list(stated["frauds"])) == ([1, 2, 2, 2], [0, 1, 1, 1])


def test_old_rows_that_were_written_live_need_history(grid, name):
    payments = create(grid, name)
    past = pd.DataFrame({"id": [1, 2, 3], "card": [1, 1, 2], "shop": "a", "amount": 1.0})
    past["time"] = [START, START + 2 * HOUR, START]
    payments.put_all(past)

    at = START + HOUR
    pairs = pd.DataFrame({"card": [1, 2, 3], "time": at})
    with pytest.raises(embergrid.InvalidError, match="history=True"):
        payments.get_features(pairs)
    assert list(payments.get_features(pairs, history=True)["n"]) == [1, 1, 0]

    # A single call gives the same answer, or names the call for frames.
    assert payments.get_features(2, at=at)["n"] == payments.get_features(2, at=at.value // 10**6)["n"] == 1
    for card, moment in [(1, at), (2, START), (3, at)]:
        with pytest.raises(embergrid.InvalidError, match=r"get_features\(FRAME\)"):
            payments.get_features(card, at=moment)
    assert payments.get_features(3, at=pd.Timestamp.now("UTC"))["n"] == 0
    with pytest.raises(embergrid.InvalidError, match=r"the requested time .* is in the future"):
        payments.get_features(3, at=NOW + DAY)


def test_old_rows_that_were_written_live_after_history_are_warned_about(grid, name):
    payments = create(grid, name)
    past = pd.DataFrame({"id": [1, 2], "card": 1, "shop": "a", "amount": 1.0, "time": [START, START + 2 * HOUR]})
    payments.put_all(past.head(1), history=True)
    payments.put_all(past.tail(1))

    pairs = pd.DataFrame({"card": [1, 1, 1, 2], "time": START + pd.to_timedelta([1, 2, 3, 3], unit="h")})
    with pytest.warns(UserWarning, match="^1 of the rows do not count earlier events.*history=True"):
        assert list(payments.get_features(pairs)["n"]) == [1, 1, 1, 0]
    with warnings.catch_warnings(action="error"):
        assert list(payments.get_features(pairs, history=True)["n"]) == [1, 1, 2, 0]


def test_values_that_the_rows_do_not_determine_are_missing(grid, name):
    features = [Count("hour", over="1h"), Count("week", over="7d")]
    payments = create(grid, name, features)
    row = {"card": 1, "shop": "a", "amount": 1.0}
    payments.put(1, {**row, "time": START}, ttl=0.01)
    payments.put(2, {**row, "time": START + DAY})
    while len(payments) > 1:
        time.sleep(0.05)

    pairs = pl.DataFrame({"card": 1, "time": [START + DAY + MINUTE, START + 7 * DAY + MINUTE]})
    with pytest.warns(UserWarning, match="missing in 1 of the rows"):
        assert payments.get_features(pairs, history=True)[["hour", "week"]].rows() == [(1, None), (0, 1)]

    # The stored payment has no tip because the column did not exist, so a sum of 0 would be a guess.
    with pytest.warns(UserWarning):
        columns = [*COLUMNS, Column("tip", "f64", nullable=True)]
        payments = create(grid, name, [*features, Sum("tips", of="tip", over="1h")], columns)
    payments.put(3, {**row, "time": START + 2 * DAY, "tip": 2.0})
    pairs = pl.DataFrame({"card": 1, "time": [START + DAY, START + 2 * DAY + MINUTE]})
    with pytest.warns(UserWarning, match="missing in 1 of the rows"):
        assert list(payments.get_features(pairs, features="tips", history=True)["tips"]) == [None, 2.0]


@pytest.fixture
def payments(grid, name):
    """Card 7 has paid at the shops a and b."""
    features = [
        Count("n", over="1d"),
        Sequence("shops", of="shop", n=3, over="1d"),
        Sequence("amounts", of="amount", n=2, over="1d"),
    ]
    payments = create(grid, name, features)
    past = pd.DataFrame({"id": [1, 2], "card": 7, "shop": ["a", "b"], "time": [START, START + HOUR], "amount": 2.0})
    payments.put_all(past, history=True)
    return payments


def test_frames_keep_their_type_and_take_any_integers(payments):
    later = START + 2 * HOUR
    table = pa.table({"card": pa.array([7, None, 7, 8], pa.uint8()), "time": [later, later, None, later]})
    found = payments.get_features(table)
    assert found["n"].to_pylist() == [2, None, None, 0]
    assert found["shops"].to_pylist()[:2] == [["a", "b"], None]
    assert found["amounts"].to_pylist()[:2] == [[2.0, 2.0], None]
    assert payments.get_features(pl.from_arrow(table))["n"].to_list() == [2, None, None, 0]
    assert payments.get_features(table.to_pandas())["n"].fillna(-1).tolist() == [2, -1, -1, 0]
    assert payments.get_features(table.slice(0, 0)).schema == found.schema

    local = later.tz_convert("Asia/Tokyo").tz_localize(None)
    for moment in (local, str(local)):
        frame = pd.DataFrame({"who": [7], "when": [moment], "n": "taken"})
        options = {"entity_column": "who", "time_column": "when", "features": ["n"], "prefix": "card_"}
        assert list(payments.get_features(frame, timezone="Asia/Tokyo", **options)["card_n"]) == [2]
        with pytest.raises(embergrid.InvalidError, match="zone"):
            payments.get_features(frame, **options)

    good = pd.DataFrame({"card": [7], "time": later})
    for frame, options, message in [
        (good.assign(n=1), {}, "`n` already.*prefix"),
        (good.drop(columns="time"), {}, "no column `time`.*time_column"),
        (good.assign(card=7.5), {}, "7.5 is not an entity"),
        (good.assign(card="x"), {}, "not a valid value of `card`"),
        (good.assign(card=[b"7"]), {}, "`card`"),
        (good.assign(time=NOW + DAY), {}, "in the future"),
        (good, {"features": ["m"]}, "no feature `m`"),
        (good, {"entity": "shop"}, "no windows of the entity `shop`"),
        (good, {"at": later}, "only for one entity"),
        (7, {"history": True}, "one entity takes only"),
    ]:
        with pytest.raises(embergrid.InvalidError, match=message):
            payments.get_features(frame, **options)


def test_a_stream_is_written_to_parquet_in_parts(payments, tmp_path, monkeypatch):
    monkeypatch.setattr("embergrid._retrieval.PART_ROWS", 4)
    frame = pd.DataFrame({"card": 7, "time": START + np.arange(10) * HOUR / 2, "label": range(10)})
    path = tmp_path / "training.parquet"
    for data in (frame, pa.table(frame).to_reader(3)):
        assert payments.get_features(data, to=path) == 10
        assert pl.read_parquet(path)[["label", "n"]].rows() == list(enumerate([0, 1, 1] + [2] * 7))

    with pytest.raises(embergrid.InvalidError, match="in the future"):
        payments.get_features(frame.assign(time=frame["time"].where(frame["label"] < 9, NOW + DAY)), to=path)
    with pytest.raises(embergrid.InvalidError, match="only Parquet"):
        payments.get_features(frame, to=tmp_path / "training.csv")
    assert (len(pl.read_parquet(path)), os.listdir(tmp_path)) == (10, [path.name])


def test_the_command_rounds_no_large_integer_into_a_column_of_floats(payments, address, tmp_path):
    rows = [{"card": 7, "time": START.isoformat(), "y": y} for y in (0.5, 2**53 + 1)]
    (tmp_path / "in.jsonl").write_text("\n".join(map(json.dumps, rows)))
    done = command(address, payments.name, "--from", tmp_path / "in.jsonl", "-o", tmp_path / "out.parquet")
    assert done.returncode and "row 2: `y` is i64, but f64 in other rows" in done.stderr, done.stderr


def test_the_command_reads_and_writes_each_format(payments, address, tmp_path):
    frame = pl.DataFrame({"card": [7, None, 7], "time": [START + 2 * HOUR, START, START + HOUR], "y": [0.5, 1, None]})
    frame.write_parquet(tmp_path / "in.parquet")
    as_text = frame.with_columns(pl.col("time").dt.to_string("%+"))
    as_text.write_csv(tmp_path / "in.csv")
    as_text.write_ndjson(tmp_path / "in.jsonl")

    readers = {"csv": pl.read_csv, "jsonl": pl.read_ndjson, "parquet": pl.read_parquet}
    for source in readers:
        for target, read in readers.items():
            path = tmp_path / f"out.{target}"
            done = command(address, payments.name, "--from", tmp_path / f"in.{source}", "-o", path)
            assert done.stdout.startswith("wrote 3 rows"), done.stderr
            found = read(path)
            assert found.columns == ["card", "time", "y", "n", "shops", "amounts"]
            assert found.select("n", pl.col("y").cast(float)).rows() == [(2, 0.5), (None, 1), (1, None)]
            shops = found["shops"].to_list()[0]
            assert (json.loads(shops) if target == "csv" else shops) == ["a", "b"]

    # `--at` would ignore the zone.
    assert "--timezone" in command(address, payments.name, "7", "--timezone", "Asia/Tokyo").stderr

    local = (START + 2 * HOUR).tz_convert("Asia/Tokyo").tz_localize(None)
    text = f"who,time,n\n7,{local},x\n"
    options = [payments.name, "--from", "-", "--entity-column", "who", "--features", "n"]
    assert "`--time-column COLUMN`" in command(address, *options, input="who,customer\n7,a\n").stderr
    assert "`--prefix`" in command(address, *options, input=text).stderr
    assert "--timezone" in command(address, *options, "--prefix", "p_", input=text).stderr
    done = command(address, *options, "--prefix", "p_", "--timezone", "Asia/Tokyo", input=text)
    assert pl.read_csv(io.StringIO(done.stdout))[["n", "p_n"]].rows() == [("x", 2)]
