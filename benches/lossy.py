"""Replicated sets between nodes that lose and delay their packets, of UDP and TCP alike. It fails if a replica is removed or a write fails.

    unshare --net python3 benches/lossy.py target/release/embergrid [--loss 0.01] [--delay-ms 1]

It needs Linux, `ip`, and the right to create a network namespace. It needs no netem: the nodes advertise an address behind a TUN device,
where a thread returns each packet with its addresses swapped.
"""

import argparse
import collections
import contextlib
import fcntl
import json
import os
import random
import select
import struct
import subprocess
import sys
import threading
import time

from nodes import Cluster

NEAR, FAR = "10.177.78.1", "10.177.78.2"
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000
#: Name, callers, batch, sets. Lone packets are the hardest case for TCP, which needs later ones to notice a loss.
LOADS = [("one caller", 1, 1, 5_000), ("50 callers", 50, 1, 200_000), ("50 callers, batches of 16", 50, 16, 600_000)]


def open_device():
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"lossy", IFF_TUN | IFF_NO_PI))
    for command in ["link set lo up", f"address add {NEAR}/24 dev lossy", "link set lossy up txqueuelen 10000"]:
        subprocess.run(["ip", *command.split()], check=True)
    return device


def reflect(device, loss, delay_s):
    """Swapping the two addresses of an IPv4 packet changes none of its checksums."""
    delayed = collections.deque()
    while True:
        if select.select([device], [], [], max(0, delayed[0][0] - time.monotonic()) if delayed else None)[0]:
            packet = os.read(device, 2_048)
            if packet[0] >> 4 == 4 and random.random() >= loss:
                delayed.append((time.monotonic() + delay_s, packet[:12] + packet[16:20] + packet[12:16] + packet[20:]))
        while delayed and delayed[0][0] <= time.monotonic():
            os.write(device, delayed.popleft()[1])


def epochs(cluster):
    """Every removal of a replica begins an epoch."""
    return sum(partition["epoch"] for partition in json.loads(cluster.run("cluster", "status", "--partitions"))["partitions"]["each"])


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("--loss", type=float, default=0.01, help="the share of packets that is lost")
    parser.add_argument("--delay-ms", type=float, default=1, help="in each direction")
    arguments = parser.parse_args()
    threading.Thread(target=reflect, args=(open_device(), arguments.loss, arguments.delay_ms / 1_000), daemon=True).start()
    with contextlib.ExitStack() as stack:
        cluster, faults = Cluster(arguments.binary, 3, "off", stack, peer_hosts=(NEAR, FAR)), 0
        for name, callers, batch, sets in LOADS:
            before = epochs(cluster)
            report = cluster.bench("set", "--callers", callers, "--batch", batch, "--requests", sets)
            figures = {key: report[key] for key in ["ops_per_s", "p50_us", "p99_us", "p999_us", "errors"]} | {"new_epochs": epochs(cluster) - before}
            print(f"{name}:", json.dumps(figures), flush=True)
            faults += figures["errors"] + figures["new_epochs"]
    sys.exit("writes have failed, or replicas were removed" if faults else 0)


if __name__ == "__main__":
    main()
