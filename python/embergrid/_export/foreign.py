"""Single steps that others convert: skl2onnx, onnxmltools, CatBoost, or the user's hooks."""

import copy
import sys
import tempfile
from collections.abc import Mapping
from importlib import import_module
from typing import Any

import numpy as np
import onnx
import pandas as pd
import skl2onnx
from scipy import sparse
from skl2onnx.common import data_types, exceptions, shape_calculator

from .._frames import is_instance, listed
from .graph import OPSETS, Column, Graph, Unsupported

Converters = Mapping[type, tuple[Any, ...]]
TENSORS = {"f32": data_types.FloatTensorType, "f64": data_types.DoubleTensorType, "str": data_types.StringTensorType}
#: Their converters keep 64 bits. Trees compare in 32 bits in scikit-learn too.
DOUBLE = (
    "sklearn.linear_model",
    "sklearn.decomposition",
    "sklearn.naive_bayes",
    "sklearn.neural_network",
)


def convert(graph: Graph, fitted: Any, columns: list[Column], given: Any, output: int, converters: Converters) -> str:
    """Adds a step to the graph, and returns its output at this position. `given` is the sample as it reaches it."""
    kind = "f64" if type(fitted).__module__.startswith(DOUBLE) and type(fitted) not in converters else "f32"
    if all(column.matrix.kind == "str" for column in columns):
        kind = "str"
    if is_instance(fitted, "catboost", "CatBoost"):
        model = _catboost(fitted)
    else:
        model = _skl2onnx(fitted, TENSORS[kind]([None, len(columns)]), converters)
        _route_missing_values(fitted, model)
    argument = graph.gather(columns, kind)
    if is_instance(fitted, "xgboost", "XGBModel"):
        # To XGBoost the zeros of a sparse matrix are missing.
        for marker in [0] * sparse.issparse(given) + [fitted.missing] * (not pd.isna(fitted.missing)):
            is_missing = graph.add("Equal", argument, graph.constant(marker, kind))
            argument = graph.add("Where", is_missing, graph.constant(np.nan, kind), argument)
    return graph.inline(model, argument, output)


def _skl2onnx(fitted: Any, tensor: Any, converters: Converters) -> onnx.ModelProto:
    _register_boosters()
    try:
        return skl2onnx.convert_sklearn(
            _convertible(fitted),
            initial_types=[("X", tensor)],
            target_opset=OPSETS,
            custom_shape_calculators={step: hooks[0] for step, hooks in converters.items()},
            custom_conversion_functions={step: hooks[1] for step, hooks in converters.items()},
            custom_parsers={step: hooks[2] for step, hooks in converters.items() if len(hooks) > 2},
        )
    except (exceptions.MissingShapeCalculator, exceptions.MissingConverter) as error:
        raise Unsupported("it has no converter") from error
    except Exception as error:
        raise Unsupported(f"its converter fails with {type(error).__name__}: {str(error)[:300]}") from error


def _convertible(fitted: Any) -> Any:
    """onnxmltools reads XGBoost's features by their numbers alone, and knows no missing value but NaN."""
    if is_instance(fitted, "xgboost", "XGBModel"):
        fitted = copy.deepcopy(fitted)
        fitted.missing = np.nan
        fitted.get_booster().feature_names = fitted.get_booster().feature_types = None
    return fitted


def _register_boosters() -> None:
    """Registers onnxmltools' converters for the libraries that are in use."""
    for library, prefix, module in [("xgboost", "XGB", "XGBoost"), ("lightgbm", "LGBM", "LightGbm")]:
        if library in sys.modules:
            converter = getattr(
                import_module(f"onnxmltools.convert.{library}.operator_converters.{module}"), f"convert_{library}"
            )
            for task in ("Classifier", "Regressor"):
                shapes = getattr(shape_calculator, f"calculate_linear_{task.lower()}_output_shapes")
                options = {"nocl": [True, False], "zipmap": [True, False]} if task == "Classifier" else {"split": None}
                estimator = getattr(sys.modules[library], prefix + task)
                skl2onnx.update_registered_converter(
                    estimator, module + prefix + task, shapes, converter, options=options
                )


def _route_missing_values(fitted: Any, model: onnx.ModelProto) -> None:
    """scikit-learn's trees learn where missing values go, which skl2onnx leaves out."""
    if not type(fitted).__module__.startswith(("sklearn.tree", "sklearn.ensemble._forest")):
        return
    left = [each.tree_.missing_go_to_left for each in getattr(fitted, "estimators_", [fitted])]
    for node in model.graph.node:
        if node.op_type.startswith("TreeEnsemble"):
            lists = {attribute.name: attribute.ints for attribute in node.attribute}
            places = zip(lists["nodes_treeids"], lists["nodes_nodeids"], strict=True)
            lists["nodes_missing_value_tracks_true"][:] = [int(left[tree][at] == 1) for tree, at in places]


def _catboost(fitted: Any) -> onnx.ModelProto:
    if places := fitted.get_cat_feature_indices() + fitted.get_text_feature_indices():
        names = listed(fitted.feature_names_[at] for at in places)
        raise Unsupported(f"CatBoost exports no categorical features, so {names} must be encoded by a step before it")
    with tempfile.NamedTemporaryFile(suffix=".onnx") as file:
        fitted.save_model(file.name, format="onnx")
        return onnx.load(file.name)
