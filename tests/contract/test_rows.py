"""Calls on rows."""

import time

import pytest
from client import PATIENCE, ClientError, Stored, fails

INCREMENT = "SET n = n + 1"


@pytest.mark.smoke
def test_a_row_is_read_with_its_version_until_it_is_removed(rows):
    assert rows.get(key=1) is None
    first = rows.put(key=1, row={"n": 1, "text": "a"})
    assert rows.get(key=1) == Stored(first, {"n": 1, "text": "a"})
    second = rows.put(key=1, row={"n": 2})
    assert second > first
    assert rows.get(key=1) == Stored(second, {"n": 2})
    assert [rows.remove(key=1), rows.remove(key=1), rows.get(key=1)] == [True, False, None]


def test_a_user_who_may_only_write_learns_whether_a_row_was_removed(guarded, connect):
    name = guarded.create_map()
    rows = connect(guarded, token=guarded.add_user(f"write:{name}")[1]).map(name=name)
    version = rows.put(key=1, row={"n": 1})
    with fails("denied"):
        rows.get(key=1)
    with fails("denied"):
        rows.remove(key=1, if_version=version)
    assert [rows.remove(key=1), rows.remove(key=1)] == [True, False]


@pytest.mark.smoke
def test_a_condition_that_is_not_met_is_a_conflict(rows):
    for condition in [{"if_present": True}, {"if_version": 1}, {"if_version": 0}]:
        with fails("conflict"):
            rows.put(key=1, row={"n": 0}, **condition)
    stale = rows.put(key=1, row={"n": 1}, if_absent=True)
    version = rows.put(key=1, row={"n": 3}, if_version=rows.put(key=1, row={"n": 2}, if_present=True))
    for condition in [{"if_absent": True}, {"if_version": stale}, {"if_version": 0}]:
        with fails("conflict"):
            rows.put(key=1, row={"n": 0}, **condition)
    with fails("conflict"):
        rows.remove(key=1, if_version=stale)
    assert rows.get(key=1) == Stored(version, {"n": 3})
    assert rows.remove(key=1, if_version=version)
    with fails("conflict"):
        rows.remove(key=1, if_version=version)


def test_one_of_several_writers_of_a_version_wins(rows):
    version, winners = rows.put(key=1, row={}), []
    for n, put in enumerate([rows.start("put", key=1, row={"n": n}, if_version=version) for n in range(8)]):
        try:
            winners.append(Stored(put(), {"n": n}))
        except ClientError as error:
            assert error.args[0] == "conflict"
    assert winners == [rows.get(key=1)]


def test_a_conditional_put_may_expire(rows):
    rows.put(key=1, row={"n": 1}, if_absent=True, ttl_ms=1)
    deadline = time.monotonic() + PATIENCE.seconds
    while rows.get(key=1):
        assert time.monotonic() < deadline


@pytest.mark.smoke
def test_batches_are_answered_in_the_order_of_their_keys(rows):
    keys = list(range(1_100, 0, -1))
    assert rows.put_all(rows=[(key, {"n": key}) for key in keys]) == [True] * len(keys)
    assert [row and row.value["n"] for row in rows.get_all(keys=[0, *keys])] == [None, *keys]
    assert rows.remove_all(keys=[2, 0, 1]) == [True, False, True]
    assert rows.get_all(keys=[]) == rows.remove_all(keys=[]) == []
    assert rows.size() == len(keys) - 2


@pytest.mark.smoke
def test_updates_keep_the_other_columns_and_create_no_row(rows):
    rows.put(key=1, row={"n": 1, "text": "a", "flag": True})
    assert rows.update_all(rows=[(key, {"n": 5, "text": None}) for key in (2, 1)]) == ["not_found", True]
    assert rows.execute(key=1, update=INCREMENT).value == {"n": 6, "flag": True}
    assert rows.execute_all(keys=[2, 1], update=INCREMENT) == ["not_found", rows.get(key=1)]
    with fails("not_found"):
        rows.execute(key=2, update=INCREMENT)
    assert (rows.get(key=1).value["n"], rows.size()) == (7, 1)


