"""Updates at the origin, rows with several writers, and the rows that a resync removes (protocol rules 97 and 98)."""

import json

import pytest
from clients import sql
from harness import SENSORS, Cluster, eventually, reading, readings
from test_files import directory
from test_postgres import connection, create, insert

LABEL = '{ name = "faulty", type = "bool", nullable = true, label = true },'
REMARK = '{ name = "remark", type = "str", nullable = true },'


@pytest.fixture(scope="module")
def shared(tmp_path_factory, postgres):
    cluster = Cluster(tmp_path_factory.mktemp("changes"), 1)
    cluster.apply(connection(postgres.port) + directory(cluster))
    yield cluster
    cluster.close()


@pytest.fixture
def follow(shared):
    """Applies a map, and a source that reads the table of its name. Deletes the source afterwards, to free its slot."""
    names = []

    def start(name, text, settings=""):
        shared.apply(text + table_source(name) + settings)
        names.append(name)
        shared.until_state(name, "running")

    yield start
    for name in names:
        shared.run("delete", "source", name, "--yes")


def table_source(name):
    return f'[source.{name}]\nconnection = "db"\ntable = "{name}"\nmap = "{name}"\n'


def log_source(name, target):
    return f'[source.{name}]\nconnection = "files"\npath = "{name}.log"\nmap = "{target}"\n'


def append(cluster, name, record):
    with (cluster.files / f"{name}.log").open("a") as log:
        log.write(json.dumps(record) + "\n")


def with_columns(name, columns):
    return readings(name).replace("columns = [", "columns = [" + columns)


def until_rows(cluster, name, columns, expected):
    def check():
        assert {row["id"]: tuple(row[column] for column in columns.split()) for row in cluster.rows(name)} == expected

    eventually(check)


def test_an_update_of_a_row_that_is_gone_is_skipped_where_rows_expire(shared, postgres, follow):
    create(postgres, "expired")
    insert(postgres, "expired", 0, 1)
    follow("expired", readings("expired").replace("key =", 'ttl = "1h"\nkey ='))
    shared.until_size("expired", 1)
    shared.run("map", "remove", "expired", 0, "--affinity", "s0")
    sql(postgres, "update expired set note = 'settled'")
    insert(postgres, "expired", 50, 51)
    until_rows(shared, "expired", "n", {50: (1,)})
    eventually(lambda: shared.status("expired")["unmatched"] == 1)


def test_no_window_counts_a_moved_row_again_and_an_update_takes_a_label_back(shared, postgres, follow):
    create(postgres, "relabelled")
    sql(postgres, "alter table relabelled add faulty bool default false")
    windows = """
[map.relabelled.context]
deadline_ms = 60000
[[map.relabelled.context.windows]]
entity = "note"
features = [{ name = "noted", agg = "count", over = "30d" }]
[[map.relabelled.context.windows]]
entity = "note"
on = "faulty"
features = [{ name = "faults", agg = "count", over = "30d" }]
"""
    follow("relabelled", with_columns("relabelled", LABEL) + windows, "live = true\n")

    def add(number):
        sql(postgres, f"insert into relabelled values ({number}, 's', now() + interval '{number} s', 1, 'x')")

    add(1)
    # Only a row in the map shows that the snapshot cannot see the next statements.
    shared.until_size("relabelled", 1)
    add(2)
    sql(postgres, "update relabelled set faulty = true")
    sql(postgres, "update relabelled set faulty = false where id = 1")
    sql(postgres, "update relabelled set id = 3 where id = 2")
    rows = {1: (False, 0, 0, 0), 3: (True, 1, 1, 0)}
    until_rows(shared, "relabelled", "faulty n noted faults", rows)
    add(30)
    until_rows(shared, "relabelled", "faulty n noted faults", {**rows, 30: (False, 2, 2, 1)})
    # The windows know the label of row 3 by its former key.
    eventually(lambda: "recreated_rows" in warnings(shared, "relabelled"))


