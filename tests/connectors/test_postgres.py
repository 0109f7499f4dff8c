"""PostgreSQL sources and sinks against the real server."""

from clients import sql
from harness import SENSORS, check_readings, eventually, free_port, reading, readings


def connection(port, secret="password"):
    return f'[connection.db]\ntype = "postgres"\nhost = "127.0.0.1"\nport = {port}\ndatabase = "postgres"\nuser = "grid"\npassword = {{ secret = "{secret}" }}\n'


def source(table):
    return f'[source.in]\nconnection = "db"\ntable = "{table}"\nmap = "readings"\n'


def create(postgres, table):
    sql(postgres, f"create table {table} (id bigint primary key, sensor text, time timestamptz, value numeric, note text)")


def insert(postgres, table, first, end):
    time = f"timestamptz 'epoch' + ({reading(0)['time']} + i) * interval '1 ms'"
    sql(postgres, f"insert into {table} select i, 's' || i % {SENSORS}, {time}, i / 4.0 from generate_series({first}, {end - 1}) i")


def test_snapshot_and_changes_arrive_once_through_kills(three, postgres):
    create(postgres, "changes")
    insert(postgres, "changes", 0, 1000)
    text = readings() + connection(postgres.port) + source("changes")
    assert "REPLICA IDENTITY FULL" in three.refusal(text)
    sql(postgres, "alter table changes replica identity full")
    three.apply(text)
    insert(postgres, "changes", 1000, 2000)
    three.restart()
    insert(postgres, "changes", 2000, 3000)
    postgres.kill()
    postgres.start()
    insert(postgres, "changes", 3000, 4000)
    three.until_size("readings", 4000)
    check_readings(three.rows("readings"), 4000)

    sql(postgres, "update changes set note = 'checked' where id = 5; delete from changes where id >= 3990")
    three.until_size("readings", 3990)
    eventually(lambda: [row["id"] for row in three.rows("readings") if row["note"]] == [5])
    sql(postgres, "truncate changes")
    assert "--skip" in three.until_state("in", "failed")["error"]
    three.run("connector", "resume", "in", "--skip")
    insert(postgres, "changes", 5000, 5010)
    three.until_size("readings", 4000)
    three.run("delete", "source", "in", "--yes")
    assert sql(postgres, "select * from pg_replication_slots") == []


def test_a_mirror_follows_removals_and_sets_aside_what_the_table_refuses(grid, postgres):
    assert "password" in grid.refusal(connection(postgres.port, "wrong"))
    assert "port" in grid.refusal(connection(free_port()))
    create(postgres, "origin")
    sql(postgres, "alter table origin replica identity full")
    insert(postgres, "origin", 0, 100)
    grid.apply(readings() + connection(postgres.port) + source("origin"))
    grid.until_size("readings", 100)
    grid.apply('[sink.out]\nconnection = "db"\nmap = "readings"\ntable = "mirror"\nsnapshot = true\nremovals = "delete"\n')
    eventually(lambda: bool(sql(postgres, "select 1 from pg_tables where tablename = 'mirror'")))

    def until_mirrored(ids):
        eventually(lambda: [row["id"] for row in sql(postgres, "select id from mirror order by id")] == list(ids))

    until_mirrored(range(100))
    sql(postgres, "alter table mirror add check (id <> 105); delete from origin where id < 10")
    insert(postgres, "origin", 100, 110)
    until_mirrored([*range(10, 105), *range(106, 110)])
    assert grid.size("out-dead") == 1

    eventually(lambda: grid.status("out")["state"] == "running")
    grid.run("connector", "pause", "out")
    sql(postgres, "delete from embergrid_sinks; delete from origin where id < 106")
    grid.until_size("readings", 4)
    grid.command("connector", "resume", "out")
    grid.until_state("out", "failed")
    grid.run("connector", "reset", "out", "--to", "earliest")
    until_mirrored(range(106, 110))
    grid.run("delete", "source", "in", "--yes")
