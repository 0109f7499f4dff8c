"""Decisions equal DuckDB's `CASE` over the stored rows, and are in every kind of reply."""

import json
import urllib.request
from dataclasses import replace

import duckdb
import pytest
from test_connectors import wait_until

from embergrid import BindingSpec, Decision, FilesConnection, Rule, SourceSpec

RULES = [
    Rule("small", when="amount < 10", then="approve"),
    Rule("high", when="risk > 0.6", then="decline"),
    Rule("odd", when="risk > 0.3 or note = 'new'", then="review"),
]


@pytest.fixture
def noted(frame):
    return frame.assign(note=[[None, "new", "old"][at % 3] for at in range(len(frame))])


@pytest.fixture
def orders(grid, name, bind, noted):
    bind(noted)
    decision = Decision("decision", rule_column="rule", rules=RULES, otherwise="approve", fallback="review")
    grid.apply(replace(grid.spec(BindingSpec, f"{name}-risk"), decision=decision))
    # Binding the model again must not drop the rules.
    return bind(noted)


@pytest.mark.smoke
def test_decisions_equal_sql_over_the_rows(orders, noted):
    replied = orders.put_all(noted)
    rows = orders.query("true").to_arrow()
    outcome = " ".join(f"when {rule.when} then '{rule.then}'" for rule in RULES)
    rule = " ".join(f"when {rule.when} then '{rule.name}@2'" for rule in RULES)
    query = f"select id, decision, rule, case {outcome} else 'approve' end, case {rule} else 'otherwise@2' end from t"
    compared = {row[0]: row[1:] for row in duckdb.from_arrow(rows).query("t", query).fetchall()}
    assert len(compared) == len(noted)
    assert all(row[:2] == row[2:] for row in compared.values())
    assert {row[1] for row in compared.values()} == {"small@2", "high@2", "odd@2", "otherwise@2"}
    assert list(zip(replied.decision, replied.rule, strict=True)) == [compared[key][:2] for key in noted.id]


def test_one_write_has_its_decision_in_python_and_over_http(orders, name, address):
    row, expected = {"amount": 1.0, "country": "DE"}, {"decision": "approve", "rule": "small@2"}
    assert orders.put(1, row).scores.items() >= expected.items()
    headers = {"Content-Type": "application/json"}
    put = urllib.request.Request(
        f"http://{address}/v1/maps/{name}/rows/2", json.dumps(row).encode(), headers, method="PUT"
    )
    with urllib.request.urlopen(put) as reply:
        assert json.load(reply)["decisions"] == expected


def test_rows_of_a_file_source_are_decided(grid, orders, name, tmp_path):
    (tmp_path / "orders.log").write_text('{"id": 1, "amount": 1.0, "country": "DE", "note": null}\n')
    connection = FilesConnection(name, directory=str(tmp_path), shared=True)
    grid.apply([connection, SourceSpec(name, connection=name, path="*.log", map=name)])
    wait_until(lambda: orders.size() == 1)
    [row] = orders.query("true").to_arrow().to_pylist()
    assert (row["decision"], row["rule"]) == ("approve", "small@2")
    for kind in "source", "connection":
        grid.delete(kind, name)
