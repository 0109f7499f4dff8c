"""The columns that a map needs to hold a sample's rows and a model's features."""

from collections.abc import Collection
from dataclasses import dataclass, replace

import pyarrow as pa

from ._columns import Column, TypedColumn
from ._definitions import maps
from ._definitions.maps import MapSpec
from ._frames import Frame, listed
from ._model import ModelVersion
from ._resources import Resource, to_spec
from .errors import ConflictError, InvalidError


@dataclass(frozen=True)
class MapColumns:
    """A map's spec, and the types of all its columns: also of those that the spec does not list, such as features."""

    spec: MapSpec
    types: dict[str, str]

    @staticmethod
    def of(resource: Resource) -> MapColumns:
        spec = to_spec(resource, MapSpec)
        types = {column.name: column.type for column in spec.columns} | {each.name: each.type for each in spec.scores}
        return MapColumns(spec, types | maps.label_types(spec.columns) | resource["status"]["rolling_columns"])


def feature_columns(model: ModelVersion, read: list[str], sample: Frame, present: MapColumns | None) -> list[Column]:
    """The model's features. Those that are `read` from columns are as the map has them, else as the sample does."""
    computed = {name: "f64" if kind == "f32" else kind for name, kind in model.features.items() if name not in read}
    kinds = (present.types if present else {}) | computed
    return [
        TypedColumn(name, pa.nulls(0), kinds[name]) if name in kinds else sample.column(name, "feature")
        for name in model.features
    ]


def stores_all(spec: MapSpec) -> bool:
    """Whether the map stores all its columns. Otherwise a job may lack the inputs to score its rows."""
    return all(column.stored for column in spec.columns)


def plan(
    name: str, key: str, sample: Frame, features: dict[str, str], scores: Collection[str], present: MapColumns | None
) -> MapSpec:
    """The `present` map or a new one, with the columns that it lacks. `features` has their types."""
    spec = present.spec if present else MapSpec(name, key=maps.infer_key(sample, key))
    if isinstance(spec.key, maps.Key) and spec.key.name != key:
        raise ConflictError(f"the key of the map `{name}` is `{spec.key.name}`, not `{key}`")

    known = {key, *(present.types if present else ())}
    added = [column for column in dict.fromkeys([*sample.data_names, *features]) if column not in known]
    # Each model version's manifest decides whether a feature may be null.
    columns = [maps.Column(each, features.get(each) or maps.infer_type(sample, each), nullable=True) for each in added]

    # The grid adds the score columns when the binding is applied.
    other_columns = {*known, *added} - {score.name for score in spec.scores}
    if taken := [column for column in scores if column in other_columns]:
        hint = 'drop or rename the column, or give the score another name: score="risk"'
        raise InvalidError(f"{listed(taken)} names both a column and a score", hint)
    return replace(spec, columns=[*spec.columns, *columns])
