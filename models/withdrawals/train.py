"""Trains models/withdrawals/1, which the example `processors/balance_check.rs` asks: has the account been taken over?

The data is simulated: a thief takes a large share of a large balance.
Run it from anywhere: python models/withdrawals/train.py
"""

import pathlib
import sys

import numpy
from skl2onnx import to_onnx
from sklearn.tree import DecisionTreeClassifier

HERE = pathlib.Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent))
import golden  # noqa: E402

ROWS = 50_000
random = numpy.random.default_rng(7)
takeover = random.random(ROWS) < 0.03
share = numpy.where(takeover, random.beta(8, 1, ROWS), random.beta(1, 4, ROWS))
balance = random.lognormal(numpy.where(takeover, 12.5, 11.5), 1)
rows = numpy.column_stack([(share * balance).round(), share]).astype(numpy.float32)

model = DecisionTreeClassifier(max_depth=4, min_samples_leaf=100, random_state=7).fit(rows, takeover.astype(int))
exported = to_onnx(model, rows[:1], options={"zipmap": False}, target_opset={"": 18, "ai.onnx.ml": 3})
(HERE / "1" / "model.onnx").write_bytes(exported.SerializeToString())
sample = numpy.concatenate([rows[takeover][:16], rows[~takeover][:16]])
golden.write(
    HERE / "1" / "test_data_set_0",
    {"X": sample},
    {
        "label": model.predict(sample).astype(numpy.int64),
        "probabilities": model.predict_proba(sample).astype(numpy.float32),
    },
)