@pytest.mark.parametrize(("name", "limit", "remark"), [("listed", 'set = ["note", "faulty"]', None), ("unlisted", "", "first")])
def test_a_put_keeps_labels_and_the_columns_of_another_source(shared, name, limit, remark):
    updates = log_source(f"{name}-notes", name) + f'write = "update"\n{limit}\n'
    append(shared, name, {**reading(0), "remark": "first"})
    shared.apply(with_columns(name, LABEL + REMARK) + log_source(name, name) + updates)
    shared.until_size(name, 1)
    append(shared, f"{name}-notes", {"id": 0, "sensor": "s0", "note": "checked", "faulty": True})
    until_rows(shared, name, "note", {0: ("checked",)})
    append(shared, name, {**reading(0), "value": 1})
    until_rows(shared, name, "value note faulty remark", {0: (1, "checked", True, remark)})
    append(shared, name, {**reading(0), "value": 2, "remark": None})
    until_rows(shared, name, "value note faulty remark", {0: (2, "checked", True, None)})
    assert ("field_missing" in shared.status(name).get("warning_kinds", [])) == (not limit)


def test_a_resync_removes_only_its_own_rows_whatever_has_changed_them(shared, postgres, follow):
    create(postgres, "marked")
    insert(postgres, "marked", 0, 7)
    follow("marked", readings("marked") + log_source("beside", "marked"))
    shared.until_size("marked", 7)
    shared.run("map", "put", "marked", 0, json.dumps({"sensor": "s0", "time": reading(0)["time"], "value": 0}))
    append(shared, "beside", {**reading(1), "note": "taken over"})
    append(shared, "update", {"id": 2, "sensor": "s2", "note": "updated"})
    shared.run("map", "update", "marked", shared.files.joinpath("update.log").rename(shared.files / "update.jsonl"))
    # The backfill repacks every row.
    shared.apply(readings("marked").replace("features = [", 'features = [{ name = "m", agg = "count", over = "1d" }, '))
    notes = {1: "taken over", 2: "updated"}
    until_rows(shared, "marked", "m note", {number: (0, notes.get(number)) for number in range(7)})
    shared.run("connector", "pause", "marked")
    shared.restart()

    # Row 4 cannot be decoded, and the partition refuses row 5.
    sql(postgres, "delete from marked where id < 4; update marked set value = null where id = 4")
    sql(postgres, "update marked set time = now() + interval '1 day' where id = 5")
    shared.run("connector", "reset", "marked", "--to", "earliest")
    insert(postgres, "marked", 7, 8)
    shared.until_size("marked-dead", 2)
    until_rows(shared, "marked", "value", {number: (number / 4,) for number in (0, 1, 4, 5, 6, 7)})


@pytest.mark.long
def test_a_resync_finds_its_rows_after_a_restore(grid, three, postgres):
    create(postgres, "restored_marks")
    insert(postgres, "restored_marks", 0, 10_000)
    grid.apply(readings("restored_marks") + connection(postgres.port) + table_source("restored_marks"))
    grid.until_size("restored_marks", 10_000)
    grid.run("backup", grid.directory / "backup")
    grid.run("delete", "source", "restored_marks", "--yes")
    sql(postgres, "delete from restored_marks where id >= 10")
    three.run("restore", grid.directory / "backup")
    three.run("connector", "reset", "restored_marks", "--to", "earliest")
    until_rows(three, "restored_marks", "n", {number: (0,) for number in range(10)})
    three.run("delete", "source", "restored_marks", "--yes")


@pytest.mark.long
def test_a_row_that_enters_the_filter_twice_counts_once(shared, postgres, follow):
    create(postgres, "flapping")
    follow("flapping", readings("flapping"), 'where = "value >= 0"\n')
    insert(postgres, "flapping", 0, 1)
    shared.until_size("flapping", 1)
    sql(postgres, "update flapping set value = -1")
    sql(postgres, "update flapping set value = 1, time = time + interval '1 ms'")
    insert(postgres, "flapping", 50, 51)
    until_rows(shared, "flapping", "n", {0: (0,), 50: (1,)})
    assert "recreated_rows" not in shared.status("flapping").get("warning_kinds", [])


