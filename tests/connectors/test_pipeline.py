"""The pipeline of cluster/payments.pipeline.toml, while its nodes and servers are killed."""

import csv
import json
import os
import struct
from collections import defaultdict

from clients import consume, create_topic, parquet_rows, produce, sql
from harness import ROOT, eventually

EVENTS = int(os.environ.get("EMBERGRID_TEST_EVENTS", 6_000))
COLUMNS = ["id", "card", "count_7d", "sum_24h", "merchants_24h", "fraud"]


def define_payments(cluster):
    cluster.run("map", "create", "payments", "--schema", "cluster/payments.schema.toml")
    cluster.run("model", "deploy", "payments", "models/payments/1", "--alias", "champion")
    cluster.run("binding", "apply", "cluster/payments.binding.toml")


def typed(name, cell):
    if name in ("card", "home_country", "merchant_country", "country"):
        return cell
    return json.loads(cell) if cell else None


def essence(row):
    """The compared columns, with the score as the f32 that it is."""
    return (*(row[name] for name in COLUMNS[:-1]), struct.unpack("f", struct.pack("f", row["fraud"]))[0])


def by_card(rows):
    cards = defaultdict(list)
    for row in rows:
        cards[row[1]].append(row)
    return cards


def test_every_target_ends_as_if_nothing_had_failed(grid, three, kafka, postgres):
    path = grid.directory / "payments.csv"
    grid.run("demo", "--write-payments", path, "--rows", EVENTS)
    events = [{name: typed(name, cell) for name, cell in row.items()} for row in csv.DictReader(path.open())]
    define_payments(grid)
    grid.run("map", "load", "payments", path)
    expected = sorted(map(essence, grid.rows("payments")))
    alerts = [row for row in expected if row[-1] > 0.9]
    assert len(expected) == EVENTS and alerts

    create_topic(kafka, "payments", 6)
    create_topic(kafka, "alerts", 3)
    define_payments(three)
    text = (ROOT / "cluster/payments.pipeline.toml").read_text().replace("format = 1", "")
    text = text.replace("127.0.0.1:9092", kafka.address).replace("port = 5432", f"port = {postgres.port}")
    three.apply(text.replace("/var/lib/lake", str(three.files)))

    def kill_and_start(process):
        process.kill()
        process.start()

    def pause_a_sinks_node():
        name = three.until_state("alerts", "running")["nodes"][0]
        paused = next(node for node in three.nodes if node.name == name)
        other = next(node for node in three.nodes if node is not paused)
        paused.pause()
        try:
            eventually(lambda: (status := three.status("alerts", other))["state"] == "running" and name not in status.get("nodes", [name]))
        finally:
            paused.resume()

    faults = [
        lambda: kill_and_start(three.nodes[1]),
        lambda: kill_and_start(postgres),
        three.restart,
        pause_a_sinks_node,
        lambda: kill_and_start(kafka),
        three.join,
    ]
    share = -(-EVENTS // len(faults))
    for step, fault in enumerate(faults):
        produce(kafka, "payments", events[step * share :][:share], key="card")
        eventually(lambda: three.size("payments") > step * share)
        fault()

    three.until_size("payments", EVENTS)
    assert sorted(map(essence, three.rows("payments"))) == expected
    eventually(lambda: sql(postgres, "select count(*) from payments")[0]["count"] == EVENTS)
    assert sorted(map(essence, sql(postgres, "select * from payments"))) == expected
    eventually(lambda: len({row for row in parquet_rows(three.files / "payments", "id")}) == EVENTS)
    assert by_card(parquet_rows(three.files / "payments", ", ".join(COLUMNS))) == by_card(expected)

    def sent():
        return [essence(json.loads(message.value())) for message in consume(kafka, "alerts")]

    eventually(lambda: len(set(sent())) == len(alerts))
    assert by_card(sent()) == by_card(alerts)
    assert [three.size(f"{name}-dead") for name in ("payments-in", "alerts", "table", "files")] == [0] * 4
