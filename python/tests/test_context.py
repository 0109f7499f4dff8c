"""Labels, lookups, windows of other entities and computed columns; and a history load, computed again by DuckDB."""

import asyncio
import itertools
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import duckdb
import numpy as np
import pandas as pd
import pytest
from sklearn.linear_model import LogisticRegression

import embergrid
from embergrid import Column, Computed, Context, Count, Distinct, Key, Lookup, MapSpec, Rolling, Sum, Windows

pytestmark = pytest.mark.filterwarnings("error::UserWarning")

NOW = pd.Timestamp.now("UTC").floor("s")
MINUTE, DAY = pd.Timedelta(minutes=1), pd.Timedelta(days=1)
START = NOW - 60 * DAY

KEY = Key("id", "i64")
ROLLING = Rolling("card", time="time", keep=1000)
SALES = [
    Count("sales", over="7d"),
    Sum("revenue", of="amount", over="1d"),
    Distinct("buyers", of="card", over="1d"),
]
FRAUDS = Windows("shop", on="is_chargeback", features=[Count("frauds", over="7d")])
CONTEXT = Context(deadline="60s", windows=[Windows("shop", features=SALES), FRAUDS])
COMPUTED = [Computed("rate", "1.0 * frauds / nullif(sales, 0)")]
FEATURES = ["sales", "revenue", "buyers", "frauds", "rate"]


def daily(count):
    """A payment a day at one shop, each with another card."""
    ids = np.arange(count)
    return pd.DataFrame({"id": ids, "card": ids, "time": START + ids * DAY, "shop": "a", "amount": 10.0})


def payment(minutes_ago, card=1):
    return {"card": card, "time": NOW - minutes_ago * MINUTE, "shop": "a", "amount": 10.0}


def create(grid, name, **changes):
    sample = daily(1).assign(is_chargeback=True, is_chargeback_at=None)
    definition = {"key": KEY, "rolling": ROLLING, "context": CONTEXT, "computed": COMPUTED} | changes
    return grid.create_map(name, sample=sample, labels=["is_chargeback"], **definition)


def export(rows):
    return rows.query().to_pandas().set_index("id").sort_index()


def test_a_schema_is_inferred_from_a_sample(grid, name):
    create(grid, name, columns=[Column("amount", "f32")])
    columns = {column.name: column for column in grid.spec(MapSpec, name).columns}
    assert [columns[each].type for each in ["amount", "card", "time", "shop"]] == ["f32", "i64", "timestamp", "str"]
    assert [columns[each].nullable for each in ["card", "time", "shop"]] == [False, False, True]
    assert [each for each, column in columns.items() if column.label] == ["is_chargeback"]
    assert create(grid, name, columns=[Column("amount", "f32")]).defined.outcome == "unchanged"


@pytest.mark.smoke
def test_live_writes_see_other_cards_and_their_labels(grid, name):
    payments = create(grid, name)
    assert not any(payments.put(key, payment(30 - key, card=key)).missed for key in range(2))
    payments.update_all([{"id": 0, "is_chargeback": True, "is_chargeback_at": NOW - 20 * MINUTE}])
    payments.put(2, payment(10))

    row = payments.get(2, affinity=1)
    assert [row[each] for each in [*FEATURES, "__context"]] == [2, 20.0, 2, 1, 0.5, "served"]
    assert "__backfill" not in row
    assert list(export(payments)["frauds"]) == [0, 0, 1]
    assert "__backfill" not in export(payments)
    assert payments.execute(1, "SET is_chargeback = true", affinity=1)["is_chargeback_at"] >= NOW

    expected = {"sales": 3, "revenue": 30.0, "buyers": 2, "frauds": 2}
    assert payments.get_features("a", entity="shop") == expected
    assert (payments.forget("a", entity="shop"), payments.forget("a", entity="shop")) == (True, False)
    assert payments.get_features("a", entity="shop")["sales"] == 0
    with pytest.raises(embergrid.Error, match="terminal"):
        payments.get_features("a", entity="terminal")


