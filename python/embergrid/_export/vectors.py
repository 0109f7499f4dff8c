"""Columns of vectors for an estimator that was fitted on an array: each element is a column of that array."""

from collections.abc import Sequence
from dataclasses import replace

import pandas as pd

from .._frames import NumpyFrame, listed
from ..errors import ExportError
from .package import Package, to_matrix
from .sample import Golden, Sample


def select(sample: Sample, features: Sequence[str] | None) -> Sample:
    """The columns that an estimator reads: `features` if it knows their names, else all, with vectors spread."""
    if features is not None or not sample.vector_columns():
        return sample.select(features)
    sample = sample.without_null_vectors()
    return Sample(_spread(sample.frame), NumpyFrame, takes_nulls=False, unspread=sample)


def fold(package: Package) -> Package:
    """Gives a package the features of the user's sample again, if `select` has spread them."""
    spread = package.golden
    if (sample := spread.sample.unspread) is None:
        return package
    if package.features != list(spread.sample.frame):
        raise ExportError(
            f"the model reads only a part of the numbers in {listed(sample.frame)}",
            "with vectors it must read all: fit it without the step that drops columns",
        )
    [numbers] = package.inputs
    inputs = [replace(numbers, features=list(sample.frame), shape=[len(numbers.features)])]
    return replace(package, inputs=inputs, golden=Golden(sample, lambda frame: spread.ask(_spread(frame))))


def _spread(frame: pd.DataFrame) -> pd.DataFrame:
    return NumpyFrame(to_matrix(frame, "f64")).frame
