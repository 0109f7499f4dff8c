"""The cost of rules, drift summaries and shadows for scored writes, and a backtest beside `job score`.

    EMBERGRID_BINARY=target/release/embergrid python benches/production/writes.py [ROWS [ROUNDS]]

One node without a disk has a map for each variant. They alternate in short runs, and each ratio is the median over the rounds of the ratio
within a round. Speeds are by the node's CPU time at full load; p99 is that of single writes at a fixed rate. The variant
`plain_again` shows the noise. It needs Linux, the Python package and XGBoost.
"""

import json
import random
import subprocess
import sys
import tempfile
from dataclasses import replace
from pathlib import Path

import numpy as np
import xgboost
from rig import BINARY, started, table

from embergrid import BindingSpec, Column, Decision, Key, MapSpec, Rule, Score

RULES = [Rule(f"r{at}", when=f"risk > 0.99 and x{at} > 3 or x{at + 1} > 4", then="decline") for at in range(20)]
DECISION = Decision("decision", rule_column="rule", rules=RULES, otherwise="approve", fallback="review")
#: By map: the changes of its binding, and those of its candidate. Almost every row passes all 20 rules.
VARIANTS = {
    "plain": ({}, None),
    "plain_again": ({}, None),
    "rules": ({"decision": DECISION}, None),
    "drift": ({"model": "watched@1"}, None),
    "shadow": ({}, {}),
    "slow_shadow": ({}, {"model": "slow@1"}),
    "failing_shadow": ({}, {"features": {"x0": "1 / (__key - __key)"}}),
}
RATE = 5_000
WARM_UP_ROUNDS = 3
LATENCY_ROUNDS = 5


def define(grid, x, y):
    def train(trees, rows):
        options = {"objective": "binary:logistic", "max_depth": 6, "num_parallel_tree": trees // 100, "subsample": 0.8}
        return xgboost.train(options | {"eta": 0.1, "max_bin": 32}, xgboost.DMatrix(x[:rows], y[:rows]), 100)

    usual = train(100, 20_000)
    grid.deploy("usual", usual, sample=x[:100])
    grid.deploy("watched", usual, sample=x[:100], reference=x[:5_000])
    grid.deploy("slow", train(10_000, 3_000), sample=x[:100])
    columns = [Column(name, "f32", nullable=True) for name in x]
    scores = [Score("risk", "f32"), Score("decision", "str"), Score("rule", "str")]
    for name, (changes, candidate) in VARIANTS.items():
        spec = BindingSpec(name, map=name, model="usual@1", deadline="10s", outputs={"risk": "probabilities.1"})
        spec = replace(spec, **changes)
        grid.apply([MapSpec(name, key=Key("id", "i64"), columns=columns, scores=scores), spec])
        if candidate is not None:
            grid.binding(name).shadow(replace(spec, **candidate))


def compare(title, names, rounds, cost, is_speed):
    """Prints the median cost of each name, and its ratio to the first. Each round has another order."""
    shuffled = ({name: cost(name) for name in random.sample(list(names), len(names))} for _ in range(rounds))
    costs = np.array([[by_name[name] for name in names] for by_name in shuffled])
    ratios = costs[:, :1] / costs if is_speed else costs / costs[:, :1]
    print(f"\n| | {title} | {'speed' if is_speed else 'ratio'} | its quartiles |\n|---|---|---|---|")
    for name, median, low, ratio, high in zip(names, np.median(costs, 0), *np.quantile(ratios, [0.25, 0.5, 0.75], 0)):
        print(f"| {name} | {median:,.2f} | {ratio:.2f}x | {low:.2f} to {high:.2f} |", flush=True)


def measure(grid, node_seconds, file, rows, rounds):
    compared = {}

    def run(*arguments):
        """The node's CPU time for a command, and the last line of its output."""
        start = node_seconds()
        output = subprocess.check_output([BINARY, "--json", "--addr", grid.address, *map(str, arguments)])
        return node_seconds() - start, json.loads(output.splitlines()[-1])

    def write(name, *load):
        seconds, report = run("bench", "score", "--map", name, "--rows", file, "--key", "id", "--requests", *load)
        assert report["errors"] == 0
        # A shadow's backlog must not be charged to the next variant.
        if VARIANTS[name][1] is not None:
            binding = grid.binding(name)
            counts = run("binding", "compare", name)[1]
            compared.setdefault(name, []).append(counts["compared"] / counts["rows"])
            binding.rollback()
            binding.shadow(binding.revisions().spec.iloc[-1])
        return seconds, report["p99_us"]

    def print_compared():
        print("\nrows compared:", ", ".join(f"{name} {np.median(shares):.1%}" for name, shares in compared.items()))
        compared.clear()

    def write_us(name):
        return write(name, 2 * rows, "--batch", 64)[0] * 1e6 / (2 * rows)

    # Until the partitions' logs are full, a write takes fresh pages and frees none.
    for name in list(VARIANTS) * WARM_UP_ROUNDS:
        write_us(name)
    compare("us a write", VARIANTS, rounds, write_us, is_speed=True)
    print_compared()
    compare("p99, us", VARIANTS, LATENCY_ROUNDS, lambda name: write(name, 2 * RATE, "--rate", RATE)[1], is_speed=False)
    print_compared()

    backtest = ["binding", "backtest", "shadow"]
    scans = {"job score": ["job", "score", "plain", "--binding", "plain"], "backtest": backtest}
    scans["backtest with labels"] = [*backtest, "--label", "x0 > 1"]
    compare("us a row", scans, rounds, lambda name: run(*scans[name])[0] * 1e6 / rows, is_speed=True)


def main(rows=40_000, rounds=15):
    x, y = table(rows, 0)
    with started() as (grid, node_seconds), tempfile.TemporaryDirectory() as directory:
        define(grid, x, y)
        file = Path(directory) / "rows.csv"
        x.round(3).to_csv(file, index_label="id")
        measure(grid, node_seconds, file, rows, rounds)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
