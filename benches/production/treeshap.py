"""TreeSHAP through `grid.explain`, beside XGBoost's `pred_contribs` and LightGBM's `pred_contrib` on one thread.

    EMBERGRID_BINARY=target/release/embergrid python benches/production/treeshap.py [ROWS [ROUNDS]]

All times are CPU time. Ours is that of the node and of this process together, so it includes packing the rows, the
network, scoring each row and the JSON of the answer. The two alternate, and the medians of the rounds are printed. The
goal is twice the library's speed. It needs Linux, and a release build of the package.
"""

import sys
import time

import lightgbm
import numpy as np
import xgboost
from rig import FEATURES, started, table

TREES, TRAINING_ROWS = 100, 20_000


def models(frame):
    """Yields a title, a booster, the library's explanation of the frame as a function, and the tolerance."""
    (x, y), matrix, array = table(TRAINING_ROWS, 0), xgboost.DMatrix(frame, nthread=1), frame.to_numpy()
    for depth in (6, 10):
        options = {"objective": "binary:logistic", "max_depth": depth, "eta": 0.1, "nthread": 1}
        booster = xgboost.train(options, xgboost.DMatrix(x, y), TREES)
        title = f"XGBoost {xgboost.__version__}, depth {depth}"
        yield title, booster, lambda it: it.predict(matrix, pred_contribs=True), 1e-4
    for leaves in (31, 255):
        options = {"objective": "binary", "num_leaves": leaves, "num_threads": 1, "verbose": -1}
        booster = lightgbm.train(options, lightgbm.Dataset(x, y), TREES)
        title = f"LightGBM {lightgbm.__version__}, {leaves} leaves"
        yield title, booster, lambda it: it.predict(array, pred_contrib=True, num_threads=1), 1e-9


def timed(clock, call, *arguments):
    start = clock()
    return call(*arguments), clock() - start


def compare(grid, node_seconds, frame, rounds):
    def with_node():
        return time.process_time() + node_seconds()

    print(f"| {TREES} trees, {FEATURES} features | ours, us a row | library | ratio | largest difference |")
    print("|---|---|---|---|---|")
    for title, booster, library, tolerance in models(frame):
        grid.deploy("bench", booster, sample=frame.head(100))
        seconds = []
        for _ in range(rounds):
            given, ours = timed(with_node, grid.explain, "bench", frame)
            expected, theirs = timed(time.process_time, library, booster)
            seconds.append((ours, theirs))
        difference = np.abs(given.contributions.assign(base=given.base).to_numpy() - expected).max()
        assert given.method == "tree_shap" and difference < tolerance, (title, difference)
        ours, theirs = np.median(seconds, axis=0) * 1e6 / len(frame)
        print(f"| {title} | {ours:,.0f} | {theirs:,.0f} | {theirs / ours:.2f}x | {difference:.0e} |", flush=True)


def main(rows=2_000, rounds=3):
    with started() as (grid, node_seconds):
        compare(grid, node_seconds, table(rows, 1)[0], rounds)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
