"""The comparison of two revisions of a binding, as frames."""

from dataclasses import dataclass
from typing import Any, Literal

import pandas as pd

from ._advice import in_python
from .errors import InvalidError

SIDES = ["baseline", "candidate"]


@dataclass(frozen=True, eq=False)
class Quality:
    """Both sides against a label. An undefined figure is NaN, and `Comparison.warnings` says why.

    The metrics equal those of `sklearn.metrics`, and depend on the task:

    - `binary`: `roc_auc`, `average_precision`, `precision`, `recall` and `brier`.
    - `regression`: `mae`, `rmse` and `bias` (the mean of prediction minus label), in the unit of the label.
    - `multiclass`: `accuracy` and, if the binding stores the probabilities of all classes, `log_loss`.

    Only `binary` has `positives`, `threshold`, `outcomes` and `calibration`.
    """

    #: `binary` if a backtest's label is a condition. Otherwise it follows from the model.
    task: Literal["binary", "regression", "multiclass"]
    #: The rows with a label, and those of them that are positive.
    labelled: int
    positives: int | None
    #: The rows whose label is null, NaN or infinite, which the figures leave out. None on live writes.
    unlabelled: int | None
    #: The score column of `metrics` and `calibration`, if it is one, and its threshold for precision and recall.
    score: str | None
    threshold: float | None
    #: The labelled rows behind those two: all of them, or a hash sample.
    sampled: int
    #: By `metric`: `baseline`, `candidate`, their `difference`, and its 95 % interval from `low` to `high`.
    metrics: pd.DataFrame
    #: `rows`, `unlabelled`, `precision` and `recall` for each `column`, `outcome` and `side`.
    outcomes: pd.DataFrame
    #: `rows`, `mean_score` and `positive_rate` for each `side` and bin, which has the scores `up_to` a tenth.
    calibration: pd.DataFrame

    def __repr__(self) -> str:
        return _text(self)


@dataclass(frozen=True, eq=False)
class Comparison:
    """A candidate compared with a baseline. The frames describe the rows on which both sides work.

    Attributes:
        rows: The live writes, or the stored rows that were selected.
        skipped: The rows that a backtest leaves out, or that the shadow has not had time for, perhaps not yet.
        compared: The rows on which the baseline works.
        changed: Those of them with another outcome under the candidate.
        canary: The live writes that were assigned to the candidate: `rows`, `failed` and `late`. None in a backtest.
        sides: By side: `revision`, `model`, `failed` rows, one `error`, and the CPU time per row `cost_us`.
        scores: The values of `baseline` and `candidate` for each score `column` and `quantile`, within 0.4 %.
        decisions: The `rows` for each decision `column` and pair of outcomes: `baseline` and `candidate`. Also their
            `sum`, if a backtest names a column.
        sum: The column behind those sums.
        changed_rows: The rows with another outcome, or a hash sample of 100. The columns are `key` as text, `affinity`,
            `column`, `baseline` and `candidate`.
        rules: The hits under `baseline` and `candidate` for each decision `column` and `rule`.
        quality: Both sides against the label of the backtest, or on live writes that of the candidate's `Rollout`.
        warnings: Limits of these figures, one sentence each.
    """

    binding: str
    rows: int
    skipped: int
    compared: int
    changed: int
    canary: dict[str, int] | None
    sides: pd.DataFrame
    scores: pd.DataFrame
    decisions: pd.DataFrame
    sum: str | None
    changed_rows: pd.DataFrame
    rules: pd.DataFrame
    quality: Quality | None
    warnings: list[str]

    @property
    def metrics(self) -> pd.DataFrame:
        """The `Quality.metrics` of both sides.

        Raises:
            InvalidError: The comparison has no label, or a side has failed on every row.
        """
        if self.quality is not None:
            return self.quality.metrics

        if errors := self.sides["error"].dropna().tolist():
            raise InvalidError("the comparison has no metrics", f"a side has failed: {errors[0]}")
        hint = "give `backtest` a `label=`, or shadow a `BindingSpec` with `rollout=Rollout(label=...)`"
        raise InvalidError("the comparison has no label to judge the models by", hint)

    def __repr__(self) -> str:
        return _text(self)


def to_comparison(report: dict[str, Any]) -> Comparison:
    frames: dict[str, Any] = {
        "sides": pd.DataFrame([report[side] for side in SIDES], SIDES).astype({"revision": "Int64"}),
        "scores": _frame(report["scores"], ["column"], ["quantile", *SIDES]),
        "decisions": _frame(report["decisions"], ["column", *SIDES, "rows"], ["sum"] if report["sum"] else []),
        "changed_rows": _frame(report["changed_rows"], ["key", "affinity", "column", *SIDES], []),
        "rules": _frame(report["rules"], ["column", "rule", *SIDES], []),
        "quality": report["quality"] and _to_quality(report["quality"]),
    }
    frames["warnings"] = [in_python(warning) for warning in report["warnings"]]
    return Comparison(**{name: value for name, value in (report | frames).items() if name not in SIDES})


def _to_quality(report: dict[str, Any]) -> Quality:
    outcomes = ["column", "outcome", "side", "rows", "unlabelled"]
    frames = {
        "metrics": _frame(report["metrics"], ["metric"], [*SIDES, "difference", "low", "high"]).set_index("metric"),
        "outcomes": _frame(report["outcomes"], outcomes, ["precision", "recall"]),
        "calibration": _frame(report["calibration"], ["side", "up_to", "rows"], ["mean_score", "positive_rate"]),
    }
    return Quality(**report | frames)


def _frame(rows: list[dict[str, Any]], others: list[str], floats: list[str]) -> pd.DataFrame:
    """A frame that has its columns without rows too, and floats even if all are null."""
    return pd.DataFrame(rows, columns=others + floats).astype(dict.fromkeys(floats, float))


def _text(report: Comparison | Quality) -> str:
    return "\n".join(
        f"\n{name}:\n{value}" if isinstance(value, pd.DataFrame | Quality) else f"{name}: {value}"
        for name, value in vars(report).items()
        if value is not None and not getattr(value, "empty", False)
    )
