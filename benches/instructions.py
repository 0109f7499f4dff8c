"""Instruction counts of scored writes and of table models, by callgrind. Unlike times, they hardly vary between runs.

    python3 benches/instructions.py target/release/embergrid [BASELINE_BINARY ..]

A scored write is counted in one node with one worker, 31 partitions and no busy polling. A model is counted while it computes
its golden samples on the default backend. It needs valgrind, which has AVX2 but not AVX-512.
"""

import argparse
import json
import os
import re
import subprocess
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
MODELS = ["breast-cancer", "digits", "payments"]
# Rows per call, and rows in all.
BATCHES = [(1, 4_000), (64, 25_600)]
NODE_SETTINGS = {
    "EMBERGRID_NODE__WORKERS": "1",
    "EMBERGRID_NODE__PARTITIONS": "31",
    "EMBERGRID_SERVER__BUSY_POLL_US": "0",
}


def run(*command):
    subprocess.run(list(map(str, command)), check=True, cwd=ROOT, stdout=subprocess.DEVNULL)


def callgrind(profile, *options):
    return ["valgrind", "--quiet", "--tool=callgrind", f"--callgrind-out-file={profile}", *options]


def total(profile):
    instructions = int(re.search(r"^totals: (\d+)", profile.read_text(), re.MULTILINE)[1])
    if instructions == 0:
        raise SystemExit(f"{profile.name} counts no instructions: is the binary stripped?")
    return instructions


def control(node, action):
    subprocess.run(["callgrind_control", action, str(node.pid)], check=True, capture_output=True)


def scored_writes(binary, scratch):
    """The node's instructions per row, for each batch size."""
    profile, counts = scratch / "node", {}
    command = [binary, "--json", "node", "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"]
    environment = {**os.environ, **NODE_SETTINGS}
    with subprocess.Popen(
        callgrind(profile) + command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
    ) as node:
        try:
            client = [binary, "--addr", json.loads(node.stdout.readline())["addr"]]
            binding = scratch / "binding.toml"
            # Under valgrind, the first scores miss the default deadline.
            text = (ROOT / "cluster/screening.binding.toml").read_text()
            binding.write_text("deadline_ms = 60000\n" + re.sub(r"(?m)^deadline_ms.*$", "", text))
            run(*client, "map", "create", "screening", "--schema", "cluster/screening.schema.toml")
            run(*client, "model", "deploy", "breast-cancer", "models/breast-cancer/1", "--alias", "champion")
            run(*client, "binding", "apply", binding)
            bench = [*client, "bench", "score", "--map", "screening", "--rows", "models/breast-cancer/data.csv"]
            bench += ["--key", "id", "--callers", 1]
            for dump, (batch, rows) in enumerate(BATCHES, start=1):
                run(*bench, "--batch", batch, "--requests", rows // 2)  # Warm-up.
                control(node, "--zero")
                run(*bench, "--batch", batch, "--requests", rows)
                control(node, "--dump")
                counts[f"scored write, batch {batch}"] = total(scratch / f"node.{dump}") // rows
        finally:
            node.kill()
    return counts


def model(binary, name, scratch):
    profile = scratch / name
    run(*callgrind(profile, "--toggle-collect=*Model*::run_traced"), binary, "model", "verify", f"models/{name}/1")
    return total(profile)


def measure(binary):
    with tempfile.TemporaryDirectory() as scratch:
        models = {f"model {name}": model(binary, name, Path(scratch)) for name in MODELS}
        return scored_writes(binary, Path(scratch)) | models


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="+", type=lambda path: str(Path(path).resolve()))
    results = [measure(binary) for binary in parser.parse_args().binaries]
    for load, baseline in results[-1].items():
        cells = (f"{counts[load]:>12,} ({counts[load] / baseline:.3f})" for counts in results)
        print(f"{load:<24}", *cells)


if __name__ == "__main__":
    main()
