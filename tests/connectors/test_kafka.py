"""Kafka sources and sinks against the real broker. Only the schema registry and the token endpoint are stand-ins."""

import base64
import io
import json
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import fastavro
import pytest
from clients import consume, create_topic, produce, producer
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient
from harness import PASSWORD, PATIENCE_S, check_readings, eventually, free_port, reading, readings


def connection(kafka):
    return f'[connection.kafka]\ntype = "kafka"\nbrokers = ["{kafka.address}"]\n'


def secured(kafka, sasl):
    return f'[connection.kafka]\ntype = "kafka"\nbrokers = ["127.0.0.1:{kafka.port + 1}"]\ntls = true\nca = {{ secret = "ca" }}\nsasl = {{ {sasl} }}\n'


def source(topic, more="", name="in"):
    return f'[source.{name}]\nconnection = "kafka"\ntopic = "{topic}"\nmap = "readings"\n{more}\n'


@pytest.fixture
def http():
    """A web server that answers each path with a status and a JSON document."""
    answers = {}

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.rfile.read(int(self.headers.get("content-length", 0)))
            status, document = answers.get(self.path.split("?")[0], (404, {"error_code": 40403}))
            body = json.dumps(document).encode()
            self.send_response(status)
            self.send_header("content-length", len(body))
            self.end_headers()
            self.wfile.write(body)

        do_POST = do_GET

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}", answers
        server.shutdown()


def test_aborted_records_are_hidden_and_poison_records_stop_nothing(grid, kafka):
    create_topic(kafka, "mixed")
    client = producer(kafka, **{"transactional.id": "mixed"})
    client.init_transactions(PATIENCE_S)
    for numbers, end in (range(100), client.commit_transaction), (range(500, 600), client.abort_transaction):
        client.begin_transaction()
        for number in numbers:
            client.produce("mixed", json.dumps(reading(number)))
        client.flush(PATIENCE_S)
        end(PATIENCE_S)
    poison = [b"{not json", {**reading(900), "value": "high"}, {**reading(901), "time": "2999-01-01T00:00:00Z"}]
    produce(kafka, "mixed", [*poison, *map(reading, range(100, 200))])
    text = readings() + connection(kafka) + source("mixed")
    assert "s1" in grid.apply(text, "--dry-run")
    grid.apply(text)
    grid.until_size("readings", 200)
    check_readings(grid.rows("readings"), 200)
    letters = sorted(grid.rows("in-dead"), key=lambda letter: int(letter["offset"]))
    assert len(letters) == 3 and base64.b64decode(letters[0]["record"]) == poison[0]
    assert "value" in letters[1]["error"]
    eventually(lambda: grid.status("in")["state"] == "running")


def test_missing_records_fail_a_source_until_they_are_skipped(grid, kafka):
    admin = AdminClient({"bootstrap.servers": kafka.address})
    create_topic(kafka, "lossy")
    grid.apply(readings() + connection(kafka) + source("lossy"))
    grid.run("connector", "pause", "in")
    produce(kafka, "lossy", map(reading, range(20)))
    for deleted in admin.delete_records([TopicPartition("lossy", 0, 15)]).values():
        deleted.result()
    grid.command("connector", "resume", "in")
    assert "--skip" in grid.until_state("in", "failed")["error"]
    grid.run("connector", "resume", "in", "--skip")
    grid.until_size("readings", 5)

    grid.run("connector", "pause", "in")
    admin.delete_topics(["lossy"])["lossy"].result()
    create_topic(kafka, "lossy")
    produce(kafka, "lossy", map(reading, range(100, 130)))
    grid.command("connector", "resume", "in")
    grid.until_state("in", "failed")
    assert grid.size("readings") == 5
    grid.run("connector", "resume", "in", "--skip")
    grid.until_size("readings", 35)


