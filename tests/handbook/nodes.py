"""Three nodes on loopback, without disks."""

import json
import os
import secrets
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

COUNT = 3


def _free_peer_addresses() -> list[str]:
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.socket(type=socket.SOCK_DGRAM)) for _ in range(COUNT)]
        for each in sockets:
            each.bind(("127.0.0.1", 0))
        return [f"127.0.0.1:{each.getsockname()[1]}" for each in sockets]


@contextmanager
def cluster(binary: Path, lake: Path) -> Iterator[str]:
    """Starts a cluster that may keep archives in `lake`, and yields its client addresses. It is killed on exit."""
    peers = _free_peer_addresses()
    environment = {name: value for name, value in os.environ.items() if not name.startswith("EMBERGRID_")}
    environment["EMBERGRID_CLUSTER_SECRET"] = secrets.token_hex(16)
    environment["EMBERGRID_CONNECTORS__ROOTS"] = json.dumps([str(lake)])
    # The nodes share their cores with the training.
    environment["EMBERGRID_NODE__FAILURE_TIMEOUT_MS"] = "10000"
    environment["EMBERGRID_TELEMETRY__FILTER"] = "warn"
    command = [binary, "--json", "node", "--listen", "127.0.0.1:0", "--seeds", ",".join(peers), "--expect", str(COUNT)]
    with ExitStack() as stack:
        nodes = []
        for peer in peers:
            node = subprocess.Popen([*command, "--peer-listen", peer], env=environment, stdout=subprocess.PIPE)
            nodes.append(stack.enter_context(node))
            stack.callback(node.kill)
        yield ",".join(json.loads(node.stdout.readline())["addr"] for node in nodes)