@pytest.mark.long
def test_debezium_repeats_no_event_and_a_mended_row_counts(shared):
    def change(op, after, before=None, transaction=1):
        append(shared, "repeated", {"op": op, "before": before, "after": after, "source": {"txId": transaction}})

    change("r", reading(0))
    change("d", None, reading(0), transaction=2)
    change("c", {**reading(0), "note": "moved"}, transaction=2)
    text = readings("repeated").replace("key =", 'ttl = "10s"\nkey =') + log_source("repeated", "repeated")
    shared.apply(text + 'envelope = "debezium"\n')
    until_rows(shared, "repeated", "n note", {0: (0, "moved")})
    shared.until_size("repeated", 0)
    change("r", reading(0))
    change("u", reading(5000), {**reading(5000), "value": None})
    until_rows(shared, "repeated", "n", {5000: (1,)})
    eventually(lambda: "skipped_rows" in shared.status("repeated").get("warning_kinds", []))


DECIDED = """
[binding.decided]
map = "decided"
model = "withdrawals@1"
features = { cents = "490000", share_of_balance = "0.01 + least(coalesce(n, 0), 1) * 0.97 * value" }
outputs = { risk = "probabilities.takeover" }
on_deadline = "store_unscored"
[binding.decided.decision]
column = "decision"
rules = [{ name = "high", when = "risk > 0.5", then = "decline" }]
otherwise = "approve"
fallback = "review"
"""


@pytest.mark.long
def test_a_declined_row_that_returns_is_never_approved(shared, postgres, follow):
    create(postgres, "decided")
    sql(postgres, "insert into decided select g, 's', now() - interval '1 h' + g * interval '1 s', 1, 'ok' from generate_series(0, 7) g")
    shared.run("model", "deploy", "withdrawals", "models/withdrawals/1")
    scores = 'scores = [{ name = "risk", type = "f32" }, { name = "decision", type = "str" }]\nkey ='
    follow("decided", with_columns("decided", LABEL).replace("key =", scores) + DECIDED, "where = \"note = 'ok'\"\n")
    shared.until_size("decided", 8)
    append(shared, "label", {"id": 1, "sensor": "s", "faulty": True})
    shared.run("map", "update", "decided", shared.files.joinpath("label.log").rename(shared.files / "label.jsonl"))
    sql(postgres, "create table copied as select * from decided where id in (5, 6)")
    sql(postgres, "update decided set note = 'hold' where id in (1, 2, 5)")
    shared.until_size("decided", 5)
    shared.restart()
    for transaction in [
        "update decided set id = 20 where id = 2",
        "update decided set id = 30 where id = 3",
        "update decided set note = 'hold' where id = 4; update decided set id = 40, note = 'ok' where id = 4",
        "update decided set note = 'hold' where id = 6; delete from decided where id in (5, 6)",
        "insert into decided select * from copied",
        "update decided set sensor = 't' where id = 7",
        "update decided set note = 'ok'",
        "update decided set value = 0.99 where id = 5",
        "insert into decided values (8, 's', now(), 1, 'ok')",
    ]:
        sql(postgres, transaction)
    rows = {id: (n, "decline", id == 1 or None) for id, n in {1: 1, 20: 2, 30: 3, 40: 4, 8: 8}.items()}
    rows |= {0: (0, "approve", None)} | {id: (None, "review", None) for id in (5, 6, 7)}
    until_rows(shared, "decided", "n decision faulty", rows)
    assert {row["id"] for row in shared.rows("decided") if row["risk"] is None} == {5, 6, 7}
    eventually(lambda: "recreated_rows" in shared.status("decided").get("warning_kinds", []))
    shared.run("job", "backfill", "decided", "--recompute", "--yes")
    eventually(lambda: all(row["risk"] is not None for row in shared.rows("decided")))


