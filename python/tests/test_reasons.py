"""Stored reasons are the largest adverse sums of XGBoost's `pred_contribs`."""

import itertools
import json
from dataclasses import replace

import numpy
import pandas
import pytest
import xgboost

from embergrid import BindingSpec, Reasons


@pytest.mark.parametrize(("condition", "sign"), [(">= 0", 1), ("<= 1", -1)])
def test_stored_reasons_equal_the_contributions_of_xgboost(grid, name, condition, sign):
    features = pandas.DataFrame(numpy.random.default_rng(1).normal(size=(200, 4)), columns=list("abcd"))
    model = xgboost.XGBClassifier(n_estimators=10, max_depth=3, n_jobs=1).fit(features, features.sum(axis=1) > 0)
    frame = features.assign(id=range(len(features)))
    grid.deploy(name, model, sample=features, alias="champion")
    grid.score_on_write(name, key="id", model=f"{name}@champion", sample=frame, deadline=60)
    reasons = Reasons("why", when=f"a > 0 and {name} {condition}", top=2, groups={"b and c": ["b", "c"]})
    grid.apply(replace(grid.spec(BindingSpec, f"{name}-{name}"), reasons=reasons))
    rows = grid.map(name)
    rows.put_all(frame)

    contributions = model.get_booster().predict(xgboost.DMatrix(features), pred_contribs=True)
    with rows.subscribe("why is not null") as events:
        explained = itertools.islice((event for event in events if event.row), (frame.a > 0).sum())
        reasons = {event.key: json.loads(event.row["why"])["reasons"] for event in explained}
    assert set(reasons) == set(frame.id[frame.a > 0])
    for key, found in reasons.items():
        a, b, c, d, _ = sign * contributions[key]
        expected = pandas.Series({"a": a, "b and c": b + c, "d": d}).loc[lambda sums: sums > 0].nlargest(2)
        assert [reason["name"] for reason in found] == list(expected.index)
        assert [reason["contribution"] for reason in found] == pytest.approx(list(sign * expected), abs=1e-4)
        for reason in found:
            assert reason["values"] == pytest.approx(dict(features.loc[key, reason["name"].split(" and ")]))