def test_a_lookup_copies_columns_and_says_whether_it_found_the_row(grid, name):
    shops = grid.create_map(f"{name}-shops", key=Key("shop", "str"), columns=[Column("age", "i64")])
    shops.put("a", {"age": 7})
    lookup = Lookup("seller", map=shops.name, key="shop", columns=["age"])
    orders = pd.DataFrame({"id": range(3), "shop": ["a", "b", None]})
    context = Context(deadline="60s", lookups=[lookup])
    stored = grid.create_map(name, key=Key("id", "i64"), sample=orders, context=context)
    stored.put_all(orders)
    found = [(row["seller"], row["seller_age"]) for row in map(stored.get, range(3))]
    assert found == [(True, 7), (False, None), (False, None)]
    grid.drop_map(name)


def test_a_lookup_reads_the_windows_of_another_map(grid, name):
    logins = pd.DataFrame({"id": range(3), "user": ["a", "a", "b"], "time": NOW - MINUTE})
    rolling = Rolling(entity="user", time="time", features=[Count("tries", over="1h")])
    grid.create_map(f"{name}-logins", key=Key("id", "i64"), sample=logins, rolling=rolling).put_all(logins)
    lookup = Lookup("logins", windows=f"{name}-logins.user", key="buyer", columns=["tries"])
    orders = pd.DataFrame({"id": range(3), "buyer": ["a", "c", None]})
    context = Context(deadline="60s", lookups=[lookup])
    stored = grid.create_map(name, key=Key("id", "i64"), sample=orders, context=context)
    stored.put_all(orders)
    found = [(row["logins"], row["logins_tries"]) for row in map(stored.get, range(3))]
    assert found == [(True, 2), (True, 0), (False, None)]
    grid.drop_map(name)


@pytest.mark.parametrize(
    "changes",
    [
        {"computed": [Computed("leak", "is_chargeback_at IS NULL")]},
        {"rolling": replace(ROLLING, features=[Count("leak", where="is_chargeback", over="1d")])},
    ],
)
def test_a_definition_that_reads_a_label_is_rejected(grid, name, changes):
    with pytest.raises(embergrid.InvalidError, match="label"):
        create(grid, name, **changes)
    assert name not in grid.maps()


def test_a_label_must_be_a_column(grid, name):
    with pytest.raises(embergrid.InvalidError, match="`labels` names `fraud`"):
        grid.create_map(name, key=KEY, sample=daily(1), labels="fraud")


@pytest.mark.parametrize("leak", ["is_chargeback", "is_chargeback_at"])
def test_a_model_that_reads_a_label_is_not_deployed(grid, name, leak):
    create(grid, name)
    inputs = pd.DataFrame({"sales": [0.0, 1.0], leak: [0.0, 1.0]})
    with pytest.raises(embergrid.InvalidError, match=f"the model reads `{leak}`"):
        grid.deploy(name, LogisticRegression().fit(inputs, [0, 1]), sample=inputs)
    with pytest.raises(embergrid.NotFoundError):
        grid.get("model", name)


def test_a_list_has_only_keys(grid, name):
    blocked = grid.create_map(name, key=Key("id", "i64"))
    blocked.put_all(pd.DataFrame({"id": [4, 5]}))
    blocked.put(6, {})
    assert sorted(blocked.query().to_pandas().reset_index()["id"]) == [4, 5, 6]
    assert (blocked.get(4), blocked.get(7)) == ({}, None)


def test_bad_labels_change_nothing(grid, name):
    payments = create(grid, name)
    payments.put(1, payment(10))
    for time, reason in [(NOW - DAY, "not after the row's own time"), (NOW + DAY, "in the future")]:
        with pytest.raises(embergrid.UpdateAllError, match=reason):
            payments.update_all([{"id": 1, "is_chargeback": True, "is_chargeback_at": time}])
    with pytest.warns(UserWarning, match="have no row"), pytest.warns(UserWarning, match="a label without a row"):
        assert payments.update_all([{"id": 2, "is_chargeback": True}]).absent == [2]
    assert export(payments)["is_chargeback"].isna().all()


