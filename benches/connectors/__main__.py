"""The speed and the memory of sources and sinks, against real servers.

    EMBERGRID_BINARY=target/release/embergrid python3 benches/connectors [PART ...] [--quick] [--rounds 3]

It prints a Markdown table, and fails if a result is wrong or the memory exceeds its limit. It needs Linux; see "Further benches" in benches/README.md.
"""

import argparse
import contextlib
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/connectors"))

import memory
import streams
import throughput
from measure import print_header
from rig import FULL, QUICK, Rig

PARTS = {
    "scored": throughput.scored,
    "unscored": throughput.unscored,
    "latency": streams.latency,
    "postgres": throughput.postgres,
    "parquet": throughput.parquet,
    "failover": streams.failover,
    "memory": memory.held_back,
}


def main():
    parser = argparse.ArgumentParser(prog="benches/connectors", description=__doc__.splitlines()[0])
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"{', '.join(PARTS)}; by default all")
    parser.add_argument("--quick", action="store_true", help="small sizes that suit a development build, and mean nothing")
    parser.add_argument("--rounds", type=int, help=f"by default {FULL.rounds}, and {QUICK.rounds} with --quick")
    options = parser.parse_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"there is no part {min(unknown)}: the parts are {', '.join(PARTS)}")
    sizes = QUICK if options.quick else FULL
    with contextlib.ExitStack() as cleanup:
        rig = Rig(sizes._replace(rounds=options.rounds or sizes.rounds), cleanup)
        print_header()
        for name in options.parts or PARTS:
            PARTS[name](rig)


main()
