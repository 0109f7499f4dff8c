"""PyTorch's modules and exported programs."""

import numpy as np
import pytest
import torch
from numpy.testing import assert_allclose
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
    assert_allclose(grid.predict(name, rows)[:, 0], module.eval()(rows)[:, 1].detach(), atol=1e-5)
    with pytest.raises(embergrid.InvalidError, match="is null"):
        grid.predict(name, rows * torch.nan)


def test_a_module_scores_writes_with_a_vector(grid, name, readings, sequences):
    module = nn.Sequential(nn.Linear(48, 1), nn.Sigmoid(), nn.Flatten(0))
    grid.deploy(name, module, sample=readings)
    rows = readings.rename_axis("id")
    scores = grid.score_on_write(name, key="id", model=name, sample=rows, deadline=60).put_all(rows)
    assert_allclose(scores[name], module(torch.tensor(sequences).flatten(1)).detach(), atol=1e-5)


def test_a_pt2_file_keeps_the_shape_of_its_input(grid, name, readings, sequences, tmp_path):
    module, rows = nn.Sequential(nn.Linear(3, 2), nn.Tanh()), torch.tensor(sequences)
    program = torch.export.export(module, (rows,), dynamic_shapes=({0: torch.export.Dim.DYNAMIC},))
    torch.export.save(program, tmp_path / "model.pt2")
    grid.deploy(name, torch.export.load(tmp_path / "model.pt2"), sample=readings)
    codes = grid.predict(name, readings, score={"code": "prediction"})["code"]
    assert_allclose(np.stack(codes), module(rows).flatten(1).detach(), atol=1e-5)

    with pytest.raises(embergrid.ExportError, match="exactly 20 rows"):
        grid.deploy(name, torch.export.export(module, (rows,)), sample=readings)
    with pytest.raises(embergrid.InvalidError, match=r"\[16, 3\].*45 numbers"):
        grid.deploy(name, program, sample=readings, features=["window"])
