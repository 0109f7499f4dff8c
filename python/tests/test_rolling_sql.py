"""The rolling features in an export of 100,000 rows, computed again by SQLite with plain SQL."""

import csv
import math
import os
import random
import sqlite3
import subprocess
from datetime import datetime

import pytest

ROWS = 100_000
MINUTE, HOUR, DAY = 60_000, 3_600_000, 86_400_000
#: An entity's newest events are kept as they are. Beyond them, a window may be longer by one of its steps.
EXACT_EVENTS, STEPS = 64, 48

SCHEMA = """
format = 1
map = "sql"
key = { name = "id", type = "i64", affinity = "card" }
columns = [
  { name = "card", type = "str" },
  { name = "time", type = "timestamp" },
  { name = "amount", type = "f64", nullable = true },
  { name = "shop", type = "str" },
  { name = "label", type = "bool", nullable = true, label = true },
]
[rolling]
entity = "card"
time = "time"
lateness = "1h"
features = [%s]
"""

#: Name: the definition, the window, and the end of a subquery over the events `b` in the window of the row `a`.
FEATURES = {
    "n_1h": ("agg = 'count'", HOUR, "count(*) {}"),
    "n": ("agg = 'count'", 7 * DAY, "count(*) {}"),
    "small": ("agg = 'count', where = 'amount < 20'", DAY, "count(*) {} AND b.amount < 20"),
    "spent": ("agg = 'sum', of = 'amount'", 7 * DAY, "total(b.amount) {}"),
    "mean": ("agg = 'mean', of = 'amount'", DAY, "avg(b.amount) {}"),
    "lowest": ("agg = 'min', of = 'amount'", 7 * DAY, "min(b.amount) {}"),
    "shops": ("agg = 'distinct', of = 'shop'", DAY, "count(DISTINCT b.shop) {}"),
    "last_shop": ("agg = 'last', of = 'shop'", 90 * DAY, "b.shop {} ORDER BY b.time DESC, b.__created DESC LIMIT 1"),
    "first_shop": ("agg = 'first', of = 'shop'", 7 * DAY, "b.shop {} ORDER BY b.time, b.__created LIMIT 1"),
    "spread": (
        "agg = 'stddev', of = 'amount'",
        7 * DAY,
        "sqrt(max(0, sum(b.amount * b.amount) - sum(b.amount) * avg(b.amount)) / (count(b.amount) - 1)) {}",
    ),
    "last_3": (
        "agg = 'sum', of = 'amount', events = 3",
        7 * DAY,
        "total(amount) FROM (SELECT b.amount {} ORDER BY b.time DESC, b.__created DESC LIMIT 3)",
    ),
    # These two are added to the map when half of the rows are there. The backfill gives what would have been served.
    "highest": ("agg = 'max', of = 'amount'", 7 * DAY, "max(b.amount) {}"),
    "new_shop": ("agg = 'unseen', of = 'shop'", 90 * DAY, "count(*) = 0 {} AND b.shop = a.shop"),
}
EARLIER = "FROM rows b WHERE b.card = a.card AND b.__created < a.__created"


def events():
    """Two months of payments, in whole minutes. Some are late, some come twice, some get a label; ten cards are busy."""
    draw, written = random.Random(29), []
    for key in range(ROWS):
        card = draw.randrange(10) if draw.random() < 0.1 else draw.randrange(3_000)
        time = 1_700_000_000_000 + key * MINUTE
        if written and draw.random() < 0.2:
            card, time = written[-1][1], written[-1][2] - draw.choice([0, 0, 10, 60, 61, 500]) * MINUTE
        amount = None if draw.random() < 0.02 else draw.randrange(1, 20_000) / 100
        written.append([key, card, time, amount, f"shop-{draw.randrange(12)}"])
        yield [*written[-1], None]
        if draw.random() < 0.04:
            yield [*draw.choice(written), draw.choice([None, "true"])]


