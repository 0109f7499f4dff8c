"""Ranking, search and short statements from the Python package, client included.

    python benches/ranking.py BINARY [--parts PART ..] [--rounds N] [--requests N]

    rank      the best 10 of 500 candidates, by 200 trees over 32 features, on one node and on three
    windows   the same ranking with three live windows of each candidate, against three stored columns
    vectors   the nearest 10 of 10,000 vectors of 384
    keys      a statement of 500 keys, and a point read by an index, against gets
    join      DuckDB joins 5 million payments with a small map; it runs only if it is named

It needs the Python package, the libraries of python/tests/requirements.txt, `redis` with `hiredis`, and `redis-server`.
The sides alternate with the same requests, and must give the same rows. A figure is the median of the rounds' medians.
"""

import argparse
import contextlib
import signal
import sys
import time
from dataclasses import replace
from statistics import median
from unittest import mock

import embergrid
import lightgbm
import numpy as np
import pandas as pd
import pyarrow as pa
from embergrid import Column, Count, Key, Mean, Rolling
from nodes import Cluster, executable, positive
from redis_features import RedisFeatures
from threadpoolctl import threadpool_limits

KEY = Key("id", "i64")
TOP, CANDIDATES = 10, 500
ITEMS, USERS, TREES = 20_000, 1_000, 200
ITEM_FEATURES, USER_FEATURES = [f"f{at}" for at in range(24)], [f"g{at}" for at in range(8)]
WINDOW_FEATURES = ["views_1h", "views_1d", "dwell_1d"]
CLICKS = 400_000
VECTORS, DIMENSIONS = 10_000, 384
CARDS, ROWS_A_CARD = 5_000, 20
JOINED_PAYMENTS = 5_000_000
LOAD_ROWS = 100_000


def compare(title, sides, requests, rounds):
    """Prints the time of each side for one request, and ours as a multiple of it. The first side is ours."""
    for request in requests:
        ours, *others = (side(request) for side in sides.values())
        if any(other != ours for other in others):
            sys.exit(f"{title}: the answers differ: {ours} and {others}")
    medians = {name: [] for name in sides}
    for _ in range(rounds):
        for name, side in sides.items():
            medians[name].append(median(seconds(side, request) for request in requests))
    print(title)
    times = {name: median(each) for name, each in medians.items()}
    for at, (name, took) in enumerate(times.items()):
        ratio = f"   ours takes {next(iter(times.values())) / took:.2f} times that" if at else ""
        print(f"  {name:<48}{took * 1e3:10.3f} ms{ratio}", flush=True)


def seconds(call, request):
    start = time.perf_counter()
    call(request)
    return time.perf_counter() - start


def connect(binary, nodes, stack):
    return stack.enter_context(embergrid.connect(Cluster(binary, nodes, "off", stack).addresses, timeout=60))


def load_singles(grid, name, columns, matrix):
    """A map with a column of `f32` for each column of the matrix, whose keys are the positions of its rows."""
    stored = grid.create_map(name, key=KEY, columns=[Column(column, "f32") for column in columns])
    stored.put_all(pd.DataFrame(matrix, columns=columns).rename_axis("id"))
    return stored


def ids(query):
    return [row["id"] for row in query.to_list()]


def smallest(values):
    """The positions of the smallest values, in order."""
    top = np.argpartition(values, TOP)[:TOP]
    return top[np.argsort(values[top])]


def train_ranker(random, item_features=ITEM_FEATURES):
    features = item_features + [f"user_{name}" for name in USER_FEATURES]
    rows = random.normal(size=(20_000, len(features))).astype("f4")
    target = rows @ random.normal(size=len(features)) + (rows[:, :8] * rows[:, -8:]).sum(axis=1)
    frame = pd.DataFrame(rows, columns=features)
    return lightgbm.train({"verbose": -1, "num_threads": 1}, lightgbm.Dataset(frame, target), TREES), frame.head(100)


