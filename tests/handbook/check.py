"""Reproduces the baseline of the Fraud Detection Handbook on three nodes, and measures training-serving skew.

Each step prints one JSON object. The exit status is 1 if a step misses its goal. See tests/README.md.
"""

import argparse
import json
import sys
import tempfile
import time
import warnings
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path

import book
import nodes
import numpy as np
import pandas as pd
from book import END, INPUTS, LABEL_DELAY, LONGEST_WINDOW, TEST, TRAINING, WEEK, between

import embergrid

SCHEMA = Path(__file__).with_name("payments.schema.toml")
WRITTEN = ["customer", "terminal", "paid_at", "amount"]
TOLERANCE = 1e-9
MIN_EQUAL_SHARE = 0.999
MIN_AVERAGE_PRECISION = 0.65
WRITERS = 50
#: The `ttl` of the map with an archive, and the largest share of the rows that it may have in memory while it serves.
TTL = "2d"
MAX_SHARE_IN_MEMORY = 0.1


@contextmanager
def timed(what: str) -> Iterator[None]:
    start = time.monotonic()
    yield
    print(f"{what}: {time.monotonic() - start:.1f} s", file=sys.stderr)


def export(payments: embergrid.Map, start: pd.Timestamp, *, archive: bool = False) -> pd.DataFrame:
    """The rows in memory or in the archive from `start` on, indexed and sorted by id."""
    with timed(f"export {payments.name}"):
        rows = payments.query("paid_at >= :start", parameters={"start": start}, archive=archive).to_pandas()
    return rows.set_index("id").sort_index()


def differing(actual: pd.DataFrame, expected: pd.DataFrame, columns: list[str]) -> int:
    """The number of expected rows that are absent, null or different in one of the columns."""
    left, right = (
        rows[columns].to_numpy(float, na_value=np.nan) for rows in (actual.reindex(expected.index), expected)
    )
    return int((~np.isclose(left, right, rtol=0, atol=TOLERANCE)).any(axis=1).sum())


def features(rows: pd.DataFrame) -> list[str]:
    """The inputs, and the windows that they are computed from."""
    return sorted({*INPUTS, *rows.filter(regex=r"_\d+d$")})


def missed(rows: pd.DataFrame) -> int:
    """The number of rows of the test week that lack some context."""
    return int((between(rows, TEST, END)["__context"] != "served").sum())


def test_week_writes(
    payments: embergrid.Map, published: pd.DataFrame, label: Callable[..., object]
) -> list[Callable[[], object]]:
    """One write for each payment and each label, in the order of the replay: by time, labels first, then by key.

    `label` takes the arguments of `Map.execute`.
    """
    writes = []

    def packed(key: int, customer: int) -> tuple[int, str, int]:
        return len(str(customer)), str(customer), key

    frauds = between(published[published.is_fraud], TEST - LABEL_DELAY, END - LABEL_DELAY)
    for fraud in frauds.itertuples():
        known_at = fraud.paid_at + LABEL_DELAY
        update = f"SET is_fraud = true, is_fraud_at = TIMESTAMP '{known_at.isoformat()}'"
        write = partial(label, fraud.Index, update, affinity=fraud.customer)
        writes.append(((known_at, 0, packed(fraud.Index, fraud.customer)), write))
    for key, row in between(published, TEST, END)[WRITTEN].to_dict("index").items():
        writes.append(((row["paid_at"], 1, packed(key, row["customer"])), partial(payments.put, key, row)))
    return [write for _, write in sorted(writes, key=lambda each: each[0])]


def write_all(writes: list[Callable[[], object]], writers: int) -> None:
    with timed(f"{len(writes):,} live writes, {writers} at a time"), ThreadPoolExecutor(writers) as pool:
        list(pool.map(lambda write: write(), writes))


