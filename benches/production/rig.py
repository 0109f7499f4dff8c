"""The node and the rows of these benches."""

import ctypes
import json
import os
import subprocess
import time
from contextlib import contextmanager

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
    """Yields a client of a node without a disk, and a function that gives the node's CPU time in seconds."""
    command = [BINARY, "--json", "node", "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as node:
        try:
            clock = ctypes.c_int()
            if error := ctypes.CDLL(None).clock_getcpuclockid(node.pid, ctypes.byref(clock)):
                raise OSError(error, os.strerror(error))
            with embergrid.connect(json.loads(node.stdout.readline())["addr"], timeout=120) as grid:
                yield grid, lambda: time.clock_gettime(clock.value)
        finally:
            node.kill()