def test_no_write_changes_a_fixed_column_of_an_event(grid, name):
    payments = create(grid, name)
    payments.put(1, payment(10) | {"amount": None})
    for write in [
        lambda: payments.put(1, payment(10) | {"amount": 2.0}),
        lambda: payments.execute(1, "SET amount = 3", affinity=1),
        lambda: payments.update_all([{"id": 1, "amount": 5.0}]),
    ]:
        with pytest.raises((embergrid.ConflictError, embergrid.UpdateAllError), match="in the column `amount`"):
            write()
    assert payments.get(1, affinity=1)["amount"] is None


def test_a_redelivered_row_keeps_its_label_and_warns(grid, name):
    payments = create(grid, name)
    payments.put(1, payment(10) | {"is_chargeback": True})
    with pytest.warns(UserWarning, match="the stored value of `is_chargeback` was kept"):
        payments.put(1, payment(10) | {"is_chargeback": False})


def test_a_load_must_say_what_old_rows_are_and_when_labels_became_known(grid, name):
    payments, rows = create(grid, name), daily(4).assign(is_chargeback=[True, None, None, None])
    with pytest.raises(embergrid.InvalidError, match="history"):
        payments.put_all(rows)
    with pytest.raises(embergrid.InvalidError, match="replay=False"):
        payments.put_all(rows, history=False, replay=False)
    for delay in ["soon", 7]:
        with pytest.raises(embergrid.InvalidError, match="label_delay"):
            payments.put_all(rows, history=True, label_delay=delay)
    with pytest.raises(embergrid.InvalidError, match="position 0.*`is_chargeback_at` is missing"):
        payments.put_all(rows, history=True)
    with pytest.raises(embergrid.InvalidError, match="position 0.*not after the row's own time"):
        payments.put_all(rows.assign(is_chargeback_at=[START, None, None, None]), history=True)
    assert payments.size() == 0

    # The key names the writes, and does not keep their replay from starting.
    payments.with_idempotency_key("load").put_all(rows, history=True, label_delay=1.5 * DAY)
    stored = export(payments)
    assert stored.loc[0, "is_chargeback_at"] == START + 1.5 * DAY
    assert list(stored["frauds"]) == [0, 0, 1, 1]
    with pytest.warns(UserWarning, match="served or replayed"):
        payments.update_all([{"id": 1, "is_chargeback": True, "is_chargeback_at": START + 2.5 * DAY}])


def test_incomplete_history_is_not_replayed(grid, name):
    payments = create(grid, name)
    with pytest.raises(embergrid.InvalidError, match="position 1"):
        payments.put_all(daily(2).assign(amount=[1.0, "much"]), history=True)
    assert payments.size() == 0
    left_out = pytest.warns(UserWarning, match="left out")
    with left_out, pytest.warns(UserWarning, match="was not replayed"), pytest.raises(embergrid.PutAllError):
        payments.put_all(daily(2).assign(time=[START, NOW + 1000 * DAY]), history=True)
    assert list(export(payments)["__context"]) == ["pending"]
    payments.backfill()
    assert list(export(payments)["__context"]) == ["replayed"]


def test_history_in_parts_is_replayed_once_and_scored(grid, name):
    payments, rows, inputs = create(grid, name), daily(6), pd.DataFrame({"sales": range(6)})
    model = LogisticRegression().fit(inputs, inputs["sales"] > 2)
    grid.deploy(name, model, sample=inputs)
    grid.score_on_write(name, key="id", model=name, sample=rows, score="risk", deadline=60)

    assert payments.put_all(rows[:3], history=True, replay=False)["risk"].isna().all()
    assert set(export(payments)["__context"]) == {"pending"}
    scores = payments.put_all(rows[:2:-1], history=True)
    expected = model.predict_proba(inputs)[:, 1]
    assert list(scores["risk"]) == pytest.approx(expected[:2:-1], abs=1e-5)
    assert list(export(payments)["risk"]) == pytest.approx(expected, abs=1e-5)
    assert set(export(payments)["__context"]) == {"replayed"}


