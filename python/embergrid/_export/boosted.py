"""XGBoost and LightGBM, in their own formats: the grid reads those exactly."""

import json
import re
from collections.abc import Sequence
from typing import Any

import numpy as np
import pandas as pd
import pyarrow as pa

from .._frames import is_instance
from ..errors import ExportError
from . import vectors
from .package import Input, Output, Package
from .sample import Golden, Sample


def is_xgboost(model: Any) -> bool:
    # The native file cannot declare a number such as -999 as missing, but an ONNX graph can.
    is_estimator = is_instance(model, "xgboost", "XGBModel") and pd.isna(model.missing)
    return is_estimator or is_instance(model, "xgboost", "Booster")


def is_lightgbm(model: Any) -> bool:
    return is_instance(model, "lightgbm", "LGBMModel") or is_instance(model, "lightgbm", "Booster")


def export_xgboost(model: Any, sample: Sample) -> Package:
    import xgboost

    is_booster = isinstance(model, xgboost.Booster)
    booster = model.copy() if is_booster else _predicting_trees(model)
    booster.set_attr(scikit_learn=None)
    sample = vectors.select(sample, booster.feature_names)

    def predict(frame: pd.DataFrame) -> Any:
        rows = sample.as_given(frame) if booster.feature_names else frame.to_numpy(float)
        return model.predict(xgboost.DMatrix(rows, enable_categorical=True)) if is_booster else _predict(model, rows)

    golden, features = Golden(sample, predict), list(sample.frame)
    categories = _xgboost_categories(booster, sample)
    _store_whole(booster, categories)
    inputs = [Input("features", "f32", features, golden.probe_nulls(features), categories)]
    output = Output("prediction", "f32", _labels(model, golden))
    return Package("xgboost", bytes(booster.save_raw("ubj")), inputs, output, golden, f"xgboost=={xgboost.__version__}")


def _predicting_trees(estimator: Any) -> Any:
    """A booster that predicts as an XGBoost estimator does: up to the best iteration, and probabilities."""
    booster = estimator.get_booster()
    booster = _first_rounds(booster, booster.best_iteration + 1) if booster.attr("best_iteration") else booster.copy()
    if estimator.objective == "multi:softmax":
        booster.set_param({"objective": "multi:softprob", "num_class": estimator.n_classes_})
    return booster


def _first_rounds(booster: Any, rounds: int) -> Any:
    """A slice of a booster, with the lists of categories that XGBoost 3.2 drops from it."""
    sliced = booster[:rounds]
    if "c" in (booster.feature_types or ()):
        whole, document = (json.loads(each.save_raw("json")) for each in (booster, sliced))
        if "cats" in _tree_model(whole):
            _tree_model(document)["cats"] = _tree_model(whole)["cats"]
            _load(sliced, document)
    return sliced


def _tree_model(document: Any) -> Any:
    trees = document["learner"]["gradient_booster"]
    return trees.get("gbtree", trees)["model"]


def _load(booster: Any, document: Any) -> None:
    booster.load_model(bytearray(json.dumps(document, ensure_ascii=False).encode()))


def _xgboost_categories(booster: Any, sample: Sample) -> dict[str, list[Any]]:
    # Boosters before XGBoost 3.1 do not store them.
    if not (booster.feature_names and "c" in (booster.feature_types or ()) and hasattr(booster, "get_categories")):
        return {}
    known = booster.get_categories(export_to_arrow=True)
    lists = [] if known.empty() else known.to_arrow()
    return {name: _restored(values, sample.frame[name]) for name, values in lists if values is not None}


def _restored(stored: Any, column: pd.Series) -> list[Any]:
    """XGBoost 3.2 truncates non-ASCII strings. They are restored from the sample."""
    if pa.types.is_string(stored.type) and isinstance(column.dtype, pd.CategoricalDtype):
        whole, pieces = list(column.cat.categories), stored.cast(pa.binary()).to_pylist()
        if list(map(len, whole)) == list(map(len, pieces)) and "".join(whole).encode().startswith(b"".join(pieces)):
            return whole
        if not b"".join(pieces).isascii() and not set(map(str.encode, whole)) <= set(pieces):
            hint = "give a sample whose column has the same list of categories as in training"
            raise ExportError(f"XGBoost has garbled the categories of `{column.name}`, which are not all ASCII", hint)
        return [piece.decode(errors="replace") for piece in pieces]
    return list(stored.to_pylist())


def _store_whole(booster: Any, categories: dict[str, list[Any]]) -> None:
    """Writes restored texts into the booster."""
    restored = {name: values for name, values in categories.items() if not "".join(map(str, values)).isascii()}
    if not restored:
        return
    document = json.loads(booster.save_raw("json"))
    for name, values in restored.items():
        texts = [value.encode() for value in values]
        _tree_model(document)["cats"]["enc"][booster.feature_names.index(name)] = {
            "offsets": np.cumsum([0, *map(len, texts)]).tolist(),
            "values": np.frombuffer(b"".join(texts), np.int8).tolist(),
        }
    _load(booster, document)


def export_lightgbm(model: Any, sample: Sample) -> Package:
    import lightgbm

    booster = model if isinstance(model, lightgbm.Booster) else model.booster_
    sample = vectors.select(sample, _lightgbm_features(booster.feature_name(), sample))
    golden, features = Golden(sample, lambda frame: _predict(model, frame)), list(sample.frame)
    categories = dict(zip(sample.frame.select_dtypes("category"), booster.pandas_categorical or (), strict=False))
    inputs = [Input("features", "f64", features, golden.probe_nulls(features), categories)]
    output = Output("prediction", "f64", _labels(model, golden))
    content = _with_placed_lists(booster.model_to_string(), sample.frame).encode()
    return Package("lightgbm", content, inputs, output, golden, f"lightgbm=={lightgbm.__version__}")


def _with_placed_lists(text: str, frame: pd.DataFrame) -> str:
    """LightGBM's last line has the lists of categories without their columns. `null` for the others places them."""
    trees, key, line = text.rpartition("\npandas_categorical:")
    lists, columns = (json.loads(line) if key else None), list(frame.select_dtypes("category"))
    if not lists or len(lists) != len(columns):
        return text
    placed = dict(zip(columns, lists, strict=True))
    return f"{trees}{key}{json.dumps([placed.get(name) for name in frame])}\n"


def _lightgbm_features(names: list[str], sample: Sample) -> Sequence[str] | None:
    """LightGBM numbers columns without names, and writes `_` for a space."""
    if all(re.fullmatch(r"Column_\d+", name) for name in names):
        return None
    spelled = {name.replace(" ", "_"): name for name in sample.frame}
    return [name if name in sample.frame else spelled.get(name, name) for name in names]


def _predict(model: Any, rows: Any) -> Any:
    if not hasattr(model, "predict_proba"):
        return model.predict(rows)
    probabilities = model.predict_proba(rows)
    # A binary booster outputs only the second class, unless it was trained with a multiclass objective.
    is_binary = probabilities.shape[1:] == (2,) and np.allclose(probabilities.sum(axis=1), 1)
    return probabilities[:, 1] if is_binary and not str(model.objective).startswith("multi") else probabilities


def _labels(model: Any, golden: Golden) -> list[str]:
    classes, predictions = list(getattr(model, "classes_", ())), golden.predictions()
    # With a custom objective, `predict_proba` returns margins.
    is_sigmoid = predictions.shape[1] == 1 and ((predictions >= 0) & (predictions <= 1)).all()
    return [str(label) for label in classes] if len(classes) == (2 if is_sigmoid else predictions.shape[1]) else []
