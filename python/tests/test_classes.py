"""A score column holds the class that it was bound to, whatever library or version computes it."""

import lightgbm
import numpy as np
import pandas as pd
import pytest
import requests
import xgboost
from examples import assert_close
from sklearn.linear_model import LogisticRegression, Ridge

import embergrid
from embergrid import Column, Key, Score
from embergrid._model import ModelVersion

X = pd.DataFrame({"x": np.linspace(-2, 2, 90)}).rename_axis("id")
HIGH = X.x > 0.5
TREES = {"n_estimators": 2, "n_jobs": 1}


def classifier(*classes):
    return LogisticRegression().fit(X, np.repeat(classes, len(X) // len(classes)))


def probability(model, label):
    return model.predict_proba(X)[:, list(model.classes_).index(label)]


@pytest.fixture
def promote(grid, name):
    return lambda model, **options: grid.deploy(name, model, sample=X[::30], alias="champion", **options)


@pytest.fixture
def bind(grid, name):
    defaults = {"key": "id", "model": f"{name}@champion", "sample": X, "deadline": 60}
    return lambda **options: grid.score_on_write(name, **(defaults | options))


def scored(rows):
    """The scores of rows that the map does not have yet."""
    return rows.put_all(X.set_index(X.index + len(rows.query().to_pandas())))


def test_a_challenger_of_another_library_replaces_the_champion(grid, name, promote, bind):
    champion = LogisticRegression().fit(X, HIGH)
    promote(champion)
    rows = bind(score={"low": False, "high": True})
    for model in [xgboost.XGBClassifier(**TREES).fit(X, HIGH), lightgbm.LGBMClassifier(**TREES).fit(X, HIGH * 1.0)]:
        promote(model)
        assert_close(scored(rows)[["low", "high"]], model.predict_proba(X))
    assert_close(grid.predict(name, X, score={"low": 0.0}), model.predict_proba(X)[:, 0])
    with pytest.raises(embergrid.InvalidError, match="regressor"):
        promote(Ridge().fit(X, HIGH))
    grid.set_alias(name, "champion", 1)
    assert_close(scored(rows)[["low", "high"]], champion.predict_proba(X))


def test_a_column_keeps_its_class_when_it_is_bound_again(grid, name, promote, bind):
    promote(classifier("legit", "risky"))
    bind(score={name: "risky"})
    promote(second := classifier("risky", "safe"))
    assert_close(scored(bind())[name], probability(second, "risky"))

    numbered = xgboost.XGBClassifier(**TREES).fit(X, HIGH)
    lacking = grid.deploy(name, numbered, sample=X[::30]).version
    with pytest.raises(embergrid.InvalidError, match="holds `probabilities.risky`"):
        bind(model=f"{name}@{lacking}")
    promote(numbered, classes=["risky", "safe"])
    assert_close(scored(bind())[name], probability(numbered, 0))


def test_no_class_is_chosen_by_its_position_among_texts(grid, name, promote, bind):
    def explain():
        return requests.post(f"http://{grid.address}/v1/models/{name}/explain", json=[{"x": 1}], timeout=60)

    promote(model := classifier("fraud", "legit"))
    for call in [bind, lambda: grid.predict(name, X), lambda: grid.explain(name, X)]:
        with pytest.raises(embergrid.InvalidError, match="`fraud`, `legit`"):
            call()
    assert explain().status_code == 400
    assert_close(scored(bind(score="fraud", model=name))["fraud"], probability(model, "fraud"))
    promote(model := classifier(name, "zero"))
    assert_close(grid.predict(name, X)[name], probability(model, name))
    assert explain().json()["output"] == f"probabilities.{name}"


def test_a_single_margin_is_stored_only_for_its_own_class():
    def output(kind, label):
        names = {"labels": [label], "words": [label], "selector": kind, "selectors": [f"{kind}.{label}"]}
        return {"name": kind, "kind": kind, "is_classifier": False, "width": 1, **names}

    version = ModelVersion("svc", 1, {}, [output("str", "0"), output("f32", "legit")])
    with pytest.raises(embergrid.InvalidError, match="scores `legit`"):
        version.scores("fraud", [])
    assert version.scores("legit", [])["legit"] == version.scores({"trust": "legit"}, [])["trust"]


def test_a_new_class_gets_a_column_that_tells_its_sign(name, promote, bind):
    promote(classifier("AA", "AA-", "B"))
    bind(score="p")
    promote(second := classifier("AA", "AA+", "AA-", "B", "C"))
    scores = scored(bind(score="p"))
    assert_close(scores[["p_AA", "p_AA_plus", "p_AA_minus", "p_B", "p_C"]], second.predict_proba(X))


def test_the_binding_of_another_model_is_not_taken_over(grid, name, promote, bind):
    promote(classifier("a", "b", "c"))
    grid.deploy(f"{name}-other", classifier("a", "b"), sample=X[::30])
    bind(model=f"{name}-other", score={"p_a": "a"})
    with pytest.raises(embergrid.ConflictError, match="`p_a` is written by"):
        bind(score="p")


def test_classes_cannot_contradict_the_model(promote):
    with pytest.raises(embergrid.InvalidError, match="in this order"):
        promote(classifier("fraud", "ok"), classes=["ok", "fraud"])
    with pytest.raises(embergrid.InvalidError, match="in this order"):
        promote(classifier(1, 2), classes=[2.0, 1.0])
    promote(classifier("fraud", "ok"), classes=["fraud", "ok"])
    promote(classifier("f", "o"), classes=["fraud", "ok"])


def test_a_binding_from_a_file_gains_a_column_and_keeps_its_features(grid, name, promote, bind):
    promote(classifier("a", "b", "c"))
    scores = [Score("a", "f64")]
    grid.create_map(name, key=Key("id", "i64"), columns=[Column("x", "f64")], scores=scores)
    binding = {"model": f"{name}@champion", "features": {"x": "-x"}, "outputs": {"a": "probabilities.a"}}
    requests.put(f"http://{grid.address}/v1/maps/{name}/bindings/{name}-a", json=binding).raise_for_status()
    with pytest.warns(UserWarning, match="altered the"):
        bind(score={"a": "a", "b": "b"})
    spec = grid.get("binding", f"{name}-a")["spec"]
    assert (spec["features"], {*spec["outputs"]}) == ({"x": "-x"}, {"a", "b"})


@pytest.mark.parametrize("target", [X.x, np.c_[X.x, -X.x]], ids=["one target", "two targets"])
def test_binding_a_regressor_again_changes_nothing(grid, name, promote, bind, target):
    promote(Ridge().fit(X, target))
    bind()
    (binding,) = grid.get("map", name)["status"]["bindings"]
    first = grid.get("binding", binding)
    bind()
    assert grid.get("binding", binding) == first
    assert first["spec"]["outputs"] == first["status"]["outputs"]


def test_lightgbm_lists_go_to_the_columns_of_the_frame(grid, name):
    random = np.random.RandomState(0)
    months = pd.Categorical(random.randint(1, 5, 200), range(1, 13), ordered=True)
    frame = pd.DataFrame({"weekday": random.randint(0, 7, 200), "month": months})
    model = lightgbm.LGBMRegressor(**TREES).fit(frame, frame.weekday + months.codes, categorical_feature=["weekday"])
    grid.deploy(name, model, sample=frame[:5])
    assert_close(grid.predict(name, frame), model.predict(frame))


def test_predict_gives_the_class_that_the_bound_column_holds(grid, name, promote, bind):
    promote(classifier("clean", "fraud"))
    bind(score={name: "fraud"})
    promote(second := classifier("fraud", "ok"))
    assert_close(grid.predict(f"{name}@champion", X)[name], probability(second, "fraud"))
    assert_close(grid.predict(name, X, score={name: "ok"})[name], probability(second, "ok"))
    grid.deploy(name, classifier("a", "b"), sample=X[::30])
    with pytest.raises(embergrid.InvalidError, match="probabilities.fraud"):
        grid.predict(name, X)
