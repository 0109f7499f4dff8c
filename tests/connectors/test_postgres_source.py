"""A map follows its PostgreSQL table, whose own rows are the oracle, and the application does not notice the source."""

import base64
import itertools
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import psycopg
import pytest
from clients import connect, sql
from harness import PASSWORD, Cluster, Server, eventually, mirror, readings
from source_faults import NODE_FAULTS, kill_all, until_flowing
from test_postgres import connection, create, delete_source, insert, slot_of, source, until_blocked, with_a_crash

TABLE = "create table t (id int primary key, v int); insert into t select i, i from generate_series(1, 20) i"
PARTITIONS = "create table low partition of t for values from (0) to (10); create table high partition of t for values from (10) to (30)"
PARTITIONED = TABLE.replace(";", f" partition by range (id); {PARTITIONS};")
EVENTS = "create table t (id int, sensor text default 's', time timestamptz default clock_timestamp(), value real default 1, note text)"
LONG_TEXT = "(select string_agg(md5(i::text), '') from generate_series(1, 500) i)"
_numbers = itertools.count()


class Pipe:
    """A schema with a table `t`, and a source and a map with the schema's name."""

    def __init__(self, grid, postgres):
        self.grid, self.postgres, self.name = grid, postgres, f"pipe{next(_numbers)}"
        self.session = self.connect()
        self.sql(f"create schema {self.name}; grant usage on schema {self.name} to reader")

    def connect(self):
        session = connect(self.postgres)
        session.execute(f"set search_path = {self.name}; set lock_timeout = '60s'")
        return session

    def sql(self, statements):
        """Runs them in one transaction."""
        cursor = self.session.execute(statements)
        return cursor.fetchall() if cursor.description else None

    def source(self, settings="", through="db"):
        return f'[source.{self.name}]\nconnection = "{through}"\ntable = "{self.name}.t"\nmap = "{self.name}"\n{settings}\n'

    def map(self, **types):
        columns = ", ".join(f'{{ name = "{name}", type = "{kind}", nullable = true }}' for name, kind in {"v": "i32", **types}.items())
        return f'[map.{self.name}]\nkey = {{ name = "id", type = "i64" }}\ncolumns = [{columns}]\n'

    def apply(self, settings="", **types):
        return self.grid.apply(self.map(**types) + self.source(settings))

    def apply_events(self):
        """A rolling map whose rows may expire. `expire` stands in for the wait."""
        self.grid.apply(readings(self.name).replace("columns =", 'ttl = "1h"\ncolumns =') + self.source())

    def expire(self, key):
        self.grid.run("map", "remove", self.name, key, "--affinity", "s")

    def as_reader(self):
        self.sql("grant select on t to reader")
        return self.map() + self.source(f'publication = "{self.name}\'s Own"', "reader")

    def publication(self, verb, clause):
        self.sql(f'{verb} publication "{self.name}\'s Own" {clause}')

    def control(self, verb, *options):
        self.grid.run("connector", verb, self.name, *options)

    def resume_before(self, statements):
        """Resumes a source that has to resync, and commits these statements while its snapshot waits for the table."""
        with self.connect() as application:
            application.execute("begin; lock table only t")
            self.control("resume")
            until_blocked(self.postgres, f"{self.name}.t")
            application.execute(f"{statements}; commit")

    def until_equal(self, query="select id, v from t"):
        expected = self.sql(f"{query} order by id")

        def check():
            rows = sorted(self.grid.rows(self.name), key=lambda row: row["id"])
            assert len(rows) == len(expected), self.grid.status(self.name)
            assert [{name: row[name] for name in expected[0]} for row in rows] == expected

        eventually(check)

    def until_counts(self, counts):
        """Waits until the map has exactly these keys, each with its number of earlier events."""
        self.until_equal(f"select * from (values {', '.join(map(str, counts.items()))}) as counts(id, n)")

    def until_error(self, state, text):
        eventually(lambda: text in self.grid.until_state(self.name, state)["error"])

    def warnings(self):
        return "\n".join(self.grid.status(self.name)["warnings"])


@pytest.fixture(scope="module")
def shared(tmp_path_factory, postgres):
    sql(postgres, f"create role reader login replication password '{PASSWORD}'")
    with closing(Cluster(tmp_path_factory.mktemp("shared"), 1)) as grid:
        grid.apply(connection(postgres.port) + connection(postgres.port).replace(".db]", ".reader]").replace('"grid"', '"reader"'))
        yield grid


