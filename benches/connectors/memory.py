"""The resident memory of a source that `max_rate` holds back before a backlog."""

import math
import os
import sys
import time
from pathlib import Path

from harness import eventually
from measure import print_row
from rig import get

LIMIT_MIB = 48
# So few rows that they need not be subtracted.
MAX_RATE = 100


def resident_mib(node):
    pages = Path(f"/proc/{node.process.pid}/statm").read_text().split()[1]
    return int(pages) * os.sysconf("SC_PAGE_SIZE") / 2**20


def added_mib(rig, topic):
    """The peak above the idle node. It includes the rows, and the code that only the source runs."""
    with rig.cluster(is_scored=False) as cluster:
        (node,) = cluster.nodes
        idle = resident_mib(node)
        cluster.apply(rig.kafka_source(topic) + f"max_rate = {MAX_RATE}\n")
        eventually(lambda: get(cluster, "maps/payments/count")["count"] > 0)
        peak, end = idle, time.monotonic() + rig.sizes.held_back_s
        while time.monotonic() < end:
            peak = max(peak, resident_mib(node))
            time.sleep(0.02)
        status = cluster.status("payments-in")
        assert status["state"] == "running" and 0 < status["records"] < rig.sizes.unscored_rows / 10, status
        return peak - idle


def held_back(rig):
    records = rig.records(rig.sizes.unscored_rows)
    repeats = math.ceil(rig.sizes.backlog_bytes / records.stat().st_size)
    # The client's fetch size bounds compressed bytes.
    codecs = {"uncompressed": "none", "zstd": "zstd"}
    added = {name: added_mib(rig, rig.topic(*[records] * repeats, compression=codec)) for name, codec in codecs.items()}
    for name, mib in added.items():
        label = f"memory of a source before a backlog of {repeats * records.stat().st_size / 1e9:.2f} GB, {name}"
        print_row(label, f"{mib:.1f} MiB", goal=f"{LIMIT_MIB} MiB")
    if max(added.values()) > LIMIT_MIB:
        sys.exit(f"the source has added more than {LIMIT_MIB} MiB")
