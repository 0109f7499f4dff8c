"""Jobs, labels and the operator's calls, and the fixture that gives a test its own node."""

from dataclasses import replace

import pandas as pd
import pytest

import embergrid
from embergrid import Column, Key, MapSpec, Rolling, Sum, UserSpec

NOW = pd.Timestamp.now("UTC").floor("s")


@pytest.fixture
def orders(grid, name):
    frame = pd.DataFrame({"id": [1, 2], "card": "c", "time": NOW, "amount": [100.0, 2.0]})
    rolling = Rolling("card", time="time", features=[Sum("spent", of="amount", over="1d")])
    label = Column("is_fraud", "bool", nullable=True, label=True)
    orders = grid.create_map(name, key="id", sample=frame, columns=[label], rolling=rolling)
    orders.put_all(frame)
    return orders


@pytest.mark.smoke
def test_the_fixture_is_an_empty_node_that_connect_finds(local_grid, address):
    assert local_grid.maps() == [] and local_grid.address != address
    local_grid.create_map("notes", kind="plain")
    assert embergrid.connect(timeout=120).maps() == ["notes"]


def test_stored_rows_are_scored_as_the_warning_advises(grid, name, bind, frame):
    rows = grid.create_map(name, key="id", sample=frame)
    rows.put_all(frame)
    with pytest.warns(UserWarning, match=rf'200 stored rows lack the score.*\.score\("{name}-risk"\)'):
        bind(frame)

    assert rows.score(f"{name}-risk", where="__key < :n", parameters={"n": 10}).done == 10
    assert len(rows.query("risk IS NOT NULL")) == 10
    assert grid.wait_for_job(rows.score(f"{name}-risk", wait=False).id).state == "done"
    assert len(rows.query("risk IS NULL")) == 0


def test_a_correction_rebuilds_the_windows(orders):
    assert orders.correct("amount > :most", "SET amount = amount / 100", parameters={"most": 50}).done == 1
    assert orders.get_features("c")["spent"] == 3


def test_a_label_is_set_unless_it_has_another_value(orders):
    assert [orders.set_label(1, "is_fraud", True, affinity="c") for _ in range(2)] == [True, False]
    with pytest.raises(embergrid.ConflictError, match="previous"):
        orders.set_label(1, "is_fraud", False, affinity="c")
    assert orders.set_label(1, "is_fraud", False, previous=True, affinity="c")
    assert orders.get(1, affinity="c")["is_fraud"] is False


def test_rows_are_removed_by_a_condition(orders):
    assert orders.remove_where("amount > :most", parameters={"most": 50}) == 1
    assert list(orders.head().id) == [2]


def test_versions_of_a_model_are_removed(grid, name, model, frame):
    for until in "2024-01-01", "2024-02-01":
        grid.deploy(name, model, sample=frame.head(5), trained_until=until)
    grid.remove_model(f"{name}@1")
    assert [each["version"] for each in grid.get("model", name)["status"]["versions"]] == [2]
    with pytest.raises(embergrid.InvalidError, match="by its number"):
        grid.remove_model(f"{name}@champion")
    grid.remove_model(name)
    assert name not in [each.name for each in grid.specs(embergrid.ModelSpec)]


def test_the_calls_of_an_operator(local_grid):
    grid = local_grid
    [node] = grid.status()["nodes"]
    assert "seconds" in grid.rates(2) and "writes" in grid.slow_writes(1) and grid.queries()["queries"] == []
    assert grid.reset_time().tzinfo is not None
    assert (grid.reset_lost(), grid.resolve(keep="current")) == (0, 0)
    with pytest.raises(embergrid.ConflictError, match=r"grid\.drain_node\(NODE\)"):
        grid.forget_node(node["name"])
    with pytest.raises(embergrid.NotFoundError, match=r"grid\.status\(\)"):
        grid.drain_node("nobody")
    with pytest.raises(embergrid.NotFoundError, match="no running query"):
        grid.cancel_query("0")

    first = grid.authorities()
    assert grid.renew_authority().startswith(first)
    assert first not in grid.switch_authority()


def test_a_change_waits_for_a_second_user(local_grid):
    users = local_grid.apply([UserSpec(name, grants=["all"]) for name in ("ann", "bob")])
    assert users[0].token not in repr(users)
    ann, bob = (embergrid.connect(token=each.token, timeout=120) for each in users)
    spec = MapSpec("limits", key=Key("id", "i64"), requires_approval=True)
    ann.apply(spec)

    def propose(ttl):
        with pytest.raises(embergrid.Error, match=r"grid\.approve_change\(\d+\)"):
            ann.apply(replace(spec, ttl=ttl))
        [pending] = bob.changes()
        return pending["change"]

    change = propose("1d")
    assert '+ ttl = "1d"' in bob.change(change)["differences"][0]["diff"]
    bob.approve_change(change)
    bob.reject_change(propose("2d"))
    assert ann.spec(MapSpec, "limits").ttl == "1d"
    ann.override_change(propose("3d"), reason="bob is away")
    assert ann.spec(MapSpec, "limits").ttl == "3d"

    token = ann.rotate_token("bob", overlap=0)
    assert embergrid.connect(token=token, timeout=120).whoami() == {"user": "bob", "grants": ["all"]}
    assert ann.revoke_user("bob")["is_known"]
    with pytest.raises(embergrid.UnauthenticatedError):
        embergrid.connect(token=token, timeout=120)
    assert "no audit log" in "".join(ann.audit(lines=1)["warnings"])
