"""Estimators and pipelines with the interface of scikit-learn, as one ONNX graph."""

import itertools
import sys
from typing import Any

import pandas as pd
from sklearn.base import is_outlier_detector
from sklearn.pipeline import Pipeline

from .._columns import from_pandas
from .._frames import NumpyFrame, PolarsFrame
from ..errors import InvalidError
from .foreign import Converters
from .graph import Graph
from .package import Input, Output, Package
from .sample import Golden, Sample
from .steps import Converter, Flow


def unwrap(model: Any) -> Any:
    """The estimator within searches and pipelines of one step."""
    if type(model) is Pipeline and len(model) == 1:
        return unwrap(model[0])
    return unwrap(model.best_estimator_) if hasattr(model, "best_estimator_") else model


def export(model: Any, sample: Sample, converters: Converters) -> Package:
    sample, method = sample.select(_feature_names(model)), _method(model)
    golden = Golden(sample, lambda frame: getattr(model, method)(_as_trained(model, frame, sample)))
    kinds = {name: _input_kind(name, values) for name, values in sample.frame.items()}

    def convert(with_none: set[str]) -> tuple[Graph, str]:
        graph = Graph(with_none)
        flow = Flow([graph.feature(*each) for each in kinds.items()], _as_trained(model, sample.frame, sample))
        result = Converter(graph, converters).predict(model, flow, method)
        # An encoder may show that the training had None where the sample has no null. That concerns earlier steps.
        return (graph, result) if graph.with_none == with_none else convert(graph.with_none)

    graph, result = convert(sample.with_none())
    features = sorted(graph.features_read(), key=list(kinds).index)
    inputs, predictions = _inputs(features, kinds, golden.probe_nulls(features, graph.with_none)), golden.predictions()
    output = _output(model, method, predictions)
    content = graph.serialize(inputs, result, output, predictions.shape[1])
    library = type(model).__module__.partition(".")[0]
    return Package(
        "onnx", content, inputs, output, golden, f"{library}=={getattr(sys.modules[library], '__version__', '?')}"
    )


def _feature_names(model: Any) -> list[str] | None:
    names = list(getattr(model, "feature_names_in_", getattr(model, "feature_names_", None) or ()))
    # CatBoost numbers columns without names.
    return None if names == [str(at) for at in range(len(names))] else names


def _method(model: Any) -> str:
    if hasattr(model, "predict_proba"):
        return "predict_proba"
    return "decision_function" if hasattr(model, "decision_function") and is_outlier_detector(model) else "predict"


def _as_trained(model: Any, frame: pd.DataFrame, sample: Sample) -> Any:
    first = model[0] if isinstance(model, Pipeline) else model
    if type(first).__module__ == "sklearn.feature_extraction.text":
        return frame.squeeze(axis=1)
    if sample.origin is PolarsFrame:
        return sys.modules["polars"].from_pandas(frame)
    return frame.to_numpy() if sample.origin is NumpyFrame and not _feature_names(model) else frame


def _input_kind(name: str, values: pd.Series) -> str:
    """`f64`, `str`, or a type that no step takes."""
    try:
        kind = from_pandas(name, values).kind() or "str"
    except InvalidError:
        return "object"
    return "f64" if kind in ("bool", "i64") else kind


def _inputs(features: list[str], kinds: dict[str, str], nullable: set[str]) -> list[Input]:
    """One input for each run of features with the same type and null policy."""
    runs = itertools.groupby(features, lambda name: (kinds[name], name in nullable))
    return [Input(f"input_{at}", kind, list(names), takes) for at, ((kind, takes), names) in enumerate(runs)]


def _output(model: Any, method: str, predictions: Any) -> Output:
    if method == "predict_proba":
        labels = [str(label) for label in getattr(model, "classes_", ())]
        return Output("probabilities", "f64", labels if len(labels) == predictions.shape[1] else [])
    kind = {"f": "f64", "b": "i64", "i": "i64", "u": "i64"}.get(predictions.dtype.kind, "str")
    return Output("prediction", kind, [])