@pytest.fixture(scope="module")
def database(address, tmp_path_factory):
    folder = tmp_path_factory.mktemp("rolling")

    def run(*arguments, stdin=None):
        command = [os.environ["EMBERGRID_BINARY"], "--addr", address, *arguments]
        return subprocess.run(command, cwd=folder, stdin=stdin, check=True, stdout=subprocess.PIPE, text=True).stdout

    rows = list(events())
    for names, part in [(list(FEATURES)[:-2], rows[: ROWS // 2]), (FEATURES, rows[ROWS // 2 :])]:
        features = (f"{{ name = '{name}', {FEATURES[name][0]}, over = '{FEATURES[name][1]}ms' }}" for name in names)
        (folder / "schema.toml").write_text(SCHEMA % ", ".join(features))
        with open(folder / "rows.csv", "w", newline="") as file:
            csv.writer(file).writerows([["id", "card", "time", "amount", "shop", "label"], *part])
        run("map", "create", "sql", "--schema", "schema.toml")
        if names is FEATURES:
            run("job", "backfill", "sql")
        with open(folder / "rows.csv") as file:  # A file would be sorted, and have no late events.
            run("map", "load", "sql", "-", "--allow-late", stdin=file)
    header, *exported = csv.reader(run("map", "export", "sql").splitlines())
    run("map", "drop", "sql", "--yes")

    time, words = header.index("time"), {"": None, "true": 1, "false": 0}
    for row in exported:
        row[time] = round(datetime.fromisoformat(row[time]).timestamp() * 1000)
    database = sqlite3.connect(":memory:")
    database.create_function("sqrt", 1, lambda x: x and math.sqrt(x))
    database.execute(f"CREATE TABLE rows ({', '.join(f'[{name}] NUMERIC' for name in header)})")
    cells = ([words.get(cell, cell) for cell in row] for row in exported)
    database.executemany(f"INSERT INTO rows VALUES ({', '.join('?' * len(header))})", cells)
    database.execute("CREATE INDEX events ON rows (card, time, __created, amount, shop)")
    database.execute("CREATE INDEX ids ON rows (id)")
    database.execute("ALTER TABLE rows ADD too_late")
    database.execute(f"UPDATE rows AS a SET too_late = EXISTS (SELECT 1 {EARLIER} AND b.time > a.time + {HOUR})")
    return database


def test_the_export_has_every_kind_of_event_in_the_order_of_the_file(database):
    def count(condition):
        return database.execute(f"SELECT count(*) FROM rows a WHERE {condition}").fetchone()[0]

    assert count("true") == ROWS
    for kind in ["too_late", "label", f"n > {EXACT_EVENTS}", f"EXISTS (SELECT 1 {EARLIER} AND b.time = a.time)"]:
        assert count(kind) > 1_000, kind
    before = "SELECT id, lag(id) OVER (PARTITION BY card ORDER BY __created) AS other FROM rows"
    assert count(f"id IN (SELECT id FROM ({before}) WHERE other > id)") == 0


@pytest.mark.smoke
@pytest.mark.parametrize("name", FEATURES)
def test_sql_computes_the_same(database, name):
    definition, window, select = FEATURES[name]
    value = f"(SELECT {select.format(f'{EARLIER} AND b.time > a.time - :window AND b.time <= a.time')})"

    def is_same(stored, expected):
        return stored == expected or stored == pytest.approx(expected, abs=1e-5)

    def of_row(key, expression, window):
        query = f"SELECT {expression} FROM rows a WHERE id = :key"
        return database.execute(query, {"key": key, "window": window}).fetchone()[0]

    query = f"SELECT id, {name}, iif(too_late, NULL, {value}) FROM rows a"
    for key, stored, expected in database.execute(query, {"window": window}).fetchall():
        if is_same(stored, expected):
            continue
        assert not any(exact in definition for exact in ["distinct", "unseen", "last"]), (key, stored, expected)
        assert of_row(key, f"(SELECT count(*) {EARLIER} AND b.time > a.time - :window)", window) > EXACT_EVENTS
        ages = of_row(key, f"(SELECT group_concat(a.time - b.time) {EARLIER} AND b.time > a.time - :window)", 2 * window)
        windows = (age + 1 for age in map(int, ages.split(",")) if abs(age - window) <= window / STEPS)
        assert any(is_same(stored, of_row(key, value, other)) for other in windows), (key, stored, expected)
