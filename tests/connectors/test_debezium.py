"""What a real Debezium has written (see `debezium/record`), sent through real servers, against PostgreSQL's final tables."""

import base64
import json
import lzma
from datetime import UTC, datetime
from pathlib import Path

import pytest
from clients import create_topic, produce
from harness import PASSWORD, Cluster, eventually, mirror, reading
from kafka_helpers import connection, errors, send, serving, table
from paho.mqtt import publish

RECORDING = json.loads(lzma.decompress((Path(__file__).parent / "debezium/recording.json.xz").read_bytes()))
TABLES = RECORDING["tables"]
ENVELOPE = 'envelope = "debezium"\n'
CUSTOMER = "id i64, name str, tier i32, country str"


@pytest.fixture(scope="module")
def grid(tmp_path_factory, kafka):
    answers = {f"/schemas/ids/{id}": (200, {"schema": schema}) for id, schema in enumerate(RECORDING["schemas"], 1)}
    cluster = Cluster(tmp_path_factory.mktemp("debezium"), 1)
    try:
        with serving(answers) as url:
            cluster.apply(connection(kafka) + f'schema_registry = {{ url = "{url}" }}\n')
            yield cluster
    finally:
        cluster.close()


def records(recorded):
    def raw(text):
        return None if text is None else text.encode("latin-1")

    return [{**record, "key": raw(record["key"]), "value": raw(record["value"])} for record in RECORDING["topics"][recorded]]


def replay(grid, kafka, prefix, recordings, map_of, more=ENVELOPE, keep=lambda record: True):
    """Reads each recorded topic into a map of its own, by the source `MAP-in`. Returns the names of the maps."""
    names = {f"{prefix}-{recorded.split('.', 1)[1].replace('.', '-')}": recorded for recorded in recordings}
    text = ""
    for name, recorded in names.items():
        create_topic(kafka, name)
        send(kafka, name, filter(keep, records(recorded)))
        encoding = "avro" if recorded.endswith("avro") else "json"
        text += map_of(name) + f'[source.{name}-in]\nconnection = "kafka"\ntopic = "{name}"\nmap = "{name}"\nencoding = "{encoding}"\n{more}\n'
    grid.apply(text)
    return list(names)


def until_rows(grid, name, expected):
    """Waits until the map has these rows, in their columns."""

    def check():
        rows = sorted(grid.rows(name), key=lambda row: row["id"])
        assert [{column: row[column] for column in expected[0]} for row in rows] == expected, (name, errors(grid, f"{name}-in"))

    eventually(check)


def check_quiet(grid, name):
    status = grid.status(f"{name}-in")
    assert (grid.size(f"{name}-in-dead"), status["unmatched"], status.get("warning_kinds", [])) == (0, 0, []), name


def customers(name):
    return table(name, CUSTOMER)


def payments(name, more=""):
    rolling = f'[map.{name}.rolling]\nentity = "card"\ntime = "at"\nfeatures = [{{ name = "n", agg = "count", over = "1d" }}]\n'
    return table(name, "id i64, card str, at timestamp, status str", affinity="card") + more + rolling


@pytest.mark.parametrize("formats", [["schemaless"], pytest.param(["json", "avro"], marks=pytest.mark.long)], ids="-".join)
def test_the_map_equals_the_table_in_every_shape(grid, kafka, formats):
    recordings = [name for name in RECORDING["topics"] if name.startswith("customers.") and name.split(".")[2] in formats]
    for name in replay(grid, kafka, "shape", recordings, customers):
        until_rows(grid, name, TABLES["customers"])
        check_quiet(grid, name)


def test_a_tombstone_deletes_if_compaction_has_dropped_its_delete(grid, kafka):
    [name] = replay(grid, kafka, "compacted", ["customers.plain.json"], customers, keep=lambda record: b'"op":"d"' not in (record["value"] or b""))
    until_rows(grid, name, TABLES["customers"])
    check_quiet(grid, name)


