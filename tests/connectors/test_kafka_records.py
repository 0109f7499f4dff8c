"""The keys, headers and Avro schemas of Kafka records. fastavro writes the Avro, and the schema registry is a stand-in."""

import io
import json
import struct
from datetime import date, datetime, time
from decimal import Decimal

import fastavro
import pytest
from clients import create_topic
from harness import SENSORS, Cluster, eventually, reading, readings
from kafka_helpers import connection, errors, send, serving, table

ANSWERS = {}


@pytest.fixture(scope="module")
def grid(tmp_path_factory, kafka):
    cluster = Cluster(tmp_path_factory.mktemp("records"), 1)
    try:
        with serving(ANSWERS) as url:
            cluster.apply(connection(kafka) + f'schema_registry = {{ url = "{url}" }}\n')
            yield cluster
    finally:
        cluster.close()


def register(subject, version, schema, references=()):
    """Returns a serializer. Each of the `references` is the first version of the subject of its name."""
    id, named = len(ANSWERS) + 1, {}
    entry = {"version": version, "schema": json.dumps(schema), "references": [{"subject": to["name"], "version": 1} for to in references]}
    ANSWERS.update(dict.fromkeys([f"/schemas/ids/{id}", *(f"/subjects/{subject}/versions/{name}" for name in (version, "latest"))], (200, entry)))
    *_, parsed = (fastavro.parse_schema(part, named) for part in (*references, schema))

    def serialize(value):
        fastavro.schemaless_writer(data := io.BytesIO(), parsed, value)
        return struct.pack(">bi", 0, id) + data.getvalue()

    return serialize


def record(name, *more, **fields):
    return {"type": "record", "name": name, "fields": [*({"name": field, "type": kind} for field, kind in fields.items()), *more]}


def read(grid, kafka, name, map, more, records):
    create_topic(kafka, name)
    send(kafka, name, records)
    grid.apply(map + f'[source.{name}-in]\nconnection = "kafka"\ntopic = "{name}"\nmap = "{name}"\n{more}\n')


def test_each_serializer_gives_the_same_key_to_a_row_and_to_a_tombstone(grid, kafka):
    number, fields = register("keyed-key", 1, "long"), register("keyed-key", 2, record("Key", id="long"))
    wrapped = {"type": "struct", "fields": [{"field": "id", "type": "int64"}]}
    serializers = [
        lambda id: {"key": str(id)},
        lambda id: {"key": json.dumps(str(id))},
        lambda id: {"key": json.dumps({"id": id})},
        lambda id: {"key": json.dumps({"schema": {"type": "int64"}, "payload": id})},
        lambda id: {"key": json.dumps({"schema": wrapped, "payload": {"id": id}})},
        lambda id: {"key": struct.pack(">q", id)},
        lambda id: {"key": struct.pack(">i", id)},
        lambda id: {"key": number(id)},
        lambda id: {"key": fields({"id": id})},
        lambda id: {"key": number(id)[5:], "headers": {"__key_schema_id": number(id)[:5]}},
    ]
    assert len(number(10_000)) == 8, "as long as a long"
    records = []
    for at, key in enumerate(serializers):
        records += [{"key": str(at), "value": json.dumps({"id": at})}, key(at), {**key(10_000 + at), "value": json.dumps({"id": 10_000 + at})}]
    read(grid, kafka, "keyed", table("keyed", "id str, copy i64"), 'tombstones = "remove"\ncolumns = { copy = "@key" }', records)
    expected = {str(id): id for id in range(10_000, 10_000 + len(serializers))}
    eventually(lambda: {row["id"]: row["copy"] for row in grid.rows("keyed")} == expected)


def test_an_ambiguous_key_needs_key_encoding_and_the_last_header_counts(grid, kafka):
    headers = [("trace.id", "first"), ("empty", None), ("trace.id", "last")]
    records = [{"key": struct.pack(">q", id), "value": "{}", "headers": headers} for id in (-5, 2**24 + 2)]
    columns = 'columns = { id = "@key", trace = "@headers.trace.id" }\n'
    read(grid, kafka, "unsure", table("unsure", "id str, trace str"), columns, records)
    read(grid, kafka, "longs", table("longs", "id str, trace str"), columns + 'key_encoding = "long"', records)
    grid.until_size("unsure-in-dead", 2)
    assert all("key_encoding" in error for error in errors(grid, "unsure-in"))
    grid.until_size("longs", 2)
    assert {row["id"]: row["trace"] for row in grid.rows("longs")} == {"-5": "last", "16777218": "last"}


def test_avro_has_logical_types_paths_references_and_the_defaults_of_later_schemas(grid, kafka):
    money = record("Money", value={"type": "fixed", "name": "Cents", "size": 20, "logicalType": "decimal", "precision": 40, "scale": 2})
    register("Money", 1, money)
    fields = {
        "id": "long",
        "items": {"type": "array", "items": "Money"},
        "days": {"type": "map", "values": {"type": "int", "logicalType": "date"}},
        "clock": {"type": "long", "logicalType": "time-micros"},
        "at": {"type": "long", "logicalType": "local-timestamp-micros"},
    }
    added = [[], [{"name": "tier", "type": "int", "default": 1}], [{"name": "tier", "type": "int", "default": 2}]]
    old, _, new = (register("evolved-value", version, record("Order", *more, **fields), [money]) for version, more in enumerate(added, 1))
    order = {"items": [{"value": Decimal(1)}, {"value": Decimal("-12.50")}], "days": {"due": date(1969, 1, 2)}, "clock": time(8, 5), "at": datetime(2024, 1, 1)}
    map = table("evolved", "id i64, price f64, due timestamp, clock str, at timestamp, tier i32")
    more = 'encoding = "avro"\ncolumns = { price = "items[2].value", due = "days.due" }'
    read(grid, kafka, "evolved", map, more, [{"value": old({"id": 1, **order})}, {"value": new({"id": 2, "tier": 9, **order})}])
    grid.until_size("evolved", 2)
    common = {"price": -12.5, "due": "1969-01-02T00:00:00Z", "clock": "08:05:00", "at": "2024-01-01T00:00:00Z"}
    rows = grid.rows("evolved")
    assert {row["id"]: row["tier"] for row in rows} == {1: 1, 2: 9}
    assert [{name: row[name] for name in common} for row in rows] == [common] * 2


def test_avro_arrays_are_lists(grid, kafka):
    ids, tags = {"type": "array", "items": ["null", "long"]}, {"type": "array", "items": "string"}
    serialize = register("listed-value", 1, record("Seen", id="long", ids=ids, tags=tags))
    valid = {"id": 1, "ids": [2**53 + 1, -1], "tags": ["7", ""]}
    records = [{"value": serialize(each)} for each in (valid, {"id": 2, "ids": [1, None], "tags": []})]
    read(grid, kafka, "listed", table("listed", "id i64, ids list<i64>, tags list<str>"), 'encoding = "avro"', records)
    grid.until_size("listed-in-dead", 1)
    assert "`ids`: element 2 of the list is null" in errors(grid, "listed-in")[0]
    eventually(lambda: [{name: row[name] for name in valid} for row in grid.rows("listed")] == [valid])


def test_an_update_from_a_sink_is_no_event(grid, kafka):
    changes = enumerate(["snapshot", "update", "insert"])
    records = [{"value": json.dumps(reading(at * SENSORS)), "headers": {"op": op, "position": str(at)}} for at, op in changes]
    read(grid, kafka, "relayed", readings("relayed"), "", records)
    eventually(lambda: {row["id"]: row["n"] for row in grid.rows("relayed")} == {0: 0, 2 * SENSORS: 1})
