"""The cost of rules, drift summaries and shadows for scored writes, and a backtest beside `job score`.

    EMBERGRID_BINARY=target/release/embergrid python benches/production/writes.py [ROWS [ROUNDS]]

One node without a disk has a map for each variant. They take turns, and the medians of the rounds are printed. Speeds are by the
node's processor time at full load; p99 is that of single writes at a fixed rate. It needs Linux.
"""

import json
import subprocess
import sys
import tempfile
from pathlib import Path

import numpy as np
import xgboost
from rig import BINARY, started, table

RULES = [{"name": f"r{at}", "when": f"risk > 0.99 and x{at} > 3 or x{at + 1} > 4", "then": "decline"} for at in range(20)]
DECISION = {"column": "decision", "rule_column": "rule", "rules": RULES, "otherwise": "approve", "fallback": "review"}
#: By map: the changes of its binding, and those of its candidate. Almost every row passes all 20 rules.
VARIANTS = {
    "plain": ({}, None),
    "rules": ({"decision": DECISION}, None),
    "drift": ({"model": "watched@1"}, None),
    "shadow": ({}, {}),
    "slow_shadow": ({}, {"model": "slow@1"}),
    "failing_shadow": ({}, {"features": {"x0": "1 / (__key - __key)"}}),
}
RATE = 5_000


def define(grid, x, y):
    def train(trees, rows):
        options = {"objective": "binary:logistic", "max_depth": 6, "num_parallel_tree": trees // 100, "subsample": 0.8}
        return xgboost.train(options | {"eta": 0.1, "max_bin": 32}, xgboost.DMatrix(x[:rows], y[:rows]), 100)

    usual = train(100, 20_000)
    grid.deploy("usual", usual, sample=x[:100])
    grid.deploy("watched", usual, sample=x[:100], reference=x[:5_000])
    grid.deploy("slow", train(10_000, 3_000), sample=x[:100])
    columns = [{"name": name, "type": "f32", "nullable": True} for name in x]
    scores = [{"name": "risk", "type": "f32"}, {"name": "decision", "type": "str"}, {"name": "rule", "type": "str"}]
    for name, (changes, candidate) in VARIANTS.items():
        spec = {"map": name, "model": "usual@1", "deadline_ms": 10_000, "outputs": {"risk": "probabilities.1"}} | changes
        schema = {"key": {"name": "id", "type": "i64"}, "columns": columns, "scores": scores}
        grid.apply({"map": {name: schema}, "binding": {name: spec}})
        if candidate is not None:
            grid.binding(name).shadow(file=spec | candidate)


def measure(grid, node_seconds, file, rows, rounds):
    def run(*arguments):
        """The node's processor time for a command, and the last line of its output."""
        start = node_seconds()
        output = subprocess.check_output([BINARY, "--json", "--addr", grid.address, *map(str, arguments)])
        return node_seconds() - start, json.loads(output.splitlines()[-1])

    def write(name):
        bench = ["bench", "score", "--map", name, "--rows", file, "--key", "id", "--requests"]
        seconds, full = run(*bench, 5 * rows, "--batch", 64)
        _, paced = run(*bench, 2 * RATE, "--rate", RATE)
        assert full["errors"] == paced["errors"] == 0
        # A shadow's backlog must not be charged to the next variant.
        if VARIANTS[name][1] is not None:
            binding = grid.binding(name)
            binding.rollback()
            binding.shadow(file=binding.history().spec.iloc[-1])
        return seconds * 1e6 / (5 * rows), paced["p99_us"]

    medians = np.median([[write(name) for name in VARIANTS] for _ in range(rounds)], axis=0)
    print("| variant | us a write | speed | p99, us | ratio |\n|---|---|---|---|---|")
    for name, (cost, p99) in zip(VARIANTS, medians):
        print(f"| {name} | {cost:.2f} | {medians[0, 0] / cost:.2f}x | {p99:,.0f} | {p99 / medians[0, 1]:.2f}x |")

    backtest = ["binding", "backtest", "shadow"]
    scans = {"job score": ["job", "score", "plain", "--binding", "plain"], "backtest": backtest}
    scans["backtest with labels"] = [*backtest, "--label", "x0 > 1"]
    costs = np.median([[run(*scan)[0] for scan in scans.values()] for _ in range(rounds)], axis=0)
    for name, cost in zip(scans, costs):
        print(f"| {name} | {cost * 1e6 / rows:.2f} | {costs[0] / cost:.2f}x | | |")


def main(rows=100_000, rounds=5):
    x, y = table(rows, 0)
    with started() as (grid, node_seconds), tempfile.TemporaryDirectory() as directory:
        define(grid, x, y)
        file = Path(directory) / "rows.csv"
        x.round(3).to_csv(file, index_label="id")
        measure(grid, node_seconds, file, rows, rounds)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
