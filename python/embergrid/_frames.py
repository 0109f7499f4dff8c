"""A common interface to pandas, polars and Arrow frames. Results have the type of the input."""

import math
import sys
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any

import numpy as np
import pandas as pd
import pyarrow as pa

from ._columns import Column, ObjectColumn, from_arrow, from_pandas, to_pandas
from .errors import InvalidError


class Frame(ABC):
    def __init__(self, names: Iterable[Any], rows: int) -> None:
        self.names = [str(name) for name in names]
        self.rows = rows
        if repeated := [name for name, count in Counter(self.names).items() if count > 1]:
            raise InvalidError(f"the frame has more than one column {listed(repeated)}", "rename or drop the others")

    @property
    def data_names(self) -> list[str]:
        """The column names, without the lineage columns of a query."""
        return [name for name in self.names if not name.startswith(("__model.", "__unscored."))]

    def column(self, name: str, role: str = "column") -> Column:
        """The column of this name, else the index of this name."""
        if not (self.rows or self.names):
            return ObjectColumn(name, [])
        if (found := self.find(name)) is None:
            raise InvalidError(f"the frame lacks the {role} `{name}`", f"its columns are {listed(self.names)}")
        return found

    def feature(self, name: str) -> Column:
        """A column that a model reads. Each row must have it: one that was forgotten would be scored as null."""
        return self.column(name, "feature")

    @abstractmethod
    def find(self, name: str) -> Column | None: ...

    @abstractmethod
    def like(self, table: pa.Table) -> Any:
        """Converts a table with one row per row of this frame to this frame's type."""

    @abstractmethod
    def with_columns(self, table: pa.Table) -> Any:
        """This frame with the columns of a table that has one row per row of it."""

    @abstractmethod
    def take(self, positions: list[int]) -> Any: ...

    @abstractmethod
    def to_pandas(self) -> pd.DataFrame: ...


class PandasFrame(Frame):
    def __init__(self, frame: pd.DataFrame) -> None:
        super().__init__(frame.columns, len(frame))
        self.frame = frame

    def find(self, name: str) -> Column | None:
        if name in self.names:
            return from_pandas(name, self.frame.iloc[:, self.names.index(name)])
        if name in self.frame.index.names:
            return from_pandas(name, self.frame.index.get_level_values(name))
        return None

    def like(self, table: pa.Table) -> Any:
        if not table.num_columns:
            return pd.DataFrame(index=self.frame.index)
        return to_pandas(table).set_axis(self.frame.index)

    def with_columns(self, table: pa.Table) -> Any:
        return pd.concat([self.frame, self.like(table)], axis=1)

    def take(self, positions: list[int]) -> Any:
        return self.frame.iloc[positions]

    def to_pandas(self) -> pd.DataFrame:
        return self.frame


class RecordsFrame(PandasFrame):
    """A list of dicts."""

    def __init__(self, records: list[Mapping[Any, Any]]) -> None:
        super().__init__(pd.DataFrame(records, dtype=object))
        self._records = records

    def feature(self, name: str) -> Column:
        if name in self.names:
            label = self.frame.columns[self.names.index(name)]
            if (at := next((at for at, row in enumerate(self._records) if label not in row), None)) is not None:
                raise InvalidError(f"the dict at position {at:,} lacks the feature `{name}`", "give None for a null")
        return super().feature(name)


class NumpyFrame(PandasFrame):
    """Arrays with the same rows. Their elements are the columns x0, x1, .. as in scikit-learn, in row-major order."""

    def __init__(self, *arrays: Any) -> None:
        if any(each.ndim == 0 or len(each) != len(arrays[0]) for each in arrays):
            shapes = listed(each.shape for each in arrays)
            raise InvalidError(f"the arrays have the shapes {shapes}", "give each the rows as its first dimension")
        matrices = [pd.DataFrame(each.reshape(len(each), math.prod(each.shape[1:]))) for each in arrays]
        super().__init__(pd.concat(matrices, axis=1, ignore_index=True).add_prefix("x"))

    def like(self, table: pa.Table) -> Any:
        return super().like(table).to_numpy()


class ArrowFrame(Frame):
    def __init__(self, table: pa.Table) -> None:
        # `Table.from_pandas` stores an unnamed index under such a name.
        self.table = table.drop_columns([name for name in table.column_names if name.startswith("__index_level_")])
        super().__init__(self.table.column_names, table.num_rows)

    def find(self, name: str) -> Column | None:
        return from_arrow(name, self.table[name]) if name in self.names else None

    def like(self, table: pa.Table) -> Any:
        return table if table.num_columns else self.table.select([])

    def with_columns(self, table: pa.Table) -> Any:
        return self.like(pa.table(self.table.columns + table.columns, names=self.names + table.column_names))

    def take(self, positions: list[int]) -> Any:
        return self.table.take(positions)

    def to_pandas(self) -> pd.DataFrame:
        return self.table.to_pandas(ignore_metadata=True)


class BatchFrame(ArrowFrame):
    def like(self, table: pa.Table) -> Any:
        return pa.record_batch({name: table[name].combine_chunks() for name in table.column_names})

    def take(self, positions: list[int]) -> Any:
        return self.like(super().take(positions))


class PolarsFrame(ArrowFrame):
    def like(self, table: pa.Table) -> Any:
        return sys.modules["polars"].from_arrow(super().like(table))

    def take(self, positions: list[int]) -> Any:
        return self.like(super().take(positions))


def wrap(data: Any) -> Frame:
    if isinstance(data, pd.DataFrame):
        return PandasFrame(data)
    if isinstance(data, pd.Series) and isinstance(data.name, str):
        return PandasFrame(data.to_frame())
    if arrays := to_arrays(data):
        # It could be one row or one column.
        if not isinstance(data, tuple) and arrays[0].ndim < 2:
            raise InvalidError(f"the array has the shape {arrays[0].shape}", "give it the shape (rows, features)")
        return NumpyFrame(*arrays)
    if is_instance(data, "polars", "DataFrame"):
        return PolarsFrame(data.to_arrow())
    if isinstance(data, pa.RecordBatch):
        return BatchFrame(pa.table(data))
    if isinstance(data, list) and all(isinstance(row, Mapping) for row in data):
        return RecordsFrame(data)
    if hasattr(data, "__arrow_c_stream__") and type(data).__name__ != "Series":
        return ArrowFrame(pa.table(data))
    raise InvalidError(
        f"a {type(data).__name__} is not a frame",
        "give a frame of pandas or polars, an Arrow table, or a list of dicts",
    )


def to_arrays(data: Any) -> list[Any]:
    """An array or a tensor of PyTorch, or a tuple of them, as arrays. Empty for anything else."""
    parts = data if isinstance(data, tuple) else (data,)
    arrays = [each.numpy(force=True) if is_instance(each, "torch", "Tensor") else each for each in parts]
    return arrays if all(isinstance(each, np.ndarray) for each in arrays) else []


def is_instance(value: Any, library: str, name: str) -> bool:
    """`isinstance` that does not import the library."""
    return isinstance(value, getattr(sys.modules.get(library), name, ()))


def listed(names: Iterable[Any], most: int = 12) -> str:
    quoted = [f"`{name}`" for name in names]
    return ", ".join(quoted[:most]) + (f" and {len(quoted) - most:,} more" if len(quoted) > most else "")
