"""The work that a write costs the nodes and the SDK: processor time, context switches, system calls and packets.

    python3 benches/work.py target/dist/embergrid [BASELINE_BINARY ..] [--rounds 5] [--only TEXT] [--syscalls]

The counts vary by a few percent between runs; processor time varies nearly as much as throughput. Each round starts new nodes of
each binary in turn. The result is the median of the rounds, with its ratio to the last binary.

It needs Linux and an idle machine, as the kernel counts packets for all processes together. `--syscalls` needs `perf` and the
right to use tracepoints. It repeats each load, because tracing takes time.

One UDP send may carry several datagrams. "SDK" is the whole process of `embergrid bench set`. Data directories are under TMPDIR,
which should be on a disk. Variables EMBERGRID_* reach all binaries, and their names are printed.
"""

import argparse
import contextlib
import json
import os
import re
import resource
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from processes import free_addresses, processor_seconds

IDLE_SECONDS = 5
START_SECONDS = 60


@dataclass(frozen=True)
class Load:
    """Sets of 128 bytes. Without rows, the nodes are idle, and figures are per second."""

    name: str
    nodes: int
    rows: int
    callers: int = 50
    batch: int = 1
    durability: str = "off"


LOADS = [
    Load("two copies, one by one", nodes=3, rows=150_000),
    Load("two copies, batches of 16", nodes=3, rows=400_000, batch=16),
    Load("two copies, one caller", nodes=3, rows=15_000, callers=1),
    Load("one node, batches of 16", nodes=1, rows=1_000_000, batch=16),
    Load("one node, batches of 16, async", nodes=1, rows=600_000, batch=16, durability="async"),
    Load("one node, one caller", nodes=1, rows=40_000, callers=1),
    Load("three idle nodes, per second", nodes=3, rows=0),
]


class Cluster:
    """Nodes on loopback. With more than one, a write is refused unless two have it."""

    def __init__(self, binary, load, stack):
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        peers = free_addresses(socket.SOCK_DGRAM, load.nodes)
        addresses = free_addresses(socket.SOCK_STREAM, load.nodes)
        copies = min(load.nodes, 2)
        environment = os.environ | {
            "EMBERGRID_CLUSTER_SECRET": "a secret of the benches",
            "EMBERGRID_NODE__BACKUP_COUNT": str(copies - 1),
            "EMBERGRID_NODE__MIN_IN_SYNC": str(copies),
        }
        self.binary, self.addresses, logs = binary, addresses, {}
        for number, (address, peer) in enumerate(zip(addresses, peers)):
            command = [binary, "node", "--listen", address, "--peer-listen", peer]
            command += ["--durability", load.durability, "--data-dir", directory / str(number)]
            if load.nodes > 1:
                command += ["--seeds", ",".join(peers), "--expect", str(load.nodes)]
            log = stack.enter_context((directory / f"{number}.log").open("w"))
            node = stack.enter_context(subprocess.Popen(command, env=environment, stdout=log, stderr=log))
            stack.callback(node.kill)
            logs[node] = Path(log.name)
        self.pids = [node.pid for node in logs]
        self.wait_until_healthy(logs)

    def wait_until_healthy(self, logs):
        deadline = time.monotonic() + START_SECONDS
        while not all(map(self.sees_all_copies, self.addresses)):
            for node, log in logs.items():
                if node.poll() is not None:
                    sys.exit(f"`{self.binary} node` has ended with the status {node.returncode}:\n{log.read_text()}")
            if time.monotonic() > deadline:
                sys.exit(f"the cluster is not healthy after {START_SECONDS} s:\n" + "\n".join(map(Path.read_text, logs.values())))
            time.sleep(0.1)

    def sees_all_copies(self, address):
        status = subprocess.run([self.binary, "--json", "--addr", address, "cluster", "status"], capture_output=True)
        partitions = json.loads(status.stdout)["partitions"] if status.returncode == 0 and status.stdout else None
        return partitions is not None and partitions["healthy"] == partitions["total"]

    def run(self, load, prefix=()):
        """Runs the load, and returns its rows per second."""
        if not load.rows:
            subprocess.run([*prefix, "sleep", str(IDLE_SECONDS)], check=True)
            return 0
        command = [*prefix, self.binary, "--json", "--addr", ",".join(self.addresses), "bench", "set"]
        command += ["--callers", load.callers, "--batch", load.batch, "--requests", load.rows]
        done = subprocess.run(list(map(str, command)), capture_output=True, text=True)
        result = json.loads(done.stdout.splitlines()[-1]) if done.returncode == 0 and done.stdout else None
        if result is None or result["errors"]:
            sys.exit(f"{load.name}: writes have failed: {done.stdout}{done.stderr}")
        return result["ops_per_s"]


