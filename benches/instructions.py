"""Instruction counts of scored writes, of a source and of table models, by callgrind.

    python3 benches/instructions.py target/release/embergrid [BASELINE_BINARY ..] [--only REGEX] [--profiles DIRECTORY] [--check]

A write is counted in the whole process of one node with one worker, 31 partitions and no busy polling. It creates a row, after
a warm-up that gives most cards a history. A model is counted while it computes its golden samples on the default backend. Ratios
are to the last binary. It needs valgrind, which has AVX2 but not AVX-512. Compare only counts from one machine: on a slower one,
timers fire more often for each row, and scores are computed in smaller batches.

The node's periodic tasks are no cost of a write, so the count of an idle period of the same length is subtracted. The result still
varies by about two percent between runs. So frames of 64 have a second count, of the work in the partitions alone, which hardly
depends on timing. With `--check`, the script fails if such a count, or that of a model,
is more than 3 % higher for the first binary than for the last.
"""

import argparse
import contextlib
import itertools
import json
import re
import subprocess
import tempfile
import time
from pathlib import Path

from nodes import ROOT, Cluster, executable
from payment_maps import serve_payments, write_payments

MODELS = ["breast-cancer", "digits", "payments"]
#: The parts of each map: see `serve_payments`.
WRITES = {"scored": [], "rolling": ["rolling"], "context": ["rolling", "context"], "rules": ["rules"]}
WARM_UP_ROWS = 12_800
#: By the rows of a frame, the rows in all.
FRAMES = {64: 12_800, 1: 1_000}
IDLE_SECONDS = 4
SOURCE_ROWS = 50_000
SOURCE = """
format = 1
connection.disk = {{ type = "files", directory = "{}", shared = true }}
source.in = {{ connection = "disk", path = "*.jsonl", map = "orders" }}
[map.orders]
kind = "feature"
key = {{ name = "id", type = "i64" }}
columns = [{{ name = "card", type = "str" }}, {{ name = "amount", type = "f64" }}, {{ name = "time", type = "timestamp" }}]
"""
NODE_SETTINGS = ["EMBERGRID_NODE__WORKERS=1", "EMBERGRID_NODE__PARTITIONS=31", "EMBERGRID_SERVER__BUSY_POLL_US=0"]
#: Under valgrind, the first scores miss the default deadline.
DEADLINE_MS = 60_000
#: The counts that `--check` compares, and the growth that it allows.
CHECKED = re.compile(r", in partitions$|^model ")
MAX_GROWTH = 0.03


def callgrind(profile, *options):
    return ["valgrind", "--quiet", "--tool=callgrind", f"--callgrind-out-file={profile}", *options]


def total(profile):
    instructions = int(re.search(r"^totals: (\d+)", Path(profile).read_text(), re.MULTILINE)[1])
    if instructions == 0:
        raise SystemExit(f"{profile} counts no instructions: is the binary stripped?")
    return instructions


def in_partitions(profile):
    """The instructions of `Core::dispatch` and all that it calls: the stages of a write, the log and the store."""
    command = ["callgrind_annotate", "--inclusive=yes", "--threshold=100", "--auto=no", profile]
    functions = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    found = re.search(r"^ *([\d,]+) .*::Core>::dispatch ", functions, re.MULTILINE)
    if not found:
        raise SystemExit(f"{profile} has no `Core::dispatch`: was it renamed or inlined?")
    return int(found[1].replace(",", ""))


def control(cluster, action):
    subprocess.run(["callgrind_control", action, str(cluster.pids[0])], check=True, capture_output=True)


def start_counting(cluster):
    """Valgrind now translates all code again, which can take longer than a client waits for its first answer."""
    control(cluster, "--instr=on")
    cluster.wait_until_healthy()
    control(cluster, "--zero")


def count(cluster, work, *arguments):
    """Counts the instructions during a call of `work` into the next profile. Returns the seconds of the count."""
    control(cluster, "--zero")
    start = time.monotonic()
    work(*arguments)
    control(cluster, "--dump")
    return time.monotonic() - start


