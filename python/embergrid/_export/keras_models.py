"""Keras 3 models with one input and one output, on each of its backends."""

import tempfile
import warnings
from collections.abc import Callable
from pathlib import Path
from typing import Any

import keras
import onnx

from ..errors import ExportError
from . import tensors
from .package import Package
from .sample import Sample

KINDS = {"float32": "f32", "float64": "f64"}
#: The package that writes ONNX for each backend.
CONVERTERS = {"tensorflow": "tf2onnx", "torch": "onnxscript", "jax": "jax2onnx"}
OPSET = 18


def export(model: Any, sample: Sample) -> Package:
    inputs, outputs = getattr(model, "inputs", None), getattr(model, "outputs", None)
    if not (inputs and outputs and len(inputs) == len(outputs) == 1 and inputs[0].dtype in KINDS):
        raise ExportError(
            "the Keras model does not declare one input of floats and one output",
            "wrap it in one that does: `rows = keras.Input(shape); keras.Model(rows, model(rows))`",
        )
    if (backend := keras.backend.backend()) not in CONVERTERS:
        raise ExportError(f"Keras exports nothing on its backend `{backend}`", "set KERAS_BACKEND=tensorflow")
    declared = tensors.Declared(KINDS[inputs[0].dtype], inputs[0].shape[1:])

    def predict(rows: Any) -> Any:
        return keras.ops.convert_to_numpy(model(rows, training=False))

    def convert(example: Any) -> onnx.ModelProto:
        return _converted(lambda: (_by_tf2onnx if backend == "tensorflow" else _by_keras)(model, example), backend)

    return tensors.package(sample, [declared], predict, convert, f"keras=={keras.__version__}")


def _converted(convert: Callable[[], onnx.ModelProto], backend: str) -> onnx.ModelProto:
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            return convert()
    except ImportError as error:
        raise ExportError(f"Keras' exporter lacks a package: {error}", f"pip install {CONVERTERS[backend]}") from error
    except Exception as error:
        raise ExportError(f"Keras cannot export the model on its backend `{backend}`: {error}") from error


def _by_keras(model: Any, example: Any) -> onnx.ModelProto:
    signature = [keras.InputSpec(shape=(None, *example.shape[1:]), dtype=example.dtype.name, name="features")]
    with tempfile.TemporaryDirectory() as directory:
        path = str(Path(directory, "model.onnx"))
        model.export(path, format="onnx", input_signature=signature, verbose=False)
        return onnx.load(path)


def _by_tf2onnx(model: Any, example: Any) -> onnx.ModelProto:
    """Keras' own export loses the tensors that a layer has captured, such as the mean of `Normalization`."""
    import tensorflow as tf
    import tf2onnx

    signature = [tf.TensorSpec((None, *example.shape[1:]), example.dtype, name="features")]
    function = tf.function(lambda rows: model(rows, training=False), input_signature=signature, autograph=False)
    converted, _ = tf2onnx.convert.from_function(function, signature, opset=OPSET)
    captured = {placeholder.name: value for value, placeholder in function.get_concrete_function().graph.captures}
    for port in [port for port in converted.graph.input if port.name in captured]:
        converted.graph.initializer.append(onnx.numpy_helper.from_array(captured[port.name].numpy(), port.name))
        converted.graph.input.remove(port)
    return converted
