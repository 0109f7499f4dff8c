"""A deployed version: the columns that it reads and gives."""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import NamedTuple

import pyarrow as pa

from . import _native
from ._columns import Column, to_table
from ._frames import Frame, listed
from ._session import Session
from ._values import Zone
from .errors import DeniedError, InvalidError, NotFoundError


class Score(NamedTuple):
    #: `output[index]`
    element: str
    kind: str


@dataclass(frozen=True)
class ModelVersion:
    name: str
    version: int
    #: The type of the input that each feature feeds, in the model's order.
    features: dict[str, str]
    #: Name, type and labels.
    outputs: list[tuple[str, str, list[str]]]

    @staticmethod
    async def resolve(session: Session, reference: str) -> ModelVersion:
        """Looks up `name@alias`, `name@1`, or `name` for the highest version."""
        if not isinstance(reference, str):
            raise InvalidError(f"a {type(reference).__name__} is no model's name", 'deploy it, then say "name@alias"')
        name, _, tag = reference.partition("@")
        info = await session.run((await session.client()).model(name))
        known = {str(version): version for version in sorted(info["versions"])} | info["aliases"]
        version = known.get(tag) if tag else max(info["versions"], default=None)
        if version is None:
            raise NotFoundError(f"the model `{name}` has no version or alias `{tag}`", f"it has {listed(known)}")
        described = info["versions"][version]
        features = {feature: kind for kind, features in described["inputs"] for feature in features}
        return ModelVersion(name, version, features, described["outputs"])

    @property
    def pinned(self) -> str:
        return f"{self.name}@{self.version}"

    def scores(self, wanted: str | Mapping[str, str] | None = None) -> dict[str, Score]:
        """Score columns by name. `wanted` is their stem, or gives the label of the element for each."""
        outputs = [output for output in self.outputs if output[1] in ("f32", "f64")] or self.outputs
        labelled = {
            label if len(outputs) == 1 else f"{output}_{label}": Score(f"{output}[{at}]", kind)
            for output, kind, labels in outputs
            for at, label in enumerate(labels)
        }
        if isinstance(wanted, Mapping):
            if unknown := [label for label in wanted.values() if str(label) not in labelled]:
                raise InvalidError(
                    f"the model `{self.name}` gives no {listed(unknown)}", f"it gives {listed(labelled)}"
                )
            return {column: labelled[str(label)] for column, label in wanted.items()}
        stem, elements = wanted or _identifier(self.name), list(labelled.values())
        if len(elements) == 1 or (len(elements) == 2 and len(outputs) == 1 and "probabilit" in outputs[0][0]):
            return {stem: elements[-1]}
        plain = {f"{stem}_{_identifier(label)}": score for label, score in labelled.items()}
        # `A+` and `A-` must stay two columns.
        return plain if len(plain) == len(labelled) else {f"{stem}_{label}": score for label, score in labelled.items()}

    async def predict(self, session: Session, frame: Frame, zone: Zone) -> pa.Table:
        """All elements of all outputs, in columns called `output[index]`."""
        client = await session.client()
        return to_table(await session.run(await session.compute(lambda: self._request(client, frame, zone))))

    def _request(self, client: _native.Client, frame: Frame, zone: Zone) -> _native.Call[list[_native.OutputColumn]]:
        columns = [frame.column(name, "feature") for name in self.features]
        kinds = [self.column_kind(column) or "f64" for column in columns]
        return client.predict(self.pinned, frame.rows, [(each.name, each.encode(zone)) for each in columns], kinds)

    async def check_types(self, session: Session, frame: Frame) -> None:
        """Refuses columns whose types the model does not take, by a prediction of no rows."""
        kinds = [self.column_kind(frame.column(name, "feature")) or "f64" for name in self.features]
        client = await session.client()
        # Binding a model does not take the grant to predict with it.
        with suppress(DeniedError):
            await session.run(client.predict(self.pinned, 0, [(name, ([], None)) for name in self.features], kinds))

    def column_kind(self, column: Column) -> str | None:
        """The type that holds a frame's column: the model is asked first, the values second."""
        kind, takes = column.kind(), self.features.get(column.name)
        if takes and (kind is None or (takes == "str" and column.is_all_null())):
            kind = takes
        # Whole numbers in a sample do not promise whole numbers for ever.
        return "f64" if takes in ("f32", "f64") and kind in ("i64", "f32") else kind


def _identifier(text: str) -> str:
    """A name that SQL takes without quotes."""
    return re.sub(r"\W", "_", text)
