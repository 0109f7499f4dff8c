"""Walks a pipeline, and converts its steps one by one into one graph.

The sample flows through the pipeline beside the graph's columns, and tells each step's width and precision.
"""

import copy
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import pandas as pd
from scipy import sparse
from sklearn.compose import ColumnTransformer, TransformedTargetRegressor
from sklearn.feature_selection import SelectorMixin
from sklearn.pipeline import FeatureUnion, Pipeline
from sklearn.utils import _safe_indexing

from .._frames import listed
from ..errors import ExportError
from . import encoders, foreign, preprocessing
from .graph import Column, Graph, Matrix, Unsupported, sources

CONVERTERS = preprocessing.CONVERTERS | encoders.CONVERTERS


@dataclass(frozen=True)
class Flow:
    """The input of a step: the graph's columns, the sample's values for them, and the step's path."""

    columns: list[Column]
    data: Any
    path: tuple[str, ...] = ()

    def into(self, name: str) -> "Flow":
        return replace(self, path=(*self.path, name))

    def select(self, selection: Any) -> "Flow":
        """The columns that a `ColumnTransformer` selects: by name, position, slice or mask."""
        places = pd.DataFrame([range(len(self.columns))], columns=getattr(self.data, "columns", None))
        columns = [self.columns[at] for at in np.ravel(_safe_indexing(places, selection, axis=1))]
        return Flow(columns, _safe_indexing(self.data, selection, axis=1), self.path)


class Converter:
    def __init__(self, graph: Graph, converters: foreign.Converters) -> None:
        self.graph = graph
        self._converters = converters

    def predict(self, model: Any, flow: Flow, method: str) -> str:
        """Adds a predictor, and returns the value that equals its `method`."""
        model = getattr(model, "best_estimator_", model)
        if isinstance(model, Pipeline):
            *steps, (name, last) = model.steps
            return self.predict(last, self._chain(steps, flow).into(name), method)
        with _naming(model, flow):
            if isinstance(model, TransformedTargetRegressor) and model.transformer is None:
                inner = self.graph.cast(self.predict(model.regressor_, flow.into("regressor"), method), "f64")
                return preprocessing.compute(self.graph, inner, "f64", preprocessing.arithmetic_of(model.inverse_func))
            output = 0 if method == "predict" else 1
            return foreign.convert(self.graph, model, flow.columns, flow.data, output, self._converters)

    def _chain(self, steps: list[tuple[str, Any]], flow: Flow) -> Flow:
        for name, step in steps:
            flow = replace(self._transform(step, flow.into(name)), path=flow.path)
        return flow

    def _transform(self, step: Any, flow: Flow) -> Flow:
        # Resamplers act in training alone.
        if step is None or step == "passthrough" or hasattr(step, "fit_resample"):
            return flow
        if isinstance(step, Pipeline):
            return self._chain(step.steps, flow)
        with _naming(step, flow):
            data = step.transform(copy.deepcopy(flow.data))
            return Flow(self._columns(step, flow, data), data)

    def _columns(self, step: Any, flow: Flow, result: Any) -> list[Column]:
        if isinstance(step, ColumnTransformer):
            return self._union(step, [(name, each, flow.select(chosen)) for name, each, chosen in step.transformers_])
        if isinstance(step, FeatureUnion):
            return self._union(step, [(name, each, flow) for name, each in step.transformer_list])
        if isinstance(step, SelectorMixin):
            return [flow.columns[at] for at in step.get_support(indices=True)]
        result = result if sparse.issparse(result) else np.asarray(result).reshape(len(result), -1)
        kind, width = "f32" if result.dtype == np.float32 else "f64", result.shape[1]
        # A `ColumnTransformer` passes columns through with a `FunctionTransformer` that has no function.
        if type(step) in CONVERTERS and (type(step) not in self._converters or getattr(step, "func", ...) is None):
            return CONVERTERS[type(step)](self.graph, preprocessing.Step(step, flow.columns, kind, width))
        value = foreign.convert(self.graph, step, flow.columns, flow.data, -1, self._converters)
        if result.dtype.kind in "OU" and any(isinstance(each, str) for each in result.flat):
            return Matrix(value, "str", width).columns(sources(flow.columns))
        return Matrix(self.graph.cast(value, kind), kind, width).columns(sources(flow.columns))

    def _union(self, union: Any, branches: list[tuple[str, Any, Flow]]) -> list[Column]:
        joined = []
        for name, step, flow in branches:
            if step != "drop" and flow.columns:
                columns = self._transform(step, flow.into(name)).columns
                if (weight := (union.transformer_weights or {}).get(name)) is not None:
                    value = self.graph.add("Mul", self.graph.gather(columns, "f64"), self.graph.constant(weight, "f64"))
                    columns = Matrix(value, "f64", len(columns)).columns(sources(columns))
                joined += columns
        return joined


@contextmanager
def _naming(step: Any, flow: Flow) -> Iterator[None]:
    """Names the step and its columns in a refusal."""
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            yield
    except Unsupported as reason:
        what = f"the step `{'/'.join(flow.path)}`" if flow.path else "the model"
        raise ExportError(
            f"{what} ({type(step).__name__}) on {listed(sources(flow.columns))} cannot be exported: {reason}",
            "replace it, compute it before the rows are written, or pass skl2onnx's hooks with converters=",
        ) from reason.__cause__