def change(cluster, name, before, after, op="u"):
    append(cluster, name, {"op": op, "before": before, "after": after})


def follow_changes(cluster, name, text):
    """Applies a map, and a source of Debezium's changes that drops negative values."""
    cluster.apply(text + log_source(name, name) + 'envelope = "debezium"\nwhere = "value >= 0"\n')


def warnings(cluster, name):
    return cluster.status(name).get("warning_kinds", [])


@pytest.mark.long
def test_no_row_returns_with_a_label_that_its_origin_took_back(shared):
    def row(number, value, faulty):
        return {**reading(number * SENSORS), "value": value, "faulty": faulty}

    # The label is taken back as the row returns, as it leaves, outside, and never.
    stories = [[(-1, True), (2, False)], [(-1, False), (2, False)], [(-1, True), (-1, False), (2, False)], [(-1, True), (2, True)]]
    for number, story in enumerate(stories):
        versions = [row(number, *version) for version in [(1, True), *story]]
        change(shared, "reversed", None, versions[0], "c")
        for before, after in zip(versions, versions[1:]):
            change(shared, "reversed", before, after)
    follow_changes(shared, "reversed", with_columns("reversed", LABEL))
    until_rows(shared, "reversed", "value faulty n", {number * SENSORS: (2, number == 3, number) for number in range(4)})
    assert "recreated_rows" not in warnings(shared, "reversed")


@pytest.mark.long
def test_a_reversal_outside_of_the_filter_has_the_time_that_it_states(shared):
    start = reading(0)["time"]
    steps = [(1, True, 1), (-1, False, 2), (1, False, 2), (2, True, 3)]
    versions = [{**reading(0), "value": value, "faulty": faulty, "faulty_at": start + minutes * 60_000} for value, faulty, minutes in steps]
    for before, after in zip([None, *versions], versions):
        change(shared, "dated", before, after, "u" if before else "c")
    follow_changes(shared, "dated", with_columns("dated", LABEL))
    until_rows(shared, "dated", "value faulty", {0: (2, True)})


@pytest.mark.long
def test_a_reversal_around_the_filter_holds_within_a_transaction_and_under_a_new_key(shared, postgres, follow):
    create(postgres, "revoked")
    sql(postgres, "alter table revoked add faulty bool, replica identity full")
    sql(postgres, "insert into revoked select g, 's', now() - interval '1 h' + g * interval '1 s', 1, 'x' from generate_series(0, 5) g")
    windows = '[map.revoked.context]\ndeadline_ms = 60000\n[[map.revoked.context.windows]]\nentity = "note"\non = "faulty"\n'
    windows += 'features = [{ name = "faults", agg = "count", over = "30d" }]\n'
    follow("revoked", with_columns("revoked", LABEL) + windows, 'where = "value >= 0"\nlive = true\n')
    shared.until_size("revoked", 6)
    sql(postgres, "update revoked set faulty = true")
    sql(postgres, "update revoked set value = -1 where id in (0, 1)")
    for id, steps in [
        (0, ["faulty = false", "value = 1"]),
        (1, ["faulty = false, id = 10"]),
        (2, ["faulty = false, value = -1", "value = 1"]),
        (3, ["faulty = false, value = -1, id = 30"]),
        (4, ["value = -1", "faulty = false", "id = 40"]),
    ]:
        sql(postgres, "; ".join(f"update revoked set {step} where id = {id}" for step in steps))
    until_rows(shared, "revoked", "faulty", {0: (False,), 2: (False,), 5: (True,)})
    sql(postgres, "insert into revoked values (6, 's', now() + interval '10 s', 1, 'x', false)")
    until_rows(shared, "revoked", "faults", {0: (0,), 2: (0,), 5: (0,), 6: (1,)})
    sql(postgres, "update revoked set value = 1")
    until_rows(shared, "revoked", "faulty n", {id: (id == 5, n) for n, id in enumerate([0, 10, 2, 30, 40, 5, 6])})


