"""List, pause, resume and reset."""

import time

import pytest

import embergrid
from embergrid import Column, FilesConnection, Key, MapSpec, SourceSpec


def wait_until(is_so):
    for _ in range(1200):
        if is_so():
            return
        time.sleep(0.1)
    pytest.fail("the condition stays false")


def test_a_source_is_listed_paused_resumed_and_reset(grid, name, tmp_path):
    def status():
        (listed,) = [each for each in grid.connectors() if each["name"] == name]
        return listed["status"]

    log = tmp_path / "app.log"
    log.write_text('{"id": 1, "x": 0.5}\n')
    connection = FilesConnection(name, directory=str(tmp_path), shared=True)
    source = SourceSpec(name, connection=name, path="*.log", map=name)
    grid.apply([MapSpec(name, key=Key("id", "i64"), columns=[Column("x", "f64")]), connection, source])
    rows = grid.map(name)
    wait_until(lambda: (status()["state"], status()["records"], status()["lag"]["bytes"]) == ("running", 1, 0))

    assert grid.pause_connector(name)["status"]["state"] == "paused"
    assert grid.connector(name)["status"]["state"] == "paused"
    assert grid.spec(SourceSpec, name).path == "*.log"
    rows.remove(1)
    with log.open("a") as file:
        file.write('{"id": 2, "x": 1.5}\n')
    assert grid.resume_connector(name)["status"]["state"] != "paused"
    wait_until(lambda: rows.get(2) is not None)
    assert rows.get(1) is None

    assert grid.retry_connector(name)["sent"] == 0
    assert grid.reset_connector(name, "earliest")["kind"] == "source"
    wait_until(lambda: rows.size() == 2)
    with pytest.raises(embergrid.InvalidError):
        grid.reset_connector(name, "yesterday")

    for kind in "source", "connection", "map":
        grid.delete(kind, name)
    with pytest.raises(embergrid.NotFoundError):
        grid.pause_connector(name)
