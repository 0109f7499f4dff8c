"""One node with a small memory limit keeps a year of payments in an archive, and works with that history beside live writes.

    python3 benches/archive.py target/release/embergrid [--payments 30000000] [--labels 10000] [--memory '1 GiB'] [--rate 200]

The node has its log on disk (`async`), two days of payments in memory, and its archive in a directory. A payment has eight columns
and six rolling features, and no model scores it. A card pays 300 times a year. These phases follow each other:

    load      `map load` takes the payments in files of a million, and `map archive` waits for the last
    idle      only the live writes run, for comparison
    backfill  a sum over 30 days is added, and `job backfill` waits for it
    label     `map update` labels payments from all of the year that have left memory, and `map recall` waits for those labels
    export    `map export` writes the whole history to Parquet, with the new feature and the labels

Meanwhile, one HTTP connection writes live payments of other cards to the same map, at a fixed rate. Their latency counts from the time
at which a write was due. The peak memory is the node's largest resident set during the phase.

At the end, DuckDB computes the labels and the new feature of some cards from the archive's files. The bench fails unless the export
and the rows in memory have the same values. It needs Linux, an idle machine and the package `duckdb`. All files are under TMPDIR,
which should be on a disk. A short run:

    python3 benches/archive.py BINARY --payments 100000 --labels 100
"""

import argparse
import contextlib
import http.client
import json
import re
import signal
import statistics
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import duckdb
from nodes import Cluster, executable, positive

DAY_MS = 86_400_000
#: The payments are spread evenly over the year 2025.
START_MS = 1_735_689_600_000
DAYS = 365
PAYMENTS_PER_CARD = 300
PAYMENTS_PER_FILE = 1_000_000
LIVE_CARDS = 1_000
SAMPLED_CARDS = 100
IDLE_SECONDS = 10
#: By default, an export is cancelled after an hour.
QUERY_TIMEOUT_S = 86_400

DEFINITIONS = """
[connection.lake]
type = "files"
directory = "LAKE"
shared = true
serves = "archives"

[map.payments]
key = { name = "id", type = "i64", affinity = "card" }
columns = [
  { name = "card", type = "str" },
  { name = "time", type = "timestamp" },
  { name = "amount", type = "f64" },
  { name = "merchant", type = "i32" },
  { name = "category", type = "i32" },
  { name = "country", type = "str" },
  { name = "device", type = "i64", nullable = true },
  { name = "is_fraud", type = "bool", nullable = true, label = true },
]
ttl = "2d"
archive = { connection = "lake" }

[map.payments.rolling]
entity = "card"
time = "time"
keep = 128 # more than any card has in 30 days, so its windows are exact

[[map.payments.rolling.features]]
name = "count"
agg = "count"
over = ["1h", "24h", "7d"]

[[map.payments.rolling.features]]
name = "sum"
agg = "sum"
of = "amount"
over = ["1h", "24h", "7d"]
"""
NEW_FEATURE = """
[[map.payments.rolling.features]]
name = "spent_30d"
agg = "sum"
of = "amount"
over = "30d"
"""


