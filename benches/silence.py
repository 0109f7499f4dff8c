"""Alerts on silence: devices stop sending around the moment at which one of three nodes is killed.

    python benches/silence.py BINARY [--devices N] [--stopping N] [--period S] [--silent-after S] [--min-in-sync N]

It needs the Python package. Every device sends a reading in each period. The stopping ones send their last at different times, so
that their silences begin before, during and after the failover. It fails unless each of them is reported once, within 2 s of its
time, and no other device is. A silence is taken to begin `silent_after` after the last reading was sent, which is never too late.

Partitions have one backup. With `--min-in-sync 2` they take no write, and so flag no row, until a lost copy has been replaced.
"""

import argparse
import contextlib
import signal
import sys
import threading
import time
from datetime import UTC, datetime
from statistics import median

import embergrid
from nodes import Cluster, executable, positive

MAX_DELAY_S = 2
BATCHES_A_PERIOD = 20
READINGS = """
[map.readings]
key = {{ name = "id", type = "i64", affinity = "device" }}
columns = [{{ name = "device", type = "i64" }}, {{ name = "time", type = "timestamp" }}, {{ name = "temp", type = "f64" }}]
rolling = {{ entity = "device", time = "time", latest = {{ map = "devices", columns = ["temp"], silent_after = "{}s" }} }}
"""


def listen(alerts, reports):
    with contextlib.suppress(embergrid.Error):
        for event in alerts:
            reports.append((event.kind, event.key, time.monotonic()))


def send(readings, options, victim):
    """Sends the readings of all periods, and kills the node. Returns when each stopping device has sent its last."""
    # The silences begin in the course of two periods, and the node is killed between them.
    kill_at = 2 * options.period + options.silent_after
    start, last_sent, batch = time.monotonic(), {}, 0
    while (due := batch * options.period / BATCHES_A_PERIOD) < kill_at + options.silent_after + MAX_DELAY_S:
        time.sleep(max(0, start + due - time.monotonic()))
        if due >= kill_at:
            victim.kill()
        period, slot = divmod(batch, BATCHES_A_PERIOD)
        devices = range(slot, options.devices, BATCHES_A_PERIOD)
        devices = [device for device in devices if device >= options.stopping or period <= 1 + device // BATCHES_A_PERIOD % 2]
        last_sent |= {device: time.monotonic() for device in devices if device < options.stopping}
        now = datetime.now(UTC)
        readings.put_all([{"id": period, "device": device, "time": now, "temp": 20.0} for device in devices])
        batch += 1
    return last_sent


def main():
    # SIGTERM unwinds the stack, which stops the nodes.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=executable)
    parser.add_argument("--devices", type=positive, default=10_000)
    parser.add_argument("--stopping", type=positive, default=2_000)
    parser.add_argument("--period", type=positive, default=5, help="seconds between two readings of a device")
    parser.add_argument("--silent-after", type=positive, default=10, help="seconds")
    parser.add_argument("--min-in-sync", type=positive, default=1, help="the setting of the nodes, with its default")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        cluster = Cluster(options.binary, 3, "off", stack, min_in_sync=options.min_in_sync)
        grid = stack.enter_context(embergrid.connect(cluster.addresses, timeout=60))
        grid.apply(embergrid.from_toml(READINGS.format(options.silent_after)))
        alerts, reports = stack.enter_context(grid.map("devices").subscribe("silent")), []
        threading.Thread(target=listen, args=(alerts, reports), daemon=True).start()
        last_sent = send(grid.map("readings"), options, cluster.nodes[-1])
        reports = list(reports)
    if sorted((kind, device) for kind, device, _ in reports) != [("added", device) for device in sorted(last_sent)]:
        wrong = [(kind, device) for kind, device, _ in reports if kind != "added" or device not in last_sent]
        sys.exit(f"{len(reports):,} reports for {len(last_sent):,} silent devices; {len(wrong):,} are wrong, such as {wrong[:5]}")
    delays = [at - last_sent[device] - options.silent_after for _, device, at in reports]
    print(f"{len(delays):,} of {options.devices:,} devices were reported once, and no other")
    print(f"delay: least {min(delays):.3f} s, median {median(delays):.3f} s, greatest {max(delays):.3f} s")
    if min(delays) < 0 or max(delays) > MAX_DELAY_S:
        sys.exit(f"a report came early, or more than {MAX_DELAY_S} s late")


if __name__ == "__main__":
    main()
