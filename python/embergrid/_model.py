"""A deployed version: the columns that it reads and gives."""

import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from . import _advice, _explanation, _native
from ._columns import Column, ObjectColumn, feature_kind, to_table, vector_kind
from ._frames import Frame, listed
from ._session import Session
from ._values import Zone
from .errors import DeniedError, InvalidError, NotFoundError

#: The name of an output that is stored as one vector by default.
EMBEDDING = "embedding"
#: The name of an output that has the probability of the class in the output `label`.
CONFIDENCE = "confidence"
FLOATS = ("f32", "f64")
#: With more classes than this, a classifier's default is one column with its label.
MAX_CLASS_COLUMNS = 100


class Score(NamedTuple):
    #: As a binding names it and the grid reports it: `probabilities.fraud`, `prediction`.
    selector: str
    kind: str
    #: The columns of `ModelVersion.predict` that it is read from: `output[index]`. Only a vector has several.
    elements: tuple[str, ...]
    #: Whether it is one minus its element: the first class of a classifier that gives the second alone.
    is_complement: bool = False

    @staticmethod
    def of(output: _native.OutputInfo, at: int) -> Score:
        """The score for the label at this position."""
        element = at - (len(output["labels"]) - output["width"])
        return Score(output["selectors"][at], output["kind"], (f"{output['name']}[{max(element, 0)}]",), element < 0)

    @staticmethod
    def whole(output: _native.OutputInfo) -> Score:
        """The score for all elements: a vector if there are several."""
        elements = tuple(f"{output['name']}[{at}]" for at in range(output["width"]))
        kind = f"vector<f32,{len(elements)}>" if len(elements) > 1 else output["kind"]
        return Score(output["selector"], kind, elements)

    def matches(self, selector: str) -> bool:
        """Whether a selector names it, in any spelling of its label."""
        return _canonical(self.selector) == _canonical(selector)

    def read(self, elements: pa.Table) -> pa.Array | pa.ChunkedArray:
        if len(self.elements) > 1:
            matrix = np.column_stack([elements[name].to_numpy() for name in self.elements])
            return pa.FixedSizeListArray.from_arrays(matrix.astype(np.float32).ravel(), len(self.elements))
        values = elements[self.elements[0]]
        return pc.subtract(pa.scalar(1, values.type), values) if self.is_complement else values


