"""Scored rows over HTTP: one a request from `wrk`, and 10,000 in one request from `requests`.

    python3 benches/http_rows.py target/release/embergrid [--map screening] [--rounds 5] [--seconds 5]

It starts a node of that binary on loopback, and prints the medians of the rounds. It needs Linux, `wrk` and `requests`.
"""

import argparse
import csv
import itertools
import json
import os
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

import requests
from processes import processor_seconds

ROOT = Path(__file__).resolve().parent.parent
ROWS = 10_000
MODELS = {"payments": "payments", "screening": "breast-cancer"}

# Requests are formatted beforehand: wrk shares the processors with the node. The same rows are written over and
# over, and would keep their scores without `rescore`.
WRK_SCRIPT = """
local requests, at = {}, 0
function init(args)
  for line in io.lines(args[1]) do
    local key, row = line:match("^(%S+) (.*)$")
    local path = wrk.path .. "/" .. key .. "?rescore=true"
    requests[#requests + 1] = wrk.format("POST", path, {["content-type"] = "application/json"}, row)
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


def run(*command):
    return subprocess.run(list(map(str, command)), cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def cell(text):
    try:
        return json.loads(text or "null")
    except ValueError:
        return text


def read_rows(binary, name, folder):
    """`ROWS` rows without their keys."""
    file = ROOT / "models/breast-cancer/data.csv"
    if name == "payments":
        file = folder / "payments.csv"
        run(binary, "demo", "--precomputed", "--rows", ROWS, "--seed", 7, "--write-payments", file)
    header, *lines = csv.reader(file.read_text().splitlines())
    rows = [dict(zip(header[1:], map(cell, line[1:]), strict=True)) for line in lines]
    return list(itertools.islice(itertools.cycle(rows), ROWS))


def one_by_one(url, pid, folder, seconds):
    before = processor_seconds(pid)
    report = run("wrk", "-t1", "-c50", f"-d{seconds}s", "-s", folder / "put.lua", url, "--", folder / "rows")
    count, errors, duration_us, p99_us = map(float, report.splitlines()[-1].split())
    return {
        "wrk, 50 connections: scored rows/s": (count - errors) / duration_us * 1e6,
        "  the node's processor time, us a request": (processor_seconds(pid) - before) / count * 1e6,
        "  p99, us": p99_us,
        "  errors": errors,
    }


def in_one_batch(url, pid, records):
    """The time includes Python's encoding and decoding of JSON."""
    before, start = processor_seconds(pid), time.perf_counter()
    response = requests.post(url, params={"rescore": True}, json=records, timeout=120)
    answer = response.json()
    seconds = time.perf_counter() - start
    response.raise_for_status()
    return {
        f"requests, {ROWS:,} rows in one batch: ms": seconds * 1e3,
        "  the node's processor time, us a row": (processor_seconds(pid) - before) / ROWS * 1e6,
        "  rows without a score": ROWS - sum(bool(row.get("scores")) for row in answer["rows"]),
    }


def print_medians(rounds):
    for name in rounds[0]:
        print(f"{name:<46}{statistics.median(figures[name] for figures in rounds):>12,.1f}", flush=True)


def measure(options, node, folder):
    binary, name, model = options.binary, options.map, MODELS[options.map]
    address = json.loads(node.stdout.readline())["addr"]
    stem = "payments-precomputed" if name == "payments" else name
    run(binary, "map", "create", name, "--schema", f"cluster/{stem}.schema.toml", "--addr", address)
    run(binary, "model", "deploy", model, f"models/{model}/1", "--alias", "champion", "--addr", address)
    run(binary, "binding", "apply", f"cluster/{stem}.binding.toml", "--addr", address)
    rows = read_rows(binary, name, folder)
    (folder / "put.lua").write_text(WRK_SCRIPT)
    (folder / "rows").write_text("".join(f"{key} {json.dumps(row)}\n" for key, row in enumerate(rows)))
    url = f"http://{address}/v1/maps/{name}/rows"
    print_medians([one_by_one(url, node.pid, folder, options.seconds) for _ in range(options.rounds)])
    records = [{"__key": key, **row} for key, row in enumerate(rows)]
    print_medians([in_one_batch(url, node.pid, records) for _ in range(options.rounds)])


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--map", choices=MODELS, default="payments")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=5, help="of each round of wrk")
    options = parser.parse_args()
    command = [options.binary, "--json", "node", "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"]
    with tempfile.TemporaryDirectory() as folder, subprocess.Popen(command, stdout=subprocess.PIPE) as node:
        try:
            measure(options, node, Path(folder))
        finally:
            node.kill()


if __name__ == "__main__":
    main()
