"""Differential test: windows over transfers with bursts and reversed labels equal DuckDB's, on three nodes with a kill."""

import itertools
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import duckdb
import numpy as np
import pandas as pd
import pytest
from three_nodes import Cluster

import embergrid
from embergrid import Context, Key, Rolling, Windows

SECOND, MINUTE = pd.Timedelta(seconds=1), pd.Timedelta(minutes=1)
ROWS_PER_MINUTE, WRITERS = 48, 16

#: Sections as (entity, read_by, on), with the aggregate and the value of each feature. The first is `rolling`.
SECTIONS = {
    ("sender", "sender", None): {"sent": ("sum", "amount")},
    ("device", "device", None): {"tries": ("count", "amount"), "senders": ("distinct", "sender")},
    ("receiver", "sender", None): {"received": ("sum", "amount"), "payers": ("distinct", "sender")},
    ("receiver", "receiver", "is_fraud"): {
        "frauds": ("count", "amount"),
        "loss": ("sum", "amount"),
        "victims": ("distinct", "sender"),
    },
    ("receiver", "sender", "is_fraud"): {"tainted": ("sum", "amount")},
}
SQL = {"count": "count({})", "sum": "coalesce(sum({}), 0)", "distinct": "count(DISTINCT {})"}
FEATURES = [name for features in SECTIONS.values() for name in features]
WRITTEN = ["id", "sender", "receiver", "device", "time", "amount"]
#: The order of one writer's batches, and of a replay.
IN_ORDER = "(b.time, b.sender, b.id) < (a.time, a.sender, a.id)"


def generate(seed: int, minutes: int) -> tuple[pd.DataFrame, pd.DataFrame]:
    """Transfers, half of them in bursts from one device, and the changes of labels at the end of each minute."""
    random, count = np.random.default_rng(seed), minutes * ROWS_PER_MINUTE
    start = pd.Timestamp.now("UTC").floor("s") - (minutes + 1) * MINUTE
    minute, is_burst = np.arange(count) // ROWS_PER_MINUTE, random.random(count) < 0.5
    accounts = [f"a{number:02}" for number in range(20)]
    columns = {
        "id": random.permutation(count),
        "sender": random.choice(accounts, count),
        "receiver": random.choice(accounts[:8], count),
        "device": np.where(is_burst, minute % 2, random.integers(2, 9, count)),
        "time": start + pd.to_timedelta(60 * minute + random.integers(0, np.where(is_burst, 3, 40)), unit="s"),
        "amount": random.integers(1, 500, count).astype(float),
        "minute": minute,
    }
    transfers = pd.DataFrame(columns).sort_values(["time", "sender", "id"], ignore_index=True)
    disputed = transfers.loc[transfers["id"] % 5 == 0, ["id", "sender", "minute"]]
    changes = pd.concat(
        disputed[disputed["minute"].between(now - 4, now)].sample(frac=0.6, random_state=random).assign(minute=now)
        for now in range(minutes)
    ).reset_index(drop=True)
    changes["is_fraud"] = changes.groupby("id").cumcount() % 2 == 0
    changes["is_fraud_at"] = start + changes["minute"] * MINUTE + 50 * SECOND
    return transfers, changes


def expected(transfers: pd.DataFrame, changes: pd.DataFrame, counts: str) -> pd.DataFrame:
    """The features of each transfer `a`, which sees another one, `b`, under the condition `counts`."""
    labels = """(
        SELECT * REPLACE (is_fraud_at AS time), lead(is_fraud_at) OVER (PARTITION BY id ORDER BY is_fraud_at) AS until
        FROM changes JOIN transfers USING (id, sender) QUALIFY is_fraud)"""
    columns = [
        f"""(SELECT {SQL[agg].format(f"b.{of}")} FROM {labels if on else "transfers"} b
            WHERE b.{entity} = a.{read_by} AND b.time > a.time - INTERVAL 3 MINUTE AND b.time <= a.time
            AND {"coalesce(b.until > a.time, true)" if on else f"b.id <> a.id AND {counts}"}) AS {name}"""
        for (entity, read_by, on), features in SECTIONS.items()
        for name, (agg, of) in features.items()
    ]
    reference = duckdb.connect().register("transfers", transfers).register("changes", changes)
    return features_of(reference.sql(f"SELECT id, {', '.join(columns)} FROM transfers a").df())


