"""The work that a write costs the nodes and the client: CPU time, context switches, system calls, messages and packets.

    python3 benches/work.py target/release/embergrid [BASELINE_BINARY ..] [--rounds 15] [--only REGEX] [--syscalls] [--redis]

The counts vary by a few percent between runs, and are taken once, with the nodes of one binary at a time. CPU time varies
nearly as much as throughput, so for these two the nodes of all binaries stay up, and alternate in short runs. The result is the
median of the rounds, and that of their ratios to the last binary, with its quartiles. With `--redis`, as many Redis primaries as nodes, with
as many copies and connections, run the sets and the scored writes in turn too, and a further line has their figure and each binary's
ratio to it. For a scored write they store the packed features and the score, and nothing runs the model.
For idle nodes, 10,000 us of CPU time are 1 % of a core.

It needs Linux, `wrk`, `cc` and an idle machine, as the kernel counts packets for all processes together. `--syscalls` needs `perf` and the
right to use tracepoints. It repeats each load, because tracing takes time.

One UDP send may carry several datagrams. "Client" is the whole process of `wrk`, or of `embergrid bench`, which for payments parses
a CSV file. Data directories are under TMPDIR, which should be on a disk.
Variables EMBERGRID_* reach all binaries, and their names are printed.
"""

import contextlib
import itertools
import os
import re
import resource
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from http_rows import Wrk
from nodes import Cluster, comparison_parser, ratio, simulated_cores
from payment_maps import serve_payments
from processes import cpu_seconds
from redis_client import RedisClient
from redis_shards import RedisShards

WARM_UP_RUNS = 2
#: So many sets fill the retained logs. Until then a node grows, and pays for page faults that it never has again.
WARM_UP_SETS = 1_200_000
#: The deadline of a score outlasts the stalls of a virtual machine.
DEADLINE_MS = 5_000
MESSAGES = "embergrid_peer_messages_sent_total"
REPORTED = {"ops_per_s": "rows a second", "p50_us": "median latency, us"}


@dataclass(frozen=True)
class Load:
    """Of the `kind` "sets" (128 bytes), "payments" (scored, with rolling features), "scored" (without them), "http" (scored) or "idle"."""

    name: str
    kind: str
    nodes: int
    #: The rows of a run; for "http" and "idle", its seconds.
    size: int
    callers: int = 50
    batch: int = 1
    #: The connections to each node. Each call takes one of them, by the hash of its key.
    connections: int = 1
    #: The nodes start the threads of a machine with so many cores; 0 for those of this machine.
    cores: int = 0
    durability: str = "off"
    copies: int = 2
    #: Rows a second, whatever the replies do; 0 for callers that wait.
    rate: int = 0
    #: Whether the sets are measured while the retained logs still grow.
    is_growing: bool = False
    #: The variant of "payments": see `serve_payments`.
    parts: tuple = ("rolling",)


LOADS = [
    Load("two copies, one by one", "sets", nodes=3, size=30_000),
    Load("two copies, batches of 16", "sets", nodes=3, size=100_000, batch=16),
    Load("two copies, one caller", "sets", nodes=3, size=3_000, callers=1),
    Load("two copies, 10,000 sets a second", "sets", nodes=3, size=10_000, rate=10_000),
    Load("two copies, one by one, async", "sets", nodes=3, size=30_000, durability="async"),
    Load("two copies, batches of 16, async", "sets", nodes=3, size=100_000, batch=16, durability="async"),
    Load("three copies, one by one", "sets", nodes=3, size=30_000, copies=3),
    Load("three copies, batches of 16", "sets", nodes=3, size=100_000, batch=16, copies=3),
    Load("one node, batches of 16", "sets", nodes=1, size=250_000, batch=16),
    Load("one node, batches of 16, async", "sets", nodes=1, size=200_000, batch=16, durability="async"),
    Load("one node, one caller", "sets", nodes=1, size=8_000, callers=1),
    Load("three idle nodes, per second", "idle", nodes=3, size=1),
    Load("payments, two copies, one by one", "payments", nodes=3, size=10_000),
    Load("payments, two copies, batches of 16", "payments", nodes=3, size=20_000, batch=16),
    Load("scored, one node, batches of 64", "scored", nodes=1, size=60_000, batch=64),
    Load("scored, two copies, batches of 64", "scored", nodes=3, size=30_000, batch=64),
    Load("scored, two copies, one by one", "scored", nodes=3, size=20_000),
    Load("scored, two copies, 50 connections", "scored", nodes=3, size=20_000, connections=50),
    Load("scored, two copies, threads of eight cores", "scored", nodes=3, size=20_000, cores=8),
    Load("scored, two copies, 1,000 a second", "scored", nodes=3, size=2_000, rate=1_000),
    Load("scored, two copies, 10,000 a second", "scored", nodes=3, size=10_000, rate=10_000),
    Load("HTTP, one scored row a request", "http", nodes=1, size=1),
    Load("two copies, batches of 16, growing logs", "sets", nodes=3, size=100_000, batch=16, is_growing=True),
    Load("payments with context, two copies, one by one", "payments", nodes=3, size=6_000, parts=("rolling", "context")),
    Load("payments with context, two copies, batches of 16", "payments", nodes=3, size=20_000, batch=16, parts=("rolling", "context")),
]