@pytest.fixture
def pipe(shared, postgres):
    pipe = Pipe(shared, postgres)
    yield pipe
    shared.command("delete", "source", pipe.name, "--yes")
    pipe.sql(f'drop publication if exists "{pipe.name}\'s Own"')
    pipe.session.close()


@pytest.mark.smoke
def test_updates_moves_and_reloads_are_no_events(pipe):
    pipe.sql(f"""{EVENTS} partition by list (note); create table rest partition of t default; create table done partition of t for values in ('done');
        alter table rest replica identity full; alter table done replica identity full; insert into t values (1), (2), (3), (4)""")
    pipe.apply_events()
    pipe.until_counts({1: 0, 2: 1, 3: 2, 4: 3})
    pipe.sql("update t set value = 2")
    pipe.sql("update t set note = 'done' where id < 3")
    pipe.sql("create table saved as table t; delete from t; insert into t select * from saved where id <> 3; insert into t values (5)")
    pipe.until_counts({1: 0, 2: 1, 3: 2, 4: 3, 5: 4})
    pipe.sql("truncate t; insert into t select * from saved; insert into t values (6)")
    pipe.sql("update t set id = 7 where id = 6")
    pipe.sql("insert into t values (8)")
    pipe.until_counts({1: 0, 2: 1, 3: 2, 4: 3, 5: 4, 6: 5, 8: 6})


def test_a_reset_after_a_lost_slot_removes_only_the_rows_that_the_source_has_put(pipe):
    pipe.sql(TABLE + "; alter table t alter v type bigint")
    pipe.apply()
    pipe.until_equal()
    pipe.grid.run("map", "put", pipe.name, 100, '{"v": 1}')
    pipe.control("pause")
    eventually(lambda: pipe.sql(f"select pg_drop_replication_slot('{slot_of(pipe.postgres, pipe.name + '.t')}')"), psycopg.errors.ObjectInUse)
    pipe.sql("delete from t where id > 15; update t set v = case id when 1 then 1e12 else 0 end")
    pipe.control("reset", "--to", "earliest")
    # The row that has become a dead letter keeps its earlier value.
    pipe.until_equal("select id, v from t where id > 1 union values (1, 1), (100, 1)")


@pytest.mark.long
@pytest.mark.parametrize(
    ("table", "change"),
    [
        (f"(id int, v int, primary key (id, v)) partition by range (v); {PARTITIONS}", "insert into t values (1, 20), (2, 5); delete from t where v < 3"),
        ("(id int primary key deferrable, v int); alter table t replica identity full", "update t set id = id + 1"),
    ],
    ids=["copied", "deferred"],
)
def test_a_key_stays_with_the_row_that_has_taken_it(pipe, table, change):
    pipe.sql(f"create table t {table}; insert into t values (1, 1), (2, 2), (3, 3)")
    pipe.apply()
    pipe.until_equal()
    pipe.sql(f"{change}; insert into t values (9, 8); update t set v = 9 where id = 9; delete from t where id = 9")
    pipe.sql("insert into t values (10, 10)")
    pipe.until_equal()


@pytest.mark.long
def test_an_event_has_the_values_that_its_transaction_commits(pipe):
    pipe.sql(f"{EVENTS}; alter table t add primary key (id, sensor); insert into t values (1)")
    pipe.apply_events()
    pipe.until_counts({1: 0})
    pipe.sql("insert into t values (2, 's', null), (3, 's', '2001-01-01'); update t set time = clock_timestamp() where id > 1; insert into t values (4)")
    pipe.until_counts({1: 0, 2: 1, 3: 2, 4: 3})
    assert pipe.grid.size(f"{pipe.name}-dead") == 0


@pytest.mark.long
def test_a_filter_judges_the_rows_that_a_transaction_commits(pipe):
    pipe.sql(f"{EVENTS}; alter table t replica identity full; alter table t add primary key (id); insert into t values (1)")
    pipe.grid.apply(readings(pipe.name) + pipe.source() + 'where = "value > 0"')
    pipe.until_counts({1: 0})
    pipe.sql("update t set value = 0; update t set value = 2")
    pipe.sql("insert into t values (2); update t set value = 0 where id = 2")
    pipe.sql("insert into t values (3, 's', '2001-01-01', 0); update t set value = 1 where id = 3; update t set time = now() where id = 3")
    pipe.sql("insert into t values (4)")
    pipe.until_counts({1: 0, 3: 1, 4: 2})


