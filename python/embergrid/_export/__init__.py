"""Exports trained models to the files that the grid runs, with their libraries' predictions as golden samples."""

from collections.abc import Mapping
from typing import Any

from .._frames import is_instance
from ..errors import ExportError, InvalidError
from . import boosted, network, pipeline, steps
from .package import Package
from .sample import Sample


def export(model: Any, rows: Any, converters: Mapping[type, tuple[Any, ...]], nulls: str) -> Package:
    if nulls not in ("auto", "reject"):
        raise InvalidError(f"nulls={nulls!r} is unknown", 'say "auto" or "reject"')
    for step, hooks in converters.items():
        if not (isinstance(step, type) and isinstance(hooks, tuple | list) and len(hooks) in (2, 3)):
            raise InvalidError(f"converters= cannot use {step!r}", "write {Step: (shape_calculator, converter)}")
    sample = Sample.of(rows, takes_nulls=nulls == "auto")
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
