"""Calibration. For the isotonic kind skl2onnx takes the nearest point, where scikit-learn interpolates."""

from typing import Any

import numpy as np

from .graph import Graph, Unsupported
from .preprocessing import compute


def calibrate(graph: Graph, responses: str, calibrators: list[Any]) -> str:
    """`responses` has a column for each class. Two classes have one calibrator, for the last column."""
    parts = [
        _curve(graph, graph.add("Gather", responses, graph.constant([at], "i64"), axis=1), calibrator)
        for at, calibrator in enumerate(calibrators, start=-len(calibrators))
    ]
    if len(parts) == 1:
        return both_classes(graph, parts[0])
    # If all are 0, all classes are equally likely.
    joined = graph.add("Add", graph.add("Concat", *parts, axis=1), graph.constant(np.finfo(float).tiny, "f64"))
    return graph.add("Div", joined, graph.add("ReduceSum", joined, graph.constant([1], "i64")))


def both_classes(graph: Graph, positive: str) -> str:
    return graph.add("Concat", graph.add("Sub", graph.constant(1, "f64"), positive), positive, axis=1)


def _curve(graph: Graph, response: str, calibrator: Any) -> str:
    if hasattr(calibrator, "a_"):
        return compute(graph, response, "f64", [("Mul", -calibrator.a_), ("Sub", calibrator.b_), ("Sigmoid",)])
    if not hasattr(calibrator, "X_thresholds_"):
        raise Unsupported("only the methods `sigmoid` and `isotonic` have a converter")
    x, y = calibrator.X_thresholds_.astype(float), calibrator.y_thresholds_.astype(float)
    runs, rises = np.diff(x, append=np.inf), np.diff(y, append=y[-1])[:, None]
    # A piecewise linear function is a sum of ramps.
    return compute(
        graph, response, "f64", [("Sub", x), ("Div", runs), ("Clip", 0, 1), ("MatMul", rises), ("Add", y[0])]
    )
