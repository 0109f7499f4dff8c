"""A real Feast on a real node. `.ci/run --long feast` runs these tests."""

import pytest
from repository import STORE, Twins, feature_store

import embergrid


@pytest.fixture(scope="session")
def grid():
    with embergrid.local(timeout=120) as grid:
        yield grid


@pytest.fixture
def open_store(grid, tmp_path):
    """Opens feature stores that share the node and a registry, as several processes would."""
    online = {"type": STORE, "address": grid.address, "timeout": 120}
    yield lambda **options: feature_store(tmp_path / "grid", online, **options)
    for name in sorted(grid.maps(), key=lambda name: name.startswith("feast_")):
        grid.drop_map(name)


@pytest.fixture
def store(open_store):
    return open_store()


@pytest.fixture
def twins(store, tmp_path):
    return Twins(store, feature_store(tmp_path / "oracle", {"type": "sqlite", "path": str(tmp_path / "online.db")}))