def test_a_filter_follows_updates_and_is_not_misled_by_the_dummies_of_a_delete(grid, kafka):
    recordings = ["customers.plain.avro", "customers.flat.json"]
    for name in replay(grid, kafka, "filter", recordings, customers, ENVELOPE + 'where = "tier > 1"'):
        until_rows(grid, name, [row for row in TABLES["customers"] if row["tier"] > 1])


def test_only_inserts_are_events_and_no_change_removes_one(grid, kafka):
    [name] = replay(grid, kafka, "events", ["payments.plain.avro"], payments)
    # Payment 2 got a new primary key, 3 another card, and 5 was deleted.
    counts = [(1, "a", 0), (2, "a", 1), (3, "b", 0), (4, "a", 2), (5, "c", 0)]
    until_rows(grid, name, [{"id": id, "card": card, "n": n} for id, card, n in counts])
    eventually(lambda: [grid.status(f"{name}-in")[count] for count in ("ignored", "unmatched", "differing")] == [2, 2, 1])
    assert grid.size(f"{name}-in-dead") == 0


def test_files_and_mqtt_carry_changes_too(grid, mqtt):
    values = [record["value"] or b"null" for record in records("customers.plain.json")]
    (grid.files / "changes.log").write_bytes(b"\n".join(values) + b"\n")
    text = f'[connection.disk]\ntype = "files"\ndirectory = "{grid.files}"\nshared = true\n'
    text += f'[connection.broker]\ntype = "mqtt"\nhost = "127.0.0.1"\nport = {mqtt.port}\nuser = "grid"\npassword = {{ secret = "password" }}\n'
    for name, location in ("disk", 'path = "changes.log"'), ("broker", 'topic = "changes"'):
        text += customers(name) + f'[source.{name}-in]\nconnection = "{name}"\nmap = "{name}"\n{location}\n{ENVELOPE}'
    grid.apply(text)
    publish.multiple([("changes", value, 1) for value in values], "127.0.0.1", mqtt.port, auth={"username": "grid", "password": PASSWORD})
    for name in "disk", "broker":
        until_rows(grid, name, TABLES["customers"])
        check_quiet(grid, name)


def base64_of(bytea):
    return base64.b64encode(bytes.fromhex(bytea[2:])).decode()


def test_values_that_an_update_leaves_out_are_kept(grid, kafka):
    columns = "id i64, version i32, body str, scan bytes, pages i32, tag str, counts vector<f32,600>, sum i64, reader str, "
    columns += "tags list<str>, sums list<i64>, readers list<str>"
    paths = 'columns = { pages = "facts.pages", tag = "tags[1]", sum = "sums[2]", reader = "readers[1]" }'
    [row] = TABLES["documents"]
    expected = {name: row[name] for name in ("id", "version", "body", "counts", "tags", "sums", "readers")}
    expected |= dict(scan=base64_of(row["scan"]), pages=row["facts"]["pages"], tag=row["tags"][0], sum=row["sums"][1], reader=row["readers"][0])
    for name in replay(grid, kafka, "toast", ["documents.plain.avro", "documents.flat.schemaless"], lambda name: table(name, columns), ENVELOPE + paths):
        until_rows(grid, name, [expected])


def utc(text):
    """A time from PostgreSQL, as a map exports it."""
    time = datetime.fromisoformat({"infinity": "9999-12-31T23:59:59.999", "-infinity": "0001-01-01"}.get(text, text))
    assert time.tzinfo in (None, UTC)
    return time.replace(tzinfo=None).isoformat(timespec="milliseconds").removesuffix(".000") + "Z"


def test_logical_types_need_no_setting(grid, kafka):
    columns = "id str, price f64?, ratio f64?, whole i64?, day timestamp, millis timestamp, micros timestamp, zoned timestamp, clock str?, "
    columns += "facts i32?, blob bytes?, flag bool?, single f32?, weights vector<f32,2>?, prices vector<f32,2>?"
    convert = {**dict.fromkeys(["day", "millis", "micros", "zoned"], utc), "blob": base64_of, "facts": lambda facts: facts["a"] and facts["a"]["b"][1]}
    expected = [{name: convert[name](value) if value and name in convert else value for name, value in row.items()} for row in TABLES["types"]]
    more = ENVELOPE + 'columns = { facts = "facts.a.b[2]" }'
    for name in replay(grid, kafka, "types", ["types.plain.json", "types.plain.avro"], lambda name: table(name, columns), more):
        until_rows(grid, name, expected)


