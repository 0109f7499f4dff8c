"""Exports small Keras models to ONNX, with what Keras itself gives.

    pip install keras onnx tensorflow-cpu tf2onnx torch
    KERAS_BACKEND=tensorflow python tests/model/keras_exports.py OUT [NAME ..]      # or torch
    embergrid model verify OUT --rtol 1e-5 --atol 1e-5

Each model becomes OUT/NAME_BACKEND in ONNX's test layout. The script says what Keras could not export.
"""

import pathlib
import sys

import keras
import numpy as np
import onnx
from keras import layers

ROWS = 5
READINGS = 16, 3
random = np.random.default_rng(0)


def sequential(shape, *stack, dtype="float32"):
    return keras.Sequential([keras.Input(shape, dtype=dtype), *stack])


def dense():
    return sequential((5,), layers.Dense(8, "relu"), layers.Dense(3, "softmax"))


def normalized():
    normalization = layers.Normalization()
    normalization.adapt(random.normal(3, 2, (64, 5)).astype(np.float32))
    hidden = layers.Dense(8), layers.BatchNormalization(), layers.ReLU(), layers.Dropout(0.2)
    return sequential((5,), normalization, *hidden, layers.Dense(1, "sigmoid"))


def conv1d():
    def conv(filters, activation=None):
        return layers.Conv1D(filters, 3, padding="same", activation=activation)

    return sequential(READINGS, conv(8, "relu"), layers.MaxPooling1D(2), conv(8, "relu"), layers.UpSampling1D(2), conv(3))


def conv1d_transposed():
    options = {"kernel_size": 3, "strides": 2, "padding": "same"}
    return sequential(READINGS, layers.Conv1D(8, activation="relu", **options), layers.Conv1DTranspose(3, **options))


def recurrent(cell):
    decoder = cell(8, return_sequences=True), layers.TimeDistributed(layers.Dense(READINGS[1]))
    return sequential(READINGS, cell(8), layers.RepeatVector(READINGS[0]), *decoder)


def lstm():
    return recurrent(layers.LSTM)


def gru():
    return recurrent(layers.GRU)


def embedding():
    return sequential((6,), layers.Embedding(20, 4), layers.GlobalAveragePooling1D(), layers.Dense(1), dtype="int32")


def conv2d():
    features = layers.Rescaling(1 / 4), layers.Conv2D(4, 3, activation="relu"), layers.MaxPooling2D()
    return sequential((8, 8, 3), *features, layers.Flatten(), layers.Dense(3, "softmax"))


def attention():
    x = keras.Input((16, 4))
    attended = layers.LayerNormalization()(x + layers.MultiHeadAttention(2, 4)(x, x))
    return keras.Model(x, layers.Dense(2, "gelu")(layers.GlobalAveragePooling1D()(attended)))


MODELS = {build.__name__: build for build in (dense, normalized, conv1d, conv1d_transposed, lstm, gru, embedding, conv2d, attention)}


def export(model, out):
    # Exporters drop biases of zero.
    for weights in model.trainable_weights:
        weights.assign(random.normal(0, 0.4, weights.shape).astype(np.float32))
    shape, dtype = (ROWS, *model.inputs[0].shape[1:]), model.inputs[0].dtype
    x = (random.integers(0, 20, shape) if dtype == "int32" else random.normal(size=shape)).astype(dtype)
    y = keras.ops.convert_to_numpy(model(x))
    (out / "test_data_set_0").mkdir(parents=True, exist_ok=True)
    model.export(str(out / "model.onnx"), format="onnx", verbose=False)
    for name, array in ("input_0", x), ("output_0", y):
        onnx.save_tensor(onnx.numpy_helper.from_array(array), out / "test_data_set_0" / f"{name}.pb")


def main():
    for name in sys.argv[2:] or MODELS:
        try:
            export(MODELS[name](), pathlib.Path(sys.argv[1]) / f"{name}_{keras.backend.backend()}")
        except Exception as error:
            reason = " ".join(str(error).split())[:200]
            print(f"{name}: not exported: {type(error).__name__}: {reason}", file=sys.stderr)


if __name__ == "__main__":
    main()