@pytest.mark.long
def test_a_resync_repeats_no_letter_and_restores_no_erased_row_in_silence(pipe):
    pipe.sql(f"{EVENTS}; alter table t replica identity full; insert into t values (1, 'ida'), (2, 'tom'), (3, null)")
    text = mirror(pipe.name) + pipe.source()
    assert "before a migration" in pipe.grid.apply(text)
    pipe.until_equal("select id from t where id < 3")
    pipe.grid.run("map", "erase", pipe.name, "ida", "--yes", "--detach")
    pipe.until_equal("select id from t where id = 2")
    pipe.sql("alter table t alter value type real using case id when 2 then 2 else value end")
    pipe.until_equal("select id, value from t where id = 2")
    pipe.sql("insert into t values (4, 'tom')")
    pipe.until_equal("select id from t where id in (2, 4)")
    assert pipe.grid.size(f"{pipe.name}-dead") == 1
    assert "loses the rows that fail" in pipe.grid.apply(text + 'where = "id < 3"')
    eventually(lambda: "may include erased ones" in pipe.warnings())


@pytest.mark.long
def test_a_retry_finds_a_row_whose_affinity_or_document_was_corrected(pipe):
    pipe.sql(f"""{EVENTS}; alter table t add doc jsonb default '{{"id": 1}}', replica identity full; insert into t values (1, null)""")
    pipe.grid.apply(readings(pipe.name) + pipe.source('columns.id = "doc.id"'))
    pipe.grid.until_size(f"{pipe.name}-dead", 1)
    pipe.control("pause")
    pipe.sql("""update t set sensor = 's', doc = '{"id": 1, "edited": true}'""")
    pipe.control("retry")
    pipe.until_counts({1: 0})


@pytest.mark.long
def test_a_letter_has_no_column_that_the_source_does_not_read(pipe):
    pipe.sql("create table t (id int primary key, v text, ssn text)")
    pipe.grid.apply(pipe.map(change="str") + pipe.source('start = "latest"\ncolumns.change = "@id"'))
    pipe.grid.until_state(pipe.name, "running")
    pipe.sql("insert into t values (1, 'wrong', 'secret')")
    pipe.grid.until_size(f"{pipe.name}-dead", 1)
    envelope = base64.b64decode(pipe.grid.rows(f"{pipe.name}-dead")[0]["envelope"])
    assert b"wrong" in envelope and b"secret" not in envelope


@pytest.mark.long
def test_a_source_that_is_applied_again_removes_the_rows_that_were_deleted_meanwhile(pipe):
    pipe.sql(TABLE)
    pipe.apply()
    pipe.until_equal()
    pipe.grid.run("delete", "source", pipe.name, "--yes")
    pipe.sql("delete from t where id > 15")
    pipe.apply()
    pipe.until_equal()


@pytest.mark.long
def test_no_sink_gets_a_value_that_was_never_committed(pipe):
    pipe.sql(f"{TABLE}; alter table t alter v type bigint; create table seen (id int, v int, primary key (id, v))")
    sink = f'[sink.{pipe.name}-out]\nconnection = "db"\ntable = "{pipe.name}.seen"\nmap = "{pipe.name}"\nkey = ["id", "v"]\n'
    pipe.apply(sink)
    pipe.until_equal()
    pipe.sql("update t set v = 0; update t set v = 1e12; update t set v = 99")
    eventually(lambda: len(pipe.sql("select id from seen where v = 99")) == 20)
    assert pipe.sql("select id from seen where v = 0") == [] and pipe.grid.size(f"{pipe.name}-dead") == 0
    pipe.grid.run("delete", "sink", f"{pipe.name}-out", "--yes")


@pytest.mark.long
def test_a_key_that_changes_just_before_the_snapshot_of_a_resync_is_no_event(pipe):
    pipe.sql(f"{EVENTS}; alter table t replica identity full; insert into t values (1), (2)")
    text = readings(pipe.name).replace("columns =", 'ttl = "1h"\ncolumns =') + pipe.source()
    pipe.grid.apply(text)
    pipe.until_counts({1: 0, 2: 1})
    pipe.control("pause")
    pipe.grid.apply(text + 'where = "id > 1"')
    pipe.resume_before("update t set id = 20 where id = 2")
    pipe.sql("insert into t values (3)")
    pipe.until_counts({1: 0, 2: 1, 3: 2})


