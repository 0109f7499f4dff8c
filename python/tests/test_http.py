"""The HTTP API, as `requests` speaks it."""

import csv
import gzip
import itertools
import json
import time
from pathlib import Path

import pytest
import requests

ROOT = Path(__file__).parents[2]
SCHEMA = {"key": {"name": "id", "type": "i64"}, "columns": [{"name": "x", "type": "f64", "nullable": True}]}


def call(method, url, status=200, **options):
    response = requests.request(method, url, timeout=60, **options)
    assert response.status_code == status, response.text
    return response.json() if response.content else None


@pytest.fixture
def url(address):
    """Of an empty map."""
    url = f"http://{address}/v1/maps/http"
    call("PUT", url, json=SCHEMA)
    yield url
    requests.delete(url)


def test_a_condition_that_is_not_met_is_a_conflict(url):
    row = f"{url}/rows/1"
    call("PUT", f"{row}?if=present", 409, json={})
    version = call("PUT", f"{row}?if=absent", json={"x": 1})["version"]
    call("PUT", f"{row}?if=absent", 409, json={})
    assert call("PUT", f"{row}?if_version={version}&old=true", json={"x": 2})["old"] == {"x": 1}
    call("DELETE", f"{row}?if_version={version}", 409)
    call("PUT", row, 400, json={}, headers={"if-match": '"1"'})
    for query in ["if=new", "if=absent&if_version=1", "ttl=5", "ttl_ms=0", "ttl_ms=5&ttl_ms=6"]:
        call("PUT", f"{row}?{query}", 400, json={})
    assert call("POST", f"{row}/execute", json={"update": "SET x = x + 1"})["row"] == {"x": 3}


def test_rows_expire(url):
    call("POST", f"{url}/rows?ttl_ms=1", json=[{"id": 1}])
    call("POST", f"{url}/rows", json=[{"id": 2}, {"id": 3}])
    call("PUT", f"{url}/rows/2/ttl", json={"ttl_ms": 1})
    call("PUT", f"{url}/rows/3/ttl", json={"ttl_ms": None})
    call("PUT", f"{url}/rows/3/ttl", 400, json={})
    call("PUT", f"{url}/rows/4/ttl", 404, json={"ttl_ms": 1})
    for _ in range(600):
        if [row["key"] for row in call("GET", f"{url}/rows")["rows"]] == [3]:
            return
        time.sleep(0.1)
    pytest.fail("the rows have not expired")


def test_each_row_of_a_batch_has_its_answer(url):
    rows = [{"x": 1}, {"id": 1, "x": float("nan")}, {"id": 2, "y": 1}, {"id": 1, "__affinity": "a", "x": 5}, 7]
    put = call("POST", f"{url}/rows", 207, data=json.dumps(rows))
    assert (put["failed"], ["error" in row for row in put["rows"]]) == (3, [True, False, True, False, True])
    plain, absent, placed, rounded = call("POST", f"{url}/get", json=[1, 2, {"id": 1, "__affinity": "a"}, 1.0])["rows"]
    assert (plain["row"], absent, rounded["class"]) == ({"x": None}, None, "invalid")
    assert placed == call("GET", f"{url}/rows/1?affinity=a") and placed["affinity"] == "a"
    assert call("POST", f"{url}/rows?if=absent", 207, json=[{"id": 1}])["rows"][0]["class"] == "conflict"
    assert [row["removed"] for row in call("POST", f"{url}/delete", json=[1, 1, 2])["rows"]] == [True, False, False]
    assert call("POST", f"{url}/get", json=[]) == call("GET", f"{url}/rows?limit=0") == {"rows": []}


def test_a_plain_map_takes_batches(url):
    assert call("PUT", f"{url}-plain")["resource"]["spec"]["kind"] == "plain"
    call("POST", f"{url}-plain/rows", json=[{"__key": "a", "__value": "AAH/"}])
    assert call("GET", f"{url}-plain/rows/a")["row"] == "AAH/"
    call("DELETE", f"{url}-plain", 204)