@pytest.mark.parametrize(
    ("prefix", "recorded", "map_of", "more", "count", "remedy"),
    [
        ("base64", "types.plain.schemaless", lambda name: table(name, "id str, price f64?"), ENVELOPE, 2, "decimal.handling.mode"),
        ("dummy", "customers.plain.avro", lambda name: table(name, CUSTOMER, affinity="name"), ENVELOPE, 3, "REPLICA IDENTITY FULL"),
        ("truncate", "emptied.plain.json", lambda name: table(name, "id i64, tier i32"), ENVELOPE, 1, "truncated"),
        ("no-op", "payments.flat-rewrite-tombstone.json", lambda name: payments(name, 'ttl = "1h"\n'), ENVELOPE, 7, "add.fields=op"),
        ("unset", "documents.plain.schemaless", lambda name: table(name, "id i64, version i32"), "", 2, ENVELOPE.strip()),
        ("unset", "customers.flat-rewrite.schemaless", customers, "", 3, ENVELOPE.strip()),
    ],
    ids=["base64", "dummy", "truncate", "no-op", "no-envelope", "no-envelope-flat"],
)
def test_what_would_leave_the_map_wrong_is_a_dead_letter_with_its_remedy(grid, kafka, prefix, recorded, map_of, more, count, remedy):
    [name] = replay(grid, kafka, prefix, [recorded], map_of, more)
    grid.until_size(f"{name}-in-dead", count)
    assert all(remedy in error for error in errors(grid, f"{name}-in"))


@pytest.mark.long
def test_both_halves_of_each_move_survive_kills(tmp_path, kafka):
    count, changes = 1_500, []
    for row in ({**reading(number), "note": "n"} for number in range(count)):
        changes.append({"op": "c", "before": None, "after": row})
        if row["id"] % 3:
            changes.append({"op": "u", "before": row, "after": {**row, "sensor": f"moved{row['id'] % 7}"}})
    create_topic(kafka, "moves")
    produce(kafka, "moves", changes)
    grid = Cluster(tmp_path, 1)
    try:
        (grid.files / "moves.log").write_text("".join(json.dumps(change) + "\n" for change in changes))
        text = connection(kafka) + f'[connection.disk]\ntype = "files"\ndirectory = "{grid.files}"\nshared = true\n'
        for name, location in ("kafka", 'topic = "moves"'), ("disk", 'path = "moves.log"'):
            text += mirror(name) + f'[source.{name}-in]\nconnection = "{name}"\nmap = "{name}"\n{location}\nmax_rate = 200\n{ENVELOPE}'
        grid.apply(text)
        for rows in range(100, count - 300, 200):
            eventually(lambda: grid.size("kafka") >= rows)
            grid.restart()
        final = {change["after"]["id"]: change["after"]["sensor"] for change in changes}
        for name in "kafka", "disk":
            until_rows(grid, name, [{"id": id, "sensor": sensor} for id, sensor in final.items()])
            check_quiet(grid, name)
    finally:
        grid.close()


@pytest.mark.long
def test_an_update_without_before_warns_only_if_it_finds_no_row(grid, kafka):
    def change(op, card, status):
        send(kafka, "blind", [{"key": '{"id":1}', "value": json.dumps({"op": op, "after": {"id": 1, "card": card, "status": status}})}])

    create_topic(kafka, "blind")
    source = f'[source.blind-in]\nconnection = "kafka"\ntopic = "blind"\nmap = "blind"\n{ENVELOPE}'
    grid.apply(table("blind", "id i64, card str, status str", affinity="card") + source)
    change("c", "a", "new")
    change("u", "a", "paid")
    eventually(lambda: grid.status("blind-in")["records"] == 2)
    check_quiet(grid, "blind")
    change("u", "b", "paid")
    eventually(lambda: grid.status("blind-in").get("warning_kinds") == ["stale_rows"])