def rank(options, random):
    booster, sample = train_ranker(random)
    items = random.normal(size=(ITEMS, len(ITEM_FEATURES))).astype("f4")
    users = random.normal(size=(USERS, len(USER_FEATURES))).astype("f4")
    requests = [(int(random.integers(USERS)), random.choice(ITEMS, CANDIDATES, replace=False).tolist()) for _ in range(options.requests)]
    statement = f"SELECT id, predict('ranker', 'prediction') AS s FROM items WHERE id IN (:ids) ORDER BY s DESC LIMIT {TOP}"

    def in_grid(grid):
        return lambda request: ids(grid.sql(statement, ids=request[1], lookups={"user": ("users", request[0])}))

    def in_client(read):
        def best(request):
            candidates, features = read(*request)
            return [candidates[at] for at in smallest(-booster.predict(features, num_threads=1))]

        return best

    for nodes in 1, 3:
        with contextlib.ExitStack() as stack:
            grid = connect(options.binary, nodes, stack)
            load_singles(grid, "items", ITEM_FEATURES, items)
            load_singles(grid, "users", USER_FEATURES, users)
            grid.deploy("ranker", booster, sample=sample)
            redis = RedisFeatures(nodes, items, users, stack)
            sides = {
                "predict in the statement": in_grid(grid),
                "Redis, a field per feature, and LightGBM": in_client(redis.read_hashes),
                "Redis, packed, and LightGBM": in_client(redis.read_packed),
            }
            compare(f"{TOP} of {CANDIDATES} candidates on {nodes} of each system's servers", sides, requests, options.rounds)


def load_clicks(grid, random):
    """Clicks of the last 20 minutes, so that none leaves a window while the benchmark runs."""
    features = [Count("views", over=["1h", "1d"]), Mean("dwell_1d", of="dwell", over="1d")]
    columns = [Column("item", "i64"), Column("time", "timestamp"), Column("dwell", "f64")]
    clicks = grid.create_map("clicks", key=KEY, columns=columns, rolling=Rolling("item", time="time", features=features))
    now = pd.Timestamp.now("UTC")
    times = pd.date_range(now - pd.Timedelta("20min"), now, periods=CLICKS).floor("ms")
    frame = pd.DataFrame({"item": random.integers(ITEMS, size=CLICKS), "time": times, "dwell": random.normal(size=CLICKS)})
    clicks.put_all(frame.rename_axis("id"))


def windows(options, random):
    booster, sample = train_ranker(random, ITEM_FEATURES + WINDOW_FEATURES)
    items = random.normal(size=(ITEMS, len(ITEM_FEATURES))).astype("f4")
    users = random.normal(size=(USERS, len(USER_FEATURES))).astype("f4")
    requests = [(int(random.integers(USERS)), random.choice(ITEMS, CANDIDATES, replace=False).tolist()) for _ in range(options.requests)]
    joined = "items JOIN windows('clicks.item')"

    def ranking(grid, rows):
        statement = f"SELECT id, predict('ranker', 'prediction') AS s FROM {rows} WHERE id IN (:ids) ORDER BY s DESC LIMIT {TOP}"
        return lambda request: ids(grid.sql(statement, ids=request[1], lookups={"user": ("users", request[0])}))

    for nodes in 1, 3:
        with contextlib.ExitStack() as stack:
            grid = connect(options.binary, nodes, stack)
            load_singles(grid, "items", ITEM_FEATURES, items)
            load_singles(grid, "users", USER_FEATURES, users)
            load_clicks(grid, random)
            grid.deploy("ranker", booster, sample=sample)

            # The other side stores the present values of the windows, so that both run the same model on the same inputs.
            columns = [Column(name, "f32") for name in ITEM_FEATURES] + [Column(name, "f64", nullable=True) for name in WINDOW_FEATURES]
            grid.create_map("copies", key=KEY, columns=columns).put_all(grid.sql(f"SELECT * FROM {joined}").to_pandas())

            sides = {"three live windows": ranking(grid, joined), "three stored columns": ranking(grid, "copies")}
            compare(f"{TOP} of {CANDIDATES} candidates on {nodes} of our nodes", sides, requests, options.rounds)


def vectors(options, random):
    matrix = random.normal(size=(VECTORS, DIMENSIONS)).astype("f4")
    norms = np.linalg.norm(matrix, axis=1)
    statement = f"SELECT id FROM tickets ORDER BY cosine_distance(embedding, :wanted) LIMIT {TOP}"
    with contextlib.ExitStack() as stack:
        grid = connect(options.binary, 1, stack)
        tickets = grid.create_map("tickets", key=KEY, columns=[Column("embedding", f"vector<f32,{DIMENSIONS}>")])
        tickets.put_all(pd.DataFrame({"embedding": list(matrix)}).rename_axis("id"))
        sides = {
            "cosine_distance in the statement": lambda wanted: ids(grid.sql(statement, wanted=wanted)),
            "numpy": lambda wanted: smallest(-(matrix @ wanted) / np.sqrt(np.einsum("ij,ij->i", matrix, matrix))).tolist(),
            "numpy, with the norms computed in advance": lambda wanted: smallest(-(matrix @ wanted) / norms).tolist(),
        }
        requests = list(random.normal(size=(options.requests, DIMENSIONS)).astype("f4"))
        compare(f"{TOP} of {VECTORS:,} vectors of {DIMENSIONS}", sides, requests, options.rounds)