def test_apply_refuses_what_cannot_work_and_logs_in_over_tls(grid, kafka, http):
    (grid.secrets / "ca").write_text((kafka.directory / "ca.pem").read_text())
    create_topic(kafka, "secured")
    produce(kafka, "secured", map(reading, range(10)))
    scram = 'mechanism = "SCRAM-SHA-512", user = "grid", password = { secret = "%s" }'
    assert "password" in grid.refusal(secured(kafka, scram % "wrong"))
    assert "EMBERGRID_SECRET_ABSENT" in grid.refusal(secured(kafka, scram % "absent"))
    assert "brokers" in grid.refusal(f'[connection.kafka]\ntype = "kafka"\nbrokers = ["127.0.0.1:{free_port()}"]\n')
    assert "plugin.library.paths" in grid.refusal(connection(kafka) + 'options = { "plugin.library.paths" = "x" }')
    assert "absent" in grid.refusal(readings() + connection(kafka) + source("absent"))
    grid.apply(readings() + secured(kafka, scram % "password") + source("secured"))
    grid.until_size("readings", 10)

    url, answers = http
    parts = {"alg": "none"}, {"sub": "grid", "iat": int(time.time()), "exp": int(time.time()) + 3600}
    token = "".join(base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") + "." for part in parts)
    answers["/token"] = 200, {"access_token": token, "token_type": "bearer", "expires_in": 3600}
    grid.apply(secured(kafka, f'mechanism = "OAUTHBEARER", user = "grid", password = {{ secret = "password" }}, token_url = "{url}/token"'))
    produce(kafka, "secured", map(reading, range(10, 20)))
    grid.until_size("readings", 20)

    grid.run("get")
    grid.run("backup", grid.directory / "backup")
    for stored in [*(grid.directory / "backup").rglob("*"), *(grid.directory / "node1").rglob("*")]:
        assert not stored.is_file() or PASSWORD.encode() not in stored.read_bytes(), stored


def test_avro_waits_for_its_registry_and_gives_up_an_unknown_schema(grid, kafka, http):
    kinds = {"id": "long", "sensor": "string", "time": {"type": "long", "logicalType": "timestamp-millis"}, "value": ["null", "double"]}
    schema = {"type": "record", "name": "Reading", "fields": [{"name": name, "type": kind} for name, kind in kinds.items()]}

    def encoded(number, schema_id=7):
        body = io.BytesIO()
        fastavro.schemaless_writer(body, schema, reading(number))
        return b"\0" + schema_id.to_bytes(4, "big") + body.getvalue()

    url, answers = http
    answers["/subjects"], answers["/schemas/types"], answers["/schemas/ids/7"] = (200, []), (200, ["AVRO"]), (503, {})
    create_topic(kafka, "avro")
    grid.apply(readings() + connection(kafka) + f'schema_registry = {{ url = "{url}" }}\n' + source("avro", 'encoding = "avro"'))
    produce(kafka, "avro", [encoded(0), encoded(500, schema_id=8), *map(encoded, range(1, 100))])
    grid.until_state("in", "retrying")
    answers["/schemas/ids/7"] = 200, {"schema": json.dumps(schema)}
    grid.until_size("readings", 100)
    check_readings(grid.rows("readings"), 100)
    assert grid.size("in-dead") == 1


def test_a_source_sets_labels_and_a_sink_can_leave_them_out(grid, kafka):
    for topic in "events", "labels", "entered", "changed":
        create_topic(kafka, topic)
    sinks = '[sink.entered]\nconnection = "kafka"\nmap = "readings"\ntopic = "entered"\nupdates = "ignore"\n'
    sinks += '[sink.changed]\nconnection = "kafka"\nmap = "readings"\ntopic = "changed"\ndelivery = "at_least_once"\n'
    produce(kafka, "events", map(reading, range(10)))
    grid.apply(readings() + connection(kafka) + source("events") + source("labels", 'write = "update"', "labels") + sinks)
    grid.until_size("readings", 10)
    produce(kafka, "labels", [{"id": 99, "sensor": "s49", "note": "no row"}, {"id": 3, "sensor": "s3", "note": "broken"}])
    eventually(lambda: [row["id"] for row in grid.rows("readings") if row["note"] == "broken"] == [3])
    grid.until_size("labels-dead", 1)
    produce(kafka, "events", [reading(53)])
    eventually(lambda: len(consume(kafka, "changed")) >= 12)
    eventually(lambda: 53 in [json.loads(message.value())["id"] for message in consume(kafka, "entered")])
    assert len(consume(kafka, "entered")) == 11
