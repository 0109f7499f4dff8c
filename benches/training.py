"""The training run of profile-guided optimisation (.ci/pgo): the usual loads, each for a moment. It measures nothing.

    python3 benches/training.py BINARY

It needs only Python, and runs on Linux and macOS.
"""

import argparse
import contextlib
import http.client
import json
import os

from nodes import Cluster, executable
from payment_maps import serve_payments

#: The nodes, the durability and the variant of payments of each cluster.
CLUSTERS = [(1, "off", []), (3, "off", ["rolling"]), (3, "async", ["rolling", "context"]), (1, "async", ["rules"])]
#: The callers, the rows of a batch, and the rows in all of each run.
RUNS = [(1, 1, 2_000), (50, 1, 20_000), (20, 64, 40_000)]
HTTP_ROWS = 5_000
HTTP_BATCH = 100
QUERIES = [
    "SELECT count(*), avg(amount) FROM payments WHERE fraud > 0.01",
    "SELECT card, sum(amount) AS total FROM payments GROUP BY card ORDER BY total DESC LIMIT 10",
]
#: An instrumented binary is slow.
DEADLINE_MS = 60_000
#: With more failures, the profile would favour the handling of errors.
MAX_ERROR_SHARE = 0.01


def write_and_read(cluster, files):
    for file, (callers, batch, rows) in zip(files, RUNS):
        for verb in ["set"], ["get"], ["score", "--map", "payments", "--key", "id", "--rows", file]:
            if cluster.bench(*verb, "--callers", callers, "--batch", batch, "--requests", rows)["errors"] > MAX_ERROR_SHARE * rows:
                raise SystemExit(f"too many operations of `bench {verb[0]}` have failed: is the machine overloaded?")


def request(connection, method, path, body):
    connection.request(method, f"/v1/maps/payments/{path}", json.dumps(body), {"content-type": "application/json"})
    response = connection.getresponse()
    text = response.read().decode()
    if response.status not in (200, 201):
        raise SystemExit(f"a write over HTTP has failed: {text[:1_000]}")


def write_over_http(cluster, file):
    """Loads a file, and writes its rows again under new keys: in batches, and one by one."""
    cluster.run("map", "load", "payments", file, "--live")
    columns = file.read_text().partition("\n")[0]
    rows = list(map(json.loads, cluster.run("sql", f"SELECT {columns} FROM payments ORDER BY id DESC LIMIT {HTTP_ROWS}").splitlines()))
    with contextlib.closing(http.client.HTTPConnection(cluster.addresses[0])) as connection:
        for first in range(0, len(rows), HTTP_BATCH):
            request(connection, "POST", "rows?history=false", [row | {"id": row["id"] + HTTP_ROWS} for row in rows[first : first + HTTP_BATCH]])
        for row in rows:
            request(connection, "PUT", f"rows/{row.pop('id') + 2 * HTTP_ROWS}", row)


def train(binary, nodes, durability, parts):
    with contextlib.ExitStack() as stack:
        cluster = Cluster(binary, nodes, durability, stack)
        *files, last = serve_payments(cluster, parts, [rows for *_, rows in RUNS] + [HTTP_ROWS], DEADLINE_MS)
        write_and_read(cluster, files)
        write_over_http(cluster, last)
        for query in QUERIES:
            cluster.run("sql", query)
        cluster.run("job", "score", "payments", "--binding", "fraud")
        # A process writes its profile when it exits.
        cluster.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=executable)
    binary = parser.parse_args().binary
    # The caller's settings and credentials belong to another cluster.
    for name in [name for name in os.environ if name.startswith("EMBERGRID_")]:
        del os.environ[name]
    for cluster in CLUSTERS:
        train(binary, *cluster)


if __name__ == "__main__":
    main()
