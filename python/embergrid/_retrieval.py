"""Point-in-time retrieval: adds to each row of a frame the features that its entity had at its time."""

import os
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq

from . import _advice, _native
from ._columns import to_table, with_parsed_times
from ._frames import ArrowFrame, Frame, listed, wrap
from ._session import Session
from ._values import TimeUnit, Zone
from .errors import InvalidError

#: The rows that are retrieved at once. Each part costs a scan of the map, so parts are large.
PART_ROWS = 1 << 20
#: The bytes at which a part of a stream is full.
PART_BYTES = 256 << 20


def is_frame(value: Any) -> bool:
    """Whether the first argument of `get_features` is a frame, and not one entity."""
    return isinstance(value, list | pd.DataFrame) or hasattr(value, "__arrow_c_stream__")


@dataclass(frozen=True)
class Retrieval:
    """The arguments of `Map.get_features` for a frame."""

    session: Session
    native: _native.Map
    entity: str | None
    #: Empty for all.
    features: list[str]
    entity_column: str | None
    time_column: str | None
    prefix: str
    history: bool
    zone: Zone
    time_unit: TimeUnit

    async def to_frame(self, data: Any) -> Any:
        """The frame with the features, in its own type."""
        frame = await self.session.compute(lambda: wrap(data))
        features = await self._features_of(frame)
        return await self.session.compute(lambda: frame.with_columns(features))

    async def to_parquet(self, data: Any, path: str | os.PathLike[str]) -> int:
        """Writes the frame with the features part by part. An existing file is replaced when all is written."""
        target = Path(path)
        if target.suffix.lower() != ".parquet":
            hint = "end the name with `.parquet`, or leave out `to` and write the returned frame yourself"
            raise InvalidError(f"`to` writes only Parquet, but the file is named `{target.name}`", hint)

        temporary = target.with_name(f".{target.name}.{os.getpid()}.partial")
        parts = _parts(data)
        writer = None
        rows = 0
        try:
            while (part := await self.session.compute(lambda: next(parts, None))) is not None:
                frame = ArrowFrame(part)
                table = frame.with_columns(await self._features_of(frame))
                writer = writer or pq.ParquetWriter(temporary, table.schema)
                await self.session.compute(partial(writer.write_table, table))
                rows += frame.rows
            if writer:
                writer.close()
            temporary.replace(target)
        finally:
            if writer:
                writer.close()
            temporary.unlink(missing_ok=True)
        return rows

    async def _features_of(self, frame: Frame) -> pa.Table:
        # A retrieval without pairs scans nothing, and tells the names that the frame must and must not have.
        described = await self._retrieve(None, self.features)
        names = [self.prefix + column["name"] for column in described["columns"]]
        if clashes := [name for name in names if name in frame.names]:
            hint = "rename the features with `prefix=`, choose some with `features=`, or drop the column"
            raise InvalidError(f"the frame has a column {listed(clashes)} already", hint)

        entity_column = self.entity_column or described["entity"]
        time_column = self.time_column or described["time_column"]
        for name, argument in [(entity_column, "entity_column"), (time_column, "time_column")]:
            if frame.names and frame.find(name) is None:
                hint = f"name one of {listed(frame.names)} with `{argument}=`"
                raise InvalidError(f"the frame has no column `{name}`", hint)

        def encode() -> _native.PairColumns:
            times = frame.column(time_column)
            times = with_parsed_times(times) if self.zone else times
            entities = frame.column(entity_column).encode(self.zone)
            return frame.rows, (entity_column, entities), (time_column, times.encode(self.zone))

        # The names are given again, so that a feature that is added meanwhile does not appear unchecked.
        wanted = [column["name"] for column in described["columns"]]
        retrieved = await self._retrieve(await self.session.compute(encode), wanted)
        if retrieved["warning"]:
            _advice.warn(retrieved["warning"])
        return to_table(retrieved["columns"]).rename_columns(names)

    async def _retrieve(self, pairs: _native.PairColumns | None, names: list[str]) -> _native.Retrieved:
        call = self.native.retrieve_features(pairs, self.entity, names, self.history, self.time_unit)
        return await self.session.run(call)


def feature_names(features: Iterable[str] | None) -> list[str]:
    """Reads the argument `features`. An empty list stands for all."""
    if features is None:
        return []
    if names := [features] if isinstance(features, str) else list(features):
        return names
    raise InvalidError("`features` is empty", "leave it out for all features of the entity")


def _parts(data: Any) -> Iterator[pa.Table]:
    """Cuts a frame or an Arrow stream into tables of bounded size. There is at least one."""
    if isinstance(data, pd.DataFrame):
        data = pa.Table.from_pandas(data).replace_schema_metadata()
    elif isinstance(data, list):
        data = pa.Table.from_pylist(data)
    reader = pa.RecordBatchReader.from_stream(data)

    batches: list[pa.RecordBatch] = []
    rows = size = 0
    for whole in reader:
        for start in range(0, len(whole), PART_ROWS):
            if rows >= PART_ROWS or size >= PART_BYTES:
                yield pa.Table.from_batches(batches, reader.schema)
                batches, rows, size = [], 0, 0
            batch = whole.slice(start, PART_ROWS)
            batches.append(batch)
            rows += len(batch)
            size += batch.nbytes
    yield pa.Table.from_batches(batches, reader.schema)
