"""A model version as it is uploaded: the model file, its manifest and a golden sample."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
import pandas as pd
from onnx import numpy_helper

from .._frames import listed
from .._native import canonical_label
from .._resources import to_json
from ..errors import InvalidError
from .sample import Golden

#: Stands for a null text in the graphs that are written here.
NULL_TEXT = "\u2400null"
FILES = {"onnx": "model.onnx", "xgboost": "model.ubj", "lightgbm": "model.txt"}
GOLDEN = "test_data_set_0"
DTYPES = {"f32": np.float32, "f64": np.float64, "i64": np.int64, "str": object}


@dataclass(frozen=True)
class Input:
    """A tensor of shape (rows, features)."""

    name: str
    kind: str
    features: list[str]
    nullable: bool
    #: For features that the model takes as codes, the value of each code.
    categories: dict[str, list[Any]] = field(default_factory=dict)

    def manifest(self) -> dict[str, Any]:
        policy = {"missing": NULL_TEXT} if self.kind == "str" else {"null": "nan"}
        return {"name": self.name, "type": self.kind, "features": self.features} | (policy if self.nullable else {})

    def tensor(self, rows: pd.DataFrame) -> Any:
        return np.array([self._column(name, rows[name]) for name in self.features], DTYPES[self.kind]).T

    def _column(self, name: str, values: pd.Series) -> list[Any]:
        if self.kind == "str":
            return [NULL_TEXT if pd.isna(value) else str(value) for value in values]
        if name in self.categories:
            codes = {value: code for code, value in enumerate(self.categories[name])}
            return [codes.get(value, np.nan) for value in values]
        return [np.nan if pd.isna(value) else value for value in values]


@dataclass(frozen=True)
class Output:
    name: str
    kind: str
    #: Empty: the elements are numbered. Two for one element: it is the probability of the second.
    labels: list[str]


@dataclass(frozen=True)
class Package:
    kind: str
    content: bytes
    inputs: list[Input]
    output: Output
    golden: Golden
    #: `name==version`
    library: str
    #: The classes of the steps that others have converted: the suspects if predictions differ.
    foreign_steps: list[str] = field(default_factory=list)
    #: A date, or a time in RFC 3339.
    trained_until: str | None = None
    #: None: the node decides.
    backend: str | None = None
    #: Further keys of the manifest's `[training]`.
    provenance: dict[str, str | None] = field(default_factory=dict)

    def with_classes(self, classes: Sequence[Any]) -> Package:
        """Names numbered classes, or renames all. Labels that partly match the model's own are a conflict."""
        known, labels = self.output.labels, [str(label) for label in classes]
        is_numbered = known == [str(at) for at in range(len(known))]
        own, given = [*map(canonical_label, known)], [*map(canonical_label, labels)]
        if not is_numbered and given != own and {*given} & {*own}:
            raise InvalidError(
                f"the model has the classes {listed(known)} in this order, `classes` has {listed(labels)}",
                "the model names its classes: leave `classes` out",
            )
        return replace(self, output=replace(self.output, labels=labels))

    def manifest(self, name: str, version: int, atol: float) -> str:
        return to_json(
            {
                "format": 1,
                "name": name,
                "version": version,
                "file": FILES[self.kind],
                "kind": self.kind,
                "backend": self.backend,
                "inputs": [each.manifest() for each in self.inputs],
                "outputs": [{"name": self.output.name, "labels": self.output.labels}],
                "golden": {"dirs": [GOLDEN], "rtol": 0.0, "atol": atol},
                "training": {"library": self.library, "trained_until": self.trained_until, **self.provenance},
            }
        )

    def expected(self) -> Any:
        """Shape (rows, elements)."""
        return self.golden.predictions().astype(DTYPES[self.output.kind])

    def files(self) -> list[tuple[str, bytes]]:
        rows, expected = self.golden.rows(), self.expected()
        tensors = {f"input_{at}": each.tensor(rows) for at, each in enumerate(self.inputs)}
        # Boosters return a vector if there is one prediction per row.
        tensors["output_0"] = expected.ravel() if self.kind != "onnx" and expected.shape[1] == 1 else expected
        golden = [
            (f"{GOLDEN}/{name}.pb", numpy_helper.from_array(data).SerializeToString()) for name, data in tensors.items()
        ]
        return [(FILES[self.kind], self.content), *golden]
