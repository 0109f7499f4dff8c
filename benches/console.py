#!/usr/bin/env python3
"""The cost of the console, on three nodes with default settings that score 5,000 payments a second. It takes 20 minutes.

    EMBERGRID_BINARY=target/release/embergrid python benches/console.py [cpu] [heap] [kill]

It needs Linux, and what tests/console needs.
"""

import os
import random
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path += [str(Path(__file__).parents[1] / "tests" / name) for name in ("connectors", "console")]

from browser import Console, launch, route
from grid import Grid
from harness import BINARY, eventually
from playwright.sync_api import sync_playwright
from processes import cpu_seconds

RATE = 5000
#: Rows a call. One by one, the writes fill two cores, and the browser then takes CPU time away from the nodes.
BATCH = 100
PAIRS, WINDOW_S = 7, 10
KILLS = 5
#: The harness has other values, for tests.
os.environ.update(EMBERGRID_NODE__PARTITIONS="271", EMBERGRID_NODE__FAILURE_TIMEOUT_MS="500")


def start_load(grid):
    """Returns the process that writes, and the routes of five pages."""
    rows = grid.directory / "payments.csv"
    grid.run("map", "create", "payments", "--schema", "cluster/payments.schema.toml")
    grid.run("model", "deploy", "payments", "models/payments/2", "--alias", "champion")
    grid.run("binding", "apply", "cluster/payments.binding.toml")
    grid.run("demo", "--write-payments", rows, "--rows", 100_000)
    grid.run("map", "load", "payments", rows)
    grid.run("binding", "drift", "fraud", "--set-reference", "--where", "true")
    [[key, card]] = grid.sql("SELECT id, card FROM payments WHERE decision = 'decline' LIMIT 1")
    options = ["--map", "payments", "--rows", rows, "--key", "id", "--rate", str(RATE), "--batch", str(BATCH), "--requests", str(3600 * RATE)]
    load = subprocess.Popen([BINARY, "--addr", grid.nodes[0].address, "bench", "score", *options], stdout=subprocess.DEVNULL)
    return load, ["live", "", "", "bindings/fraud", route("maps/payments/row", key=key, affinity=card)]


def cluster_cpu_seconds(grid):
    return sum(cpu_seconds(node.process.pid) for node in grid.nodes)


def write_rate(grid, seconds):
    return statistics.mean(second["writes"] for second in grid.http(f"cluster/rates?seconds={seconds}")["seconds"])


def show(consoles, routes):
    for console, path in zip(consoles, routes):
        console.page.goto(f"{console.origin}/ui/#/{path}" if path is not None else "about:blank")
    time.sleep(5)


def cpu(grid, consoles, routes):
    """Alternates between five blank tabs and five consoles."""

    def percent_of_a_core(shown):
        show(consoles, shown)
        start, before = time.monotonic(), cluster_cpu_seconds(grid)
        time.sleep(WINDOW_S)
        percent = 100 * (cluster_cpu_seconds(grid) - before) / (time.monotonic() - start)
        print(f"{'with' if any(shown) else 'without':8} {percent:.1f} % of a core at {write_rate(grid, WINDOW_S):,.0f} writes/s")
        return percent

    added = []
    for _ in range(PAIRS):
        without, with_consoles = percent_of_a_core([None] * len(routes)), percent_of_a_core(routes)
        added.append(with_consoles - without)
    print(f"five consoles add {statistics.median(added):+.1f} % of a core (median; {min(added):+.1f} to {max(added):+.1f})")


def heap(grid, consoles, routes):
    """The JavaScript heap and the DOM nodes of each tab, after a garbage collection."""

    def measure(session):
        session.send("HeapProfiler.collectGarbage")
        return f"{session.send('Runtime.getHeapUsage')['usedSize'] / 1024:,.0f} KiB ({session.send('Memory.getDOMCounters')['nodes']})"

    show(consoles, routes)
    sessions = [console.context.new_cdp_session(console.page) for console in consoles]
    print("minute", *(f"#/{path}" for path in routes), sep="  ")
    for minute in range(1, 11):
        consoles[0].page.wait_for_timeout(60_000)
        print(minute, *map(measure, sessions), f"{write_rate(grid, 60):,.0f} writes/s", sep="  ")


def kill(grid, consoles, routes):
    """The time from SIGKILL until the overview names the node as down, and until that node's own console has its banner."""
    show(consoles, ["", "", "", None, None])
    for _ in range(KILLS):
        consoles[0].shows("all 3 nodes are up")
        consoles[2].shows("all 3 nodes are up")
        time.sleep(random.random())
        start, seen = time.monotonic(), {}
        grid.nodes[2].kill()
        while len(seen) < 2:
            for name, console, text in ("overview", consoles[0], "node3 is down"), ("own console", consoles[2], "has not answered"):
                if name not in seen and console.page.get_by_text(text).count():
                    seen[name] = f"{time.monotonic() - start:.2f} s"
            time.sleep(0.02)
        print(seen)
        grid.nodes[2].start()
        eventually(lambda: grid.http("cluster/status")["partitions"]["healthy"] == 271)


def main(names):
    with tempfile.TemporaryDirectory() as directory, sync_playwright() as playwright:
        grid, load = Grid(Path(directory), 3), None
        try:
            load, routes = start_load(grid)
            browser = launch(playwright)
            consoles = [Console(browser, grid.nodes[number % 3].address) for number in range(len(routes))]
            for part in cpu, heap, kill:
                if part.__name__ in names or not names:
                    part(grid, consoles, routes)
        finally:
            for process in [*filter(None, [load]), *(node.process for node in grid.nodes)]:
                process.kill()


if __name__ == "__main__":
    main(sys.argv[1:])