@pytest.mark.long
def test_a_rename_that_breaks_the_snapshot_of_a_resync_fails_the_source(pipe):
    pipe.sql(TABLE)
    pipe.apply(tier="i32")
    pipe.until_equal()
    with pipe.connect() as migration:
        migration.execute("begin; alter table t add tier int; update t set tier = 1; commit; begin; alter table t rename tier to level")
        until_blocked(pipe.postgres, f"{pipe.name}.t")
        migration.execute("commit")
    pipe.until_error("failed", "no longer has `tier`")
    pipe.until_equal("select id, level as tier from t")
    pipe.control("resume")
    pipe.sql("update t set v = 0")
    pipe.until_equal("select id, v, null as tier from t")


@pytest.mark.long
def test_apply_asks_for_old_rows_where_an_update_could_be_an_event(pipe):
    pipe.sql(f"{EVENTS}; alter table t add primary key (id)")
    assert "lack the old `sensor`" in pipe.grid.rejection(mirror(pipe.name) + pipe.source())
    assert "is skipped" not in pipe.grid.apply(readings(pipe.name) + pipe.source('where = "id > 0"'), "--dry-run")
    pipe.publication("create", "for table t (id, sensor)")
    assert "no event: remove the table's column lists" in pipe.grid.apply(readings(pipe.name) + pipe.source('where = "value > 0"'))
    pipe.publication("drop", "")
    eventually(lambda: "no event: run" in pipe.warnings())
    pipe.sql("alter table t replica identity full")
    eventually(lambda: pipe.warnings() == "")


@pytest.mark.long
def test_a_reset_after_a_lost_slot_counts_the_missed_events_and_no_expired_one(pipe):
    pipe.sql(f"{EVENTS}; alter table t replica identity full; insert into t values (1, 's', now() - interval '10 s')")
    text = readings(pipe.name).replace("columns =", 'ttl = "1ms"\ncolumns =') + pipe.source()
    pipe.grid.apply(text)
    eventually(lambda: pipe.grid.status(pipe.name)["records"] == 1)
    pipe.grid.until_size(pipe.name, 0)
    pipe.grid.apply(text.replace('"1ms"', '"1h"'))
    pipe.sql("insert into t values (2), (3)")
    pipe.until_counts({2: 1, 3: 2})
    pipe.control("pause")
    eventually(lambda: pipe.sql(f"select pg_drop_replication_slot('{slot_of(pipe.postgres, pipe.name + '.t')}')"), psycopg.errors.ObjectInUse)
    pipe.sql("delete from t where id = 2; insert into t values (4)")
    pipe.control("reset", "--to", "earliest")
    pipe.until_counts({2: 1, 3: 2, 4: 3})
    pipe.control("reset", "--to", "earliest", "--force")
    pipe.until_equal("select id from t union values (2)")


@pytest.mark.long
def test_a_row_keeps_its_windows_through_partitions_outside_the_filter(pipe):
    pipe.sql(f"""{EVENTS} partition by list (value); create table rest partition of t default; create table held partition of t for values in (0);
        alter table rest replica identity full; alter table held replica identity full; insert into t values (1), (2), (3)""")
    pipe.grid.apply(readings(pipe.name) + pipe.source('where = "value > 0"'))
    pipe.until_counts({1: 0, 2: 1, 3: 2})
    for value in 0, -1, 0, 1:
        pipe.sql(f"update t set value = {value} where id = 2")
    pipe.sql("update t set value = -1 where id = 3; update t set value = 1 where id = 3")
    pipe.sql("insert into t values (4)")
    pipe.until_counts({1: 0, 2: 1, 3: 2, 4: 3})


@pytest.mark.long
def test_a_transaction_without_old_rows_mixes_up_no_values(pipe):
    pipe.sql(f"{EVENTS}; alter table t add primary key (id, sensor); insert into t values (1), (2), (3); update t set note = {LONG_TEXT} where id = 3")
    pipe.grid.apply(mirror(pipe.name) + pipe.source('where = "value > 0"'))
    pipe.until_equal("select id from t")
    # Row 1 displaces a deleted row, and row 4 first enters the filter with a new key.
    pipe.sql("delete from t where id = 2; update t set id = 2 where id = 1")
    pipe.sql("insert into t (id, value) values (4, 0); update t set id = 5, value = 1 where id = 4")
    pipe.until_equal("select id, note from t")
    # The last update leaves out the note, which has changed outside the filter.
    pipe.sql("update t set value = 0 where id = 3; update t set note = note || '!' where id = 3; update t set value = 2 where id = 3")
    pipe.grid.until_size(f"{pipe.name}-dead", 1)
    pipe.control("retry")
    pipe.until_equal("select id, value, note from t")


