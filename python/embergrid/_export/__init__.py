"""Exports trained models to the files that the grid runs, with their libraries' predictions as golden samples."""

import os
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from .._frames import is_instance
from ..errors import ExportError, InvalidError
from . import boosted, mlflow, network, pipeline, steps
from .package import Package
from .sample import Sample


def export(model: Any, rows: Any, converters: Mapping[type, tuple[Any, ...]], nulls: str) -> Package:
    if nulls not in ("auto", "reject"):
        raise InvalidError(f"nulls={nulls!r} is unknown", 'say "auto" or "reject"')
    for step, hooks in converters.items():
        if not (isinstance(step, type) and isinstance(hooks, tuple | list) and len(hooks) in (2, 3)):
            raise InvalidError(f"converters= cannot use {step!r}", "write {Step: (shape_calculator, converter)}")
    sample = Sample.of(rows, takes_nulls=nulls == "auto")
    if not isinstance(model, str | os.PathLike):
        return _export(model, sample, converters)
    logged = mlflow.load(os.fspath(model))
    return replace(_export(logged.model, sample.select(logged.columns), converters), provenance=logged.provenance)


def _export(model: Any, sample: Sample, converters: Mapping[type, tuple[Any, ...]]) -> Package:
    model = steps.unwrap(model)
    if boosted.is_xgboost(model) or boosted.is_lightgbm(model):
        steps.refuse_subclass(model)
    if boosted.is_xgboost(model):
        return boosted.export_xgboost(model, sample)
    if boosted.is_lightgbm(model):
        return boosted.export_lightgbm(model, sample)
    if is_instance(model, "torch.nn", "Module"):
        return network.export(model, sample)
    if hasattr(model, "predict") and hasattr(model, "get_params"):
        return pipeline.export(model, sample, converters)
    raise ExportError(
        f"a {type(model).__name__} is not a model that can be exported",
        "give a predictor of scikit-learn, XGBoost, LightGBM, CatBoost or PyTorch; `embergrid init` takes files",
    )
