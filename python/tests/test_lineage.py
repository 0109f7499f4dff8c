"""Every score comes with its model's version, and a null score with its reason."""

import pickle

import pandas as pd
import pytest
from sklearn.linear_model import LinearRegression

import embergrid
from embergrid import Column, Count, Key, Rolling, Score

NOW = pd.Timestamp.now("UTC").floor("s")
SAMPLE = pd.DataFrame({"amount": [1.0, 2.0, 3.0]})


def deploy(grid, name, factor):
    grid.deploy(name, LinearRegression().fit(SAMPLE, factor * SAMPLE.amount), sample=SAMPLE, alias="champion")


@pytest.fixture
def payments(grid, name):
    grid.create_map(
        name,
        key=Key("id", "i64", affinity="card"),
        columns=[
            Column("card", "str"),
            Column("time", "timestamp"),
            Column("amount", "f64", nullable=True),
            Column("label", "bool", nullable=True, label=True),
        ],
        scores=[Score("risk", "f64")],
        rolling=Rolling("card", time="time", features=[Count("n", over="1d")]),
    )
    deploy(grid, name, 1)
    return grid.score_on_write(name, key="id", model=f"{name}@champion", sample=SAMPLE, score="risk", deadline=60)


@pytest.mark.smoke
def test_a_label_keeps_the_served_score_and_repeats_no_alert(payments, grid, name):
    row = {"card": "a", "time": NOW, "amount": 5.0}
    served = payments.put(1, row)
    deploy(grid, name, 2)
    with payments.subscribe("risk > 1", kinds="added") as alerts:
        labelled = payments.put(1, row | {"label": True})
        assert (labelled.scores, labelled.model_versions, labelled.unscored) == (served.scores, {"risk": 1}, {})
        assert pickle.loads(pickle.dumps(payments.get(1, affinity="a"))).model_versions == {"risk": 1}
        assert payments.execute(1, "SET label = false", affinity="a").model_versions == {"risk": 1}
        # The subscription may begin after a put.
        for key in range(2, 600):
            payments.put(key, row)
            if alert := alerts.next(0.1):
                break
        assert (alert.kind, alert.key > 1, alert.row.model_versions) == ("added", True, {"risk": 2})
    for kinds in (["overrun"], []):
        with pytest.raises(embergrid.InvalidError, match="kind"):
            payments.subscribe(kinds=kinds)


def test_scores_and_their_version_outlive_a_binding_to_another_model(payments, grid, name):
    row = {"card": "a", "time": NOW, "amount": 5.0}
    served = payments.put(1, row)
    deploy(grid, f"{name}-b", 2)
    rebound = grid.score_on_write(name, key="id", model=f"{name}-b@champion", sample=SAMPLE, score="risk", deadline=60)
    labelled = rebound.put(1, row | {"label": True})
    assert (labelled.scores, labelled.model_versions) == (served.scores, {"risk": 1})
    assert list(rebound.query().to_pandas().filter(like="__model.").iloc[0]) == [f"{name}@1"]


def test_a_null_score_says_why(payments, name):
    reason = "the feature `amount` is null"
    put = payments.put(1, {"card": "a", "time": NOW})
    assert (put.scores, put.model_versions, put.unscored) == ({"risk": None}, {}, {"risk": reason})
    assert payments.get(1, affinity="a").unscored == payments.subscribe().next(60).row.unscored == put.unscored

    frame = pd.DataFrame({"id": [2, 1], "card": "a", "time": NOW, "amount": [1.0, None]})
    with pytest.warns(UserWarning, match=f"position 1: {reason}"):
        assert list(payments.put_all(frame)) == ["risk"]
    stored = payments.query().to_pandas().sort_values("id", ascending=False)
    for result in (
        stored,
        payments.put_all(stored.drop(columns=["risk", "n", "__created", "__admitted_us"]), lineage=True),
    ):
        assert result.iloc[:, -2:].fillna("").to_numpy().tolist() == [[f"{name}@1", ""], ["", reason]]