def test_a_wrong_request_is_invalid(rows):
    for key, row in [(1, {"nn": 1}), (1, b"bytes"), ("1", {"n": 1})]:
        with fails("invalid"):
            rows.put(key=key, row=row)
    with fails("invalid"):
        rows.execute(key=1, update="SET")
    for key in ["", "a b", "é", "k" * 256]:
        with fails("invalid"):
            rows.with_idempotency_key(name=key).put(key=1, row={"n": 1})
    assert rows.size() == 0


def test_a_plain_map_holds_bytes(node, connect):
    blobs, value = connect(node).map(name=node.create_map(plain=True)), bytes(range(256))
    stale = blobs.put(key="a", row=b"old", if_absent=True)
    version = blobs.put(key="a", row=value, if_version=stale)
    assert blobs.get(key="a") == Stored(version, value)
    assert blobs.subscribe().next() == ["snapshot", Stored(version, value)]
    with fails("conflict"):
        blobs.put(key="a", row=b"", if_version=stale)
    with fails("invalid"):
        blobs.put(key="a", row={"n": 1})
    assert blobs.put_all(rows=[("b", b""), ("c", b"\0")]) == [True, True]
    assert [row and row.value for row in blobs.get_all(keys=["b", "c", "d"])] == [b"", b"\0", None]
    assert [blobs.remove(key="b"), blobs.remove(key="b")] == [True, False]


WRITES = {
    "put": {"key": 2, "row": {"n": 5}, "if_absent": True},
    "put_all": {"rows": [(1, {"n": 5}), (2, {"n": 6})]},
    "update_all": {"rows": [(1, {"n": 5}), (2, {"n": 6})]},
    "execute": {"key": 1, "update": INCREMENT},
    "execute_all": {"keys": [1, 2], "update": INCREMENT},
    "remove": {"key": 1},
    "remove_all": {"keys": [1, 2]},
}


@pytest.mark.smoke
@pytest.mark.parametrize("call", WRITES)
def test_a_repeat_with_an_idempotency_key_gets_the_first_answer(node, connect, name, rows, call):
    rows.put(key=1, row={"n": 0})
    first = rows.with_idempotency_key(name="order-1").start(call, **WRITES[call])()
    later = [Stored(rows.put(key=key, row={"n": 100}), {"n": 100}) for key in (1, 2)]
    other = connect(node).map(name=name).with_idempotency_key(name="order-1")
    assert other.start(call, **WRITES[call])() == first
    assert other.get_all(keys=[1, 2]) == later


#: Batches that name a row twice, and the value that they leave in it.
TWICE = {
    "execute_all": ({"keys": [1, 1], "update": INCREMENT}, 2),
    "put_all": ({"rows": [(1, {"n": 5}), (1, {"n": 6})]}, 6),
    "update_all": ({"rows": [(1, {"n": 5}), (1, {"n": 6})]}, 6),
}


@pytest.mark.parametrize("call", TWICE)
def test_a_batch_with_an_idempotency_key_may_write_a_row_twice(language, rows, call):
    arguments, n = TWICE[call]
    rows.put(key=1, row={"n": 0})
    keyed = rows.with_idempotency_key(name="order-1")
    first, stored = keyed.start(call, **arguments)(), rows.get(key=1)
    # The keys of a batch are a set in Java.
    assert stored.value == {"n": 1 if (language, call) == ("java", "execute_all") else n}
    assert (keyed.start(call, **arguments)(), rows.get(key=1)) == (first, stored)


def test_an_idempotency_key_names_one_write_of_one_user(guarded, connect):
    name = guarded.create_map()
    mine, theirs = (connect(guarded, token=guarded.add_user("all")[1]).map(name=name) for _ in range(2))
    mine.put(key=1, row={"n": 0})
    for rows, key, n in [(mine, "a", 1), (mine, "b", 2), (theirs, "a", 3), (mine, "a", 1)]:
        assert rows.with_idempotency_key(name=key).execute(key=1, update=INCREMENT).value == {"n": n}
    with fails("invalid"):
        mine.with_idempotency_key(name="a").remove(key=1)
