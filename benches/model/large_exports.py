"""Models of the size that is deployed, for `cargo bench --bench model -- OUT`. Those of tests/model are as small as they can be.

    venv/bin/pip install -r tests/model/requirements.txt -r tests/model/requirements-torch.txt
    PYTHONPATH=tests/model venv/bin/python benches/model/large_exports.py OUT

Each comes with 512 rows, and with what its library predicts for them.
"""

import pathlib
import sys

import lightgbm
import numpy as np
import onnxmltools
import torch
import torch_layout
import xgboost
from export_layout import convert, write
from onnxmltools.convert.common.data_types import FloatTensorType
from sklearn import datasets, ensemble, linear_model, naive_bayes, neighbors, neural_network, preprocessing, svm
from sklearn.pipeline import make_pipeline
from torch import nn

ROWS, FEATURES = 512, 30


def layers(widths, *between):
    """Linear layers; each of `between` makes a module of a width."""
    hidden = [[nn.Linear(a, b), *(make(b) for make in between)] for a, b in zip(widths, widths[1:-1])]
    return nn.Sequential(*sum(hidden, []), nn.Linear(*widths[-2:]))


class Net(nn.Module):
    def __init__(self, function, *parts):
        super().__init__()
        self.function, self.parts = function, nn.ModuleList(parts)

    def forward(self, x):
        return self.function(x, *self.parts)


def experts(x, gate, *parts):
    return (torch.stack([part(x) for part in parts], 1) * gate(x).softmax(-1).unsqueeze(-1)).sum(1)


def reconstruction(x, body):
    error = body(x) - x
    return error.pow(2).mean(1), error.abs().amax(1)


def residual():
    return Net(lambda x, norm, body: x + body(norm(x)), nn.LayerNorm(64), layers([64, 128, 64], lambda _: nn.SiLU()))


def columns(x, tokens, encoder, head):
    return head(encoder(x.unsqueeze(-1) * tokens.weight).mean(1))


def nets():
    yield "mlp_relu", layers([FEATURES, 256, 128, 1], lambda _: nn.ReLU())
    yield "mlp_wide", layers([FEATURES, 1024, 512, 10], lambda _: nn.ReLU())
    yield "mlp_gelu", layers([FEATURES, 128, 64, 1], nn.BatchNorm1d, lambda _: nn.GELU())
    yield "mlp_mish", layers([FEATURES, 64, 64, 1], lambda _: nn.Mish())
    yield "mlp_tanh", layers([FEATURES, 64, 64, 1], lambda _: nn.Tanh())
    yield "mlp_selu", layers([FEATURES, 64, 64, 4], lambda _: nn.SELU()).append(nn.Softplus())
    yield "experts", Net(experts, nn.Linear(FEATURES, 8), *(layers([FEATURES, 32, 4], lambda _: nn.GELU()) for _ in range(8)))
    yield "autoencoder", Net(reconstruction, layers([FEATURES, 64, 8, 64, FEATURES], lambda _: nn.ELU()))
    yield "residual", nn.Sequential(nn.Linear(FEATURES, 64), residual(), residual(), nn.Linear(64, 1))
    encoder = nn.TransformerEncoderLayer(32, 4, 64, batch_first=True)
    yield "transformer", Net(columns, nn.Embedding(FEATURES, 32), encoder, nn.Linear(32, 1))


def classifiers():
    """Each with its number of classes."""
    logistic = linear_model.LogisticRegression
    yield "logistic", 10, make_pipeline(preprocessing.StandardScaler(), logistic())
    yield "bayes", 10, naive_bayes.GaussianNB()
    yield "bins", 2, make_pipeline(preprocessing.KBinsDiscretizer(8, encode="onehot-dense"), logistic())
    yield "polynomial", 2, make_pipeline(preprocessing.PolynomialFeatures(), logistic(C=1e-3))
    yield "ada", 2, ensemble.AdaBoostClassifier()
    yield "forest", 10, ensemble.RandomForestClassifier(50)
    yield "forest_impure", 10, ensemble.RandomForestClassifier(50, max_depth=10)
    yield "extra_trees", 2, ensemble.ExtraTreesClassifier(50)
    yield "perceptron", 10, neural_network.MLPClassifier((64, 32), max_iter=5)
    yield "neighbours", 2, neighbors.KNeighborsClassifier()
    yield "svc", 2, svm.SVC(probability=True)


def table(classes):
    x, y = datasets.make_classification(3000, FEATURES, n_informative=15, n_classes=classes)
    return x.astype(np.float32), y


def save(out, exported, model, x):
    write(out, exported, [x[:ROWS]], [model.predict(x[:ROWS]), model.predict_proba(x[:ROWS]).astype(np.float32)])


def boosted(out):
    x, y = table(2)
    types = [("X", FloatTensorType([None, FEATURES]))]
    model = xgboost.XGBClassifier().fit(x, y)
    save(out / "xgboost", onnxmltools.convert_xgboost(model, initial_types=types), model, x)
    x[:, :10] = np.random.permutation(40)[np.clip(x[:, :10] * 4 + 20, 0, 39).astype(int)]
    model = lightgbm.LGBMClassifier(verbose=-1, min_data_per_group=10).fit(x, y, categorical_feature=list(range(10)))
    save(out / "lightgbm_categories", onnxmltools.convert_lightgbm(model, initial_types=types, zipmap=False), model, x)


def main():
    out = pathlib.Path(sys.argv[1])
    np.random.seed(1)
    torch.manual_seed(1)
    boosted(out)
    for name, classes, model in classifiers():
        x, y = table(classes)
        model.fit(x[ROWS:], y[ROWS:])
        save(out / name, convert(model, x, {"zipmap": False}), model, x)
    for name, net in nets():
        x = torch.randn(ROWS, FEATURES)
        with torch.no_grad():
            net(x)  # Gives batch normalisation its statistics.
            exported = torch_layout.exported(net.eval(), lambda rows: (x[:rows],), False, 17)
            torch_layout.write(out / name, exported, [x], torch_layout.leaves(net(x)))


if __name__ == "__main__":
    main()
