"""Scored rows over HTTP: one a request from `wrk`, and 10,000 in one request from Python.

    python3 benches/http_rows.py target/release/embergrid [--map screening] [--rounds 5] [--seconds 5]

It starts a node of each given binary on loopback, and prints the medians of the rounds. It needs Linux and `wrk`.
"""

import contextlib
import csv
import itertools
import json
import statistics
import subprocess
import time
import urllib.request

from nodes import ROOT, Cluster, comparison_parser, positive
from processes import cpu_seconds

ROWS = 10_000
#: The model and the definitions of each map.
MAPS = {"payments": ("payments", "cluster/payments-precomputed"), "screening": ("breast-cancer", "cluster/screening")}

# Requests are formatted beforehand: wrk shares the cores with the node. A row that is written again keeps its scores,
# so each pass over the rows shifts their keys, and so does each run.
WRK_SCRIPT = """
local requests, at = {}, 0
function init(args)
  local file, keys, run = args[1], args[2], args[3]
  for pass = 0, 1 do
    for row in io.lines(file) do
      local key = (#requests + 2 * run + pass) % keys
      requests[#requests + 1] = wrk.format("POST", wrk.path .. "/" .. key, {["content-type"] = "application/json"}, row)
    end
  end
end
function request()
  at = at % #requests + 1
  return requests[at]
end
function done(summary, latency)
  local e = summary.errors
  print(summary.requests, e.connect + e.read + e.write + e.status + e.timeout, summary.duration, latency:percentile(99))
end
"""


def cell(text):
    try:
        return json.loads(text or "null")
    except ValueError:
        return text


def read_rows(cluster, name):
    """`ROWS` rows without their keys."""
    file = ROOT / "models/breast-cancer/data.csv"
    if name == "payments":
        file = cluster.directory / "payments.csv"
        cluster.run("demo", "--precomputed", "--rows", ROWS, "--seed", 7, "--write-payments", file)
    header, *lines = csv.reader(file.read_text().splitlines())
    rows = [dict(zip(header[1:], map(cell, line[1:]), strict=True)) for line in lines]
    return list(itertools.islice(itertools.cycle(rows), ROWS))


class Wrk:
    """Creates one of `MAPS`, and writes single rows to it from 50 connections."""

    def __init__(self, cluster, name):
        cluster.serve(name, *MAPS[name])
        self.rows, self.url = read_rows(cluster, name), f"http://{cluster.addresses[0]}/v1/maps/{name}/rows"
        self.script, self.file = cluster.directory / "put.lua", cluster.directory / "rows"
        self.script.write_text(WRK_SCRIPT)
        self.file.write_text("".join(f"{json.dumps(row)}\n" for row in self.rows))
        self.runs = itertools.count()

    def run(self, seconds, prefix=()):
        command = [*prefix, "wrk", "-t1", "-c50", f"-d{seconds}s", "-s", self.script, self.url]
        command += ["--", self.file, str(ROWS), str(next(self.runs))]
        report = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout
        rows, errors, duration_us, p99_us = map(float, report.splitlines()[-1].split())
        return {"rows": rows, "errors": errors, "ops_per_s": (rows - errors) / duration_us * 1e6, "p99_us": p99_us}


def one_by_one(wrk, pid, seconds):
    before = cpu_seconds(pid)
    report = wrk.run(seconds)
    return {
        "wrk, 50 connections: scored rows/s": report["ops_per_s"],
        "  the node's CPU time, us a request": (cpu_seconds(pid) - before) / report["rows"] * 1e6,
        "  p99, us": report["p99_us"],
        "  errors": report["errors"],
    }


def in_one_batch(url, pid, records):
    """The time includes Python's encoding and decoding of JSON."""
    before, start = cpu_seconds(pid), time.perf_counter()
    request = urllib.request.Request(f"{url}?rescore=true", json.dumps(records).encode(), {"content-type": "application/json"})
    with urllib.request.urlopen(request, timeout=120) as response:
        answer = json.load(response)
    seconds = time.perf_counter() - start
    return {
        f"Python, {ROWS:,} rows in one batch: ms": seconds * 1e3,
        "  the node's CPU time, us a row": (cpu_seconds(pid) - before) / ROWS * 1e6,
        "  rows without a score": ROWS - sum(bool(row.get("scores")) for row in answer["rows"]),
    }


def print_medians(rounds):
    for name in rounds[0]:
        print(f"{name:<46}{statistics.median(figures[name] for figures in rounds):>12,.1f}", flush=True)


def main():
    parser = comparison_parser(__doc__, rounds=5)
    parser.add_argument("--map", choices=MAPS, default="payments")
    parser.add_argument("--seconds", type=positive, default=5, help="of each round of wrk")
    arguments = parser.parse_args()
    for binary in arguments.binaries:
        with contextlib.ExitStack() as stack:
            cluster = Cluster(binary, 1, "off", stack)
            wrk, [pid] = Wrk(cluster, arguments.map), cluster.pids
            print_medians([one_by_one(wrk, pid, arguments.seconds) for _ in range(arguments.rounds)])
            records = [{"__key": key, **row} for key, row in enumerate(wrk.rows)]
            print_medians([in_one_batch(wrk.url, pid, records) for _ in range(arguments.rounds)])


if __name__ == "__main__":
    main()