def test_batches_are_bounded(url):
    assert "100000" in call("POST", f"{url}/get", 400, json=[1] * 100_001)["error"]
    assert "nothing was done" in call("POST", f"{url}/rows", 400, json=[{"id": 1}] + [{}] * 1_001)["error"]
    bomb = {"data": gzip.compress(b" " * (33 << 20)), "headers": {"content-encoding": "gzip"}}
    assert "server.batch_bytes" in call("POST", f"{url}/rows", 400, **bomb)["hint"]
    assert call("GET", f"{url}/count") == {"count": 0}


def events(url, **headers):
    with requests.get(f"{url}/events", {"where": "x > 0"}, headers=headers, stream=True, timeout=60) as response:
        lines = response.iter_lines(decode_unicode=True)
        while fields := dict(line.partition(": ")[::2] for line in itertools.takewhile(bool, lines)):
            if fields.get("event", "bookmark") != "bookmark":
                yield {**fields, **json.loads(fields["data"])}


def test_events_resume_after_the_last_id(url):
    call("POST", f"{url}/rows", json=[{"id": 1, "x": 1}, {"id": 2, "x": 0}])
    first = events(url)
    assert [next(first)["key"], next(first)["event"]] == [1, "snapshot_end"]
    call("PUT", f"{url}/rows/2", json={"x": 2})
    added = next(first)
    assert (added["event"], added["row"]) == ("added", {"x": 2})
    first.close()
    call("DELETE", f"{url}/rows/1")
    second = events(url, **{"last-event-id": added["id"]})
    removed = next(second)
    assert (removed["event"], removed["row"], removed["old"]) == ("removed", None, {"x": 1})
    call("GET", f"{url}/events?from=forged", 400)
    call("DELETE", url, 204)
    assert [event["event"] for event in second] == ["error"]


@pytest.mark.smoke
def test_from_files_to_scores(address):
    url, model = f"http://{address}/v1/maps/screening", f"http://{address}/v1/models/breast-cancer"
    folder = ROOT / "models/breast-cancer/1"
    files = [("file", (str(path.relative_to(folder)), path.read_bytes())) for path in folder.rglob("*.*")]
    call("POST", f"{model}/versions", 400, files=files + files)
    assert call("POST", f"{model}/versions", files=files)["version"] == 1
    assert call("PUT", f"{model}/aliases/champion", json={"version": 1})["diff"] == ["+ aliases.champion = 1"]
    call("PUT", url, data=(ROOT / "cluster/screening.schema.toml").read_bytes())
    binding = {"model": "breast-cancer@champion", "outputs": {"malignant": "probabilities.malignant"}}
    call("PUT", f"{url}/bindings/b", 400, json={**binding, "map": "other"})
    call("PUT", f"{url}/bindings/b", json={**binding, "deadline_ms": 60_000})

    features = call("GET", model)["status"]["versions"][0]["inputs"][0]["features"]
    lines = csv.DictReader((folder.parent / "data.csv").read_text().splitlines())
    rows = [{**line, **{name: float(line[name]) for name in features}} for line in lines]
    stored = [row["scores"][0]["values"]["malignant"] for row in call("POST", f"{url}/rows", json=rows)["rows"]]
    predicted = call("POST", f"{model}@champion/predict", json=rows * 8)["rows"]
    assert [row["probabilities"]["malignant"] for row in predicted] == pytest.approx(stored * 8, abs=1e-6)
    assert call("GET", f"{url}/count?where=malignant > 0.9")["count"] == sum(score > 0.9 for score in stored) > 0
    assert call("POST", f"{model}/predict", json=[])["rows"] == []
    for wrong in [{}, {**rows[0], "mean_area": None}, {**rows[0], "mean_area": "large"}]:
        assert "row 1" in call("POST", f"{model}/predict", 400, json=[rows[0], wrong])["error"]

    call("DELETE", f"{model}/versions/1", 409)
    call("DELETE", f"{url}/bindings/b", 204)
    assert "no longer be explained" in call("DELETE", model)["leftovers"][0]
    call("DELETE", url, 204)
