"""Networks whose inputs are tensors. The sample's numbers and vectors fill one after the other, in row-major order."""

import math
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

import numpy as np
import onnx

from .._frames import listed
from ..errors import InvalidError
from .package import DTYPES, FLOATS, Input, Output, Package, to_matrix
from .sample import Golden, Sample


class Declared(NamedTuple):
    """An input of a network."""

    kind: str
    #: The dimensions of one row. One that is None follows from the sample's width.
    shape: Sequence[int | None]


def package(
    sample: Sample,
    declared: Sequence[Declared],
    predict: Callable[..., Any],
    convert: Callable[..., onnx.ModelProto],
    library: str,
) -> Package:
    """`predict` takes an array of shape (rows, *shape) for each input. `convert` too, and leaves `rows` open."""
    sample = sample.without_null_vectors()
    inputs = _distribute(sample, declared)
    example = [each.tensor(sample.frame)[[0, -1, 0]] for each in inputs]

    integers = {name for each in inputs if each.kind not in FLOATS for name in each.features}
    golden = Golden(sample, lambda frame: predict(*(each.tensor(frame) for each in inputs)), integers)
    predictions = golden.predictions()
    name = "probabilities" if (predictions >= 0).all() and np.allclose(predictions.sum(axis=1), 1) else "prediction"
    kind = "f64" if predictions.dtype == np.float64 or any(each.kind == "f64" for each in inputs) else "f32"

    model = convert(*example)
    _flatten_output(model.graph, name, kind, predictions.shape[1])
    inputs = [
        replace(each, name=port.name, nullable=each.kind in FLOATS and golden.probe_nulls(each.features))
        for each, port in zip(inputs, model.graph.input, strict=False)
    ]
    return Package("onnx", model.SerializeToString(), inputs, Output(name, kind, []), golden, library)


def _distribute(sample: Sample, declared: Sequence[Declared]) -> list[Input]:
    """Gives each input the next columns that fill it. The inputs have no names yet."""
    widths = {name: to_matrix(sample.frame[[name]], "f64").shape[1] for name in sample.frame}
    columns, inputs = iter(widths), []
    for each, shape in zip(declared, _row_shapes(declared, widths), strict=True):
        features: list[str] = []
        lacking = math.prod(shape)
        while lacking > 0:
            features.append(next(columns))
            lacking -= widths[features[-1]]
        if lacking:
            raise InvalidError(
                f"the vector `{features[-1]}` goes beyond the input of the shape {shape}",
                "a column fills only one input: list the columns in the order of the inputs with `features=`",
            )
        inputs.append(Input("", each.kind, features, nullable=False, shape=shape))
    return inputs


def _row_shapes(declared: Sequence[Declared], widths: dict[str, int]) -> list[list[int]]:
    """The dimensions of one row of each input. `widths` has the count of numbers in each column."""
    width = sum(widths.values())
    spare = width - sum(_fixed_size(each) for each in declared if None not in each.shape)
    shapes = [[spare // _fixed_size(each) if size is None else size for size in each.shape] for each in declared]

    sizes = [math.prod(shape) for shape in shapes]
    if sum(sizes) != width or min(sizes) < 1 or sum(size is None for each in declared for size in each.shape) > 1:
        wanted = " and ".join(str(list(each.shape)) for each in declared)
        raise InvalidError(
            f"the model takes rows of the shape {wanted}, and {listed(widths)} have {width:,} numbers",
            "name the columns that fill it with `features=`; at most one of its dimensions may be open",
        )
    return shapes


def _fixed_size(declared: Declared) -> int:
    return math.prod(size for size in declared.shape if size)


def _flatten_output(graph: onnx.GraphProto, name: str, kind: str, width: int) -> None:
    """Replaces the only output by one of the shape (rows, width)."""
    [output], element = graph.output, onnx.helper.np_dtype_to_tensor_dtype(np.dtype(DTYPES[kind]))
    graph.node.append(onnx.helper.make_node("Cast", [output.name], [f"{name}/cast"], to=element))
    graph.node.append(onnx.helper.make_node("Flatten", [f"{name}/cast"], [name], axis=1))
    output.CopyFrom(onnx.helper.make_tensor_value_info(name, element, ["rows", width]))