def test_only_a_recompute_replaces_served_windows(grid, address, name):
    async def run():
        async with await embergrid.connect_async(address, timeout=120) as other:
            payments = await other.map(name)
            await payments.put(2, payment(10, card=2))
            with pytest.warns(UserWarning, match="served or replayed"):
                await payments.put_all([{"id": 1, **payment(20)}], history=True)
            served = await payments.get(2, affinity=2)
            await payments.backfill(recompute=True)
            return served["sales"], (await payments.get(2, affinity=2))["sales"]

    create(grid, name)
    assert asyncio.run(run()) == (0, 1)


@pytest.fixture(scope="module")
def history():
    """Three weeks of payments, in whole hours so that many share their time with others and with labels."""
    draw, count = np.random.default_rng(42), 1500
    times = pd.Series(START + pd.to_timedelta(np.sort(draw.integers(21 * 24, size=count)), unit="h"))
    delays = pd.to_timedelta(draw.integers(1, 10 * 24, size=count), unit="h")
    frame = pd.DataFrame(
        {
            "id": range(count),
            "card": draw.integers(10, 100, size=count),
            "time": times,
            "shop": draw.choice([*"aaaabcdefg", None], size=count),
            "amount": draw.integers(1, 20_000, size=count) / 100,
            "is_chargeback_at": (times + delays).where(draw.random(count) < 0.1),
        }
    )
    # The replay orders events of equal time by key. With these ids that is their order by card, and by id.
    return frame.sort_values(["time", "card"], ignore_index=True).assign(id=range(count))


def replay(grid, name, rows):
    payments = create(grid, name)
    payments.put_all(
        rows.assign(is_chargeback=rows["is_chargeback_at"].notna()).sample(frac=1, random_state=1), history=True
    )
    return export(payments)[FEATURES].astype(float)


@pytest.fixture(scope="module")
def replayed(grid, history):
    return replay(grid, "replayed", history)


@pytest.mark.smoke
def test_a_history_load_equals_sql(history, replayed):
    earlier = "FROM history b WHERE b.shop = a.shop AND b.id < a.id AND b.time > a.time - INTERVAL"
    query = f"""
        SELECT id,
            (SELECT count(*) {earlier} 168 HOUR) AS sales,
            (SELECT coalesce(sum(b.amount), 0) {earlier} 24 HOUR) AS revenue,
            (SELECT count(DISTINCT b.card) {earlier} 24 HOUR) AS buyers,
            (SELECT count(*) FROM history b WHERE b.shop = a.shop
                AND b.is_chargeback_at <= a.time AND b.is_chargeback_at > a.time - INTERVAL 168 HOUR) AS frauds
        FROM history a WHERE shop IS NOT NULL"""
    naive = {column: history[column].dt.tz_localize(None) for column in ["time", "is_chargeback_at"]}
    with duckdb.connect() as database:
        database.register("history", history.assign(**naive))
        expected = database.sql(f"SELECT *, frauds / nullif(sales, 0) AS rate FROM ({query})").df()
    expected = expected.set_index("id").reindex(replayed.index).astype(float)
    assert len(replayed) == len(history)
    assert expected["frauds"].max() > 10
    pd.testing.assert_frame_equal(replayed, expected, rtol=1e-9, atol=1e-9)


def test_labels_that_are_known_later_change_no_earlier_feature(grid, name, history, replayed):
    cutoff, known = START + 12 * DAY, history["is_chargeback_at"]
    without = replay(grid, name, history.assign(is_chargeback_at=known.where(known <= cutoff)))
    is_before = (history["time"] <= cutoff).to_numpy()
    pd.testing.assert_frame_equal(without[is_before], replayed[is_before], rtol=1e-9, atol=1e-9)
    assert (without["frauds"] < replayed["frauds"])[~is_before].any()


