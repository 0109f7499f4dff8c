"""The work that a write costs the nodes and the SDK: processor time, context switches, system calls and packets.

    python3 benches/work.py target/dist/embergrid [BASELINE_BINARY ..] [--rounds 5] [--only TEXT] [--syscalls]

The counts vary by a few percent between runs; processor time varies nearly as much as throughput. Each round starts new nodes of
each binary in turn. The result is the median of the rounds, and that of their ratios to the last binary: the speed of a shared
machine drifts less within a round than between rounds.

It needs Linux and an idle machine, as the kernel counts packets for all processes together. `--syscalls` needs `perf` and the
right to use tracepoints. It repeats each load, because tracing takes time.

One UDP send may carry several datagrams. "SDK" is the whole process of `embergrid bench`, which for payments parses a CSV file.
Data directories are under TMPDIR, which should be on a disk. Variables EMBERGRID_* reach all binaries, and their names are printed.
"""

import argparse
import contextlib
import operator
import os
import re
import resource
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

from nodes import ROOT, Cluster, executable
from processes import processor_seconds

IDLE_SECONDS = 5


@dataclass(frozen=True)
class Load:
    """Sets of 128 bytes, or scored payments with rolling features. Without rows, the nodes are idle, and figures are per second."""

    name: str
    nodes: int
    rows: int
    callers: int = 50
    batch: int = 1
    durability: str = "off"
    is_payments: bool = False


LOADS = [
    Load("two copies, one by one", nodes=3, rows=150_000),
    Load("two copies, batches of 16", nodes=3, rows=400_000, batch=16),
    Load("two copies, one caller", nodes=3, rows=15_000, callers=1),
    Load("one node, batches of 16", nodes=1, rows=1_000_000, batch=16),
    Load("one node, batches of 16, async", nodes=1, rows=600_000, batch=16, durability="async"),
    Load("one node, one caller", nodes=1, rows=40_000, callers=1),
    Load("three idle nodes, per second", nodes=3, rows=0),
    Load("payments, two copies, one by one", nodes=3, rows=50_000, is_payments=True),
    Load("payments, two copies, batches of 16", nodes=3, rows=100_000, batch=16, is_payments=True),
]


class Writer:
    """Runs a load on a new cluster, up to `runs` times."""

    def __init__(self, binary, load, runs, stack):
        self.cluster, self.load = Cluster(binary, load.nodes, load.durability, stack), load
        self.files = self.prepare_payments(runs) if load.is_payments else None

    def prepare_payments(self, runs):
        """A file for each run, in the order of time: a payment that is written twice would be no event."""
        self.cluster.serve_payments(ROOT / "benches/payments/scored")
        whole, rows = self.cluster.directory / "payments.csv", self.load.rows
        self.cluster.run("demo", "--write-payments", whole, "--rows", runs * rows)
        header, *lines = whole.read_text().splitlines(keepends=True)
        files = [whole.with_stem(f"payments-{run}") for run in range(runs)]
        for run, file in enumerate(files):
            file.write_text(header + "".join(lines[run * rows : (run + 1) * rows]))
        return iter(files)

    def run(self, prefix=()):
        """Runs the load, and returns its rows per second."""
        load = self.load
        if not load.rows:
            subprocess.run([*prefix, "sleep", str(IDLE_SECONDS)], check=True)
            return 0
        verb = ["score", "--map", "payments", "--key", "id", "--rows", next(self.files)] if load.is_payments else ["set"]
        report = self.cluster.bench(*verb, "--callers", load.callers, "--batch", load.batch, "--requests", load.rows, prefix=prefix)
        if report["errors"]:
            sys.exit(f"{load.name}: {report['errors']} writes have failed")
        return report["ops_per_s"]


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


def system_calls(writer):
    """One perf counts the nodes for as long as it runs another, which runs and counts the SDK."""

    def perf(output, *options):
        return ["perf", "stat", "--event", "raw_syscalls:sys_enter", "--field-separator", ",", "--output", output.name, *options, "--"]

    with tempfile.NamedTemporaryFile("r") as nodes, tempfile.NamedTemporaryFile("r") as sdk:
        writer.run(prefix=perf(nodes, "--pid", ",".join(map(str, writer.cluster.pids))) + perf(sdk))
        counts = [re.search(r"^(\d+),", output.read(), re.MULTILINE) for output in (nodes, sdk)]
    if not all(counts):
        sys.exit("perf counts no system calls: may this user trace?")
    return {"nodes, system calls": int(counts[0][1]), "SDK, system calls": int(counts[1][1])}


def measure(binary, load, with_system_calls):
    with contextlib.ExitStack() as stack:
        writer = Writer(binary, load, 2 + with_system_calls, stack)
        writer.run()  # Warm-up: the measured sets replace rows, and the cards have histories.
        before = counters(writer.cluster.pids)
        throughput = writer.run()
        totals = {name: after - before[name] for name, after in counters(writer.cluster.pids).items()}
        if with_system_calls:
            totals |= system_calls(writer)
    if not load.rows:
        return {name: total / IDLE_SECONDS for name, total in totals.items() if not name.startswith("SDK")}
    return {name: total / load.rows for name, total in totals.items()} | {"rows a second": throughput}


def print_table(load, rounds):
    """`rounds` has the figures of each round and binary."""
    print(f"\n{load.name}")
    for name in sorted(rounds[0][0], key=str.lower):
        *others, last = series = [[figures[name] for figures in of_binary] for of_binary in zip(*rounds)]
        cells = [f"{median:>12,.{0 if median >= 100 else 3}f}" for median in map(statistics.median, series)]
        ratios = [f"{statistics.median(map(operator.truediv, other, last)):.2f}x" for other in others if all(last)]
        print(f"  {name:<24}", *cells, *ratios, flush=True)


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
