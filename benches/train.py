"""The training run of profile-guided optimisation: see `.ci/optimize`. It measures nothing.

    python3 benches/train.py INSTRUMENTED_BINARY

The compiler takes the branches that run here for the likely ones, so the loads cover each way in which rows are commonly written
and read. Functions that do not run at all are compiled as without a profile.
"""

import argparse
import concurrent.futures
import contextlib
import http.client
import json
import subprocess

from http_rows import MAPS, read_rows
from nodes import Cluster, executable

#: Nodes, and their `storage.durability`.
CLUSTERS = [(3, "off"), (3, "async"), (1, "off"), (1, "sync")]
#: Callers, rows a call, and rows.
SHAPES = [(1, 1, 1_000), (50, 1, 10_000), (50, 16, 30_000)]
HTTP_CONNECTIONS = 8


def shaped(cluster, *verb):
    for callers, batch, rows in SHAPES:
        if errors := cluster.bench(*verb, "--callers", callers, "--batch", batch, "--requests", rows)["errors"]:
            raise SystemExit(f"`bench {verb[0]}` had {errors} errors, which would count as likely")


def payments(cluster):
    """Rolling features, scores and decisions; then a query and a job over the stored rows."""
    cluster.serve("payments", "payments", "cluster/payments", version=2)
    file = cluster.directory / "payments.csv"
    cluster.run("demo", "--write-payments", file, "--rows", 30_000)
    shaped(cluster, "score", "--map", "payments", "--key", "id", "--rows", file)
    cluster.run("sql", "SELECT country, count(*), avg(fraud) FROM payments WHERE amount > 10 GROUP BY country")
    cluster.run("job", "score", "payments", "--binding", "fraud")
    cluster.run("delete", "binding", "fraud", "--yes")
    cluster.run("delete", "map", "payments", "--yes")


def precomputed(cluster):
    """Rows that bring their features: from a file, and over HTTP."""
    cluster.serve("payments", *MAPS["payments"])
    rows = list(enumerate(read_rows(cluster, "payments")))
    cluster.run("map", "load", "payments", cluster.directory / "payments.csv")
    with concurrent.futures.ThreadPoolExecutor(HTTP_CONNECTIONS) as threads:
        shares = [rows[first::HTTP_CONNECTIONS] for first in range(HTTP_CONNECTIONS)]
        list(threads.map(over_http, [cluster.addresses[0]] * HTTP_CONNECTIONS, shares))


def over_http(address, rows):
    with contextlib.closing(http.client.HTTPConnection(address)) as connection:

        def request(method, path, body=None):
            content = body and json.dumps(body).encode()
            connection.request(method, f"/v1/maps/payments/rows{path}", content, {"content-type": "application/json"})
            response = connection.getresponse()
            text = response.read()
            if response.status != 200:
                raise SystemExit(f"{method} {path} has the status {response.status}: {text}")

        request("POST", "", [{"__key": key, **row} for key, row in rows])
        for key, row in rows[: len(rows) // 2]:
            request("POST", f"/{key}?rescore=true", row)
        for key, _ in rows[: len(rows) // 8]:
            request("GET", f"/{key}")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=executable)
    binary = parser.parse_args().binary
    subprocess.run([binary, "--json", "demo", "--seconds", "5"], check=True, stdout=subprocess.DEVNULL)
    for nodes, durability in CLUSTERS:
        with contextlib.ExitStack() as stack:
            cluster = Cluster(binary, nodes, durability, stack)
            for verb in ["set", "set", "get"]:
                shaped(cluster, verb)
            payments(cluster)
            precomputed(cluster)
            # A process writes its profile when it exits.
            cluster.stop()


if __name__ == "__main__":
    main()