def test_history_is_corrected_before_its_replay_and_rebuilt(grid, name):
    payments = create(grid, name)
    history = daily(3).assign(shop=["a", "typo", "a"])
    payments.put_all(history, history=True, replay=False)
    with pytest.warns(UserWarning, match="3 rows existed"), pytest.warns(UserWarning, match="old values of `shop`"):
        payments.put_all(daily(3), history=True)
    assert list(export(payments)["sales"]) == [0, 1, 2]

    def sales():
        row = {"card": 9, "time": START + 3 * DAY, "amount": 10.0}
        return [payments.predict(9, {**row, "shop": shop})["sales"] for shop in ["a", "typo"]]

    assert sales() == [2, 1]
    payments.rebuild("typo", entity="shop")
    assert sales() == [2, 0]
    job = payments.rebuild()
    assert sales() == [3, 0]
    assert [each.kind for each in grid.jobs() if each.map == name] == ["backfill", "rebuild", "rebuild"]
    assert grid.job(job.id) == job


def test_an_erasure_returns_its_report(own_address):
    with embergrid.connect(own_address, timeout=120) as grid:
        payments = create(grid, "payments", columns=[Column("shop", "bytes")])
        for card, shop in enumerate([b"a", b"a", b"\xff", b"a"]):
            payments.put(card, payment(10 - card, card) | {"shop": shop})
        job = payments.erase(np.arange(2), also={"shop": b"\xff"})
        assert (job.kind, job.state, job.erasure.counts["rows"]) == ("erasure", "done", 3)
        assert "backups" in [place["kind"] for place in job.erasure.unreached]
        assert list(export(payments).index) == [3]


def test_an_erasure_fails_if_its_entity_keeps_writing(own_address):
    with embergrid.connect(own_address, timeout=120) as grid, ThreadPoolExecutor() as pool:
        payments, ids = create(grid, "payments"), itertools.count()
        # On a busy machine, no write may fall between the stages of one erasure.
        erasures = pool.submit(lambda: [payments.erase(1) for _ in range(20)])
        while not erasures.done():
            payments.put(next(ids), payment(1, 1))
        with pytest.raises(embergrid.JobError, match="have written meanwhile") as raised:
            erasures.result()
        assert raised.value.job.state == "done"
        assert 0 < raised.value.job.erasure.counts["later_rows"] <= len(export(payments))
        payments.erase(1)
        assert export(payments).empty


@pytest.mark.parametrize("start", [embergrid.Map.rebuild, embergrid.Map.erase])
def test_a_job_on_entities_is_rejected_if_it_could_hit_others(grid, name, start):
    payments = create(grid, name)
    for values in [[], daily(1), {"card": 1}, bytearray(b"1"), 1.0]:
        with pytest.raises(embergrid.InvalidError):
            start(payments, values, entity="shop")
    with pytest.raises(embergrid.InvalidError, match="no idempotency key"):
        start(payments.with_idempotency_key("k"), 1)
    grid.drop_map(name)
    create(grid, name)
    with pytest.raises(embergrid.NotFoundError):
        start(payments, "a", entity="shop")


def test_a_verification_names_the_features_that_a_removal_has_changed(grid, name):
    payments = create(grid, name)
    for key, minutes_ago in enumerate([3, 2, 1]):
        payments.put(key, payment(minutes_ago, card=key))
    assert payments.verify().verification.failed == []

    payments.remove(0, affinity=0)
    job = payments.verify(sample=1.0)
    assert (job.kind, job.verification.failed) == ("verification", ["buyers", "revenue", "sales"])
    sales = {each["check"]: each for each in job.verification.features if each["feature"] == "sales"}
    assert sales["states"]["examples"] == [{"entity": "a", "key": None, "served": "3", "recomputed": "2"}]
    assert sales["context"]["differing"] == 2
