"""A real node for all tests."""

import json
import os
import subprocess
import zlib
from collections.abc import Iterator

import examples
import pytest

import embergrid


@pytest.fixture(scope="session")
def address(tmp_path_factory) -> Iterator[str]:
    """`127.0.0.1:PORT` of a node that is started from `$EMBERGRID_BINARY`. Its connectors may use `tmp_path`."""
    ports = ["--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"]
    command = [os.environ["EMBERGRID_BINARY"], "--json", "node", *ports]
    roots = {"EMBERGRID_CONNECTORS__ROOTS": json.dumps([str(tmp_path_factory.getbasetemp())])}
    with subprocess.Popen(command, stdout=subprocess.PIPE, env=os.environ | roots) as node:
        try:
            yield json.loads(node.stdout.readline())["addr"]
        finally:
            node.kill()


@pytest.fixture
def own_address():
    """A node for one test alone, such as a guide that chooses its own names and adds users."""
    ports = ["--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"]
    command = [os.environ["EMBERGRID_BINARY"], "--json", "node", *ports]
    settings = {"EMBERGRID_NODE__PARTITIONS": "8", "EMBERGRID_NODE__FAILURE_TIMEOUT_MS": "10000"}
    settings["EMBERGRID_STORAGE__PURGE_GRACE_S"] = "1"
    with subprocess.Popen(command, stdout=subprocess.PIPE, env=os.environ | settings) as node:
        try:
            yield json.loads(node.stdout.readline())["addr"]
        finally:
            node.kill()


@pytest.fixture(scope="session")
def grid(address):
    """A client with patience for a development build on a busy machine."""
    with embergrid.connect(address, timeout=120) as grid:
        yield grid


@pytest.fixture
def name(request) -> str:
    """A name for a map or a model that no other test uses."""
    return f"t{zlib.crc32(request.node.nodeid.encode()):x}"


@pytest.fixture(scope="session")
def model(grid):
    """A pipeline over `amount`, which must not be null, and `country`; deployed as `risk@champion`."""
    frame, fraud = examples.payments()
    trained = examples.pipeline().fit(frame[["amount", "country"]], fraud)
    grid.deploy("risk", trained, sample=frame.head(100), alias="champion")
    return trained


@pytest.fixture
def frame():
    return examples.payments()[0]


@pytest.fixture
def bind(grid, model, name):
    """Has the test's own map scored, for rows like those of a sample."""
    defaults = {"key": "id", "model": "risk@champion", "deadline": 60}
    return lambda sample, **options: grid.score_on_write(name, sample=sample, **(defaults | options))


@pytest.fixture
def payments(bind, frame):
    return bind(frame)
