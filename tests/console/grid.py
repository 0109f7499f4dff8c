"""A cluster with all that the console shows: the demo's payments, live writes, a rollout, connectors, a job and users."""

import csv
import json
import os
import subprocess
import threading
import urllib.error
import urllib.request
from urllib.parse import urljoin

from harness import BINARY, PATIENCE_S, ROOT, Cluster, eventually

#: Payments that are stored before the live writes begin. A reference for drift needs 1,000.
LOADED = 1500
#: Live payments that are written at once, five times a second.
BATCH = 10
#: Markup that leaves a trace if a page runs it.
HTML = "<img src=x onerror=window.hacked=1>"
BINDING = (ROOT / "cluster/payments.binding.toml").read_text()
SCHEMA = (ROOT / "cluster/payments.schema.toml").read_text()

EVENTS = """
[map.events]
key = { name = "id", type = "i64" }
columns = [{ name = "note", type = "str", nullable = true }, { name = "n", type = "i64" }]
scores = [{ name = "parity", type = "str" }]
[binding.parity]
map = "events"
decision = { column = "parity", rules = [{ name = "odd", when = "n %% 2 = 1", then = "odd" }], otherwise = "even", fallback = "even" }
[connection.files]
type = "files"
directory = "%s"
shared = true
[source.events-in]
connection = "files"
path = "*.jsonl"
map = "events"
"""


class Unavailable(OSError):
    """An HTTP response with the status 503."""


class Grid(Cluster):
    """A cluster whose commands and requests carry `token`, once it has one."""

    token = None

    def command(self, *arguments, through=None):
        nodes = [through] if through else self.running()
        command = [BINARY, "--addr", ",".join(node.address for node in nodes), *map(str, arguments)]
        return subprocess.run(command, capture_output=True, text=True, cwd=ROOT, timeout=PATIENCE_S, env=self.environment())

    def environment(self):
        return {**os.environ, **({"EMBERGRID_TOKEN": self.token} if self.token else {})}

    def running(self):
        return [node for node in self.nodes if node.process.poll() is None]

    def http(self, path, body=None):
        """The JSON answer to a GET, or with a body to a POST. It waits for an unavailable partition."""
        headers = {"authorization": f"Bearer {self.token}"} if self.token else {}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(urljoin(f"http://{self.running()[0].address}/v1/", path), data, headers)

        def fetch():
            try:
                with urllib.request.urlopen(request, timeout=PATIENCE_S) as response:
                    return json.load(response)
            except urllib.error.HTTPError as error:
                if error.code == 503:
                    raise Unavailable(error) from error
                raise

        return eventually(fetch, (Unavailable,))

    def sql(self, statement):
        return self.http("sql", {"statement": statement})["rows"]

    def add_user(self, name, *grants):
        return self.run("user", "add", name, *(f"--can={grant}" for grant in grants)).strip()

    def until_healthy(self):
        def check():
            status = self.http("cluster/status")
            return status["partitions"]["healthy"] == 31 and all(node["state"] == "up" for node in status["nodes"])

        eventually(check, (AssertionError, OSError))
        self.until_ready()


class Payments(Grid):
    """Three nodes. The user `ops` may do everything."""

    def __init__(self, directory):
        super().__init__(directory, 3)
        self.stopped = threading.Event()
        # Tests pay while the writer does, and a generator must not run in two threads.
        self.payments_lock = threading.Lock()
        self.writer = threading.Thread(target=self._write, daemon=True)

    def fill(self):
        self.token = self.add_user("ops", "all")
        (self.directory / "schema.toml").write_text(SCHEMA)
        self.run("map", "create", "payments", "--schema", self.directory / "schema.toml")
        self.run("model", "deploy", "payments", "models/payments/2", "--alias", "champion")
        self.run("binding", "apply", "cluster/payments.binding.toml")
        self.run("demo", "--write-payments", self.directory / "payments.csv", "--rows", 200_000)
        self.payments = ([parse(row) for row in batch] for batch in batches(self.directory / "payments.csv"))
        self.pay(LOADED)
        self.run("binding", "drift", "fraud", "--set-reference", "--where", "true")
        self.pay(1000)
        self.shadow("fraud > 0.7")
        (self.files / "events.jsonl").write_text('{"id": 1, "n": 1, "note": "first"}\n{"id": 2, "n": 2}\n' + HTML + "\n")
        self.apply(EVENTS % self.files)
        self.until_size("events", 2)
        self.run("job", "update", "events", "SET n = n + 0", "--all")
        self.writer.start()

    def shadow(self, high_risk):
        """Replaces the candidate by one that declines under this condition."""
        if self.binding().get("candidate"):
            self.run("binding", "rollback", "fraud")
        self.http("bindings/fraud/shadow", {"file": BINDING.replace("fraud > 0.9", high_risk)})

    def binding(self):
        return self.http("resources/binding/fraud")["status"]

    def declined(self):
        """The id and the card of a declined payment that has its reasons, and as many earlier payments as any."""
        statement = "SELECT id, card FROM payments WHERE rule = 'high_risk@1' AND why IS NOT NULL ORDER BY count_7d DESC, id LIMIT 1"
        return eventually(lambda: self.sql(statement)[0], (IndexError,))

    def pay(self, count):
        with self.payments_lock:
            rows = [row for _ in range(count // BATCH) for row in next(self.payments)]
        self.http("maps/payments/rows", rows)

    def _write(self):
        while not self.stopped.wait(0.2):
            try:
                self.pay(BATCH)
            except OSError as error:
                # A test may have killed a node.
                assert getattr(error, "code", 503) >= 429, error

    def close(self):
        self.stopped.set()
        if self.writer.is_alive():
            self.writer.join()
        super().close()


def batches(path):
    with open(path) as file:
        yield from zip(*[csv.DictReader(file)] * BATCH)


def parse(row):
    """A line of the CSV file as JSON, without its label."""

    def value(text):
        try:
            return json.loads(text or "null")
        except ValueError:
            return text

    return {name: value(text) for name, text in row.items() if name != "is_fraud"}
