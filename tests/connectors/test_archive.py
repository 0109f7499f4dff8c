"""An archive in MinIO equals the ledger of the acknowledged writes, although nodes and MinIO are killed."""

import http.client
import json
import random
import shutil
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import duckdb
import pytest
from harness import PASSWORD, PATIENCE_S, eventually
from minio import Minio
from minio.error import S3Error

WRITERS = 4
CARDS_PER_WRITER = 5
TTL_S = 2
#: The events of each writer begin on 1 January 2020 and are five minutes apart, so they fill many days.
FIRST_TIME_MS = 1_577_836_800_000
INTERVAL_MS = 300_000
#: The errors after which a write may or may not have taken effect.
TRANSIENT = {"not_primary", "overloaded", "unavailable", "deadline"}
NOTE = '{ name = "note", type = "str", nullable = true },'


def definitions(s3, bucket, added_column=""):
    """The feature `n` tells whether an event has kept the features that it was served."""
    return f"""
[connection.lake]
type = "s3"
bucket = "{bucket}"
endpoint = "http://{s3.address}"
access_key_id = "grid"
secret_access_key = {{ secret = "password" }}
serves = "archives"

[map.payments]
key = {{ name = "id", type = "i64", affinity = "card" }}
columns = [
  {{ name = "card", type = "str" }},
  {{ name = "time", type = "timestamp" }},
  {{ name = "verdict", type = "i64", nullable = true, label = true }},
  {added_column}
]
rolling = {{ entity = "card", time = "time", features = [{{ name = "n", agg = "count", over = "731d" }}] }}
ttl = "{TTL_S}s"
archive = {{ connection = "lake", max_age = "1s" }}
"""


