"""The snapshots of a PostgreSQL table in an event map: what was served stays, and the past is not decided (protocol rule 98)."""

import pytest
from clients import sql
from harness import eventually
from test_changes import append, follow, log_source, shared, until_rows  # noqa: F401

TABLE = """create table {name} (id int primary key, card text, time timestamptz default clock_timestamp(), amount real, is_fraud bool);
    alter table {name} replica identity full;
    insert into {name} values (2, 'ann', now() - interval '2 days', 20, null), (1, 'ann', now() - interval '3 days', 10, true)"""
TIP = '{ name = "tip", type = "f64", nullable = true },'
TIPS = '{ name = "tips", agg = "sum", of = "tip", over = "30d" },'


def payments(name, limit=100, column="", feature=""):
    """A map that counts a card's payments and frauds, and declines the payments above a limit."""
    return f"""
[map.{name}]
key = {{ name = "id", type = "i64", affinity = "card" }}
columns = [
  {{ name = "card", type = "str" }},
  {{ name = "time", type = "timestamp" }},
  {{ name = "amount", type = "f64" }},
  {{ name = "is_fraud", type = "bool", nullable = true, label = true }},
  {column}
]
scores = [{{ name = "decision", type = "str" }}]
rolling = {{ entity = "card", time = "time", features = [{{ name = "n", agg = "count", over = "30d" }}, {feature}] }}
context.deadline_ms = 60000
context.windows = [{{ entity = "card", on = "is_fraud", features = [{{ name = "frauds", agg = "count", over = "30d" }}] }}]

[binding.{name}]
map = "{name}"
decision = {{ column = "decision", otherwise = "approve", fallback = "review", rules = [{{ name = "large", when = "amount > {limit}", then = "decline" }}] }}
"""


def pay(postgres, name, id, amount, card="ann"):
    sql(postgres, f"insert into {name} (id, card, amount) values ({id}, '{card}', {amount})")


@pytest.mark.parametrize(("name", "live", "decision"), [("past", "false", None), ("present", "true", "approve")])
def test_the_first_snapshot_is_decided_only_if_the_source_is_live(shared, postgres, follow, name, live, decision):
    sql(postgres, TABLE.format(name=name))
    follow(name, payments(name), f'live = {live}\nlabel_delay = "1h"\n')
    shared.until_size(name, 2)
    pay(postgres, name, 3, 30)
    until_rows(shared, name, "n frauds decision", {1: (0, 0, decision), 2: (1, 1, decision), 3: (2, 1, "approve")})


def test_a_label_without_a_time_is_stored_but_not_counted(shared, postgres, follow):
    sql(postgres, TABLE.format(name="undated"))
    follow("undated", payments("undated"))
    until_rows(shared, "undated", "is_fraud frauds", {1: (True, 0), 2: (None, 0)})
    eventually(lambda: "`label_delay`" in str(shared.status("undated")["warnings"]))


def test_a_new_column_is_filled_before_its_backfill_and_changes_no_decision(shared, postgres, follow):
    sql(postgres, TABLE.format(name="tipped"))
    follow("tipped", payments("tipped"))
    shared.until_size("tipped", 2)
    pay(postgres, "tipped", 3, 30)
    until_rows(shared, "tipped", "decision", {1: (None,), 2: (None,), 3: ("approve",)})

    sql(postgres, "alter table tipped add tip real default 1")
    assert "today's values" in shared.apply(payments("tipped", limit=5, column=TIP, feature=TIPS))
    until_rows(shared, "tipped", "tip tips decision", {1: (1, 0, None), 2: (1, 1, None), 3: (1, 2, "approve")})


def test_a_later_snapshot_brings_back_no_erased_event_unless_a_reset_is_forced(shared, postgres, follow):
    sql(postgres, TABLE.format(name="erased"))
    follow("erased", payments("erased"))
    shared.until_size("erased", 2)
    shared.run("map", "erase", "erased", "ann", "--yes", "--detach")
    # The last stage would wait a minute for the sinks, and no longer concerns the rows.
    eventually(lambda: "purge" in shared.run("--json", "job", "list"))
    shared.run("connector", "pause", "erased")
    pay(postgres, "erased", 3, 30, card="bob")

    shared.run("connector", "reset", "erased", "--to", "earliest")
    eventually(lambda: "skipped_rows" in shared.status("erased").get("warning_kinds", []))
    until_rows(shared, "erased", "decision", {3: (None,)})

    # The same holds for a snapshot by Debezium.
    old = {"id": 1, "card": "ann", "time": "2020-01-01T00:00:00Z", "amount": 10}
    append(shared, "erased-log", {"op": "r", "after": old})
    shared.apply(log_source("erased-log", "erased") + 'envelope = "debezium"\nlive = true\n')
    eventually(lambda: "skipped_rows" in shared.status("erased-log").get("warning_kinds", []))
    assert shared.size("erased") == 1

    shared.run("connector", "reset", "erased", "--to", "earliest", "--force")
    shared.until_size("erased", 3)


def test_a_label_follows_a_table_that_keeps_its_old_time_and_may_have_the_time_of_its_event(shared, postgres, follow):
    sql(postgres, "create table stale (id int primary key, card text, time timestamptz default now(), amount real, is_fraud bool, at timestamptz)")
    sql(postgres, "alter table stale replica identity full; insert into stale values (1, 'ann', now(), 1, false, now())")
    follow("stale", payments("stale"), 'columns.is_fraud_at = "at"\n')
    shared.until_size("stale", 1)
    sql(postgres, "insert into stale values (2, 'ann', now(), 1, true, now())")
    for change in "is_fraud = false", "amount = 2", "is_fraud = true":
        sql(postgres, f"update stale set {change} where id = 2")
    sql(postgres, "insert into stale values (3, 'ann', now() + interval '30 s', 1)")
    until_rows(shared, "stale", "is_fraud frauds", {1: (False, 0), 2: (True, 0), 3: (None, 1)})
    assert [len((row["is_fraud_changes"] or "").split()) for row in shared.rows("stale") if row["id"] == 2] == [3]


def test_a_column_that_becomes_a_label_catches_up_with_its_table(shared, postgres, follow):
    sql(postgres, TABLE.format(name="declared") + "; alter table declared add tip real default 1")
    follow("declared", payments("declared", column=TIP))
    shared.until_size("declared", 2)
    sql(postgres, "update declared set tip = 2")
    eventually(lambda: shared.status("declared")["differing"] == 2)
    shared.apply(payments("declared", column=TIP.replace(" }", ", label = true }")))
    until_rows(shared, "declared", "tip", {1: (2,), 2: (2,)})


def test_a_source_that_is_behind_counts_each_label_from_its_commit(shared, postgres, follow):
    sql(postgres, TABLE.format(name="behind") + "; truncate behind")
    follow("behind", payments("behind"))
    shared.run("connector", "pause", "behind")
    for id in range(4):
        pay(postgres, "behind", id, 1)
        # Times have milliseconds, and a label must fall between two payments.
        sql(postgres, f"select pg_sleep(0.002); update behind set is_fraud = true where id = {id}")
        sql(postgres, "select pg_sleep(0.002)")
    shared.run("connector", "resume", "behind")
    until_rows(shared, "behind", "frauds", {id: (id,) for id in range(4)})
