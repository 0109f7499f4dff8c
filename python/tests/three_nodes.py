"""A real cluster for one test."""

import json
import os
import socket
import subprocess
from contextlib import ExitStack

SETTINGS = {
    "EMBERGRID_CLUSTER_SECRET": "a secret of the tests",
    "EMBERGRID_NODE__PARTITIONS": "23",
    # A busy machine is no dead node.
    "EMBERGRID_NODE__FAILURE_TIMEOUT_MS": "5000",
}


def free_peer_addresses(count: int) -> list[str]:
    """The probes are open together, so their ports differ."""
    with ExitStack() as stack:
        probes = [stack.enter_context(socket.socket(type=socket.SOCK_DGRAM)) for _ in range(count)]
        for probe in probes:
            probe.bind(("127.0.0.1", 0))
        return [f"127.0.0.1:{probe.getsockname()[1]}" for probe in probes]


class Cluster:
    """Three nodes, `n0` to `n2`, which end with `stack`."""

    def __init__(self, stack: ExitStack, directory) -> None:
        self.stack, self.directory = stack, directory
        self.peers = free_peer_addresses(3)
        self.nodes = [self.start(number) for number in range(3)]
        self.addresses = [json.loads(node.stdout.readline())["addr"] for node in self.nodes]

    def spawn(self, *arguments, **settings) -> subprocess.Popen:
        command = [os.environ["EMBERGRID_BINARY"], "--json", *arguments]
        process = self.stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, env=os.environ | settings))
        self.stack.callback(process.kill)
        return process

    def start(self, number: int) -> subprocess.Popen:
        options = ["--listen", "127.0.0.1:0", "--peer-listen", self.peers[number], "--seeds", ",".join(self.peers)]
        options += ["--expect", "3", "--data-dir", self.directory / str(number)]
        return self.spawn("node", *options, **SETTINGS, EMBERGRID_NODE__NAME=f"n{number}")

    def primaries(self, number: int) -> int:
        status = json.loads(self.spawn("--addr", self.addresses[0], "cluster", "status").communicate()[0])
        return next(node["primaries"] for node in status["nodes"] if node["name"] == f"n{number}")

    def drain(self, number: int) -> subprocess.Popen:
        return self.spawn("--addr", self.addresses[0], "cluster", "drain", f"n{number}")

    def restart(self, number: int) -> None:
        self.nodes[number].terminate()
        self.nodes[number].wait()
        self.nodes[number] = self.start(number)
