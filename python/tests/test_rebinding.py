"""A repeated `score_on_write` changes only what it is told to, and shows it."""

from dataclasses import replace

import pytest
from sklearn.linear_model import Ridge

import embergrid
from embergrid import BindingSpec, Column, Computed, Decision, Key, MapSpec, Rule, Score

pytestmark = pytest.mark.filterwarnings("error:altered the")


def test_a_new_column_leaves_the_binding_alone(grid, name, bind, frame):
    assert bind(frame).defined.outcome == "created"
    outputs = {"risk": "probabilities[1]", "safe": "probabilities[0]"}
    binding = replace(grid.spec(BindingSpec, f"{name}-risk"), features={"amount": "amount / 100"}, outputs=outputs)
    grid.apply(replace(binding, mode="async", deadline="7ms"))
    before = grid.get("binding", binding.name)

    assert bind(frame, deadline=None).defined.outcome == "unchanged"
    with pytest.warns(UserWarning, match="(?s)altered the map.*channel"):
        bind(frame.assign(channel="web"), deadline=None)
    assert grid.get("binding", binding.name) == before
    with pytest.warns(UserWarning, match="- deadline_ms = 7"):
        assert "+ deadline_ms = 2000" in bind(frame, deadline=2).defined.changes
    assert grid.get("binding", binding.name)["spec"] == before["spec"] | {"deadline_ms": 2000}


def test_a_feature_with_an_expression_needs_no_column(grid, name, bind, frame):
    cents = frame.rename(columns={"amount": "cents"})
    grid.create_map(name, key=Key("id", "i64"), sample=cents, scores=[Score("risk", "f64")])
    features, outputs = {"amount": "cents / 100"}, {"risk": "probabilities.1"}
    grid.apply(BindingSpec(name, map=name, model="risk@champion", features=features, outputs=outputs))
    assert bind(cents, deadline=None).defined.outcome == "unchanged"


@pytest.mark.parametrize("tag", ["champion", "1"])
def test_a_promotion_or_a_rollback_is_not_undone_in_silence(grid, name, bind, frame, model, tag):
    for alias, until in [("champion", "2024-01-01"), ("challenger", "2024-02-01")]:
        grid.deploy(name, model, sample=frame.head(10), alias=alias, trained_until=until)
    bind(frame, model=f"{name}@{tag}")
    binding = grid.binding(f"{name}-{name}")
    binding.shadow(f"{name}@2")
    before = grid.get("map", name)
    with pytest.raises(embergrid.ConflictError, match="candidate"):
        bind(frame.assign(channel="web"), model=f"{name}@2")
    assert grid.get("map", name) == before

    for pin in [binding.promote, binding.rollback]:
        pin()
        with pytest.warns(UserWarning, match=f"replaces `{name}@2`, which a promotion or a rollback had pinned"):
            bind(frame, model=f"{name}@{tag}")


def test_a_later_call_finds_its_binding_under_other_columns(grid, name, bind, frame):
    bind(frame, score={"bad": True})
    assert bind(frame).defined.outcome == "unchanged"
    with pytest.warns(UserWarning, match="good"):
        bind(frame, score={"bad": True, "good": False})
    assert {*grid.get("binding", f"{name}-bad")["spec"]["outputs"]} == {"bad", "good"}
    bind(frame, score="other")
    with pytest.raises(embergrid.InvalidError, match="all score with `risk`"):
        bind(frame)


def test_the_expression_of_a_dropped_feature_goes(grid, name, bind, frame):
    rows = frame[["id"]].assign(a=1.0, b=2.0)
    for features in [["a", "b"], ["a"]]:
        grid.deploy(name, Ridge().fit(rows[features], rows.a), sample=rows[features].head(5))
    bind(rows, model=f"{name}@1")
    grid.apply(replace(grid.spec(BindingSpec, f"{name}-{name}"), features={"b": "b / 100"}))
    with pytest.warns(UserWarning, match="- .*b / 100"):
        bind(rows, model=f"{name}@2")


def test_a_change_that_ends_a_rollback_needs_force(grid, name):
    schema = {"key": Key("id", "i64"), "columns": [Column("x", "i64")]}
    grid.create_map(name, **schema, computed=[Computed("twice", "2 * x")])
    for when in ["twice > 2", "x > 1"]:
        rules = [Rule("large", when=when, then="no")]
        decision = Decision("decision", rules=rules, otherwise="yes", fallback="no")
        grid.apply(BindingSpec(name, map=name, decision=decision))
    lost = "cannot be rolled back to revision 1"
    with pytest.raises(embergrid.ConflictError, match=lost):
        grid.create_map(name, **schema)
    [applied] = grid.apply(MapSpec(name, **schema), dry_run=True, force=True)
    assert lost in "".join(applied.changes)
    with pytest.warns(UserWarning, match=lost):
        grid.create_map(name, **schema, force=True)
