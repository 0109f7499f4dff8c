"""PyTorch modules, by PyTorch's own exporter."""

import copy
from typing import Any

import numpy as np
import pandas as pd

from ..errors import ExportError
from .package import DTYPES, Input, Output, Package
from .sample import Golden, Sample


def export(module: Any, sample: Sample) -> Package:
    import torch

    module = copy.deepcopy(module).cpu().eval()
    kind = "f64" if any(weights.dtype == torch.float64 for weights in module.parameters()) else "f32"

    class Rows(torch.nn.Sequential):  # type: ignore[misc]
        """The module with an output of shape (rows, elements)."""

        def forward(self, features: Any) -> Any:
            output = self[0](features)
            if not isinstance(output, torch.Tensor):
                raise TypeError(f"`forward` returns a {type(output).__name__}, not one tensor")
            return output.reshape(features.shape[0], -1).to(features.dtype)

    def tensor(frame: pd.DataFrame) -> Any:
        return torch.tensor(np.ascontiguousarray(frame.to_numpy(DTYPES[kind])))

    rows, features = Rows(module).eval(), list(sample.frame)
    golden = Golden(sample, lambda frame: rows(tensor(frame)).numpy(force=True))
    predictions = golden.predictions()
    name = "probabilities" if (predictions >= 0).all() and np.allclose(predictions.sum(axis=1), 1) else "prediction"
    # With a single example row, the exporter would fix the batch size at 1.
    content = _to_onnx(rows, tensor(sample.frame.iloc[[0, -1, 0]]), name)
    inputs = [Input("features", kind, features, golden.probe_nulls(features))]
    return Package("onnx", content, inputs, Output(name, kind, []), golden, f"torch=={torch.__version__}")


def _to_onnx(module: Any, example: Any, output: str) -> bytes:
    import torch

    try:
        program = torch.onnx.export(
            module,
            (example,),
            input_names=["features"],
            output_names=[output],
            dynamic_shapes=({0: "rows"},),
            verbose=False,
        )
    except ImportError as error:
        raise ExportError(f"PyTorch's exporter lacks a package: {error}", "pip install onnxscript") from error
    except Exception as error:
        raise ExportError(f"PyTorch cannot export the module: {error.__cause__ or error}") from error
    return bytes(program.model_proto.SerializeToString())
