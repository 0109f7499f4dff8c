"""Values and keys. HTTP is the witness, so that a fault on the way in cannot hide one on the way out."""

import base64
import json
import math
import struct
import sys
from datetime import UTC, datetime

import pytest
from client import ClientError, fails
from tagged import EPOCH, MILLISECOND

SINGLE_MAX = (2 - 2.0**-23) * 2.0**127
EXTREMES = {
    "flag": [False, True],
    "small": [-(2**31), 0, 2**31 - 1],
    "n": [-(2**63), 2**53 + 1, 2**63 - 1],
    "single": [-SINGLE_MAX, SINGLE_MAX, 2.0**-149, -0.0, -math.inf, math.inf],
    "wide": [-sys.float_info.max, sys.float_info.max, 5e-324, 0.1, 2e23, -0.0, -math.inf, math.inf],
    "text": ["", "null", "NaN", '"\\\n\0é\u2028😀\U0010ffff', "x" * 1_000_000],
    "blob": [b"", bytes(range(256))],
    "time": [
        datetime(1, 1, 1, tzinfo=UTC),
        EPOCH - MILLISECOND,
        EPOCH,
        datetime(9999, 12, 31, 23, 59, 59, 999_000, UTC),
    ],
    "vector": [[-SINGLE_MAX, 2.0**-149], [-0.0, math.inf], [math.nan, 0.5]],
    "ids": [[], [-(2**63), 2**24 + 1, 2**53 + 1, 2**63 - 1], [7] * 65_536],
    "tags": [[], ["", "null", "7", '"\\\n\0é,😀']],
}


def to_http(value):
    match value:
        case float() if not math.isfinite(value):
            return json.dumps(value)
        case bytes():
            return base64.b64encode(value).decode()
        case datetime():
            return value.isoformat()
        case list():
            return [to_http(element) for element in value]
    return value


def written(node, name, key):
    """The stored row as text, which tells 0.0 from -0.0."""
    return json.dumps(node.http("GET", f"maps/{name}/rows/{key}")["row"])


@pytest.mark.parametrize("column", EXTREMES)
def test_a_column_keeps_its_extremes_both_ways(node, name, rows, column):
    for value in [*EXTREMES[column], None]:
        row = {column: value}
        node.http("PUT", f"maps/{name}/rows/0", {column: to_http(value)})
        assert repr(rows.get(key=0).value.get(column)) == repr(value)
        rows.put(key=3, row={})
        rows.put(key=2, row=row, if_version=rows.put(key=2, row={}))
        rows.put_all(rows=[(1, row)])
        rows.update_all(rows=[(3, row)])
        assert {written(node, name, key) for key in (1, 2, 3)} == {written(node, name, 0)}


def test_nan_is_a_value_except_that_python_writes_it_as_null(node, name, rows, language):
    row = {"single": math.nan, "wide": math.nan}
    node.http("PUT", f"maps/{name}/rows/0", {"single": "NaN", "wide": "NaN"})
    assert repr(rows.get(key=0).value) == repr(row)
    rows.put(key=1, row=row)
    assert repr(rows.get(key=1).value) == repr({} if language.startswith("python") else row)


def test_a_float_takes_the_integers_that_it_holds_and_rounds_quantities(rows):
    exact = {"single": 2**24, "wide": -(2**63), "vector": [2**24 + 2, -(2**62)]}
    rows.put(key=1, row=exact)
    assert rows.get(key=1).value == exact
    rows.put(key=1, row={"single": 0.1, "vector": [2**24 + 1, 0.5]})
    assert rows.get(key=1).value == {"single": struct.unpack("f", struct.pack("f", 0.1))[0], "vector": [2**24, 0.5]}


def assert_rejected(rows, misfits):
    version = rows.put(key=1, row={})
    for column, value in misfits:
        for condition in [{}, {"if_version": version}]:
            with fails("invalid", match=column):
                rows.put(key=1, row={column: value}, **condition)
        for call in [rows.put_all, rows.update_all]:
            # A batch may be rejected whole.
            with fails("invalid"):
                raise ClientError(*call(rows=[(1, {column: value})]))
    assert rows.get(key=1).version == version


@pytest.mark.parametrize("integer", [2**53 + 1, 2**53 + 2, -(2**63) + 1, 2**63 + 1])
def test_no_big_integer_is_rounded(rows, integer):
    wide = [] if float(integer) == integer else [("wide", integer)]
    assert_rejected(rows, [("vector", [0.5, integer]), ("vector", [integer, 1]), ("single", integer), *wide])


def test_a_value_that_does_not_fit_is_rejected(rows):
    numbers = [("small", 2**31), ("n", 2**63), ("n", 0.5), ("n", 2.0**53), ("single", 1e39), ("text", 1)]
    assert_rejected(rows, [*numbers, ("vector", [1e39, 0.0]), ("vector", [1.0]), ("time", 1_700_000_000)])


def test_an_element_that_does_not_fit_is_rejected_by_its_position(rows):
    misfits = [*(("ids", [1, each]) for each in (None, 0.5, 2.0**53, 2**63, True)), ("tags", ["a", None]), ("tags", ["a", 1])]
    for column, value in misfits:
        with fails("invalid", match=f"`{column}`.*element 2"):
            rows.put(key=1, row={column: value})
    assert_rejected(rows, [*misfits, ("ids", 1), ("ids", [[1]]), ("tags", "a")])
    with fails("invalid", match="more than 65536 elements"):
        rows.put(key=1, row={"ids": [7] * 65_537})


KEYS = {"i64": [-(2**63), 2**53, 2**53 + 1, 2**63 - 1], "str": ["1", "..", "a/b?c#%", "é😀"], "bytes": [b"\0", b"\xff"]}


@pytest.mark.parametrize("kind", KEYS)
def test_a_key_keeps_its_extremes(node, connect, kind):
    name, keys = node.create_map(key=kind), KEYS[kind]
    rows = connect(node).map(name=name)
    for n, key in enumerate(keys):
        rows.put(key=key, row={"n": n}, if_version=rows.put(key=key, row={}, if_absent=True))
    found = node.http("POST", f"maps/{name}/get", to_http(keys))["rows"]
    assert (
        [row["row"]["n"] for row in found] == [row.value["n"] for row in rows.get_all(keys=keys)] == [*range(len(keys))]
    )
