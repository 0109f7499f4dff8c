"""PyTorch's modules and exported programs (`.pt2`) that take one tensor."""

from typing import Any

import torch

from ..errors import ExportError
from . import pytorch, tensors
from .package import Package
from .sample import Sample

LIBRARY = f"torch=={torch.__version__}"


def export_module(module: Any, sample: Sample) -> Package:
    """The module gets a tensor of the shape (rows, numbers)."""
    module = pytorch.for_inference(module)
    kind = "f64" if any(weights.dtype == torch.float64 for weights in module.parameters()) else "f32"

    def convert(example: Any) -> Any:
        return pytorch.trace(module, _call, {"features": torch.tensor(example)}, ["output"])

    shape = tensors.row_shape([None], sample)
    return tensors.package(sample, kind, shape, lambda rows: _predict(module, rows), convert, LIBRARY)


def export_program(program: Any, sample: Sample) -> Package:
    """The program gets a tensor of the shape that it was exported with."""
    names = program.graph_signature.user_inputs
    inputs = [node.meta["val"] for node in program.graph.nodes if node.op == "placeholder" and node.name in names]
    if len(names) != 1 or inputs[0].dtype not in (torch.float32, torch.float64):
        raise ExportError("the program does not take one tensor of floats", "export a module that does")
    rows, *declared = [size if isinstance(size, int) else None for size in inputs[0].shape]
    if rows is not None:
        raise ExportError(
            f"the program takes batches of exactly {rows:,} rows",
            "export it with `dynamic_shapes=({0: torch.export.Dim.DYNAMIC},)`, from an example of at least two rows",
        )
    kind, module = "f64" if inputs[0].dtype == torch.float64 else "f32", program.module()

    def convert(_: Any) -> Any:
        return pytorch.to_onnx(program, output_names=["output"])

    shape = tensors.row_shape(declared, sample)
    return tensors.package(sample, kind, shape, lambda rows: _predict(module, rows), convert, LIBRARY)


def _predict(module: Any, rows: Any) -> Any:
    return _call(module, torch.tensor(rows)).numpy(force=True)


def _call(module: Any, features: Any) -> Any:
    output = module(features)
    if not isinstance(output, torch.Tensor):
        raise TypeError(f"`forward` returns a {type(output).__name__}, not one tensor")
    return output
