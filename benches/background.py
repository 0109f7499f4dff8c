"""The README's payments on a cluster, and the kinds of background work that `latency.py` runs beside them."""

import itertools
import json
import re
import shutil
from collections.abc import Callable
from dataclasses import dataclass

from nodes import ROOT, Cluster

NODES = 3
MODEL = ROOT / "models/payments/2"
#: A late score would end the wait, and so hide its latency.
DEADLINE_MS = 5_000
#: The shortest that is allowed. An erasure waits this long before it purges.
SETTINGS = ["EMBERGRID_STORAGE__PURGE_GRACE_S=1"]
OTHER_MAP = """
[map.other]
key = { name = "id", type = "i64" }
columns = [{ name = "text", type = "str" }]
"""
#: A payment without its card. Its time is that of the first simulated payments.
PAYMENT = {
    "issued": "2023-09-03T00:00:00Z",
    "home_country": "DE",
    "home_x": 0,
    "home_y": 0,
    "time": "2024-01-02T17:00:00Z",
    "hour": 17,
    "amount": 1.0,
    "merchant": 1,
    "merchant_category": 5912,
    "merchant_country": "DE",
    "country": "DE",
    "x": 0,
    "y": 0,
}


class Payments:
    """Three new nodes with two copies and the log on disk, which store the first `stored` payments of a CSV file, in two maps."""

    def __init__(self, binary, file, stored, stack):
        self.cluster = Cluster(binary, NODES, "async", stack, prefix=["env", *SETTINGS])
        self.directory, self.numbers = self.cluster.directory, itertools.count(10)
        self.lines = stack.enter_context(file.open())
        self.header = next(self.lines)
        #: The lines that were read from the file, but not yet written to the map.
        self.unwritten = []

        binding = (ROOT / "cluster/payments.binding.toml").read_text()
        (self.directory / "binding.toml").write_text(re.sub(r"(?m)^deadline_ms.*$", f"deadline_ms = {DEADLINE_MS}", binding))
        self.cluster.run("model", "deploy", "payments", MODEL, "--alias", "champion")
        self.cluster.run("apply", "-f", ROOT / "cluster/payments.schema.toml", "-f", self.directory / "binding.toml")
        self.cluster.run("map", "load", "payments", self.peek(stored))

        # No job may replace the score that an event was decided on, so `job score` gets a copy without decisions.
        schema, binding = ((ROOT / f"benches/payments/scored.{kind}.toml").read_text() for kind in ("schema", "binding"))
        binding = binding.replace("[binding.fraud", "[binding.undecided").replace('map = "payments"', 'map = "undecided"')
        (self.directory / "undecided.schema.toml").write_text(schema.replace("[map.payments", "[map.undecided"))
        (self.directory / "undecided.binding.toml").write_text(binding.replace("probabilities.fraud", "prediction.fraud"))
        self.cluster.run("apply", "-f", self.directory / "undecided.schema.toml", "-f", self.directory / "undecided.binding.toml")
        self.cluster.run("map", "load", "undecided", self.peek(stored))
        self.undecided_rows = stored
        self.advance(stored)

        self.other_rows = stored // 3 + 1
        (self.directory / "other.toml").write_text(OTHER_MAP)
        (self.directory / "other.csv").write_text("id,text\n" + "".join(f"{key},{'x' * 100}\n" for key in range(self.other_rows)))
        self.cluster.run("apply", "-f", self.directory / "other.toml")

    def peek(self, rows):
        """A file with the next payments. One that was written before would be no event, and would not be scored."""
        self.unwritten += itertools.islice(self.lines, max(0, rows - len(self.unwritten)))
        file = self.directory / "next.csv"
        file.write_text(self.header + "".join(self.unwritten[:rows]))
        return file

    def advance(self, rows):
        """Records that so many payments of the last `peek` were written."""
        del self.unwritten[:rows]

    def size(self):
        return json.loads(self.cluster.run("map", "size", "payments"))["size"]

    def size_with_copy(self):
        return self.size() + self.undecided_rows

    def group_by(self):
        self.cluster.run("sql", "SELECT merchant, count(*), sum(amount) FROM payments GROUP BY merchant")

    def export(self):
        self.cluster.run("map", "export", "payments", self.directory / "export.parquet")

    def back_up(self):
        self.cluster.run("backup", self.directory / "backup")
        shutil.rmtree(self.directory / "backup")

    def erase(self):
        """Erases a card that the live writes do not use. That ends with a purge, for which every node writes all its snapshots."""
        card = f"erased-{next(self.numbers)}"
        self.cluster.run("map", "put", "payments", 0, json.dumps(PAYMENT | {"card": card}))
        self.cluster.run("map", "erase", "payments", card, "--yes")

    def score(self):
        self.cluster.run("job", "score", "undecided", "--binding", "undecided")

    def load(self):
        self.cluster.run("map", "load", "other", self.directory / "other.csv")

    def deploy(self):
        """Deploys the model as a new version."""
        directory = shutil.copytree(MODEL, self.directory / "model", dirs_exist_ok=True)
        manifest = directory / "manifest.toml"
        manifest.write_text(re.sub(r"(?m)^version = .*", f"version = {next(self.numbers)}", manifest.read_text()))
        self.cluster.run("model", "deploy", "payments", directory, "--alias", "champion")


@dataclass(frozen=True)
class Background:
    """A kind of background work. Its speed is the `amount` of a run, in `unit`, by the seconds of the run."""

    name: str
    run: Callable[[Payments], None]
    amount: Callable[[Payments], int] = Payments.size
    unit: str = "rows"
    #: The seconds between two runs beside live writes.
    pause: float = 0


BACKGROUNDS = [
    Background("GROUP BY", Payments.group_by),
    Background("export to Parquet", Payments.export),
    Background("backup", Payments.back_up, amount=Payments.size_with_copy),
    Background("erasure with purge", Payments.erase, amount=Payments.size_with_copy),
    Background("job score", Payments.score, amount=lambda payments: payments.undecided_rows),
    Background("bulk load", Payments.load, amount=lambda payments: payments.other_rows),
    Background("deploy", Payments.deploy, amount=lambda _: 1, unit="deploys", pause=1),
]