@pytest.mark.long
def test_a_reversal_that_its_transaction_undoes_takes_no_label_back(pipe):
    pipe.sql(f"{EVENTS}; alter table t add fraud bool default true, replica identity full; insert into t values (1)")
    label = 'columns = [{ name = "fraud", type = "bool", nullable = true, label = true },'
    pipe.grid.apply(readings(pipe.name).replace("columns = [", label) + pipe.source("live = true"))
    pipe.until_equal("select id, fraud from t")
    [before] = pipe.grid.rows(pipe.name)
    pipe.sql("update t set fraud = false; update t set fraud = true; insert into t values (2)")
    pipe.until_counts({1: 0, 2: 1})
    [after] = [row for row in pipe.grid.rows(pipe.name) if row["id"] == 1]
    assert all(after[name] == before[name] for name in ("fraud", "fraud_at", "fraud_changes"))


@pytest.mark.long
def test_partitions_come_and_go(pipe):
    pipe.sql(PARTITIONED)
    pipe.apply()
    pipe.until_equal()
    pipe.sql("""create table next partition of t for values from (30) to (40); insert into t values (30, 0), (31, 0);
        update t set v = 1 where id = 30; delete from t where id = 31; update t set id = 32 where id = 1""")
    pipe.until_equal()
    pipe.sql("""create table old (v int, id int primary key); insert into old values (5, 50); alter table t attach partition old default;
        update t set v = -v; alter table t detach partition low; drop table high""")
    pipe.until_equal()


@pytest.mark.long
@pytest.mark.parametrize(
    "change",
    [
        "truncate t",
        "truncate t; insert into t values (3, 0), (25, 0)",
        "update t set v = 0; drop table low",
        "alter table t alter v type int using v * 2",
        "alter table t drop v; alter table t add v int default 7",
        "alter table t detach partition low; update low set v = 0; alter table t attach partition low default",
        "create table brief partition of t default; insert into t values (99, 0); drop table brief; delete from t where id = 1",
        "alter table t rename to former; create table t (id int primary key, v int); insert into t values (1, 0), (77, 0)",
    ],
)
def test_a_change_while_the_source_is_stopped_causes_a_resync(pipe, change):
    pipe.sql(PARTITIONED)
    pipe.apply()
    pipe.until_equal()
    pipe.control("pause")
    pipe.sql(change)
    pipe.control("resume")
    pipe.until_equal()


def test_old_rows_follow_a_new_column_and_a_new_filter(pipe):
    pipe.sql(TABLE)
    pipe.apply(tier="i32")
    pipe.until_equal()
    pipe.sql("update t set v = v + 1; alter table t add tier int not null default 3")
    pipe.until_equal("select * from t")
    pipe.apply('where = "v > 10"\ncolumns = { tier = "tier * 2" }', tier="i32")
    pipe.until_equal("select id, v, tier * 2 as tier from t where v > 10")


def test_the_events_of_old_and_new_children_count_once(pipe):
    child = "create table {} (primary key (id, sensor)) inherits (t)".format
    pipe.sql(f"{EVENTS}; alter table t add primary key (id, sensor); {child('one')}; insert into t values (1), (2); insert into one values (3)")
    pipe.apply_events()
    pipe.until_counts({1: 0, 2: 1, 3: 2})
    pipe.expire(1)
    pipe.sql("insert into one select * from only t where id = 2; delete from only t where id = 2")
    with pipe.connect() as writer:
        # This row is neither in the stream, nor in a snapshot that is taken when the child is published.
        # One message leaves the source no time to publish the child before the insert.
        writer.execute(f"begin; {child('two')}; commit; begin; insert into two values (4)")
        eventually(lambda: slot_of(pipe.postgres, f"{pipe.name}.two"))
        pipe.sql("insert into two values (5)")
        writer.execute("commit")
    pipe.until_counts({2: 1, 3: 2, 4: 3, 5: 4})
    assert pipe.warnings() == ""


