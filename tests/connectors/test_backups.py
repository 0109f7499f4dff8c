"""Scheduled backups to MinIO, and restores from there."""

import io
import json
import threading
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import PASSWORD, SENSORS, check_readings, eventually, reading, readings
from minio import Minio

ROWS = 1000
RULES = """
[binding.limits]
map = "readings"
decision = { column = "state", rules = [{ name = "busy", when = "n > 9", then = "busy" }], otherwise = "calm", fallback = "calm" }
"""


class Bucket:
    """A new bucket. The command line reaches it by the variables of AWS."""

    def __init__(self, server, name, monkeypatch):
        self.server, self.name = server, name
        self.client = Minio(server.address, access_key="grid", secret_key=PASSWORD, secure=False)
        eventually(lambda: self.client.make_bucket(name), Exception)
        for key, value in {"ACCESS_KEY_ID": "grid", "SECRET_ACCESS_KEY": PASSWORD, "ENDPOINT_URL": f"http://{server.address}"}.items():
            monkeypatch.setenv(f"AWS_{key}", value)

    def schedule(self, more=""):
        return f"""
[connection.vault]
type = "s3"
bucket = "{self.name}"
endpoint = "http://{self.server.address}"
access_key_id = "grid"
secret_access_key = {{ secret = "password" }}
serves = "backups"
[backup.often]
connection = "vault"
every = "2s"
keep = 2
{more}"""

    def files(self, prefix=""):
        return [file.object_name for file in self.client.list_objects(self.name, prefix, recursive=True)]

    def put(self, name, content):
        self.client.put_object(self.name, name, io.BytesIO(content), len(content))


@pytest.fixture
def bucket(s3, request, monkeypatch):
    return Bucket(s3, request.node.name[5:45].replace("_", "-").strip("-"), monkeypatch)


def fill(grid):
    grid.apply(readings().replace("columns = [", 'scores = [{ name = "state", type = "str" }]\ncolumns = [') + RULES)
    path = grid.directory / "readings.jsonl"
    path.write_text("".join(json.dumps(reading(number)) + "\n" for number in range(ROWS)))
    grid.run("map", "load", "readings", path)


def status(grid):
    return eventually(lambda: json.loads(grid.run("--json", "get", "backup", "often")))["status"]


def until(grid, test):
    return eventually(lambda: bool(test(found := status(grid))) and found)


def test_s3_backups_go_on_when_their_node_is_killed_in_one_and_when_the_store_fails(three, bucket):
    fill(three)
    three.apply(bucket.schedule())
    first = until(three, lambda status: status["last"])
    runner = next(node for node in three.nodes if node.name == first["node"])
    # Stops the node at a moment at which the bucket has a backup without its last file.
    def stop_in_a_backup():
        for _ in range(200):
            if incomplete(bucket):
                runner.pause()
                if incomplete(bucket):
                    return True
                runner.resume()
        return False

    eventually(stop_in_a_backup)
    runner.kill()
    abandoned = incomplete(bucket)
    killed_at = status(three)["last_at"]
    until(three, lambda status: status["node"] not in (None, runner.name) and status["last_at"] != killed_at)

    bucket.server.kill()
    failing = until(three, lambda status: status["error"])
    metrics = urllib.request.urlopen(f"http://{next(node for node in three.nodes if node is not runner).address}/metrics").read().decode()
    assert 'embergrid_backup_age_seconds{backup="often"' in metrics
    bucket.server.start()
    until(three, lambda status: not status["error"] and status["last"] != failing["last"])
    eventually(lambda: not abandoned & directories(bucket) and len(directories(bucket) - incomplete(bucket)) == 2)
    three.apply(bucket.schedule("paused = true"))
    assert f"{ROWS:,} rows" in eventually(lambda: three.run("backup", "verify", status(three)["last"]))


def directories(bucket):
    return {name.split("/")[1] for name in bucket.files("often/") if name.count("/") == 2}


def incomplete(bucket):
    files = [name.split("/")[1:] for name in bucket.files("often/") if name.count("/") == 2]
    return {directory for directory, _ in files} - {directory for directory, name in files if name == "checksums"}


def test_s3_brings_a_dropped_map_back_while_another_takes_writes(three, bucket):
    fill(three)
    three.apply('[map.notes]\nkey = { name = "id", type = "i64" }\ncolumns = [{ name = "n", type = "i64" }]')
    location = f"s3://{bucket.name}/monday"
    three.run("backup", location)
    three.run("binding", "delete", "limits")
    three.run("map", "drop", "readings", "--yes")

    rows = next(name for name in bucket.files("monday/") if name.endswith(".rows"))
    for name, content in (rows, b"damaged"), (rows, None), ("monday/checksums", None):
        original = bucket.client.get_object(bucket.name, name).read()
        bucket.put(name, content) if content else bucket.client.remove_object(bucket.name, name)
        for command in ["restore", location, "--map", "readings"], ["backup", "verify", location]:
            refused = three.command(*command)
            assert refused.returncode != 0 and name.split("/")[1] in refused.stderr, refused
        assert "readings" not in three.run("map", "list")
        bucket.put(name, original)

    done, statuses = threading.Event(), []

    def write():
        while not done.is_set():
            url = f"http://{three.nodes[0].address}/v1/maps/notes/rows/{len(statuses)}"
            # On a busy machine a lease can expire at any time.
            request = urllib.request.Request(url, b'{"n": 1}', method="PUT")
            statuses.append(eventually(lambda: urllib.request.urlopen(request).status, (OSError,)))

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            assert f"{ROWS:,} rows restored" in three.run("restore", location, "--map", "readings")
        finally:
            done.set()
        writer.result()
    assert three.size("notes") == len(statuses) > 0

    three.run("map", "put", "readings", ROWS, json.dumps({key: value for key, value in reading(ROWS).items() if key != "id"}))
    restored = three.rows("readings")
    check_readings(restored, ROWS + 1)
    assert all(row["state"] == ("busy" if row["id"] // SENSORS > 9 else "calm") for row in restored)
