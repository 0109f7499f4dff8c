"""Estimators and pipelines with the interface of scikit-learn, as one ONNX graph."""

import itertools
import sys
from typing import Any

import pandas as pd
from sklearn.base import is_outlier_detector
from sklearn.pipeline import Pipeline

from .._columns import from_pandas
from .._frames import NumpyFrame
from ..errors import ExportError, InvalidError
from . import vectors
from .foreign import Converters
from .graph import Graph
from .package import Input, Output, Package
from .sample import Golden, Sample
from .steps import Converter, Flow


def export(model: Any, sample: Sample, converters: Converters) -> Package:
    sample, method = vectors.select(sample, _feature_names(model)), _method(model)
    if method == "predict_proba" and isinstance(getattr(model, "classes_", None), list):
        raise ExportError("a classifier of several targets cannot be exported", "deploy a model for each target")
    golden = Golden(sample, lambda frame: getattr(model, method)(_as_trained(model, frame, sample)))
    kinds = {name: _input_kind(name, values) for name, values in sample.frame.items()}

    def convert(with_none: set[str]) -> tuple[Graph, str]:
        graph = Graph(with_none)
        flow = Flow([graph.feature(*each) for each in kinds.items()], _as_trained(model, sample.frame, sample))
        result = Converter(graph, converters).predict(model, flow, method)
        # An encoder may show that the training had None where the sample has no null. That concerns earlier steps.
        return (graph, result) if graph.with_none == with_none else convert(graph.with_none)

    graph, result = convert(sample.with_none())
    nullable: dict[str, bool] = {}
    for group in graph.feature_groups():
        nullable |= dict.fromkeys(group, golden.probe_nulls(group, graph.with_none))
    inputs, predictions = _inputs(kinds, nullable), golden.predictions()
    output = _output(model, method, predictions)
    content = graph.serialize(inputs, result, output, predictions.shape[1])
    library = type(model).__module__.partition(".")[0]
    release = f"{library}=={getattr(sys.modules[library], '__version__', '?')}"
    return Package("onnx", content, inputs, output, golden, release, graph.foreign_steps)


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
    return frame.to_numpy() if sample.origin is NumpyFrame and not _feature_names(model) else sample.as_given(frame)


def _input_kind(name: str, values: pd.Series) -> str:
    """`f64`, `str`, or a type that no step takes."""
    try:
        kind = from_pandas(name, values).kind() or "str"
    except InvalidError:
        return "object"
    return "f64" if kind in ("bool", "i64") else kind


def _inputs(kinds: dict[str, str], nullable: dict[str, bool]) -> list[Input]:
    """One input for each run of features with the same type and null policy."""
    runs = itertools.groupby((name for name in kinds if name in nullable), lambda name: (kinds[name], nullable[name]))
    return [Input(f"input_{at}", kind, list(names), takes) for at, ((kind, takes), names) in enumerate(runs)]


def _output(model: Any, method: str, predictions: Any) -> Output:
    if method == "predict_proba":
        labels = [str(label) for label in getattr(model, "classes_", ())]
        return Output("probabilities", "f64", labels if len(labels) == predictions.shape[1] else [])
    kind = {"f": "f64", "b": "i64", "i": "i64", "u": "i64"}.get(predictions.dtype.kind, "str")
    return Output("prediction", kind, [])