def keys(options, random):
    with contextlib.ExitStack() as stack:
        grid = connect(options.binary, 1, stack)
        items = load_singles(grid, "items", ITEM_FEATURES[:4], random.normal(size=(ITEMS, 4)).astype("f4"))
        sides = {
            "SELECT * .. WHERE id IN (:ids)": lambda wanted: len(grid.sql("SELECT * FROM items WHERE id IN (:ids)", ids=wanted).to_list()),
            "get_all": lambda wanted: len(items.get_all(wanted)),
        }
        requests = [random.choice(ITEMS, CANDIDATES, replace=False).tolist() for _ in range(options.requests)]
        compare(f"{CANDIDATES} rows by key", sides, requests, options.rounds)

        payments = load_payments(grid, CARDS * ROWS_A_CARD, replace(KEY, affinity="card", index=True), random)
        by_card = "SELECT * FROM payments WHERE card = :card"
        sides = {
            f"SELECT * .. WHERE card = :card, {ROWS_A_CARD} rows": lambda card: len(grid.sql(by_card, card=f"c{card}").to_list()) == ROWS_A_CARD,
            "get of one of them": lambda card: payments.get(card, affinity=f"c{card}") is not None,
            f"get_all of the {ROWS_A_CARD}": lambda card: all(payments.get_all([(card + at * CARDS, f"c{card}") for at in range(ROWS_A_CARD)])),
        }
        compare("a point read by an index", sides, random.integers(CARDS, size=10 * options.requests).tolist(), options.rounds)


def load_payments(grid, rows, key, random):
    """The cards come in turn, and the amounts are uniform from 0 to 1,000."""
    payments = grid.create_map("payments", key=key, columns=[Column("card", "str"), Column("amount", "f64")])
    cards = pa.array([f"c{card}" for card in range(CARDS)])
    for first in range(0, rows, LOAD_ROWS):
        numbers = np.arange(first, min(first + LOAD_ROWS, rows))
        payments.put_all(pa.table({"id": numbers, "card": cards.take(numbers % CARDS), "amount": random.uniform(0, 1_000, len(numbers))}))
    return payments


def rows_moved(side, request):
    """The rows that a side reads from the grid."""
    counts, batches = [], embergrid.Query.batches

    def counted(query):
        for batch in batches(query):
            counts.append(len(batch))
            yield batch

    with mock.patch.object(embergrid.Query, "batches", counted):
        side(request)
    return sum(counts)


def join(options, random):
    statement = "SELECT bank, count(*) FROM {} JOIN cards USING (card) WHERE amount > ? GROUP BY bank ORDER BY bank"
    with contextlib.ExitStack() as stack:
        grid = connect(options.binary, 1, stack)
        load_payments(grid, JOINED_PAYMENTS, KEY, random)
        cards = grid.create_map("cards", key=Key("card", "str"), columns=[Column("bank", "i64")])
        cards.put_all([{"card": f"c{card}", "bank": card % 20} for card in range(CARDS)])
        database = stack.enter_context(grid.duckdb())
        database.register("streamed", grid.sql("SELECT card, amount FROM payments"))
        sides = {
            "grid.duckdb()": lambda least: database.execute(statement.format("payments"), [least]).fetchall(),
            "DuckDB over the stream of grid.sql(..)": lambda least: database.execute(statement.format("streamed"), [least]).fetchall(),
        }
        compare(f"a hundredth of {JOINED_PAYMENTS:,} payments, joined with {CARDS:,} cards", sides, [990.0], options.rounds)
        for name, side in sides.items():
            print(f"  {name:<48}{rows_moved(side, 990.0):10,} rows moved, with the cards")


PARTS = {part.__name__: part for part in (rank, windows, vectors, keys, join)}


def main():
    # SIGTERM unwinds the stack, which stops the servers.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=executable)
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=["rank", "windows", "vectors", "keys"])
    parser.add_argument("--rounds", type=positive, default=5)
    parser.add_argument("--requests", type=positive, default=50, help="different requests in a round")
    options = parser.parse_args()
    with threadpool_limits(1):
        for name in options.parts:
            PARTS[name](options, np.random.default_rng(0))


if __name__ == "__main__":
    main()
