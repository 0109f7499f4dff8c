"""The Python package beside the Rust SDK (`embergrid bench score`): same node, same model, same rows.

    EMBERGRID_BINARY=target/release/embergrid python benches/python_client.py [ROWS [ROUNDS]]

The model is the bundled one for payments: 100 trees over 30 features. The two clients alternate, each time on an empty
map, and the medians of the rounds are printed. Python's time includes reading the frame and building that of the scores.
"""

import json
import os
import subprocess
import sys
import tempfile
import time
import tomllib
from pathlib import Path
from statistics import median

import embergrid
import numpy as np
import pandas as pd

MODEL = Path(__file__).resolve().parent.parent / "models/payments/1"


def command(grid, *arguments):
    binary = os.environ.get("EMBERGRID_BINARY", "embergrid")
    return json.loads(subprocess.check_output([binary, "--json", "--addr", grid.address, *map(str, arguments)]))


def seconds(call, *arguments):
    start = time.perf_counter()
    call(*arguments)
    return time.perf_counter() - start


def one_round(grid, frame, csv):
    """Rows a second in bulk, and the median microseconds of a single put: each of Python, then of Rust."""

    def empty_map():
        if grid.maps():
            grid.drop_map("bench")
        return grid.score_on_write("bench", key="id", model="payments", sample=frame.head(), deadline=10)

    def rust(callers, batch, rows):
        load = ["--callers", callers, "--batch", batch, "--requests", rows]
        report = command(grid, "bench", "score", "--map", empty_map().name, "--rows", csv, "--key", "id", *load)
        assert report["errors"] == 0, report
        return report

    bulk = len(frame) / seconds(empty_map().put_all, frame), rust(50, 64, len(frame))["ops_per_s"]
    records, put = frame.head(len(frame) // 10).to_dict("index"), empty_map().put
    single = 1e6 * median(seconds(put, key, row) for key, row in records.items())
    return *bulk, single, rust(1, 1, len(records))["p50_us"]


def main(rows=100_000, rounds=5):
    features = tomllib.loads((MODEL / "manifest.toml").read_text())["inputs"][0]["features"]
    values = np.random.default_rng(0).exponential(10, (rows, len(features))).round(2)
    frame = pd.DataFrame(values, columns=features).rename_axis("id")
    with embergrid.local() as grid, tempfile.NamedTemporaryFile(suffix=".csv") as csv:
        frame.to_csv(csv.name)
        command(grid, "model", "deploy", "payments", MODEL)
        bulk, rust_bulk, put, rust_put = np.median([one_round(grid, frame, csv.name) for _ in range(rounds)], axis=0)
    print(f"put_all   Python {bulk:,.0f} rows/s, Rust {rust_bulk:,.0f} rows/s: {bulk / rust_bulk:.0%}")
    print(f"put, p50  Python {put:.1f} us, Rust {rust_put:.1f} us: {put / rust_put:.2f} times")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
