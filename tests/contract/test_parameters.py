"""The values of placeholders in conditions and updates. The call `query` returns the number of its rows."""

from datetime import timedelta

import pytest
from client import fails
from tagged import EPOCH

HOSTILE = "O'Hara' OR '\\\"&é' <> ':text -- "


def test_a_value_with_a_quote_is_only_a_value(rows):
    rows.put_all(rows=[(1, {"text": "a"}), (2, {"text": "b"})])
    hostile = {"parameters": {"text": HOSTILE}}
    assert rows.query(where="text = :text", **hostile) == 0
    stored = rows.execute(key=1, update="SET text = :text", **hostile)
    assert stored.value == {"text": HOSTILE}
    assert rows.query(where="text = :text", **hostile) == 1
    events = rows.subscribe(where="text = :text", **hostile)
    assert events.next() == ["snapshot", stored]
    [stored] = rows.execute_all(keys=[2], update="SET text = :text", **hostile)
    assert events.next() == ["added", stored]


@pytest.mark.smoke
@pytest.mark.parametrize(
    "column, value",
    [("flag", True), ("n", -(2**63)), ("n", 2**53 + 1), ("wide", 0.1), ("blob", b"\0'\xff"), ("time", EPOCH)],
)
def test_a_parameter_keeps_its_type(rows, column, value):
    rows.put_all(rows=[(1, {"small": 1}), (2, {"small": 1})])
    assert rows.execute(key=1, update=f"SET {column} = :x", parameters={"x": value}).value[column] == value
    assert rows.query(where=f"{column} = :x", parameters={"x": value}) == 1
    assert rows.execute(key=1, update=f"SET {column} = :x", parameters={"x": None}).value == {"small": 1}


def test_a_parameter_may_be_an_interval_or_a_list(rows):
    rows.put_all(rows=[(key, {"time": EPOCH}) for key in (1, 2, 3)])
    delay = timedelta(days=1, milliseconds=1)
    later = rows.execute(key=1, update="SET time = time + :delay", parameters={"delay": delay})
    assert later.value == {"time": EPOCH + delay}
    assert [rows.query(where="id IN (:ids)", parameters={"ids": ids}) for ids in ([1, 3, 4], [])] == [2, 0]


def test_a_missing_parameter_is_named_and_an_unused_one_is_ignored(rows):
    rows.put(key=1, row={"n": 1})
    assert rows.query(where="n = :least", parameters={"least": 1, "other": 2}) == 1
    with fails("invalid", match="least"):
        rows.query(where="n = :least", parameters={"other": 2})
    with fails("invalid", match="step"):
        rows.execute(key=1, update="SET n = n + :step")