@pytest.mark.long
def test_a_source_that_began_at_latest_gets_no_older_rows_from_a_resync(pipe):
    pipe.sql(PARTITIONED)
    pipe.apply('start = "latest"')
    pipe.sql("create table next partition of t for values from (30) to (40); insert into t values (0, 0), (25, 0), (30, 0); truncate low")
    pipe.until_equal("select * from t where id > 20")
    assert pipe.warnings() == ""
    pipe.sql("create table old (like t); insert into old values (50, 0); alter table t attach partition old default")
    eventually(lambda: "may lack rows" in pipe.warnings())
    pipe.control("resume", "--skip")
    pipe.sql("insert into t values (51, 0)")
    pipe.until_equal("select * from t where id in (25, 30, 51)")
    assert pipe.warnings() == ""


@pytest.mark.long
def test_a_source_of_updates_removes_no_row(pipe):
    pipe.grid.apply(pipe.map())
    for key in 1, 2:
        pipe.grid.run("map", "put", pipe.name, key, '{"v": 0}')
    pipe.sql(TABLE.replace("20", "2"))
    pipe.apply('write = "update"')
    pipe.until_equal()
    pipe.sql("truncate t; insert into t values (1, 5); alter table t alter v type int using v * 2")
    pipe.until_equal("select * from t union values (2, 2)")
    pipe.sql("update t set v = 11")
    pipe.until_equal("select * from t union values (2, 2)")


def test_special_and_unchanged_values_arrive_with_an_index_as_identity(pipe):
    pipe.sql(f"""create table t (id int not null unique, v int, note text, until timestamptz, day date, x numeric,
          twice int generated always as (v * 2) stored);
        alter table t replica identity using index t_id_key; insert into t values (1, 1, {LONG_TEXT}, 'infinity', '-infinity', 'NaN')""")
    pipe.apply(note="str", until="timestamp", day="timestamp", x="f64", twice="i32")
    pipe.until_equal()
    pipe.sql("update t set v = 2; insert into t (id, x) values (2, '-Infinity'), (3, 0); update t set id = 4 where id = 3")
    pipe.until_equal("select id, v, note from t")
    rows = {row["id"]: row for row in pipe.grid.rows(pipe.name)}
    assert (rows[1]["until"][:10], rows[1]["day"][:10]) == ("9999-12-31", "0001-01-01")
    assert [str(float(rows[key]["x"])) for key in (1, 2)] == ["nan", "-inf"]
    assert "`twice`, or only one that is generated" in pipe.warnings()


@pytest.mark.long
def test_a_change_without_the_old_affinity_stops_the_source_until_the_identity_has_it(pipe):
    pipe.sql(f"{EVENTS} partition by range (id); alter table t add primary key (id)")
    pipe.grid.apply(mirror(pipe.name) + pipe.source())
    pipe.sql(f"{PARTITIONS}; insert into t values (1), (2)")
    pipe.until_equal("select id from t")
    eventually(lambda: "lack the old `sensor`" in pipe.warnings())
    pipe.sql("delete from t where id = 1; update t set note = 'new'; insert into t values (3)")
    pipe.until_error("retrying", "REPLICA IDENTITY FULL")
    pipe.sql("alter table low replica identity full; alter table high replica identity full")
    pipe.until_equal("select id, note from t")


@pytest.mark.parametrize(
    ("clause", "rows"),
    [
        ("for table other, t (id, v) where (id % 2 = 0) with (publish_via_partition_root)", "id % 2 = 0"),
        pytest.param("for table other, low, high where (id > 15)", "id not between 10 and 15", marks=pytest.mark.long),
        pytest.param("for tables in schema current_schema with (publish = 'insert, update, delete')", "true", marks=pytest.mark.long),
        pytest.param("for all tables", "true", marks=pytest.mark.long),
    ],
    ids=["root", "leaves", "schema", "all"],
)
def test_a_role_that_only_reads_follows_the_publication_of_the_owner(pipe, clause, rows):
    pipe.sql(f"{PARTITIONED}; alter table t add secret text; create table other (id int primary key, v int)")
    text = pipe.as_reader()
    assert "does not exist" in pipe.grid.rejection(text)
    pipe.publication("create", clause)
    pipe.grid.apply(text)
    pipe.until_equal(f"select id, v from t where {rows}")
    pipe.sql("insert into other values (2, 0), (40, 0); delete from other where id = 2; update t set v = -v; delete from t where id = 20")
    pipe.until_equal(f"select id, v from t where {rows}")
    pipe.sql("truncate low")
    pipe.until_equal(f"select id, v from t where {rows}")
    pipe.grid.run("delete", "source", pipe.name, "--yes")
    pipe.publication("drop", "")


