"""Real libraries and pretrained models on a real node. `.ci/run --long networks` runs these tests."""

import zlib

import numpy as np
import pandas as pd
import pytest

import embergrid


@pytest.fixture(scope="session")
def grid():
    with embergrid.local(timeout=600) as grid:
        yield grid


@pytest.fixture
def name(request):
    """A name for a map or a model that no other test uses."""
    return f"t{zlib.crc32(request.node.nodeid.encode()):x}"


@pytest.fixture
def sequences():
    """Shape (rows, 16, 3)."""
    return np.random.default_rng(0).normal(size=(20, 16, 3)).astype("f4")


@pytest.fixture
def readings(sequences):
    """The same numbers as a vector of 15 readings, and the columns of the last."""
    last = dict(zip(["temp", "rpm", "amps"], sequences[:, -1].T))
    return pd.DataFrame({"window": list(sequences[:, :-1].reshape(-1, 45)), **last})