@dataclass(frozen=True)
class ModelVersion:
    name: str
    version: int
    #: The type of the input that each feature feeds, in the model's order.
    features: dict[str, str]
    outputs: list[_native.OutputInfo]

    @staticmethod
    async def resolve(session: Session, reference: str) -> ModelVersion:
        """Looks up `name@alias`, `name@1`, or `name` for the highest version."""
        if not isinstance(reference, str):
            raise InvalidError(f"a {type(reference).__name__} is not a model name", 'deploy it, then say "name@alias"')
        name, _, tag = reference.partition("@")
        info = await session.run((await session.client()).model(name))
        known = {str(version): version for version in sorted(info["versions"])} | info["aliases"]
        version = known.get(tag) if tag else max(info["versions"], default=None)
        if not known:
            raise NotFoundError(f"the model `{name}` is not deployed", "call `deploy` first")
        if version is None:
            raise NotFoundError(f"the model `{name}` has no version or alias `{tag}`", f"it has {listed(known)}")
        described = info["versions"][version]
        features = {feature: kind for kind, features in described["inputs"] for feature in features}
        return ModelVersion(name, version, features, described["outputs"])

    @property
    def pinned(self) -> str:
        return f"{self.name}@{self.version}"

    @property
    def _scored_outputs(self) -> list[_native.OutputInfo]:
        floats = [output for output in self.outputs if output["kind"] in ("f32", "f64")]
        return [output for output in floats if output["name"] != CONFIDENCE] or floats or self.outputs

    @property
    def _whole_outputs(self) -> dict[str, Score]:
        """The outputs that fit one column, by their names in the graph and their standard names."""
        fitting = [each for each in self.outputs if len(each["labels"]) == 1 or each in self._vectors]
        return {name: Score.whole(each) for each in fitting for name in (each["name"], each["selector"])}

    @property
    def _vectors(self) -> list[_native.OutputInfo]:
        return [each for each in self.outputs if each["kind"] in ("f32", "f64") and each["width"] > 1]

    def scores(self, wanted: str | Mapping[str, str] | None, bindings: list[_native.BindingInfo]) -> dict[str, Score]:
        """Score columns by name. One that the bindings write keeps its class, unless `wanted` names another."""
        scores = {}
        for column, default in self.columns(wanted).items():
            score = default if isinstance(wanted, Mapping) else self._held(column, bindings) or default
            if score is None:
                labels = self._scored_outputs[0]["labels"]
                choices = " or ".join(f'`score={{"{column}": "{label}"}}`' for label in labels)
                raise InvalidError(
                    f"the model `{self.name}` scores {listed(labels)}, but `{column}` is named after none of them",
                    f"say which class it holds: {choices}; in `explain`, with `label=`",
                )
            scores[column] = score
        return scores

    def columns(self, wanted: str | Mapping[str, str] | None = None) -> Mapping[str, Score | None]:
        """The default of each score column; None if it is open which of two classes it holds.

        `wanted` is the stem of their names, or gives for each the label of an element or the name of an output.
        """
        outputs = self._scored_outputs
        stem = wanted if wanted and isinstance(wanted, str) else _identifier(self.name)
        labelled, named = {}, {}
        for output in outputs:
            prefix = "" if len(outputs) == 1 else f"{output['name']}_"
            for at, (label, word) in enumerate(zip(output["labels"], output["words"], strict=True)):
                labelled[prefix + label] = named[f"{stem}_{_identifier(prefix)}{word}"] = Score.of(output, at)
        if isinstance(wanted, Mapping):
            labelled |= {name: score for name, score in self._whole_outputs.items() if name not in labelled}
            if unknown := [label for label in wanted.values() if str(label) not in labelled]:
                raise InvalidError(
                    f"the model `{self.name}` gives no {listed(unknown)}", f"it gives {listed(labelled)}"
                )
            return {column: labelled[str(label)] for column, label in wanted.items()}
        if summary := self._summary(stem, len(named)):
            return summary
        if len(outputs) == 1 and outputs[0]["is_classifier"] and len(named) == 2:
            positive = _native.positive_class(outputs[0]["labels"], stem)
            return {stem: None if positive is None else Score.of(outputs[0], positive)}
        if len(named) == 1 and self._is_doubtful_margin(stem):
            return {stem: None}
        return {stem: [*named.values()][0]} if len(named) == 1 else named

    def _summary(self, stem: str, elements: int) -> dict[str, Score]:
        """The columns of a model whose `elements` should not get one each: its embedding, or its best class."""
        whole = self._whole_outputs
        if EMBEDDING in whole:
            return {stem: whole[EMBEDDING]}
        if "label" in whole and CONFIDENCE in whole:
            return {stem: whole["label"], f"{stem}_{CONFIDENCE}": whole[CONFIDENCE]}
        return {stem: whole["label"]} if "label" in whole and elements > MAX_CLASS_COLUMNS else {}

    def _is_doubtful_margin(self, column: str) -> bool:
        """Whether the only score is the margin of a class among texts, which the column may not mean."""
        [label] = self._scored_outputs[0]["labels"]
        is_text = any(each["kind"] == "str" for each in self.outputs) and not _native.canonical_label(label).isdigit()
        # The other class has no score, so the version does not report its label.
        return is_text and _native.positive_class([label, "no"], column) != 0

    def _held(self, column: str, bindings: list[_native.BindingInfo]) -> Score | None:
        """The output that these bindings write to that column. Bindings of this version take precedence."""
        writers = [each for each in bindings if column in each["outputs"]]
        writers = [each for each in writers if each["model_version"] == self.version] or writers
        selectors = sorted({each["outputs"][column] for each in writers})
        if not selectors:
            return None
        hint = f'name the class, as in `score={{"{column}": ...}}`'
        if len({_canonical(selector) for selector in selectors}) > 1:
            raise InvalidError(f"the columns `{column}` of several maps hold {listed(selectors)}", hint)
        given = [Score.of(output, at) for output in self.outputs for at in range(len(output["labels"]))]
        same = [each for each in [*given, *map(Score.whole, self._vectors)] if each.matches(selectors[0])]
        if not same:
            raise InvalidError(f"the column `{column}` holds `{selectors[0]}`, which `{self.pinned}` lacks", hint)
        return next((each for each in same if each.selector == selectors[0]), same[0])

    async def predict(self, session: Session, frame: Frame, zone: Zone) -> pa.Table:
        """All elements of all outputs, in columns called `output[index]`."""
        client = await session.client()
        columns, kinds = await self._encode(session, frame, zone)
        return to_table(await session.run(client.predict(self.pinned, frame.rows, columns, kinds)))

    async def explain(self, session: Session, score: Score, frame: Frame, zone: Zone) -> _explanation.Explanation:
        client = await session.client()
        columns, kinds = await self._encode(session, frame, zone)
        report = await session.run(client.explain(self.pinned, score.selector, frame.rows, columns, kinds))
        return await session.compute(lambda: _explanation.of_frame(report, frame))

    async def _encode(self, session: Session, frame: Frame, zone: Zone) -> tuple[list[tuple[str, Any]], list[str]]:
        """The columns of the features, and their types."""
        columns = await session.compute(lambda: [frame.feature(name) for name in self.features])
        kinds = await self.feature_kinds(session, columns)
        encoded = await session.compute(lambda: [(each.name, each.encode(zone, kinds[each.name])) for each in columns])
        return encoded, list(kinds.values())

    async def feature_kinds(self, session: Session, columns: list[Column]) -> dict[str, str]:
        """The type for each feature's column. A prediction of no rows checks that the model takes them."""
        client = await session.client()
        kinds = {column.name: feature_kind(column, self.features[column.name]) for column in columns}

        # An input takes only one list. Several that are read as floats, such as pixels and counts, become vectors.
        lists = [each for each in columns if kinds[each.name] == "list<i64>" and self.features[each.name] in FLOATS]
        if len(lists) > 1:
            kinds |= {each.name: kind for each in lists if (kind := vector_kind(each))}

        while True:
            try:
                # Binding a model does not require the grant to predict with it.
                with suppress(DeniedError):
                    no_rows = [(name, ObjectColumn(name, []).encode(None)) for name in kinds]
                    await session.run(client.predict(self.pinned, 0, no_rows, [*kinds.values()]))
                return kinds
            except InvalidError as error:
                # Nulls alone do not show that a column has texts, and the input of a booster's categories is numeric.
                text = error._detail.get("column_type", "")
                if kinds.get(text) != "f64" or not any(each.name == text and each.is_all_null() for each in columns):
                    raise
                kinds[text] = "str"


def _canonical(selector: str) -> str:
    """The selector with the canonical spelling of its label."""
    output, dot, label = selector.partition(".")
    return output + dot + _native.canonical_label(label)


def _identifier(text: str) -> str:
    """A name that is a valid SQL identifier without quotes."""
    return re.sub(r"\W", "_", text)


async def move_alias(session: Session, name: str, alias: str, version: int, force: bool = False) -> None:
    """Warns if a binding no longer follows the alias, or its stored vectors are of another version."""
    changes = await session.run((await session.client()).set_alias(name, alias, version, force))
    # The first one is the move itself.
    for change in changes[1:]:
        _advice.warn(change)