def test_apply_names_what_would_not_arrive(pipe):
    pipe.sql(TABLE)
    text = pipe.as_reader()
    assert 'publication = "NAME"' in pipe.grid.rejection(pipe.map() + pipe.source(through="reader"))
    pipe.publication("create", "with (publish = 'insert, update')")
    assert "lacks the table" in pipe.grid.rejection(text)
    pipe.publication("alter", "add table t (id)")
    assert "has no column `v`" in pipe.grid.rejection(text + 'columns = { v = "v" }')
    assert "omits deletes" in pipe.grid.apply(text, "--dry-run")
    pipe.sql("alter table t enable row level security")
    assert "BYPASSRLS" in pipe.grid.rejection(text)


@pytest.mark.long
def test_a_table_that_returns_to_its_publication_is_resynced(pipe):
    pipe.sql(TABLE)
    pipe.publication("create", "for table t")
    pipe.grid.apply(pipe.as_reader())
    pipe.until_equal()
    pipe.publication("alter", "drop table t")
    pipe.sql("update t set id = -id")
    pipe.until_error("retrying", "lacks the table")
    pipe.publication("alter", "add table t")
    pipe.until_equal()
    pipe.publication("drop", "")
    pipe.until_error("failed", "--to earliest")


def test_a_new_partition_without_an_identity_still_takes_updates(pipe):
    pipe.sql(PARTITIONED.replace("primary key", "") + "; alter table low replica identity full; alter table high replica identity full")
    pipe.apply()
    pipe.until_equal()
    pipe.sql("create table next partition of t default; insert into t values (30, 0), (31, 0); update t set v = 1; delete from t where id = 31")
    pipe.until_error("retrying", "next REPLICA IDENTITY FULL")
    pipe.sql("update t set v = 2; alter table next replica identity full")
    pipe.until_equal()


@pytest.mark.long
def test_a_paused_source_unpublishes_a_table_that_loses_its_identity(pipe):
    pipe.sql(PARTITIONED)
    pipe.apply()
    pipe.until_equal()
    pipe.control("pause")
    pipe.sql("alter table t drop constraint t_pkey")
    eventually(lambda: pipe.sql("update t set v = 0"), psycopg.errors.ObjectNotInPrerequisiteState)
    pipe.sql("alter table t add primary key (id)")
    pipe.control("resume")
    pipe.until_equal()


def test_a_snapshot_gives_way_to_ddl_and_holds_no_lock_while_it_is_throttled(pipe):
    pipe.sql(f"{PARTITIONED}; create table rest partition of t default with (autovacuum_enabled = off); insert into t select generate_series(30, 5000)")
    pipe.apply("max_rate = 1")
    eventually(lambda: pipe.grid.size(pipe.name) > 0)
    pipe.sql("begin; lock table t nowait; commit")
    pipe.control("pause")
    with pipe.connect() as application:
        # The snapshot has locked `t`, and waits for `rest`. The server would end this deadlock by failing one of the two.
        application.execute("begin; set deadlock_timeout = '1h'; lock table rest")
        pipe.control("resume")
        until_blocked(pipe.postgres, f"{pipe.name}.rest")
        application.execute("lock table only t; commit")
    eventually(lambda: "gave way" in pipe.grid.nodes[0].log.read_text())


@pytest.mark.long
def test_the_source_is_no_synchronous_standby_and_a_resync_keeps_a_commit_that_waits_for_one(grid):
    with ThreadPoolExecutor() as pool, closing(Server("postgres")) as postgres:
        create(postgres, "waiting")
        insert(postgres, "waiting", 0, 1)
        for setting in "synchronous_commit = local", "synchronous_standby_names = '*'":
            sql(postgres, f"alter system set {setting}")
        sql(postgres, "select pg_reload_conf()")
        text = readings() + connection(postgres.port) + source("waiting")
        assert "synchronous_standby_names" in grid.apply(text)
        grid.until_size("readings", 1)
        commit = pool.submit(sql, postgres, "set synchronous_commit = on; insert into waiting values (1, 's', now(), 0)")
        grid.until_size("readings", 2)
        assert sql(postgres, "select sync_state from pg_stat_replication") == [{"sync_state": "async"}]
        sql(postgres, f"alter publication {slot_of(postgres, 'waiting')} set (publish = 'insert, update, delete')")
        eventually(lambda: sql(postgres, "select 1 from pg_stat_activity where query like 'SELECT transactionid%'") != [])
        sql(postgres, "select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'SyncRep'")
        commit.result()
        insert(postgres, "waiting", 2, 3)
        grid.until_size("readings", 3)


