"""A real node for all tests."""

import json
import os
import subprocess
from collections.abc import Iterator

import pytest


@pytest.fixture(scope="session")
def address() -> Iterator[str]:
    """`127.0.0.1:PORT` of a node that is started from `$EMBERGRID_BINARY`."""
    ports = ["--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"]
    with subprocess.Popen([os.environ["EMBERGRID_BINARY"], "--json", "node", *ports], stdout=subprocess.PIPE) as node:
        try:
            yield json.loads(node.stdout.readline())["addr"]
        finally:
            node.kill()