def writes(binary, name, profile):
    """The node's instructions per row, for each size of frames."""
    with contextlib.ExitStack() as stack:
        cluster = Cluster(binary, 1, "off", stack, prefix=["env", *NODE_SETTINGS, *callgrind(profile, "--instr-atstart=no")])
        warm_up, *files = serve_payments(cluster, WRITES[name], [WARM_UP_ROWS, *FRAMES.values()], DEADLINE_MS)
        write_payments(cluster, warm_up, WARM_UP_ROWS, 64)
        start_counting(cluster)
        dumps = (f"{profile}.{number}" for number in itertools.count(1))
        for file, (batch, rows) in zip(files, FRAMES.items()):
            seconds = count(cluster, write_payments, cluster, file, rows, batch)
            idle_seconds = count(cluster, time.sleep, IDLE_SECONDS)

            busy, idle = next(dumps), next(dumps)
            periodic = total(idle) * seconds / idle_seconds
            yield f"{name}, frames of {batch}", int(total(busy) - periodic) // rows
            if batch == 64:
                yield f"{name}, in partitions", in_partitions(busy) // rows


def source(binary, profile):
    """The node's instructions per line of JSON that a source without expressions writes to a map without a model."""
    with contextlib.ExitStack() as stack:
        files = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        settings = [*NODE_SETTINGS, f'EMBERGRID_CONNECTORS__ROOTS=["{files}"]']
        cluster = Cluster(binary, 1, "off", stack, prefix=["env", *settings, *callgrind(profile, "--instr-atstart=no")])
        (files / "source.toml").write_text(SOURCE.format(files))
        cluster.run("apply", "--file", files / "source.toml")
        rows = ({"id": at, "card": f"c-{at % 999}", "amount": at / 4, "time": 1_790_000_000_000 + at} for at in range(SOURCE_ROWS))
        (files / "orders").write_text("".join(json.dumps(row) + "\n" for row in rows))
        start_counting(cluster)
        (files / "orders").rename(files / "orders.jsonl")
        while json.loads(cluster.run("connector", "show", "in"))["status"]["records"] < SOURCE_ROWS:
            time.sleep(1)
        control(cluster, "--dump")
        return total(f"{profile}.1") // SOURCE_ROWS


def model(binary, name, profile):
    command = [*callgrind(profile, "--toggle-collect=*Model*::run_traced"), binary, "model", "verify", f"models/{name}/1"]
    subprocess.run(command, check=True, cwd=ROOT, stdout=subprocess.DEVNULL)
    return total(profile)


def measure(binary, is_wanted, directory):
    directory.mkdir(parents=True, exist_ok=True)
    counts = {load: count for name in filter(is_wanted, WRITES) for load, count in writes(binary, name, directory / name)}
    if is_wanted("scored") and is_wanted("rules"):
        counts["added by twenty rules"] = counts["rules, frames of 64"] - counts["scored, frames of 64"]
    if is_wanted("source"):
        counts["source"] = source(binary, directory / "source")
    return counts | {f"model {name}": model(binary, name, directory / name) for name in MODELS if is_wanted(f"model {name}")}


def check(counts, baseline):
    checked = list(filter(CHECKED.search, baseline))
    if not checked:
        raise SystemExit("--only matches no count that is checked")
    if grown := [load for load in checked if counts[load] > baseline[load] * (1 + MAX_GROWTH)]:
        raise SystemExit(f"these counts have grown by more than {MAX_GROWTH:.0%}: {'; '.join(grown)}")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="+", type=executable)
    parser.add_argument("--only", default="", type=re.compile, metavar="REGEX", help=f"only some of: {', '.join(WRITES)}, source, model")
    parser.add_argument("--profiles", metavar="DIRECTORY", help="keep the profiles here, for `callgrind_annotate`")
    parser.add_argument("--check", action="store_true", help="fail if a count has grown")
    arguments = parser.parse_args()
    if arguments.check and len(arguments.binaries) < 2:
        parser.error("--check needs a baseline binary")
    with tempfile.TemporaryDirectory() as scratch:
        directory = Path(arguments.profiles or scratch).resolve()
        results = [measure(binary, arguments.only.search, directory / str(at)) for at, binary in enumerate(arguments.binaries)]
    if not results[-1]:
        parser.error("--only matches nothing")
    for load, baseline in results[-1].items():
        cells = (f"{counts[load]:>12,} ({counts[load] / baseline:.3f})" for counts in results)
        print(f"{load:<24}", *cells)
    if arguments.check:
        check(results[0], results[-1])


if __name__ == "__main__":
    main()
