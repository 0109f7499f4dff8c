"""Canaries and guarded rollouts through Python, HTTP and the command line."""

import itertools
import os
import subprocess
import time

import examples
import pandas as pd
import pytest
import requests

from embergrid import BindingSpec, Column, ConflictError, Decision, InvalidError, Key, MapSpec, Rollout, Rule


def spec(name, limit):
    rules = [Rule("large", when=f"amount > {limit}", then="decline")]
    decision = Decision("decision", rule_column="rule", rules=rules, otherwise="approve", fallback="review")
    return BindingSpec(name, map=name, decision=decision, rollout=Rollout(steps=[0, 50], hold="1s", min_rows=100))


@pytest.fixture
def write(grid, name):
    """Writes 200 new orders of 100 customers, and gives the revision that has decided each."""
    columns = [Column("customer", "i64"), Column("amount", "f64")]
    grid.apply([MapSpec(name, key=Key("id", "i64"), columns=columns), spec(name, 90)])
    orders, first = grid.map(name), itertools.count(0, 200)

    def write():
        ids = pd.RangeIndex(200) + next(first)
        replies = orders.put_all(pd.DataFrame({"id": ids, "customer": ids % 100, "amount": ids % 100}))
        return [int(rule.partition("@")[2]) for rule in replies.rule]

    return write


def test_a_backtest_skips_the_rows_of_a_canary_only_for_its_own_rules(grid, name, write):
    binding = grid.binding(name)
    binding.shadow(spec(name, 80))
    binding.canary(50)
    served = write().count(2)
    assert binding.backtest(spec(name, 70)).skipped == 0
    assert binding.backtest(spec(name, 80)).skipped == served


@pytest.mark.smoke
def test_a_canary_is_sticky_and_a_rollback_can_be_retried(grid, address, name, write, tmp_path):
    def command(*arguments):
        return subprocess.check_output(
            [os.environ["EMBERGRID_BINARY"], "--addr", address, "binding", *arguments], text=True
        )

    binding, url = grid.binding(name), f"http://{address}/v1/bindings/{name}"
    binding.shadow(spec(name, 50))
    assert set(write()) == {1}
    with pytest.raises(InvalidError, match="not a percent"):
        binding.canary(101)
    assert "candidate: revision 2 at 50 %" in command("canary", name, "--percent", "50", "--by", "customer")
    revisions = write()
    assert revisions[:100] == revisions[100:] and set(revisions) == {1, 2}
    assert binding.backtest().skipped == revisions.count(2)
    assert binding.backtest(binding.revisions().spec[2]).skipped == revisions.count(2)
    assert requests.post(f"{url}/promote").json()["resource"]["status"]["revision"] == 2
    assert set(write()) == {2}

    with pytest.raises(ConflictError, match="has no candidate"):
        binding.rollback(only_candidate=True, revision=2)
    binding.rollback(revision=2)
    with pytest.raises(ConflictError, match="is at revision 3, not 2"):
        binding.rollback(revision=2)
    (tmp_path / "old.toml").write_text(command("revisions", name, "--revision", "2"))
    command("shadow", name, "--file", tmp_path / "old.toml")
    log = binding.revisions()
    assert log.state.tolist() == ["replaced", "rolled_back", "stable", "candidate"]
    assert log.spec[1] == log.spec[3] != log.spec[2] == log.spec[4]


@pytest.mark.parametrize(
    ("limit", "event"), [(90.5, "promoted by its guards at 50 %"), (50, "rolled back by a guard at 0 %: changed")]
)
def test_guards_wait_for_rows_and_then_end_the_rollout(grid, address, name, write, limit, event):
    binding = grid.binding(name)
    binding.shadow(spec(name, limit))
    binding.promote(guarded=True)
    assert binding.revisions().event[2] == "guarded shadow; waits for rows: 0 of 100 were compared"
    for _ in range(600):
        if binding.revisions().state[2] != "candidate":
            break
        write()
        time.sleep(0.2)
    assert binding.revisions().event[2].startswith(event)
    never = f'embergrid_rollout_rollback_timestamp_seconds{{binding="{name}"}} 0\n'
    assert (never in requests.get(f"http://{address}/metrics").text) == event.startswith("promoted")


def test_moving_an_alias_warns_of_a_binding_that_has_left_it(grid, name, bind, frame):
    model = examples.pipeline().fit(frame[["amount", "country"]], frame.amount > frame.amount.median())
    grid.deploy(name, model, sample=frame.head(100), alias="live")
    bind(frame, model=f"{name}@live", score="risk")
    binding = grid.binding(f"{name}-risk")
    binding.shadow(f"{name}@live")
    assert f"it no longer follows `{name}@live`" in binding.promote().changes[-1]
    model.fit(frame[["amount", "country"]], frame.amount < frame.amount.median())
    with pytest.warns(UserWarning, match="no longer follows"):
        grid.deploy(name, model, sample=frame.head(100), alias="live")
    with pytest.warns(UserWarning, match="no longer follows"):
        grid.set_alias(name, "live", 1)