@pytest.mark.long
def test_a_reload_that_spills_to_disk_and_is_read_twice_removes_only_the_missing_rows(grid, postgres, monkeypatch):
    create(postgres, "reloaded")
    insert(postgres, "reloaded", 0, 9000)
    # With these keys, the deletes take more than the 2 MiB that stay in memory.
    sql(postgres, "update reloaded set sensor = rpad(sensor, 240, '.')")
    text = mirror() + connection(postgres.port) + source("reloaded")
    grid.apply(text)
    grid.until_size("readings", 9000)
    grid.apply(text + "max_rate = 100")
    sql(postgres, "create temp table kept as table reloaded; delete from reloaded; insert into reloaded select * from kept where id < 7500")
    until_flowing(grid)
    monkeypatch.setenv("TMPDIR", str(grid.directory / "missing"))
    grid.restart()
    grid.apply(text)
    grid.until_size("readings", 7500)
    assert sorted(row["id"] for row in grid.rows("readings")) == list(range(7500))
    delete_source(grid, postgres, "reloaded")


@pytest.mark.long
@pytest.mark.parametrize("size", ["grid", "three"])
def test_kills_during_a_filtered_resync_lose_no_change(request, postgres, size):
    cluster, table, end = request.getfixturevalue(size), f"resynced_{size}", 1000
    create(postgres, table)
    insert(postgres, table, 0, end)
    text = mirror() + connection(postgres.port) + source(table) + "where = \"sensor <> 's0'\"\n"

    def check():
        expected = sql(postgres, f"select id, note from {table} where sensor <> 's0' order by id")
        assert sorted((row["id"], row["note"]) for row in cluster.rows("readings")) == [tuple(row.values()) for row in expected]

    cluster.apply(text)
    eventually(check)
    cluster.apply(text + "max_rate = 10")
    # The deletes are not published, so only a sweep removes their rows.
    publication = f"alter publication {slot_of(postgres, table)}"
    sql(postgres, f"{publication} drop table {table}; delete from {table} where id % 7 = 0; {publication} add table {table}")
    for number, fault in enumerate([kill_all] if size == "grid" else with_a_crash(postgres, NODE_FAULTS)):
        eventually(lambda: sql(postgres, "select 1 from pg_stat_activity where query like 'FETCH%'") != [])
        until_flowing(cluster)
        insert(postgres, table, end, end := end + 3)
        sql(postgres, f"update {table} set note = '{number}' where id % 500 = {number + 10}; delete from {table} where id = {number + 1}")
        fault(cluster)
        assert cluster.size("readings") > 970
    cluster.apply(text)
    insert(postgres, table, end, end + 200)
    eventually(check)
    delete_source(cluster, postgres, table)


def test_arrays_are_lists_in_a_source_and_in_sinks(pipe):
    pipe.sql("create table t (id int primary key, ids bigint[], small int[], tags text[]); create table docs (id int primary key, tags jsonb)")
    tags = ["", "NULL", " a,b ", '{"\\}', "line\nbreak\té"]
    pipe.session.execute("insert into t values (1, '{9007199254740993,-1}', '{7}', %s), (2, '{}', null, '{}')", [tags])
    sinks = "".join(
        f'[sink.{pipe.name}-{table}]\nconnection = "db"\ntable = "{pipe.name}.{table}"\nmap = "{pipe.name}"\nsnapshot = true\n' for table in ("twin", "docs")
    )
    pipe.apply(sinks, ids="list<i64>", small="list<i64>", tags="list<str>")
    pipe.until_equal("select * from t")
    pipe.sql("insert into t select 3, ids, small, tags from t where id = 1; insert into t (id, ids) values (4, '{1,null}'), (5, '{{1},{2}}')")
    pipe.until_equal("select * from t where id < 4")
    pipe.grid.until_size(f"{pipe.name}-dead", 2)
    assert any("`ids`: element 2 of the list is null" in letter["error"] for letter in pipe.grid.rows(f"{pipe.name}-dead"))

    for table, columns in ("twin", "id, ids, small, tags"), ("docs", "id, tags"):
        expected = pipe.sql(f"select {columns} from t where id < 4 order by id")
        eventually(lambda: pipe.sql(f"select {columns} from {table} order by id") == expected, (AssertionError, psycopg.errors.UndefinedTable))
        pipe.grid.run("delete", "sink", f"{pipe.name}-{table}", "--yes")
