"""The servers, nodes and inputs that the parts share. Each is made when a part first needs it."""

import contextlib
import io
import itertools
import json
import os
import shutil
import subprocess
import tempfile
import urllib.request
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

import duckdb
from clients import create_topic
from harness import PATIENCE_S, Cluster, Server
from payments import MODEL, SCORED_MAP, UNSCORED_MAP, Payments

TOPIC_PARTITIONS = 6
# A node's defaults, in place of the settings that the harness has for tests.
os.environ.setdefault("EMBERGRID_NODE__PARTITIONS", "271")
os.environ.setdefault("EMBERGRID_NODE__FAILURE_TIMEOUT_MS", "500")


class Sizes(NamedTuple):
    rounds: int
    cards: int
    scored_rows: int
    unscored_rows: int
    backlog_bytes: int
    latency_rate: int
    failover_rate: int
    stream_s: int
    held_back_s: int


FULL = Sizes(3, 15_000, 150_000, 800_000, 10**9, latency_rate=5_000, failover_rate=1_000, stream_s=4, held_back_s=11)
QUICK = Sizes(1, 200, 2_000, 20_000, 2 * 10**7, latency_rate=100, failover_rate=50, stream_s=2, held_back_s=3)


class Rig:
    def __init__(self, sizes, cleanup):
        self.sizes, self.cleanup, self.numbers = sizes, cleanup, itertools.count()
        self.directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="embergrid-bench-")))
        self.payments = Payments(self.directory, sizes.cards)

    @cached_property
    def kafka(self):
        return self.cleanup.enter_context(contextlib.closing(Server("kafka")))

    @cached_property
    def postgres(self):
        return self.cleanup.enter_context(contextlib.closing(Server("postgres")))

    @contextlib.contextmanager
    def cluster(self, nodes=1, is_scored=True):
        """New nodes with the empty map `payments`. Their logs are shown after a failure."""
        cluster, logs = Cluster(self.directory / f"cluster-{next(self.numbers)}", nodes), io.StringIO()
        try:
            if is_scored:
                cluster.run("model", "deploy", "payments", MODEL)
            cluster.apply(SCORED_MAP if is_scored else UNSCORED_MAP)
            yield cluster
        except BaseException:
            cluster.close()
            raise
        with contextlib.redirect_stdout(logs):
            cluster.close()
        shutil.rmtree(cluster.directory)

    def records(self, rows):
        """A file of the first payments, each after its card and a tab."""
        path = self.directory / f"{rows}.records"
        if not path.exists():
            with path.open("wb") as file:
                file.writelines(b"%s\t%s\n" % payment for payment in self.payments.first(rows))
        return path

    def topic(self, *files, compression="none"):
        """The name of a new topic with the records of these files, keyed by card."""
        name = f"payments-{next(self.numbers)}"
        create_topic(self.kafka, name, TOPIC_PARTITIONS)
        command = ["kcat", "-P", "-q", "-b", self.kafka.address, "-t", name, "-K", "\t", "-z", compression]
        command += ["-X", "enable.idempotence=true", "-X", "linger.ms=100"]
        for path in files:
            subprocess.run([*command, "-l", path], check=True)
        return name

    def kafka_source(self, topic):
        """The resources `kafka` and `payments-in`. Further settings of the source may follow."""
        return (
            f'[connection.kafka]\ntype = "kafka"\nbrokers = ["{self.kafka.address}"]\n'
            f'[source.payments-in]\nconnection = "kafka"\ntopic = "{topic}"\nmap = "payments"\n'
            # The topic is keyed by card, so all nodes can read it.
            'order = "split"\n'
        )

    @cached_property
    def files(self):
        """The payments that are scored, by the extension of their file."""
        paths = {extension: self.directory / f"payments.{extension}" for extension in ("jsonl", "csv", "parquet")}
        paths["jsonl"].write_bytes(b"".join(text + b"\n" for _, text in self.payments.first(self.sizes.scored_rows)))
        for extension in "csv", "parquet":
            duckdb.sql(f"copy (from '{paths['jsonl']}') to '{paths[extension]}'")
        return paths

    @cached_property
    def expected_scores(self):
        """The score of each payment after `map load`, by id. Scores depend on the features, and so on the order of each card."""
        with self.cluster() as cluster:
            cluster.run("map", "load", "payments", self.files["csv"])
            return scores(cluster)


def scores(cluster):
    """The scores of the map, by id."""
    path = cluster.directory / "export.csv"
    cluster.run("map", "export", "payments", path)
    found = duckdb.sql(f"select id, fraud::float as fraud from read_csv('{path}', types = {{'fraud': 'float'}}) order by id").fetchnumpy()
    assert found["id"].tolist() == list(range(len(found["id"]))), "rows are missing"
    assert None not in found["fraud"].tolist(), "rows have no score"
    return found["fraud"]


def get(cluster, path):
    """Asks over HTTP, which costs less than a command."""
    with urllib.request.urlopen(f"http://{cluster.nodes[0].address}/v1/{path}", timeout=PATIENCE_S) as reply:
        return json.load(reply)