class Writer:
    """Runs a load on a new cluster, up to `runs` times after a warm-up."""

    def __init__(self, binary, load, runs, stack):
        prefix = simulated_cores(load.cores, stack) if load.cores else ()
        self.cluster, self.load = Cluster(binary, load.nodes, load.durability, stack, load.copies, prefix=prefix), load
        self.files = None
        if load.kind == "payments":
            self.files = iter(serve_payments(self.cluster, load.parts, [load.size] * (WARM_UP_RUNS + runs), DEADLINE_MS))
        elif load.kind == "scored":
            self.files = itertools.cycle(serve_payments(self.cluster, (), [10_000], DEADLINE_MS))
        self.wrk = Wrk(self.cluster, "payments") if load.kind == "http" else None
        if load.kind == "sets" and not load.is_growing:
            keys = max(load.size, 30_000)
            for _ in range(0, WARM_UP_SETS, keys):
                self.cluster.bench("set", "--batch", 64, "--requests", keys)
        # Afterwards sets replace rows, and cards have window states.
        for _ in range(WARM_UP_RUNS):
            self.run()

    def run(self, prefix=()):
        """Runs the load, and returns its report. For idle nodes, a second counts as a row."""
        load = self.load
        if load.kind == "idle":
            start = time.monotonic()
            subprocess.run([*prefix, "sleep", str(load.size)], check=True)
            return {"rows": load.size if prefix else time.monotonic() - start}
        if self.wrk:
            report = self.wrk.run(load.size, prefix)
        else:
            verb = ["score", "--map", "payments", "--key", "id", "--rows", next(self.files)] if self.files else ["set"]
            options = ["--callers", load.callers, "--connections", load.connections, "--batch", load.batch, "--requests", load.size]
            options += ["--rate", load.rate] if load.rate else []
            report = self.cluster.bench(*verb, *options, prefix=prefix) | {"rows": load.size}
        if report["errors"]:
            sys.exit(f"{load.name}: {report['errors']} writes have failed")
        return report


class RedisWriter:
    """Runs a load on new Redis servers. The 30 features and the score of a scored write take about the 128 bytes of a set."""

    def __init__(self, load, stack):
        self.cluster = RedisShards(load.nodes, min(load.nodes, load.copies), load.durability, load.callers * load.batch, stack)
        self.load = load
        # Rounds that are encoded in advance need callers that share their connections, and wait for their replies.
        self.client = RedisClient(self.cluster, load.connections, stack) if load.rate or load.connections > 1 else None
        for _ in range(WARM_UP_RUNS):
            self.run()

    def run(self):
        load = self.load
        if not self.client:
            return self.cluster.run(load.size)
        keys = range(load.size)
        return self.client.write_at_rate(keys, load.rate) if load.rate else self.client.write_from_callers(keys, load.callers)


def measure(writer, read):
    """Runs a load. Returns the growth of the counters that `read` returns, by row, and the report."""
    before = read(writer.cluster.pids)
    report = writer.run()
    return {name: (after - before[name]) / report["rows"] for name, after in read(writer.cluster.pids).items()}, report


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


def counts(pids):
    """The client's are those of all child processes that have ended."""
    client = resource.getrusage(resource.RUSAGE_CHILDREN)
    return {
        "nodes, context switches": sum(map(context_switches, pids)),
        "client, context switches": client.ru_nvcsw + client.ru_nivcsw,
        "TCP segments": packets("Tcp", "OutSegs"),
        "UDP sends": packets("Udp", "OutDatagrams"),
    }


