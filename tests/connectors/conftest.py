"""Each server starts once, when a test first needs it."""

import pytest
from harness import Cluster, Server


def _server(name):
    @pytest.fixture(scope="session", name=name)
    def fixture():
        server = Server(name)
        yield server
        server.close()

    return fixture


_kafka, _postgres, _mqtt, _s3 = map(_server, ["kafka", "postgres", "mqtt", "s3"])


@pytest.fixture
def grid(tmp_path):
    """A cluster of one node."""
    cluster = Cluster(tmp_path / "one", 1)
    yield cluster
    cluster.close()


@pytest.fixture
def three(tmp_path):
    """A cluster of three nodes."""
    cluster = Cluster(tmp_path / "three", 3)
    yield cluster
    cluster.close()
