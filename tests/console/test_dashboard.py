"""Asks a real Prometheus every expression of the Grafana dashboard."""

import json
import os
import re
import shutil
import subprocess
import urllib.request
from urllib.parse import urlencode

import pytest
from harness import PATIENCE_S, ROOT, eventually, free_port

DASHBOARD = json.loads((ROOT / "cluster/dashboard.json").read_text())
#: The values that Grafana would put in.
VARIABLES = {"$job": "embergrid", "$map": "payments", "$__rate_interval": "1m"}


@pytest.fixture
def prometheus(grid, tmp_path):
    """Scrapes all nodes every second. Yields a function from an expression to its series."""
    program = os.environ.get("PROMETHEUS") or shutil.which("prometheus")
    assert program, "install Prometheus, or name it in the variable PROMETHEUS"
    token, address = grid.add_user("prometheus", "monitor"), f"127.0.0.1:{free_port()}"
    targets = [{"targets": [node.address for node in grid.nodes]}]
    job = {"job_name": VARIABLES["$job"], "scrape_interval": "1s", "authorization": {"credentials": token}, "static_configs": targets}
    (tmp_path / "prometheus.yml").write_text(json.dumps({"scrape_configs": [job]}))

    def query(expression):
        for name, value in VARIABLES.items():
            expression = expression.replace(name, value)
        with urllib.request.urlopen(f"http://{address}/api/v1/query?{urlencode({'query': expression})}", timeout=PATIENCE_S) as response:
            return json.load(response)["data"]["result"]

    options = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address={address}", "--log.level=warn"]
    with subprocess.Popen([program, *options], cwd=tmp_path) as server:
        try:
            eventually(lambda: len(query("up == 1")) == 3, (AssertionError, OSError))
            yield query
        finally:
            server.kill()


def test_no_expression_is_empty(grid, prometheus):
    grid.shadow("fraud > 0.7")
    grid.run("binding", "promote", "fraud", "--guarded")
    # Drift is reported from 1,000 writes on, and another test may have restarted a node.
    grid.pay(1000)

    def check(expression, labels):
        series = [one for one in prometheus(expression) if one["value"][1] != "NaN"]
        assert series, f"{expression} is empty"
        assert all(one["metric"].keys() >= set(labels) for one in series), f"{expression} lacks one of {labels}"

    targets = [target for panel in DASHBOARD["panels"] for target in panel.get("targets", [])]
    assert len(targets) > 20
    for target in targets:
        eventually(lambda: check(target["expr"], re.findall(r"{{(\w+)}}", target.get("legendFormat", ""))))
    for variable in DASHBOARD["templating"]["list"]:
        if variable["type"] == "query":
            expression, label = re.fullmatch(r"label_values\((.*), (\w+)\)", variable["query"]).groups()
            assert VARIABLES[f"${variable['name']}"] in {one["metric"][label] for one in prometheus(expression)}
    grid.shadow("fraud > 0.7")