@pytest.mark.long
def test_an_old_revision_stays_while_a_retained_row_names_it(shared):
    def revisions():
        return [one["revision"] for one in json.loads(shared.run("--json", "binding", "revisions", "kept"))["revisions"]]

    inside, binding = reading(0), DECIDED.replace("decided", "kept")
    change(shared, "kept", None, inside, "c")
    shared.run("model", "deploy", "withdrawals", "models/withdrawals/1")
    scores = 'scores = [{ name = "risk", type = "f32" }, { name = "decision", type = "str" }]\nkey ='
    follow_changes(shared, "kept", readings("kept").replace("key =", scores) + binding)
    shared.until_size("kept", 1)
    change(shared, "kept", inside, {**inside, "value": -1})
    shared.until_size("kept", 0)
    for limit in range(102):
        shared.apply(binding.replace("risk > 0.5", f"risk > 0.6{limit:03}1"))
    eventually(lambda: 2 not in revisions())
    assert 1 in revisions()


@pytest.mark.long
def test_a_row_that_returns_after_a_rebuild_raises_a_warning(shared):
    inside, outside = reading(0), {**reading(0), "value": -1}
    change(shared, "rebuilt", None, inside, "c")
    follow_changes(shared, "rebuilt", readings("rebuilt"))
    for rebuilds_meanwhile in False, True:
        shared.until_size("rebuilt", 1)
        shared.run("job", "rebuild", "rebuilt")
        assert "recreated_rows" not in warnings(shared, "rebuilt")
        change(shared, "rebuilt", inside, outside)
        shared.until_size("rebuilt", 0)
        if rebuilds_meanwhile:
            shared.run("job", "rebuild", "rebuilt")
        change(shared, "rebuilt", outside, inside)
    eventually(lambda: "recreated_rows" in warnings(shared, "rebuilt"))


@pytest.mark.long
def test_a_retained_row_outlasts_a_resync(shared, postgres, follow):
    create(postgres, "resynced")
    insert(postgres, "resynced", 0, 3)
    follow("resynced", readings("resynced"), 'where = "value >= 0"\n')
    shared.until_size("resynced", 3)
    sql(postgres, "update resynced set value = -1 where id = 0")
    shared.until_size("resynced", 2)
    shared.run("connector", "pause", "resynced")
    # The resync alone sees this row leave.
    sql(postgres, "update resynced set value = -1 where id = 1")
    shared.run("connector", "reset", "resynced", "--to", "earliest")
    shared.until_size("resynced", 1)
    sql(postgres, "update resynced set value = 1")
    until_rows(shared, "resynced", "n", {0: (0,), 1: (0,), 2: (0,)})


@pytest.mark.long
@pytest.mark.parametrize("partitions", [31, 7])
def test_a_restored_map_knows_its_retained_and_its_expired_rows(grid, tmp_path, partitions):
    expired, retained, later = (reading(number * 1000 * SENSORS) for number in range(3))
    change(grid, "saved", None, expired, "c")
    grid.apply(directory(grid))
    follow_changes(grid, "saved", readings("saved").replace("key =", 'ttl = "1s"\nkey ='))
    eventually(lambda: grid.status("saved")["records"] == 1)
    grid.until_size("saved", 0)
    grid.apply(readings("saved").replace("key =", 'ttl = "1h"\nkey ='))
    change(grid, "saved", None, retained, "c")
    grid.until_size("saved", 1)
    change(grid, "saved", retained, {**retained, "value": -1})
    grid.until_size("saved", 0)
    grid.run("backup", tmp_path / "backup")
    grid.nodes[0].kill()
    new = Cluster(tmp_path / "new", 1, partitions)
    try:
        new.files = grid.files
        new.restart()
        new.run("restore", tmp_path / "backup")
        # Without their old rows, these may be the first updates that pass `where`.
        for row in expired, retained, later:
            change(new, "again", None, row)
        new.apply(log_source("again", "saved") + 'envelope = "debezium"\nwhere = "value >= 0"\n', "--force")
        until_rows(new, "saved", "n", {retained["id"]: (1,), later["id"]: (2,)})
    finally:
        new.close()


