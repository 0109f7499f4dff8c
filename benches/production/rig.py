"""The node and the rows of these benches."""

import json
import os
import subprocess
from contextlib import contextmanager
from pathlib import Path

import embergrid
import numpy as np
import pandas as pd

BINARY = os.environ.get("EMBERGRID_BINARY", "embergrid")
FEATURES = 30


def table(rows, seed):
    """Features with 5 % of nulls, and a noisy label that depends on all of them."""
    random = np.random.default_rng(seed)
    x = random.normal(size=(rows, FEATURES))
    margin = x @ np.geomspace(1, 0.1, FEATURES) + x[:, 0] * x[:, 1] + random.logistic(size=rows)
    return pd.DataFrame(x).add_prefix("x").mask(random.random(x.shape) < 0.05), margin > 0


@contextmanager
def started():
    """Yields a client of a node without a disk, and a function that gives the node's processor time in seconds."""
    command = [BINARY, "--json", "node", "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as node:

        def node_seconds():
            user, system = Path(f"/proc/{node.pid}/stat").read_text().rpartition(")")[2].split()[11:13]
            return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")

        try:
            with embergrid.connect(json.loads(node.stdout.readline())["addr"], timeout=120) as grid:
                yield grid, node_seconds
        finally:
            node.kill()
