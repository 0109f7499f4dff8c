"""A model version as it is uploaded: the model file, its manifest and a golden sample."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
import pandas as pd
from onnx import ModelProto, numpy_helper

from .._frames import listed
from .._model import EMBEDDING
from .._native import canonical_label
from .._resources import to_json
from ..errors import InvalidError
from .probes import Probes, generate
from .sample import Golden, Predict, Sample

#: Stands for a null text in the graphs that are written here.
NULL_TEXT = "\u2400null"
FILES = {"onnx": "model.onnx", "xgboost": "model.ubj", "lightgbm": "model.txt"}
GOLDEN = "test_data_set_0"
FLOATS = {"f32": np.float32, "f64": np.float64}
INTEGERS = {"i64": np.int64, "i32": np.int32, "bool": np.bool_}
DTYPES = {**FLOATS, **INTEGERS, "str": object, "bytes": object}
TOLERANCE = 1e-5


def to_matrix(rows: pd.DataFrame, kind: str) -> Any:
    """Shape (rows, numbers). A column of vectors gives a number for each element."""
    columns = [_integers(name, each, kind) if kind in INTEGERS else _numbers(name, each) for name, each in rows.items()]
    return np.hstack(columns).astype(DTYPES[kind], order="C")


def _integers(name: str, values: pd.Series, kind: str) -> Any:
    """A column of integers, or of lists of them, is not converted through floats, which would round large ids."""
    numbers = _numbers(name, values)
    if (exact := np.array(values.tolist())).dtype.kind == "i":
        numbers = exact.reshape(numbers.shape)
    with np.errstate(invalid="ignore"):
        integers = numbers.astype(DTYPES[kind])
    if (wrong := numbers[integers != numbers]).size:
        raise InvalidError(
            f"the column `{name}` has the value {wrong[0]}, and fills an input of the type {kind}",
            "the columns fill the inputs in order: list them with `features=`, and leave out rows with nulls",
        )
    return integers


def _numbers(name: str, values: pd.Series) -> Any:
    try:
        return np.array([np.nan if each is pd.NA else each for each in values], np.float64).reshape(len(values), -1)
    except TypeError, ValueError:
        raise InvalidError(
            f"the column `{name}` holds neither numbers nor vectors of one length",
            "give a sample in which it has values, or choose other columns with `features=`",
        ) from None


@dataclass(frozen=True)
class Input:
    """A tensor of shape (rows, features), or (rows, *shape)."""

    name: str
    kind: str
    features: list[str]
    nullable: bool
    #: For features that the model takes as codes, the value of each code.
    categories: dict[str, list[Any]] = field(default_factory=dict)
    #: The dimensions of one row of a network's input.
    shape: list[int] | None = None

    def manifest(self) -> dict[str, Any]:
        policy = {"missing": NULL_TEXT} if self.kind == "str" else {"null": "nan"}
        entry = {"name": self.name, "type": self.kind, "features": self.features, "shape": self.shape}
        return entry | (policy if self.nullable else {})

    def tensor(self, rows: pd.DataFrame) -> Any:
        if self.shape is not None:
            return to_matrix(rows[self.features], self.kind).reshape(-1, *self.shape)
        return np.array([self._column(name, rows[name]) for name in self.features], DTYPES[self.kind]).T

    def _column(self, name: str, values: pd.Series) -> list[Any]:
        if self.kind == "str":
            return [NULL_TEXT if pd.isna(value) else str(value) for value in values]
        if name in self.categories:
            codes = {value: code for code, value in enumerate(self.categories[name])}
            return [codes.get(value, np.nan) for value in values]
        return [np.nan if pd.isna(value) else value for value in values]


@dataclass(frozen=True)
class Media:
    """Texts or images. The node writes the tokenizer or the decoder into the graph, which then has this `input`."""

    #: It is named like its section of the manifest.
    input: Input
    #: The keys of that section.
    settings: dict[str, Any]
    #: The files that the section names.
    files: dict[str, bytes] = field(default_factory=dict)
    probes: Callable[[Golden], list[Probes]] = lambda _: []
    tolerance: float = TOLERANCE


@dataclass(frozen=True)
class Output:
    """The output of the exported graph that is compared with the library."""

    name: str
    kind: str
    #: Empty: the elements are numbered. Two for one element: it is the probability of the second.
    labels: list[str]
    #: The keys of the manifest that make the node replace it.
    pooling: str | None = None
    activation: str | None = None

    @property
    def served_name(self) -> str:
        """Its name in the deployed version."""
        return EMBEDDING if self.pooling else "probabilities" if self.activation else self.name

    def manifest(self) -> dict[str, Any]:
        return {"name": self.name, "labels": self.labels, "pooling": self.pooling, "activation": self.activation}

    def golden(self, expected: Any) -> list[Any]:
        """The values of all outputs of the deployed version, given those of this one."""
        if self.activation != "softmax":
            return [expected]
        return [expected, np.array(self.labels, object)[expected.argmax(axis=1)], expected.max(axis=1, keepdims=True)]

    def decided_rows(self, expected: Any, atol: float) -> Any:
        """The positions of the rows whose label, if there is one, is the same for all values within `atol`."""
        if self.activation != "softmax":
            return np.arange(len(expected))
        best = np.sort(expected, axis=1)[:, -2:]
        return np.flatnonzero(best[:, -1] - best[:, 0] > 2 * atol)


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
    media: Media | None = None

    @staticmethod
    def of_media(
        graph: ModelProto, media: Media, output: Output, sample: Sample, predict: Predict, library: str
    ) -> Package:
        """A network that reads texts or images."""
        golden = Golden(sample, predict)
        return Package("onnx", graph.SerializeToString(), [media.input], output, golden, library, media=media)

    @property
    def features(self) -> list[str]:
        return [feature for each in self.inputs for feature in each.features]

    @property
    def default_tolerance(self) -> float:
        return self.media.tolerance if self.media else TOLERANCE

    def probes(self) -> list[Probes]:
        return self.media.probes(self.golden) if self.media else generate(self.golden, self.features)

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

    def manifest(self, name: str, atol: float) -> str:
        inputs = {"inputs": [each.manifest() for each in self.inputs]}
        has_golden = len(self.golden_rows(atol)) > 0
        return to_json(
            {
                "format": 1,
                "name": name,
                "file": FILES[self.kind],
                "kind": self.kind,
                "backend": self.backend,
                **({self.media.input.name: self.media.settings} if self.media else inputs),
                "outputs": [self.output.manifest()],
                "golden": {"dirs": [GOLDEN], "rtol": 0.0, "atol": atol} if has_golden else None,
                "training": {"library": self.library, "trained_until": self.trained_until, **self.provenance},
            }
        )

    def expected(self) -> Any:
        """Shape (rows, elements)."""
        return self.golden.predictions().astype(DTYPES[self.output.kind])

    def golden_rows(self, atol: float) -> Any:
        """The positions of the rows that every node must reproduce."""
        return self.output.decided_rows(self.expected(), atol)

    def files(self, atol: float) -> list[tuple[str, bytes]]:
        kept = self.golden_rows(atol)
        rows, expected = self.golden.rows().iloc[kept], self.expected()[kept]
        tensors = {f"input_{at}": each.tensor(rows) for at, each in enumerate(self.inputs)}
        # Boosters return a vector if there is one prediction per row.
        outputs = [expected.ravel()] if self.kind != "onnx" and expected.shape[1] == 1 else self.output.golden(expected)
        tensors |= {f"output_{at}": values for at, values in enumerate(outputs)}
        golden = [
            (f"{GOLDEN}/{name}.pb", numpy_helper.from_array(data).SerializeToString()) for name, data in tensors.items()
        ]
        return [(FILES[self.kind], self.content), *(self.media.files.items() if self.media else ()), *golden]