@pytest.mark.long
def test_a_reset_after_a_restore_counts_the_rows_since_the_backup(grid, tmp_path, postgres):
    create(postgres, "since")
    insert(postgres, "since", 0, 1)
    grid.apply(readings("since").replace("key =", 'ttl = "1h"\nkey =') + connection(postgres.port) + table_source("since"))
    grid.until_size("since", 1)
    grid.run("backup", tmp_path / "backup")
    grid.run("delete", "source", "since", "--yes")
    insert(postgres, "since", SENSORS, SENSORS + 1)
    new = Cluster(tmp_path / "new", 1)
    try:
        new.run("restore", tmp_path / "backup")
        assert "connector reset since" in new.command("connector", "resume", "since").stderr
        new.run("connector", "reset", "since", "--to", "earliest")
        until_rows(new, "since", "n", {0: (0,), SENSORS: (1,)})
        new.run("delete", "source", "since", "--yes")
    finally:
        new.close()


@pytest.mark.long
def test_a_delete_and_an_insert_take_a_label_back_as_an_update_does(shared, postgres, follow):
    create(postgres, "reinserted")
    sql(postgres, "alter table reinserted add faulty bool default true")
    insert(postgres, "reinserted", 0, 3)
    follow("reinserted", with_columns("reinserted", LABEL), 'where = "value >= 0"\n')
    shared.until_size("reinserted", 3)
    # Row 0 stays within `where`, row 1 leaves it, and row 2 keeps its label.
    again = [(0, 1, False), (1, -1, False), (2, 1, True)]
    for id, value, faulty in again:
        moved = f"with old as (delete from reinserted where id = {id} returning *)"
        sql(postgres, f"{moved} insert into reinserted select id, sensor, time, {value}, note, {faulty} from old")
        old, source = {**reading(id), "faulty": True}, {"txId": id}
        change(shared, "recreated", None, old, "c")
        append(shared, "recreated", {"op": "d", "before": old, "source": source})
        append(shared, "recreated", {"op": "c", "after": {**old, "value": value, "faulty": faulty}, "source": source})
    sql(postgres, "update reinserted set value = 1")
    change(shared, "recreated", {**reading(1), "value": -1, "faulty": False}, {**reading(1), "value": 1, "faulty": False})
    follow_changes(shared, "recreated", with_columns("recreated", LABEL))
    for name in "reinserted", "recreated":
        until_rows(shared, name, "value faulty n", {id: (1, faulty, 0) for id, _, faulty in again})
    sql(postgres, "create table blind (like reinserted); alter table blind add primary key (id, sensor)")
    assert "lack the old `faulty`" in shared.apply(with_columns("blind", LABEL) + table_source("blind"), "--dry-run")


@pytest.mark.long
def test_a_wider_filter_counts_no_retained_row_again_and_a_missed_backfill_warns(shared, postgres, follow):
    create(postgres, "widened")
    sql(postgres, "insert into widened select g, 's', now() - interval '1 h' + g * interval '1 s', 1 from generate_series(0, 2) g")
    follow("widened", readings("widened"), 'where = "value >= 0"\n')
    shared.until_size("widened", 3)
    sql(postgres, "update widened set value = -1 - id, time = time + interval '1 ms' where id < 2")
    shared.until_size("widened", 1)
    source = table_source("widened") + 'where = "value >= -1"\n'
    shared.apply(source)
    until_rows(shared, "widened", "n", {0: (0,), 2: (2,)})
    assert "recreated_rows" not in warnings(shared, "widened")
    shared.apply(readings("widened").replace("features = [", 'features = [{ name = "m", agg = "count", over = "1d" }, '))
    until_rows(shared, "widened", "m", {0: (0,), 2: (1,)})
    sql(postgres, "update widened set value = 1")
    eventually(lambda: "recreated_rows" in warnings(shared, "widened"))
