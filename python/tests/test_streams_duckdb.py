"""Differential test: features across logins, clicks and payments equal DuckDB's, on three nodes with a kill.

One writer sends the three streams minute by minute. The test compares the values that the payments were served, those
that a backfill gives to a second map, those of a point-in-time retrieval, and those that a query joins.
"""

from contextlib import ExitStack

import duckdb
import numpy as np
import pandas as pd
import pytest
from three_nodes import Cluster

import embergrid

USERS, ITEMS, EVENTS_PER_MINUTE = 8, 6, 60
#: Ids that a 32-bit float would round.
FIRST_ITEM = 108_775_015

STREAMS = """
[map.logins]
key = { name = "id", type = "i64" }
columns = [{ name = "user", type = "i64" }, { name = "time", type = "timestamp" }, { name = "is_ok", type = "bool" }]

[map.logins.rolling]
entity = "user"
time = "time"
keep = 1000
features = [
  { name = "failed", agg = "count", where = "NOT is_ok", over = "3m" },
  { name = "ok_of_4", agg = "sum", of = "is_ok", events = 4, over = "3m" },
]

[map.clicks]
key = { name = "id", type = "i64" }
columns = [{ name = "user", type = "i64" }, { name = "time", type = "timestamp" }, { name = "item", type = "i64" }]
rolling = { entity = "item", time = "time", keep = 1000, features = [{ name = "views", agg = "count", over = "1d" }] }

[map.clicks.context]
deadline_ms = 60000
windows = [{ entity = "user", features = [{ name = "seen", agg = "sequence", of = "item", n = 3, over = "3m" }] }]

[map.items]
key = { name = "id", type = "i64" }
columns = [{ name = "price", type = "f64" }]
"""

#: A map of payments, whose rules read no feature, so that it decides the same with and without features.
PAYMENTS = """
[binding.NAME]
map = "NAME"

[binding.NAME.decision]
column = "decision"
rules = [{ name = "large", when = "amount > 300", then = "decline" }]
otherwise = "approve"
fallback = "review"

[map.NAME]
key = { name = "id", type = "i64" }
columns = [
  { name = "card", type = "str" },
  { name = "user", type = "i64" },
  { name = "time", type = "timestamp" },
  { name = "amount", type = "f64" },
]
scores = [{ name = "decision", type = "str" }]

[map.NAME.rolling]
entity = "card"
time = "time"
keep = 1000
"""

FEATURES = """
features = [
  { name = "declines", agg = "count", where = "decision = 'decline'", over = "3m" },
  { name = "trend", agg = "slope", of = "amount", over = "3m" },
]

[map.NAME.context]
deadline_ms = 60000
lookups = [
  { name = "logins", windows = "logins.user", key = "user", columns = ["failed", "ok_of_4"] },
  { name = "clicks", windows = "clicks.user", key = "user", columns = ["seen"] },
]
"""

RECENT = "e.time < p.time AND e.time > p.time - INTERVAL 3 MINUTE"
EXPECTED = f"""
SELECT id,
  (SELECT count(*) FROM payments e WHERE e.card = p.card AND e.amount > 300 AND {RECENT}) AS declines,
  (SELECT nullif(regr_slope(e.amount, epoch(e.time - p.time)), 'NaN') FROM payments e
   WHERE e.card = p.card AND {RECENT}) AS trend,
  (SELECT count(*) FROM logins e WHERE e.user = p.user AND NOT e.is_ok AND {RECENT}) AS logins_failed,
  (SELECT coalesce(list_sum(list(e.is_ok::int ORDER BY e.time DESC)[:4]), 0) FROM logins e
   WHERE e.user = p.user AND {RECENT}) AS logins_ok_of_4,
  (SELECT coalesce(list_reverse(list(e.item ORDER BY e.time DESC)[:3]), []) FROM clicks e
   WHERE e.user = p.user AND {RECENT}) AS clicks_seen
FROM payments p
"""