class Writer:
    """Writes the payments of its own cards and labels some, one write at a time. It repeats each until it is acknowledged."""

    def __init__(self, cluster, number):
        self.cluster, self.number, self.random = cluster, number, random.Random(number)
        self.has_notes = False
        #: The ledger: `(id, card, time, n, note)` of each event, and `(id, verdict)` of each change. Each verdict is higher than the last.
        self.events, self.changes = [], []
        #: The number of labels whose rows had left memory.
        self.queued = 0

    def run(self, stop):
        while not stop.wait(0.02):
            self.put()
            match self.random.randrange(6):
                case 0:
                    self.label(self.events[-1])
                case 1:
                    self.label(self.random.choice(self.events[-20:]))
                case 2:
                    self.label(self.random.choice(self.events))

    def put(self):
        position = len(self.events)
        key = position * WRITERS + self.number
        row = {"card": f"card-{self.number}-{position % CARDS_PER_WRITER}", "time": FIRST_TIME_MS + position * INTERVAL_MS}
        if self.has_notes:
            row["note"] = f"note {key}"
        self.send("rows", row | {"id": key})
        self.events.append((key, row["card"], row["time"], position // CARDS_PER_WRITER, row.get("note")))

    def label(self, event):
        key, card, *_ = event
        verdict = len(self.changes)
        result = self.send("update", {"id": key, "card": card, "verdict": verdict})
        self.changes.append((key, verdict))
        self.queued += bool(result.get("queued"))

    def send(self, route, row):
        """Posts a batch of one row to any node, and returns the row's result."""
        headers = {"Content-Type": "application/json", "Idempotency-Key": str(uuid.uuid4())}

        def attempt():
            running = [node for node in self.cluster.nodes if node.process.poll() is None]
            node = self.random.choice(running or self.cluster.nodes)
            with closing(http.client.HTTPConnection(node.address, timeout=PATIENCE_S)) as connection:
                connection.request("POST", f"/v1/maps/payments/{route}", json.dumps([row]), headers)
                reply = json.load(connection.getresponse())
            [result] = reply.get("rows", [reply])
            if result.get("class") in TRANSIENT:
                raise ConnectionError(result["error"])
            return result

        result = eventually(attempt, (OSError, http.client.HTTPException))
        assert "error" not in result, f"{row} was rejected: {result}"
        return result


class Run:
    """A cluster whose map is archived in a new bucket, with its writers and the faults."""

    def __init__(self, cluster, s3):
        self.cluster, self.s3, self.bucket = cluster, s3, f"archive-{uuid.uuid4()}"
        self.client = Minio(s3.address, access_key="grid", secret_key=PASSWORD, secure=False)
        eventually(lambda: self.client.make_bucket(self.bucket), Exception)
        cluster.apply(definitions(s3, self.bucket))
        self.writers = [Writer(cluster, number) for number in range(WRITERS)]
        self.threads = []

    @contextmanager
    def writing(self):
        stop = threading.Event()
        with ThreadPoolExecutor(WRITERS) as pool:
            self.threads = [pool.submit(writer.run, stop) for writer in self.writers]
            try:
                self.until_archived()
                yield
            finally:
                stop.set()
                for thread in self.threads:
                    thread.result()

    def events(self):
        return [event for writer in self.writers for event in writer.events]

    def changes(self):
        return [change for writer in self.writers for change in writer.changes]

    def status(self):
        return json.loads(eventually(lambda: self.cluster.run("--json", "get", "map", "payments")))["status"]["archive"]

    def keys_in_memory(self):
        lines = eventually(lambda: self.cluster.run("--json", "sql", "SELECT id FROM payments")).splitlines()
        return {json.loads(line)["id"] for line in lines}

    def until_written(self):
        """Waits until each writer has written more events, or one has failed."""
        goals = {writer: len(writer.events) + 20 for writer in self.writers}
        eventually(lambda: all(len(writer.events) >= goal for writer, goal in goals.items()) or any(thread.done() for thread in self.threads))
        assert not any(thread.done() for thread in self.threads)

    def until_archived(self):
        """Waits until the archiver has archived more events without being asked to."""
        self.until_written()
        written = len(self.events())
        eventually(lambda: self.status()["events"] >= written)

    def until_replicated(self):
        def check():
            partitions = json.loads(self.cluster.run("--json", "cluster", "status"))["partitions"]
            assert partitions["healthy"] == partitions["total"], partitions

        self.cluster.until_ready()
        eventually(check)

    def archiver(self):
        name = eventually(lambda: self.status()["node"] or False)
        return next(node for node in self.cluster.nodes if node.name == name)

    def kill_node(self, node):
        node.kill()
        self.until_archived()
        node.start()
        self.until_replicated()

    def kill_archiver(self):
        self.kill_node(self.archiver())

    def kill_other_node(self):
        archiver = self.archiver()
        self.kill_node(random.choice([node for node in self.cluster.nodes if node is not archiver]))

    def kill_all_nodes(self):
        self.cluster.restart()
        self.until_replicated()
        self.until_archived()

    def kill_store_briefly(self):
        self.s3.kill()
        self.s3.start()
        self.until_archived()

    def kill_store_and_archiver(self):
        """No row leaves memory while the store is down, also when another node takes the archive over."""
        self.s3.kill()
        try:
            # A round that was committed just before the kill may still free its rows. The next one reports the error.
            eventually(lambda: self.status()["error"] is not None)
            earlier = set(self.events())
            self.until_written()
            kept = self.keys_in_memory()

            node = self.archiver()
            node.kill()
            self.until_written()
            # By then, every row in `kept` is older than the `ttl`.
            time.sleep(2 * TTL_S)
            node.start()
            self.until_replicated()

            kept |= {key for key, *_ in set(self.events()) - earlier}
            assert kept - self.keys_in_memory() == set()
        finally:
            self.s3.start()
        self.until_archived()

    def add_column(self):
        self.cluster.apply(definitions(self.s3, self.bucket, NOTE))
        for node in self.cluster.nodes:
            eventually(lambda: "note" in self.cluster.run("get", "map", "payments", through=node))
        for writer in self.writers:
            writer.has_notes = True
        self.until_archived()

    def download(self):
        """Copies the bucket, and returns the archive's directory. Fails while a merge or a failed step has left other files."""
        directory = self.cluster.directory / "download"
        shutil.rmtree(directory, ignore_errors=True)
        for file in self.client.list_objects(self.bucket, recursive=True):
            self.client.fget_object(self.bucket, file.object_name, str(directory / file.object_name))

        archive = directory / "payments"
        manifest = json.loads(max(archive.glob("_manifests/*.json")).read_text())["manifest"]
        assert set(archive.glob("*/*/*.parquet")) == {archive / file["path"] for file in manifest["files"]}
        return archive

    def check(self):
        """The plain files have each event and each change of the ledger once, and all rows leave memory."""
        eventually(lambda: self.cluster.run("map", "recall", "payments"))
        status = json.loads(eventually(lambda: self.cluster.run("--json", "map", "archive", "payments")))
        archive = eventually(self.download, (AssertionError, S3Error))

        def select(columns, table, rest=""):
            files = f"read_parquet('{archive}/{table}/*/*.parquet', hive_partitioning = true, union_by_name = true)"
            return sorted(duckdb.sql(f"SELECT {columns} FROM {files} {rest}").fetchall(), key=lambda row: row[:2])

        events, changes = sorted(self.events()), sorted(self.changes())
        assert select("id, card, epoch_ms(time), n, note", "events") == events
        assert select("id, verdict", "changes") == changes
        assert (status["events"], status["changes"]) == (len(events), len(changes))

        # This is the query of the reference for the present state of each event.
        verdicts = dict(changes)
        latest = "QUALIFY __sequence = max(__sequence) OVER (PARTITION BY archive_day, id) AND NOT __removed"
        assert select("id, card, epoch_ms(time), n, note, verdict", "*", latest) == [(*event, verdicts.get(event[0])) for event in events]

        queued = sum(writer.queued for writer in self.writers)
        print(f"{len(events)} events and {len(changes)} labels, of which {queued} were queued, in {status['files']} files")
        assert 0 < queued < len(changes)
        eventually(lambda: self.keys_in_memory() == set())


def test_an_archive_in_s3_equals_the_ledger_after_kills_of_nodes_and_of_the_store(three, s3):
    run = Run(three, s3)
    with run.writing():
        run.kill_archiver()
        run.add_column()
        run.kill_store_and_archiver()
    run.check()


@pytest.mark.long
def test_an_archive_in_s3_equals_the_ledger_after_many_kills(three, s3):
    run = Run(three, s3)
    faults = [run.kill_archiver, run.kill_other_node, run.kill_all_nodes, run.kill_store_briefly, run.kill_store_and_archiver] * 4
    faults.append(run.add_column)
    random.shuffle(faults)

    with run.writing():
        for fault in faults:
            # Without this pause, each fault would come at the same point of the archiver's round.
            time.sleep(random.random())
            print(fault.__name__)
            fault()
    run.check()