class History:
    """The simulated payments as files. Their ids count from 0 in the order of time, and all their values follow from the id."""

    def __init__(self, count, labels, directory):
        self.count, self.cards = count, max(1, count // PAYMENTS_PER_CARD)
        self.interval_ms = DAYS * DAY_MS // count
        #: Each file, with the time at which its payments end.
        self.files = []
        for first in range(0, count, PAYMENTS_PER_FILE):
            end, file = min(count, first + PAYMENTS_PER_FILE), directory / f"payments-{first}.parquet"
            duckdb.sql(f"COPY ({self.select(f'range({first}, {end})')}) TO '{file}'")
            self.files.append((file, START_MS + end * self.interval_ms))

        # The last three days get no labels, because some of their payments are in memory.
        step = count * (DAYS - 3) // DAYS // labels
        if step == 0:
            sys.exit(f"{count:,} payments are too few for {labels:,} labels")
        self.labels = directory / "labels.parquet"
        labelled = self.select(f"range(0, {step * labels}, {step})")
        duckdb.sql(f"COPY (SELECT id, card, true AS is_fraud FROM ({labelled})) TO '{self.labels}'")

    def select(self, ids):
        def random(name, below):
            return f"(hash(id || '{name}') % {below})::BIGINT"

        return f"""
            SELECT id, 'card-' || {random("card", self.cards)} AS card,
                epoch_ms({START_MS} + id * {self.interval_ms} + {random("time", self.interval_ms)}) AT TIME ZONE 'UTC' AS time,
                round(exp({random("amount", 7_000)} / 1000), 2) AS amount,
                {random("merchant", 50_000)}::INTEGER AS merchant,
                (5000 + merchant % 200)::INTEGER AS category,
                ['DE', 'FR', 'GB', 'IN', 'US'][1 + merchant % 5] AS country,
                CASE WHEN {random("online", 3)} = 0 THEN (hash(card) % 1000000000)::BIGINT END AS device
            FROM {ids} AS ids(id) ORDER BY id"""


class LiveWriter:
    """Writes payments with negative ids at a fixed rate."""

    def __init__(self, address, rate):
        self.address, self.rate, self.written = address, rate, 0
        #: The event time of the last payment. The load moves it on, so that live payments are as recent as the loaded ones.
        self.time_ms = START_MS

    def run(self, stop):
        """Writes until the event is set. Returns the latency of each write in seconds, and the errors of the rejected ones."""
        latencies, errors = [], []
        with contextlib.closing(http.client.HTTPConnection(self.address)) as connection:
            due = time.monotonic()
            while not stop.wait(max(0, due - time.monotonic())) or len(latencies) < 2:
                self.written += 1
                row = {"card": f"live-{self.written % LIVE_CARDS}", "time": self.time_ms + self.written, "amount": 25.0}
                row |= {"merchant": 1, "category": 5001, "country": "FR"}
                connection.request("PUT", f"/v1/maps/payments/rows/{-self.written}", json.dumps(row), {"content-type": "application/json"})
                response = connection.getresponse()
                body = response.read()

                latencies.append(time.monotonic() - due)
                if response.status not in (200, 201):
                    errors.append(body.decode())
                due += 1 / self.rate
        return latencies, errors


class Bench:
    """The node and its live writer."""

    def __init__(self, arguments, directory, stack):
        self.directory, self.lake = directory, directory / "lake"
        self.lake.mkdir()
        settings = [
            f"EMBERGRID_NODE__MEMORY_LIMIT={arguments.memory}",
            f"EMBERGRID_CONNECTORS__ROOTS={json.dumps([str(self.lake)])}",
            f"EMBERGRID_SERVER__QUERY_TIMEOUT_S={QUERY_TIMEOUT_S}",
        ]
        self.cluster = Cluster(arguments.binary, 1, "async", stack, prefix=["env", *settings])
        self.writer = LiveWriter(self.cluster.addresses[0], arguments.rate)
        self.apply(DEFINITIONS)

    def apply(self, definitions):
        file = self.directory / "payments.toml"
        file.write_text(definitions.replace("LAKE", str(self.lake)))
        self.cluster.run("apply", "-f", file)

    def flush(self):
        return json.loads(self.cluster.run("map", "archive", "payments"))

    @contextlib.contextmanager
    def phase(self, name):
        """Runs the live writes beside the block, and prints a row of the table."""
        process = Path(f"/proc/{self.cluster.pids[0]}")
        # This resets the peak of the resident set.
        (process / "clear_refs").write_text("5")

        stop, start = threading.Event(), time.monotonic()
        with ThreadPoolExecutor(1) as pool:
            writes = pool.submit(self.writer.run, stop)
            try:
                yield
            finally:
                stop.set()
        seconds = time.monotonic() - start

        latencies, errors = writes.result()
        percentiles = statistics.quantiles(latencies, n=100, method="inclusive")
        peak_mib = int(re.search(r"VmHWM:\s*(\d+) kB", (process / "status").read_text())[1]) / 1024
        figures = [f"{seconds:,.1f} s", f"{peak_mib:,.0f} MiB", f"{len(latencies):,}", f"{len(errors):,}"]
        figures += [f"{1000 * latency:,.1f} ms" for latency in (percentiles[49], percentiles[98], max(latencies))]
        print(f"| {name} | {' | '.join(figures)} |", flush=True)
        if errors:
            print(f"a live write was rejected: {errors[0]}", file=sys.stderr)

    def measure(self, history):
        """Runs the phases. Returns the status of the archive after the load."""
        print("| Phase | Time | Peak memory | Live writes | Rejected | p50 | p99 | Slowest |\n|---|---|---|---|---|---|---|---|", flush=True)
        with self.phase("load"):
            for file, end_ms in history.files:
                self.writer.time_ms = end_ms
                self.cluster.run("map", "load", "payments", file)
            loaded = self.flush()

        with self.phase("idle"):
            time.sleep(IDLE_SECONDS)

        with self.phase("backfill"):
            self.apply(DEFINITIONS + NEW_FEATURE)
            self.cluster.run("job", "backfill", "payments")

        with self.phase("label"):
            self.cluster.run("map", "update", "payments", history.labels)
            self.cluster.run("map", "recall", "payments")

        with self.phase("export"):
            self.cluster.run("map", "export", "payments", self.directory / "training.parquet")
        return loaded

    def compare(self, history, labels):
        """Stops the node, and compares its exports with DuckDB over the files. Returns the number of compared rows of each."""
        self.cluster.run("map", "export", "payments", self.directory / "memory.parquet", "--in-memory")
        self.cluster.stop()

        # The node may have stopped during a compaction, whose files the manifest does not list.
        archive = self.lake / "payments"
        manifest = json.loads(max(archive.glob("_manifests/*.json")).read_text())["manifest"]
        files = [str(archive / file["path"]) for file in manifest["files"]]
        sampled = f"card IN {[f'card-{number}' for number in range(SAMPLED_CARDS)]}"
        duckdb.sql(f"""
            CREATE TABLE expected AS
            WITH latest AS (
                FROM read_parquet({files}, hive_partitioning = true, union_by_name = true) WHERE {sampled}
                QUALIFY __sequence = max(__sequence) OVER (PARTITION BY archive_day, id) AND NOT __removed
            )
            SELECT id, is_fraud, coalesce(sum(amount) OVER earlier, 0) AS spent_30d FROM latest
            WINDOW earlier AS (PARTITION BY card ORDER BY epoch_ms(time) RANGE BETWEEN {30 * DAY_MS - 1} PRECEDING AND 1 PRECEDING)""")

        training = f"'{self.directory}/training.parquet'"
        [counts] = duckdb.sql(f"SELECT count(*), count(DISTINCT id), count(is_fraud) FROM {training} WHERE id >= 0").fetchall()
        if counts != (history.count, history.count, labels):
            sys.exit("the export has {:,} payments, {:,} different ids and {:,} labels".format(*counts))

        def equal_rows(file, condition):
            rows = f"(FROM {file} WHERE {sampled} AND {condition}) AS found"
            different = duckdb.sql(f"""
                SELECT id, found.is_fraud, expected.is_fraud, found.spent_30d, expected.spent_30d FROM {rows} LEFT JOIN expected USING (id)
                WHERE found.is_fraud IS DISTINCT FROM expected.is_fraud OR (abs(found.spent_30d - expected.spent_30d) < 1e-6) IS NOT TRUE""")
            if len(different):
                sys.exit(f"{len(different):,} rows of {file} differ from DuckDB over the archive:\n{different}")
            return len(duckdb.sql(f"FROM {rows}"))

        # The labelled rows were recalled after the backfill, and have only the features that they were archived with.
        return equal_rows(training, "true"), equal_rows(f"'{self.directory}/memory.parquet'", "is_fraud IS NULL")


def main():
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=executable)
    parser.add_argument("--payments", type=positive, default=30_000_000)
    parser.add_argument("--labels", type=positive, default=10_000)
    parser.add_argument("--memory", default="1 GiB", help="the node's memory limit")
    parser.add_argument("--rate", type=positive, default=200, help="live writes per second")
    arguments = parser.parse_args()

    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        history = History(arguments.payments, arguments.labels, directory)
        bench = Bench(arguments, directory, stack)
        print(f"{history.count:,} payments of {history.cards:,} cards, {arguments.labels:,} labels, a limit of {arguments.memory}\n")
        loaded = bench.measure(history)

        size = f"{loaded['bytes'] / 2**20:,.0f} MiB in {loaded['files']:,} files"
        print(f"\nAfter the load, the archive had {loaded['events']:,} events, {size}: {loaded['bytes'] / loaded['events']:.1f} bytes per event.", flush=True)
        exported, in_memory = bench.compare(history, arguments.labels)
        print(f"A sample of {exported:,} exported rows and {in_memory:,} rows in memory equals DuckDB over the files.")


if __name__ == "__main__":
    main()