class ArchivedLabels:
    """Labels the payments of a map with an archive, and watches how many rows that has in memory."""

    def __init__(self, payments: embergrid.Map) -> None:
        self.payments = payments
        self.recalls = 0
        self.most_rows = payments.size()

    def execute(self, key: int, update: str, *, affinity: int) -> None:
        """Returns when the label counts in the windows, so that the next payments see it."""
        # A recall lets rows leave memory, so their number peaks just before it.
        self.most_rows = max(self.most_rows, self.payments.size())
        try:
            self.payments.execute(key, update, affinity=affinity)
        except embergrid.QueuedError:
            self.recalls += 1
            if self.payments.recall().failed:
                sys.exit(f"a label has failed:\n{self.payments.failed_labels()}")


class Experiment:
    """The steps, and the results that they share. Each of these is computed when a step first needs it."""

    def __init__(self, grid: embergrid.Grid, data: Path, start: pd.Timestamp, lake: Path) -> None:
        self.grid, self.start, self.lake = grid, start, lake
        self.published = book.read(data, start)

    def load_history(self, name: str, start: pd.Timestamp, end: pd.Timestamp, **settings: object) -> embergrid.Map:
        """A new map with further `settings`, the payments of a period, and the labels that are known at its end."""
        self.grid.apply(replace(embergrid.MapSpec.from_toml(SCHEMA.read_text()), name=name, **settings))
        payments = self.grid.map(name)
        rows = between(self.published, start, end)
        is_known = rows.is_fraud & (rows.paid_at + LABEL_DELAY < end)
        rows = rows[WRITTEN].assign(is_fraud=is_known.astype("boolean").where(is_known))
        with timed(f"load and replay {len(rows):,} rows into {name}"):
            payments.put_all(rows.reset_index(), history=True, label_delay=f"{LABEL_DELAY.days}d")
        return payments

    def train(self, alias: str, rows: pd.DataFrame) -> str:
        """Trains the forest on the training week of an export, and deploys it as a version of the model `fraud`."""
        rows = between(rows, TRAINING, TRAINING + WEEK)
        inputs = rows[INPUTS].astype(float)
        with timed("train and deploy"):
            forest = book.train(inputs, rows.is_fraud.astype("boolean").fillna(False).astype(int))
            self.grid.deploy("fraud", forest, sample=inputs.head(1000), alias=alias)
        return f"fraud@{alias}"

    def bind(self, name: str, model: str) -> embergrid.Map:
        """The map, whose new rows the model scores in the column `fraud`."""
        sample = self.published[INPUTS].head(100).reset_index()
        with warnings.catch_warnings():
            warnings.filterwarnings("ignore", ".* stored rows lack the score")
            return self.grid.score_on_write(name, key="id", model=model, sample=sample, deadline=60)

    def serve(self, payments: embergrid.Map, writers: int, start: pd.Timestamp) -> pd.DataFrame:
        """Binds the model, writes the test week live, and drops the map. Returns its rows from `start` on."""
        payments = self.bind(payments.name, self.model)
        write_all(test_week_writes(payments, self.published, payments.execute), writers)
        rows = export(payments, start)
        self.grid.drop_map(payments.name)
        return rows

    @cached_property
    def history(self) -> embergrid.Map:
        return self.load_history("payments", self.start, TEST)

    @cached_property
    def model(self) -> str:
        return self.train("champion", export(self.history, TRAINING))

    @cached_property
    def served(self) -> pd.DataFrame:
        """All rows after one writer has written the test week."""
        return self.serve(self.history, 1, self.start)

    @cached_property
    def replayed(self) -> pd.DataFrame:
        """All rows after a history load that includes the test week."""
        rows = export(self.load_history("replayed", self.start, END), self.start)
        self.grid.drop_map("replayed")
        return rows

    def baseline(self) -> dict:
        """The inputs are the published ones, and the served scores are as good as the book's."""
        weeks = {
            "training": between(self.published, TRAINING, TRAINING + WEEK),
            "test": between(self.published, TEST, END),
        }
        shares = {name: 1 - differing(self.served, week, INPUTS) / len(week) for name, week in weeks.items()}
        precision = book.average_precision(self.published, self.served.fraud)
        return {
            "rows": {name: len(week) for name, week in weeks.items()},
            "equal_share": shares,
            "missed": missed(self.served),
            "average_precision": precision,
            "passed": min(shares.values()) >= MIN_EQUAL_SHARE and precision >= MIN_AVERAGE_PRECISION,
        }

    def skew(self) -> dict:
        """A history load gives every row the features that one live writer was served."""
        different = differing(self.served, self.replayed, features(self.replayed))
        is_complete = len(self.served) == len(self.replayed) == len(self.published)
        return {
            "rows": len(self.replayed),
            "different": different,
            "missed": missed(self.served),
            "passed": is_complete and different == 0 and missed(self.served) == 0,
        }

    def concurrent(self) -> dict:
        """Measures how far the features of many writers are from those of a history load. It has no goal."""
        expected = between(self.replayed, TEST, END)
        rows = self.serve(self.load_history("concurrent", TEST - LONGEST_WINDOW, TEST), WRITERS, TEST)
        return {
            "writers": WRITERS,
            "rows": len(rows),
            "different": differing(rows, expected, features(expected)),
            "different_inputs": differing(rows, expected, INPUTS),
            "missed": missed(rows),
            "average_precision": book.average_precision(self.published, rows.fraud),
        }

    def archive(self) -> dict:
        """With only two days in memory and the rest in an archive, the features and the scores are as good."""
        self.grid.apply(embergrid.FilesConnection("lake", directory=str(self.lake), shared=True, serves="archives"))
        payments = self.load_history("archived", self.start, TEST, ttl=TTL, archive=embergrid.Archive("lake"))
        payments = self.bind(payments.name, self.train("archived", export(payments, TRAINING, archive=True)))

        labels = ArchivedLabels(payments)
        write_all(test_week_writes(payments, self.published, labels.execute), 1)
        in_memory = max(labels.most_rows, payments.size())
        rows = export(payments, self.start, archive=True)
        self.grid.drop_map(payments.name)

        different = differing(rows, self.replayed, features(self.replayed))
        precision = book.average_precision(self.published, rows.fraud)
        is_equal = len(rows) == len(self.published) and different == 0 and missed(rows) == 0
        return {
            "rows": len(rows),
            "most_rows_in_memory": in_memory,
            "recalls": labels.recalls,
            "different": different,
            "missed": missed(rows),
            "average_precision": precision,
            "passed": is_equal and precision >= MIN_AVERAGE_PRECISION and in_memory <= MAX_SHARE_IN_MEMORY * len(rows),
        }


STEPS = {
    step.__name__: step for step in (Experiment.baseline, Experiment.skew, Experiment.concurrent, Experiment.archive)
}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("data", type=Path, help="the directory with 2018-04-01.pkl and the other days")
    parser.add_argument("binary", type=Path, help="the command `embergrid`, preferably a release build")
    parser.add_argument("--steps", nargs="+", choices=STEPS, default=list(STEPS), help="default: all")
    parser.add_argument("--all-days", action="store_true", help="also load the days that no compared window reaches")
    options = parser.parse_args()
    start = book.FIRST_DAY if options.all_days else TRAINING - LONGEST_WINDOW
    has_failed = False
    with (
        tempfile.TemporaryDirectory() as lake,
        nodes.cluster(options.binary.resolve(), Path(lake)) as addresses,
        embergrid.connect(addresses, timeout=180) as grid,
    ):
        experiment = Experiment(grid, options.data, start, Path(lake))
        for name in options.steps:
            figures = STEPS[name](experiment)
            print(json.dumps({"step": name} | figures), flush=True)
            has_failed |= not figures.get("passed", True)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