def context_switches(pid):
    """Those of the threads that are alive."""
    total = 0
    for status in Path(f"/proc/{pid}/task").glob("*/status"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            total += sum(map(int, re.findall(r"ctxt_switches:\s+(\d+)", status.read_text())))
    return total


def packets(protocol, counter):
    names, values = (line.split() for line in Path("/proc/net/snmp").read_text().splitlines() if line.startswith(protocol + ":"))
    return int(values[names.index(counter)])


def counters(pids):
    """The SDK's are those of all child processes that have ended."""
    sdk = resource.getrusage(resource.RUSAGE_CHILDREN)
    return {
        "nodes, processor us": sum(map(processor_seconds, pids)) * 1e6,
        "nodes, context switches": sum(map(context_switches, pids)),
        "SDK, processor us": (sdk.ru_utime + sdk.ru_stime) * 1e6,
        "SDK, context switches": sdk.ru_nvcsw + sdk.ru_nivcsw,
        "TCP segments": packets("Tcp", "OutSegs"),
        "UDP sends": packets("Udp", "OutDatagrams"),
    }


def system_calls(cluster, load):
    """One perf counts the nodes for as long as it runs another, which runs and counts the SDK."""

    def perf(output, *options):
        return ["perf", "stat", "--event", "raw_syscalls:sys_enter", "--field-separator", ",", "--output", output.name, *options, "--"]

    with tempfile.NamedTemporaryFile("r") as nodes, tempfile.NamedTemporaryFile("r") as sdk:
        cluster.run(load, prefix=perf(nodes, "--pid", ",".join(map(str, cluster.pids))) + perf(sdk))
        counts = [re.search(r"^(\d+),", output.read(), re.MULTILINE) for output in (nodes, sdk)]
    if not all(counts):
        sys.exit("perf counts no system calls: may this user trace?")
    return {"nodes, system calls": int(counts[0][1]), "SDK, system calls": int(counts[1][1])}


def measure(binary, load, with_system_calls):
    with contextlib.ExitStack() as stack:
        cluster = Cluster(binary, load, stack)
        cluster.run(load)  # Warm-up: the measured writes replace rows.
        before = counters(cluster.pids)
        throughput = cluster.run(load)
        totals = {name: after - before[name] for name, after in counters(cluster.pids).items()}
        if with_system_calls:
            totals |= system_calls(cluster, load)
    if not load.rows:
        return {name: total / IDLE_SECONDS for name, total in totals.items() if not name.startswith("SDK")}
    return {name: total / load.rows for name, total in totals.items()} | {"rows a second": throughput}


def print_table(load, rounds):
    """`rounds` has the figures of each round and binary."""
    print(f"\n{load.name}")
    for name in sorted(rounds[0][0], key=str.lower):
        medians = [statistics.median(figures[name] for figures in of_binary) for of_binary in zip(*rounds)]
        cells = [f"{median:>12,.{0 if median >= 100 else 3}f}" for median in medians]
        ratios = [f"{median / medians[-1]:.2f}x" for median in medians[:-1] if medians[-1]]
        print(f"  {name:<24}", *cells, *ratios, flush=True)


def executable(path):
    if not (os.path.isfile(path) and os.access(path, os.X_OK)):
        raise argparse.ArgumentTypeError(f"{path} is not an executable file")
    return os.path.abspath(path)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="+", type=executable)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--only", default="", metavar="TEXT", help="only the loads with this in their name")
    parser.add_argument("--syscalls", action="store_true", help="count system calls too")
    arguments = parser.parse_args()
    loads = [load for load in LOADS if arguments.only in load.name]
    if not loads or arguments.rounds < 1:
        parser.error("nothing to measure; the loads are: " + "; ".join(load.name for load in LOADS))
    if arguments.syscalls and not shutil.which("perf"):
        parser.error("--syscalls needs `perf` on the PATH")
    # Unwinding stops the nodes.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    if inherited := sorted(name for name in os.environ if name.startswith("EMBERGRID_")):
        print("set in the environment:", *inherited)
    for load in loads:
        rounds = [[measure(binary, load, arguments.syscalls) for binary in arguments.binaries] for _ in range(arguments.rounds)]
        print_table(load, rounds)


if __name__ == "__main__":
    main()