def generate(seed: int, minutes: int) -> dict[str, pd.DataFrame]:
    """The three streams. No two events have the same time, and the index of each is its minute."""
    random, count = np.random.default_rng(seed), minutes * EVENTS_PER_MINUTE
    start = pd.Timestamp.now("UTC").floor("s") - pd.Timedelta(minutes=minutes + 1)
    user = random.integers(0, USERS, count)
    columns = {
        "id": random.permutation(count),
        "user": user,
        "time": start + pd.to_timedelta(np.arange(count) * 60 // EVENTS_PER_MINUTE, unit="s"),
        "is_ok": random.random(count) < 0.6,
        "item": FIRST_ITEM + random.integers(0, ITEMS, count),
        "card": [f"c{each}" for each in user // 2],
        "amount": random.integers(1, 500, count).astype(float),
    }
    events = pd.DataFrame(columns, index=np.arange(count) // EVENTS_PER_MINUTE)

    stream = random.integers(0, 3, count)
    own = {"logins": ["is_ok"], "clicks": ["item"], "payments": ["card", "amount"]}
    return {name: events.loc[stream == at, ["id", "user", "time", *own[name]]] for at, name in enumerate(own)}


def assert_equal(found: pd.DataFrame, expected: pd.DataFrame) -> None:
    found, expected = (frame.sort_values("id", ignore_index=True) for frame in (found[expected.columns], expected))
    assert list(map(list, found.pop("clicks_seen"))) == list(map(list, expected.pop("clicks_seen")))
    pd.testing.assert_frame_equal(found.astype(float), expected.astype(float), atol=1e-9, rtol=1e-9)


@pytest.mark.filterwarnings("ignore:altered the map")
@pytest.mark.parametrize(
    ("seed", "minutes"), [(0, 8), *(pytest.param(seed, 40, marks=pytest.mark.long) for seed in range(1, 4))]
)
def test_live_backfilled_and_retrieved_features_equal_duckdb(tmp_path, seed, minutes):
    streams = generate(seed, minutes)
    reference = duckdb.connect()
    for name, frame in streams.items():
        reference.register(name, frame)
    expected = reference.sql(EXPECTED).df()
    assert (expected[["declines", "logins_failed", "logins_ok_of_4"]].max() > 2).all()

    def apply(text: str, name: str = "") -> None:
        (tmp_path / "maps.toml").write_text(text.replace("NAME", name))
        grid.apply(tmp_path / "maps.toml")

    with ExitStack() as stack:
        cluster = Cluster(stack, tmp_path)
        grid = stack.enter_context(embergrid.connect(",".join(cluster.addresses), timeout=120))
        apply(STREAMS)
        apply(PAYMENTS + FEATURES, "live")
        apply(PAYMENTS, "backfilled")
        grid.map("items").put_all(pd.DataFrame({"id": FIRST_ITEM + np.arange(ITEMS + 1), "price": 1.0}))

        for minute in range(minutes):
            if minute == minutes // 2:
                cluster.nodes[1].kill()
            grid.map("logins").put_all(streams["logins"].loc[[minute]])
            grid.map("clicks").put_all(streams["clicks"].loc[[minute]], history=False)
            for name in ("live", "backfilled"):
                grid.map(name).put_all(streams["payments"].loc[[minute]], history=False)
        assert_equal(grid.map("live").query().to_pandas(), expected)

        apply(PAYMENTS + FEATURES, "backfilled")
        grid.map("backfilled").backfill()
        assert_equal(grid.map("backfilled").query().to_pandas(), expected)

        # The events are stated minutes before they arrived, so the retrieval goes by their stated times.
        retrieved = grid.map("live").get_features(streams["payments"], history=True)
        retrieved = grid.map("logins").get_features(retrieved, prefix="logins_", history=True)
        retrieved = grid.map("clicks").get_features(retrieved, entity="user", prefix="clicks_", history=True)
        assert_equal(retrieved, expected)

        joined = grid.sql("SELECT id, views FROM items JOIN windows('clicks.item') ORDER BY id").to_list()
        views = streams["clicks"]["item"].value_counts()
        assert joined == [{"id": id, "views": views.get(id, 0)} for id in range(FIRST_ITEM, FIRST_ITEM + ITEMS + 1)]
