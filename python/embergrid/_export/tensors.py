"""Networks with one input tensor, which the sample's numbers and vectors fill in row-major order."""

import math
from collections.abc import Callable, Sequence
from typing import Any

import numpy as np
import onnx

from .._frames import listed
from ..errors import InvalidError
from .package import Input, Output, Package, to_matrix
from .sample import Golden, Sample


def row_shape(declared: Sequence[int | None], sample: Sample) -> list[int]:
    """The dimensions of one row. One that is `declared` as None follows from the sample's width."""
    width = to_matrix(sample.without_null_vectors().frame, "f64").shape[1]
    fixed = math.prod(each for each in declared if each is not None)
    shape = [width // fixed if each is None else each for each in declared]
    if math.prod(shape) != width or list(declared).count(None) > 1:
        raise InvalidError(
            f"the model takes rows of the shape {list(declared)}, and {listed(sample.frame)} have {width:,} numbers",
            "name the columns that fill it with `features=`; at most one of its dimensions may be open",
        )
    return shape


def package(
    sample: Sample,
    kind: str,
    shape: list[int],
    predict: Callable[[Any], Any],
    convert: Callable[[Any], onnx.ModelProto],
    library: str,
) -> Package:
    """`predict` takes an array of shape (rows, *shape). `convert` takes an example, and leaves `rows` open."""
    sample, features = sample.without_null_vectors(), list(sample.frame)
    golden = Golden(sample, lambda frame: predict(to_matrix(frame, kind).reshape(-1, *shape)))
    predictions = golden.predictions()
    name = "probabilities" if (predictions >= 0).all() and np.allclose(predictions.sum(axis=1), 1) else "prediction"
    model = convert(to_matrix(sample.frame.iloc[[0, -1, 0]], kind).reshape(-1, *shape))
    _flatten_output(model.graph, name, predictions.shape[1])
    inputs = [Input(model.graph.input[0].name, kind, features, golden.probe_nulls(features), shape=shape)]
    return Package("onnx", model.SerializeToString(), inputs, Output(name, kind, []), golden, library)


def _flatten_output(graph: onnx.GraphProto, name: str, width: int) -> None:
    """Replaces the only output by one of the shape (rows, width), and of the input's type."""
    [output], element = graph.output, graph.input[0].type.tensor_type.elem_type
    graph.node.append(onnx.helper.make_node("Cast", [output.name], [f"{name}/cast"], to=element))
    graph.node.append(onnx.helper.make_node("Flatten", [f"{name}/cast"], [name], axis=1))
    output.CopyFrom(onnx.helper.make_tensor_value_info(name, element, ["rows", width]))
