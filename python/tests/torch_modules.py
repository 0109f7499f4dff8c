"""PyTorch is too large for CI. By hand: `pip install torch onnxscript; pytest python/tests/torch_modules.py`."""

import pytest
import torch
from examples import assert_close
from torch import nn

import embergrid


@pytest.mark.parametrize("dtype", [torch.float32, torch.float64])
def test_a_module_is_deployed_as_in_evaluation(grid, name, dtype):
    torch.manual_seed(0)
    rows = torch.randn(50, 4, dtype=dtype)
    module = nn.Sequential(
        nn.Linear(4, 8), nn.BatchNorm1d(8), nn.ReLU(), nn.Dropout(), nn.Linear(8, 2), nn.Softmax(1)
    ).to(dtype)
    assert grid.deploy(name, module, sample=rows[:1]).scores == [name]
    assert module.training
    assert_close(grid.predict(name, rows), module.eval()(rows)[:, 1].detach())
    with pytest.raises(embergrid.InvalidError, match="is null"):
        grid.predict(name, rows * torch.nan)


def test_a_module_scores_the_writes_of_a_frame(grid, bind, frame, name):
    module = nn.Sequential(nn.Linear(1, 1), nn.Sigmoid(), nn.Flatten(0))
    grid.deploy(name, module, sample=frame[["amount"]])
    expected = module(torch.tensor(frame[["amount"]].to_numpy("f4"))).detach()
    assert_close(bind(frame, model=name).put_all(frame), expected)
