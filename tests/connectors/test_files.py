"""Log files on disk, and Parquet files on disk and on MinIO."""

import json
import shutil

import duckdb
from harness import PASSWORD, check_readings, eventually, reading, readings
from minio import Minio


def directory(cluster):
    return f'[connection.files]\ntype = "files"\ndirectory = "{cluster.files}"\nshared = true\n'


def source(path, more=""):
    return f'[source.in]\nconnection = "files"\npath = "{path}"\nmap = "readings"\n{more}\n'


def append(path, first, end):
    with path.open("a") as log:
        log.writelines(json.dumps(reading(number)) + "\n" for number in range(first, end))


def write_parquet(path, first, end):
    lines = path.with_suffix(".jsonl")
    append(lines, first, end)
    duckdb.sql(f"copy (select id, sensor, epoch_ms(time) as time, value from '{lines}') to '{path}'")


def test_a_log_that_is_rotated_in_both_ways_is_read_once_through_kills(three):
    log = three.files / "app.log"
    append(log, 0, 1000)
    three.apply(readings() + directory(three) + source("app.log*"))
    three.until_size("readings", 1000)
    append(log, 1000, 2000)
    log.rename(three.files / "app.log.1")
    append(log, 2000, 3000)
    three.restart()
    three.until_size("readings", 3000)

    three.run("connector", "pause", "in")
    append(log, 3000, 4000)
    (three.files / "app.log.1").rename(three.files / "app.log.2")
    shutil.copy(log, three.files / "app.log.1")
    log.write_text("")
    append(log, 4000, 5000)
    line = json.dumps(reading(5000)) + "\n"
    with log.open("a") as file:
        file.write(line[:20])
    three.run("connector", "resume", "in")
    three.until_size("readings", 5000)
    with log.open("a") as file:
        file.write(line[20:])
    three.until_size("readings", 5001)
    check_readings(three.rows("readings"), 5001)
    assert three.size("in-dead") == 0


def test_files_outside_the_roots_are_refused(grid):
    for path, reason in (grid.directory, "connectors.roots"), (grid.secrets, "secrets directory"):
        assert reason in grid.refusal(f'[connection.files]\ntype = "files"\ndirectory = "{path}"\nshared = true\n')
    assert ".." in grid.refusal(readings() + directory(grid) + source("../secrets/*"))


def test_a_restored_source_goes_on_from_its_watermarks(grid, three):
    append(grid.files / "app.log", 0, 100)
    grid.apply(readings() + directory(grid) + source("app.log"))
    grid.until_size("readings", 100)
    grid.run("map", "remove", "readings", "--where", "value < 1", "--yes")
    grid.run("backup", grid.directory / "backup")
    three.files = grid.files
    three.restart()
    three.run("restore", grid.directory / "backup")
    assert three.status("in")["state"] == "paused"
    append(grid.files / "app.log", 100, 200)
    three.run("connector", "resume", "in")
    eventually(lambda: three.size("readings") >= 196)
    assert sorted(row["id"] for row in three.rows("readings")) == list(range(4, 200))


def test_parquet_on_s3_is_read_and_written_once_through_kills(three, s3):
    client = Minio(s3.address, access_key="grid", secret_key=PASSWORD, secure=False)
    eventually(lambda: client.make_bucket("lake"), Exception)

    def upload(number):
        path = three.directory / f"part-{number}.parquet"
        write_parquet(path, number * 1000, (number + 1) * 1000)
        client.fput_object("lake", f"in/{path.name}", str(path))

    def written():
        rows = []
        for file in client.list_objects("lake", "out/", recursive=True):
            assert file.object_name.endswith(".parquet")
            path = three.directory / "written.parquet"
            client.fget_object("lake", file.object_name, str(path))
            rows += duckdb.sql(f"select id, value, n from '{path}'").fetchall()
        return [dict(zip(("id", "value", "n"), row)) for row in rows]

    bucket = f'[connection.files]\ntype = "s3"\nbucket = "lake"\nendpoint = "http://{s3.address}"\naccess_key_id = "grid"\n'
    assert "secret_access_key" in three.refusal(bucket + 'secret_access_key = { secret = "wrong" }\n')
    upload(0)
    upload(1)
    sink = '[sink.out]\nconnection = "files"\nmap = "readings"\npath = "out"\nmax_age = "1s"\n'
    three.apply(readings() + bucket + 'secret_access_key = { secret = "password" }\n' + source("in/*.parquet", 'encoding = "parquet"') + sink)
    upload(2)
    three.restart()
    s3.kill()
    s3.start()
    eventually(lambda: upload(3), Exception)
    three.until_size("readings", 4000)
    check_readings(three.rows("readings"), 4000)
    eventually(lambda: check_readings(written(), 4000))


def test_a_source_gets_past_more_poison_records_than_its_dead_letters_hold(grid):
    log = grid.files / "app.log"
    log.write_text("not JSON\n" * 13_000)
    append(log, 0, 10)
    grid.apply(readings() + directory(grid) + source("app.log"))
    assert "in-dead" in grid.until_state("in", "failed")["error"]
    grid.run("map", "query", "in-dead", "--where", "true", "--columns", "error", "--limit", "5")
    grid.run("map", "remove", "in-dead", "--where", "true", "--yes")
    grid.run("connector", "resume", "in")
    grid.until_size("readings", 10)
