"""Integers beyond 2^53 keep their digits, or are refused."""

import json

import pytest
import requests
from test_http import call
from test_open_inference import identity

BIG = 1_850_000_000_000_000_123
KINDS = {"n": "i64", "at": "timestamp", "single": "f32", "wide": "f64", "v": "vector<f32,1>"}


@pytest.fixture
def url(address, name):
    """Of a map with the empty row 1."""
    url = f"http://{address}/v1/maps/{name}"
    columns = [{"name": column, "type": kind, "nullable": True} for column, kind in KINDS.items()]
    call("PUT", url, json={"key": {"name": "id", "type": "i64"}, "columns": columns})
    call("PUT", f"{url}/rows/1", json={})
    yield url
    requests.delete(url)


def deploy(address, name, datatype):
    call("POST", f"http://{address}/v1/models/{name}/versions", files={"file": ("model.onnx", identity([datatype]))})


def test_http_takes_texts_and_gives_them_on_request(address, name, url):
    deploy(address, name, "INT64")
    text = str(BIG)
    key = {"id": text, "__affinity": text}
    for method, path, body in [
        ("POST", f"{url}/rows?time_unit=ns", [{**key, "n": "7", "at": text}]),
        ("POST", f"{url}/update", [{**key, "n": text}]),
        ("PUT", f"{url}/rows/{BIG}?affinity={BIG}&old=true", {"n": text}),
        ("POST", f"{url}/get", [key]),
        ("POST", f"{url}/execute", {"update": "SET wide = 1", "keys": [key]}),
        ("GET", f"{url}/rows?where=n={BIG}", None),
        ("GET", f"{url}/sample?window_ms=3600000", None),
        ("POST", f"http://{address}/v1/sql", {"statement": f"SELECT max(n) FROM {name}"}),
        ("POST", f"http://{address}/v1/models/{name}/predict", [{"INT64": text}]),
    ]:
        plain, quoted = (repr(call(method, path, json=body, params={"big_integers_as_text": on})) for on in (False, True))
        assert plain.count(repr(text)) < quoted.count(repr(text)) == quoted.count(text), path
    with requests.get(f"{url}/events?where=n>0&big_integers_as_text=true", stream=True, timeout=60) as response:
        event = next(json.loads(line[5:]) for line in response.iter_lines() if b'"row"' in line)
    assert (event["key"], event["row"]["n"]) == (text, text)