def features_of(rows: pd.DataFrame) -> pd.DataFrame:
    """Null is -1, which no feature can be."""
    return rows.astype({"id": "int64"}).set_index("id").sort_index()[FEATURES].astype(float).fillna(-1)


def aggregate(name: str, agg: str, of: str | None) -> embergrid.Feature:
    return getattr(embergrid, agg.capitalize())(name, of=of, over="3m")


def define(grid: embergrid.Grid, name: str, sample: pd.DataFrame, has_features: bool = True) -> embergrid.Map:
    own, *others = (
        Windows(entity, read_by=read_by, on=on, features=[aggregate(name, *each) for name, each in features.items()])
        for (entity, read_by, on), features in SECTIONS.items()
    )
    return grid.create_map(
        name,
        sample=sample[WRITTEN].assign(is_fraud=False),
        labels="is_fraud",
        key=Key("id", "i64", affinity="sender"),
        rolling=Rolling("sender", time="time", keep=1000, features=own.features if has_features else []),
        context=Context(deadline="60s", windows=others if has_features else []),
    )


@pytest.mark.filterwarnings("ignore:altered the map")
@pytest.mark.parametrize(
    ("seed", "minutes"), [(0, 8), *(pytest.param(seed, 40, marks=pytest.mark.long) for seed in range(1, 4))]
)
def test_live_backfilled_and_replayed_windows_equal_duckdb(tmp_path, seed, minutes):
    transfers, changes = generate(seed, minutes)
    assert changes.groupby("id").size().max() >= 3, "a label returns"
    with ExitStack() as stack:
        cluster, writers = Cluster(stack, tmp_path), stack.enter_context(ThreadPoolExecutor(WRITERS))
        grid = stack.enter_context(embergrid.connect(",".join(cluster.addresses), timeout=120))
        live, concurrent, replayed = (define(grid, name, transfers) for name in ["live", "concurrent", "replayed"])
        backfilled, clock, calls = define(grid, "backfilled", transfers, has_features=False), itertools.count(), []

        def put(row: dict) -> dict:
            began = next(clock)
            concurrent.put(row["id"], {name: row[name] for name in WRITTEN[1:]})
            return {"id": row["id"], "began": began, "ended": next(clock)}

        for minute, rows in transfers.groupby("minute"):
            puts = writers.map(put, rows.to_dict("records"))
            calls.append(next(puts))
            if minute == minutes // 2:
                cluster.nodes[seed % 3].kill()
            if minute < minutes // 2:
                live.put_all(rows[WRITTEN], history=False)
            else:
                # A batch may lose its order when a partition gets another primary (protocol rule 93).
                for row in rows[WRITTEN].to_dict("records"):
                    live.put(row.pop("id"), row)
            backfilled.put_all(rows[WRITTEN], history=False)
            calls += puts
            for each in [live, concurrent, backfilled]:
                each.update_all(changes[changes["minute"] == minute].drop(columns="minute"), skip_errors=False)
            if minute == 2:
                assert live.forget(0, entity="device") and live.forget("a01", entity="receiver")
                live.rebuild()

        define(grid, "backfilled", transfers).backfill()
        export = live.query().to_pandas()
        replayed.put_all(export[[*WRITTEN, *export.filter(like="is_fraud")]], history=True)
        served = {name: features_of(grid.map(name).query().to_pandas()) for name in grid.maps()}

    for name in ["replayed", "backfilled", "live"]:
        pd.testing.assert_frame_equal(served[name], expected(transfers, changes, IN_ORDER), obj=name)
    # Concurrent writes see all that had ended before they began, and none that began after their end.
    transfers = transfers.merge(pd.DataFrame(calls))
    least, most = (expected(transfers, changes, counts) for counts in ["b.ended < a.began", "b.began < a.ended"])
    pd.testing.assert_frame_equal(served["concurrent"], served["concurrent"].clip(least, most))
