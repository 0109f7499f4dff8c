"""The route of a SavedModel, as the reference of models gives it."""

import os
import subprocess
import sys

import numpy as np
import pandas as pd
from numpy.testing import assert_allclose

# In a process of its own, like the converter: the other tests have PyTorch.
SAVE = """
import tensorflow as tf
module = tf.Module()
module.weights = tf.Variable([[1.0], [2.0]])
module.serve = tf.function(lambda x: tf.tanh(x @ module.weights), input_signature=[tf.TensorSpec((None, 2), name="x")])
tf.saved_model.save(module, "saved", signatures=module.serve)
"""


def test_tf2onnx_converts_a_saved_model(grid, name, tmp_path):
    (version := tmp_path / "1").mkdir()
    (version / "manifest.toml").write_text(
        f'format = 1\nname = "{name}"\nversion = 1\nfile = "model.onnx"\nkind = "onnx"\n'
        '[[inputs]]\nname = "x"\ntype = "f32"\nfeatures = ["a", "b"]\n'
    )
    for command in (
        [sys.executable, "-c", SAVE],
        [sys.executable, "-m", "tf2onnx.convert", "--saved-model", "saved", "--output", version / "model.onnx"],
        [os.environ["EMBERGRID_BINARY"], "--addr", grid.address, "model", "deploy", name, version],
    ):
        subprocess.run(command, cwd=tmp_path, check=True, capture_output=True)
    assert_allclose(grid.predict(name, pd.DataFrame({"a": [0.1], "b": [0.2]}))[name], np.tanh(0.5), atol=1e-6)