def times(pids):
    client = resource.getrusage(resource.RUSAGE_CHILDREN)
    return {
        "nodes, CPU us": sum(map(cpu_seconds, pids)) * 1e6,
        "client, CPU us": (client.ru_utime + client.ru_stime) * 1e6,
    }


def system_calls(writer):
    """One perf counts the nodes for as long as it runs another, which runs and counts the client."""

    def perf(output, *options):
        return ["perf", "stat", "--event", "raw_syscalls:sys_enter", "--field-separator", ",", "--output", output.name, *options, "--"]

    with tempfile.NamedTemporaryFile("r") as nodes, tempfile.NamedTemporaryFile("r") as client:
        rows = writer.run(prefix=perf(nodes, "--pid", ",".join(map(str, writer.cluster.pids))) + perf(client))["rows"]
        totals = [re.search(r"^(\d+),", output.read(), re.MULTILINE) for output in (nodes, client)]
    if not all(totals):
        sys.exit("perf counts no system calls: may this user trace?")
    return {"nodes, system calls": int(totals[0][1]) / rows, "client, system calls": int(totals[1][1]) / rows}


def count_alone(binary, load, with_system_calls):
    with contextlib.ExitStack() as stack:
        writer = Writer(binary, load, 1 + with_system_calls, stack)
        # The metrics are read outside of the other counts, to which reading them would add.
        messages_before = writer.cluster.metric(MESSAGES)
        figures, report = measure(writer, counts)
        if load.nodes > 1:
            figures["messages between nodes"] = (writer.cluster.metric(MESSAGES) - messages_before) / report["rows"]
        return figures | (system_calls(writer) if with_system_calls else {})


def time_in_turns(binaries, load, rounds, with_redis):
    """The figures of each round and binary, followed by those of Redis. Their order is reversed from round to round."""
    with contextlib.ExitStack() as stack:
        writers = [Writer(binary, load, rounds, stack) for binary in binaries]
        writers += [RedisWriter(load, stack)] if with_redis else []
        for number in range(rounds):
            step = -1 if number % 2 else 1
            measured = [measure(writer, times) for writer in writers[::step]]
            yield [figures | {name: report[key] for key, name in REPORTED.items() if key in report} for figures, report in measured[::step]]


def cell(series):
    median = statistics.median(series)
    return f"{median:>12,.{0 if median >= 100 else 3}f}"


def print_figures(load, rounds, with_redis=False):
    """`rounds` has the figures of each round and binary."""
    for name in sorted(rounds[0][0], key=str.lower):
        if load.kind == "idle" and name.startswith("client"):
            continue
        series = [[figures[name] for figures in of_binary] for of_binary in zip(*rounds)]
        redis = series.pop() if with_redis else None
        *others, last = series
        print(f"  {name:<24}", *map(cell, series), *(ratio(other, last) for other in others if all(last)), flush=True)
        if redis and not name.startswith("client"):
            print(f"    {'Redis':<22}", cell(redis), *(ratio(ours, redis) for ours in series), flush=True)


def main():
    parser = comparison_parser(__doc__, rounds=15)
    parser.add_argument("--only", default="", metavar="REGEX", help="only the loads with this in their name")
    parser.add_argument("--redis", action="store_true", help="measure Redis too")
    parser.add_argument("--syscalls", action="store_true", help="count system calls too")
    arguments = parser.parse_args()
    loads = [load for load in LOADS if re.search(arguments.only, load.name)]
    if not loads:
        parser.error("nothing to measure; the loads are: " + "; ".join(load.name for load in LOADS))
    if arguments.syscalls and not shutil.which("perf"):
        parser.error("--syscalls needs `perf` on the PATH")
    if arguments.redis and not shutil.which("redis-server"):
        parser.error("--redis needs `redis-server` on the PATH")
    if inherited := sorted(name for name in os.environ if name.startswith("EMBERGRID_")):
        print("set in the environment:", *inherited)
    for load in loads:
        print(f"\n{load.name}")
        with_redis = arguments.redis and load.kind in ("sets", "scored")
        print_figures(load, list(time_in_turns(arguments.binaries, load, arguments.rounds, with_redis)), with_redis)
        print_figures(load, [[count_alone(binary, load, arguments.syscalls) for binary in arguments.binaries]])


if __name__ == "__main__":
    main()
