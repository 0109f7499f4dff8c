"""Schemathesis holds a node to the OpenAPI description that it serves."""

import json
import subprocess
import sys
from pathlib import Path

import pytest
import requests
from test_open_inference import identity


@pytest.fixture
def url(address):
    """Of a node with the map, row, model and binding that `schemathesis.toml` names."""
    url = f"http://{address}"
    columns = {"columns": [{"name": "amount", "type": "f64"}], "scores": [{"name": "score", "type": "f32"}]}
    binding = {"model": "fuzzed@1", "features": {"FP32": "amount"}, "outputs": {"score": "FP32_out[0]"}}
    for response in [
        requests.put(f"{url}/v1/maps/fuzzed", json={"key": {"name": "id", "type": "str"}, **columns}),
        requests.post(f"{url}/v1/models/fuzzed/versions", files={"file": ("model.onnx", identity(["FP32"]))}),
        requests.put(f"{url}/v1/maps/fuzzed/bindings/fuzzed", json={**binding, "deadline_ms": 60_000}),
        requests.post(f"{url}/v1/maps/fuzzed/rows", json=[{"id": key, "amount": 1} for key in range(20)]),
    ]:
        assert response.status_code == 200, response.text
    return url


def without_precondition(description):
    """No map has a generated layout, so requests with that header would reach no handler."""
    for operations in description["paths"].values():
        for operation in operations.values():
            operation["parameters"] = [each for each in operation["parameters"] if each["name"] != "if-map-layout"]
    return description


def test_schemathesis_finds_nothing(url, tmp_path):
    config = Path(__file__).with_name("schemathesis.toml")
    schema = tmp_path / "openapi.json"
    schema.write_text(json.dumps(without_precondition(requests.get(f"{url}/openapi.json").json())))
    command = [sys.executable, "-m", "schemathesis.cli", "--config-file", config, "run", schema, "--url", url]
    subprocess.run(command, cwd=tmp_path, check=True, timeout=1_200)
