"""Outputs that fill one column, and models that read them. tests/networks has the libraries that give such outputs."""

import lightgbm
import numpy as np
import onnx
import pandas as pd
import pytest
import xgboost
from numpy.testing import assert_allclose
from sklearn.linear_model import LinearRegression, LogisticRegression
from test_onnx_files import FEATURES, command, rows

from embergrid import Key, Latest, MapSpec, Quantile, Rolling, Score, Sequence, Sum


def deploy(address, directory, name, outputs, body, manifest=""):
    graph = f'<ir_version: 8, opset_import: ["": 17]> g (float[N, 6] x) => ({outputs}) {{ {body} }}'
    (directory := directory / "1").mkdir()
    onnx.save(onnx.parser.parse_model(graph), directory / "model.onnx")
    (directory / "manifest.toml").write_text(
        f'format = 1\nname = "{name}"\nversion = 1\nfile = "model.onnx"\nkind = "onnx"\n'
        f'[[inputs]]\nname = "x"\ntype = "f32"\nfeatures = {FEATURES}\n{manifest}'
    )
    assert "error" not in command(address, "model", "deploy", name, directory)


def test_an_embedding_is_one_column(grid, address, name, tmp_path):
    deploy(address, tmp_path, name, "float[N, 6] embedding", "embedding = Neg(x)")
    frame = rows(3)
    stored = grid.score_on_write(name, key="id", model=name, sample=frame, deadline=60)
    assert grid.spec(MapSpec, name).scores == (Score(name, "vector<f32,6>"),)
    for scores in stored.put_all(frame), grid.predict(name, frame):
        assert_allclose(np.stack(scores[name]), -frame[FEATURES])
    assert grid.score_on_write(name, key="id", model=name, sample=frame).defined.outcome == "unchanged"


def test_a_classifier_with_a_confidence_gives_its_label(grid, address, name, tmp_path):
    head = f'[[outputs]]\nname = "logits"\nactivation = "softmax"\nlabels = {list("abcdef")}\n'
    deploy(address, tmp_path, name, "float[N, 6] logits", "logits = Identity(x)", head)
    frame = pd.DataFrame(np.log([[1, 1, 5, 1, 1, 1]]), columns=FEATURES).assign(id=1)
    stored = grid.score_on_write(name, key="id", model=name, sample=frame, deadline=60)
    for scores in stored.put_all(frame), grid.predict(name, frame):
        assert scores.to_dict("records") == [{name: "c", f"{name}_confidence": pytest.approx(0.5)}]
    grid.score_on_write(name, key="id", model=name, sample=frame, score={name: "label", "first": "a"})
    assert stored.put_all(frame.assign(id=2))["first"][0] == pytest.approx(0.1)
    assert len(grid.get("binding", f"{name}-{name}")["spec"]["outputs"]) == 3


@pytest.mark.parametrize(
    "model",
    [LogisticRegression(), xgboost.XGBClassifier(n_estimators=3), lightgbm.LGBMClassifier(n_estimators=3, verbose=-1)],
    ids=lambda model: type(model).__name__,
)
def test_an_estimator_reads_the_elements_of_a_vector(grid, name, model):
    numbers = np.random.default_rng(0).normal(size=(60, 4)).astype("f4")
    model.fit(numbers, numbers[:, 1] > numbers[:, 3])
    frame = pd.DataFrame({"id": range(60), "embed": list(numbers[:, :3]), "x": numbers[:, 3]})
    grid.deploy(name, model, sample=frame.assign(embed=[None, *frame["embed"][1:]]), features=["embed", "x"])
    stored = grid.score_on_write(name, key="id", model=name, sample=frame, deadline=60)
    assert_allclose(stored.put_all(frame)[name], model.predict_proba(numbers)[:, 1], atol=1e-5)


def test_a_binding_may_be_async(grid, bind, frame, name):
    assert bind(frame, mode="async").put(1, {"amount": 1.0, "country": "DE"}).scores == {"risk": None}
    assert bind(frame).defined.outcome == "unchanged"


def test_a_device_is_scored_by_two_models_in_a_row(grid, name):
    features = [
        Sequence("window", of=["temp"], n=2, over="1h", pad=0),
        Sum("level", of="temp", half_life="1m", over="1h"),
        Quantile("median", of="temp", q=0.5, over="1h"),
    ]
    times = pd.date_range("2025-03-01", periods=3, freq="min", tz="UTC")
    frame = pd.DataFrame({"id": range(3), "device": "d", "time": times, "temp": [4.0, 8.0, 1.0]})
    latest = Latest(f"{name}-devices", columns=["alarm"], silent_after="1h")
    grid.create_map(
        name,
        key=Key("id", "i64", affinity="device"),
        sample=frame,
        scores=[Score("alarm", "f64")],
        rolling=Rolling("device", time="time", features=features, latest=latest),
    )
    for model, feature, score in (f"{name}-a", "temp", "doubled"), (f"{name}-b", "doubled", "alarm"):
        sample = pd.DataFrame({feature: [0.0, 1.0]})
        grid.deploy(model, LinearRegression().fit(sample, [0, 2]), sample=sample)
        readings = grid.score_on_write(name, key="id", model=model, sample=frame, score=score, deadline=60)
    assert_allclose(readings.put_all(frame)["alarm"], 4 * frame["temp"])
    last = readings.get(2, affinity="d")
    assert (list(last["window"]), last["level"], last["median"]) == ([4, 8], pytest.approx(5), pytest.approx(6, abs=2))
    assert grid.map(latest.map).get("d") == {"time": times[2], "alarm": pytest.approx(4), "silent": False}
