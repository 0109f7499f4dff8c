"""The revisions of a binding: rollouts and reports."""

from typing import Any, Literal

import pandas as pd

from . import _advice, _jobs
from ._comparison import Comparison, to_comparison
from ._definitions.bindings import BindingSpec
from ._parameters import Parameters, to_field
from ._results import Applied
from ._session import Session, complete
from ._values import MILLISECOND, Seconds, duration
from .errors import InvalidError

#: A model such as `"payments@2"`, in place of that of the stable revision; or a whole definition.
type Candidate = str | BindingSpec


class AsyncBinding:
    """`Binding` for asyncio, from `AsyncGrid.binding`."""

    def __init__(self, session: Session, name: str) -> None:
        self.name = name
        self._session = session

    async def revisions(self) -> pd.DataFrame:
        """See `Binding.revisions`."""
        revisions = pd.DataFrame((await self._call("BindingRevisions"))["revisions"])
        revisions["spec"] = [BindingSpec._from_table(spec, name=self.name) for spec in revisions["spec"]]
        # pandas elides the columns in the middle.
        revisions["event"] = revisions.pop("event")
        return revisions.assign(at=pd.to_datetime(revisions["at"], format="ISO8601")).set_index("revision")

    async def shadow(self, candidate: Candidate) -> Applied:
        """See `Binding.shadow`."""
        return Applied(**await self._call("Shadow", **_to_fields(candidate)))

    async def compare(self, *, since: Seconds | None = None) -> Comparison:
        """See `Binding.compare`."""
        period = None if since is None else f"{duration('since', since) // MILLISECOND}ms"
        return to_comparison(await self._call("Compare", since=period))

    async def backtest(
        self,
        candidate: Candidate | None = None,
        *,
        baseline: Literal["served", "stable"] = "served",
        where: str | None = None,
        label: str | None = None,
        parameters: Parameters = None,
        score: str | None = None,
        threshold: float | None = None,
        sum: str | None = None,
    ) -> Comparison:
        """See `Binding.backtest`."""
        options = {"baseline": baseline, "where": where, "label": label, "score": score, "threshold": threshold}
        started = await self._call(
            "Backtest", **_to_fields(candidate), parameters=to_field(parameters), sum=sum, **options
        )
        job = await _jobs.wait_for(self._session, _jobs.to_job(started))
        return to_comparison(await self._session.call("BacktestReport", job=job.id))

    async def canary(
        self, percent: float, *, by: str | None = None, revision: int | None = None, force: bool = False
    ) -> Applied:
        """See `Binding.canary`."""
        return Applied(**await self._call("Canary", percent=percent, by=by, revision=revision, force=force))

    async def promote(self, *, guarded: bool = False, revision: int | None = None, force: bool = False) -> Applied:
        """See `Binding.promote`."""
        return Applied(**await self._call("Promote", guarded=guarded, revision=revision, force=force))

    async def rollback(
        self, *, only_candidate: bool = False, revision: int | None = None, force: bool = False
    ) -> Applied:
        """See `Binding.rollback`."""
        return Applied(**await self._call("Rollback", only_candidate=only_candidate, revision=revision, force=force))

    async def drift(
        self, *, where: str | None = None, parameters: Parameters = None, candidate: bool = False
    ) -> pd.DataFrame:
        """See `Binding.drift`."""
        report = await self._call("Drift", where=where, parameters=to_field(parameters), candidate=candidate)
        for warning in report["warnings"]:
            _advice.warn(warning)
        figures = ["psi", "fold_change", "share", "reference_share"]
        details = ["ks", "null_ratio", "recent_null_ratio", "reference_null_ratio", "unseen_ratio"]
        rows = [row | (row["changed"] or {}) for row in report.pop("variables")] + report.pop("shares")
        report["bins"] = [row.get("bins", []) for row in rows]  # as a column, they would hide the figures
        frame = pd.DataFrame(rows, columns=["name", "kind", *figures, "label", *details]).set_index("name")
        frame = frame.astype(dict.fromkeys(figures + details, float)).rename(columns={"label": "changed"})
        frame.attrs = report
        return frame

    async def set_reference(self, where: str, *, parameters: Parameters = None, candidate: bool = False) -> int:
        """See `Binding.set_reference`."""
        reply = await self._call("SetDriftReference", where=where, parameters=to_field(parameters), candidate=candidate)
        return int(reply["rows"])

    async def _call(self, name: str, **fields: Any) -> Any:
        return await self._session.call(name, binding=self.name, **fields)

    def __repr__(self) -> str:
        return f"<embergrid.AsyncBinding {self.name}>"


class Binding:
    """A binding with its stable revision and its candidate, from `Grid.binding`.

    With `revision=`, a method acts only if that is the candidate, or the stable revision of a binding without one, and
    raises `ConflictError` otherwise. This makes a retry safe.
    """

    def __init__(self, binding: AsyncBinding) -> None:
        self.name = binding.name
        self._binding = binding

    def revisions(self) -> pd.DataFrame:
        """The kept revisions by number, with `state`, `model`, and their last `event` and its time `at`.

        The column `spec` has the `BindingSpec` of each, which `Grid.apply`, `shadow` and `backtest` take.
        """
        return complete(self._binding.revisions())

    def shadow(self, candidate: Candidate) -> Applied:
        """Adds a candidate: it serves no row, and is compared with the stable revision on live writes.

        Args:
            candidate: A model, such as `"payments@2"`, for the stable revision with that model; an alias is resolved
                once. Or a `BindingSpec` with this binding's name, for other rules or features.

        Raises:
            InvalidError: The candidate has another map, mode or columns, or does not fit the map.
            ConflictError: The map has another candidate.
        """
        return complete(self._binding.shadow(candidate))

    def compare(self, *, since: Seconds | None = None) -> Comparison:
        """Compares the candidate with the stable revision on live writes.

        If the candidate's `Rollout` names a `label`, `metrics` judges both on the rows whose labels have arrived.

        Args:
            since: Only the writes of this last period: `"1h"`, seconds or a `timedelta`.

        Raises:
            ConflictError: The binding has no candidate.
        """
        return complete(self._binding.compare(since=since))

    def backtest(
        self,
        candidate: Candidate | None = None,
        *,
        baseline: Literal["served", "stable"] = "served",
        where: str | None = None,
        label: str | None = None,
        parameters: Parameters = None,
        score: str | None = None,
        threshold: float | None = None,
        sum: str | None = None,
    ) -> Comparison:
        """Runs a candidate on stored rows, and changes none. It has no timeout.

        It is a job, which continues if this call is interrupted: see `Grid.backtest_report`.

        Args:
            candidate: A model or a `BindingSpec`, as for `shadow`. By default the binding's candidate, or else its
                stable revision.
            baseline: Compares with what was `served`, or with the `stable` revision, run on the rows again.
            where: A SQL condition that selects the rows.
            label: A SQL expression that is null for a row without a label. A condition is true for the positive
                class. Any other value is the number that a regressor should predict, or the class of a classifier.
            parameters: The values of the placeholders `:name` in `where` and `label`, as for `Grid.sql`.
            score: The score column that the label judges, if the binding has several that it could judge.
            threshold: If the label is a condition, a score of at least this value predicts it; 0.5 by default.
            sum: A numeric column, such as an amount, that is summed for each pair of outcomes.

        Raises:
            InvalidError: No row is left to compare, or the label is null in every row or cannot judge the scores.
        """
        return complete(
            self._binding.backtest(
                candidate,
                baseline=baseline,
                where=where,
                label=label,
                parameters=parameters,
                score=score,
                threshold=threshold,
                sum=sum,
            )
        )

    def canary(
        self, percent: float, *, by: str | None = None, revision: int | None = None, force: bool = False
    ) -> Applied:
        """Lets the candidate serve a share of the traffic. This ends a guarded rollout.

        Args:
            percent: From 0 (shadow) to 100. A higher one only adds entities.
            by: The column that names the entity. By default it stays: at first the affinity, or else the key.
            force: Accepts that another model version fills a vector column.
        """
        return complete(self._binding.canary(percent, by=by, revision=revision, force=force))

    def promote(self, *, guarded: bool = False, revision: int | None = None, force: bool = False) -> Applied:
        """Makes the candidate the stable revision, which then follows no alias.

        Args:
            guarded: Starts the steps of the candidate's `[rollout]`, and returns. `revisions` shows the progress.
            force: Accepts that another model version fills a vector column.
        """
        return complete(self._binding.promote(guarded=guarded, revision=revision, force=force))

    def rollback(self, *, only_candidate: bool = False, revision: int | None = None, force: bool = False) -> Applied:
        """Drops the candidate; without one, returns to the revision before.

        Args:
            only_candidate: Fails unless there is a candidate. One that was promoted meanwhile keeps its number.
            force: Accepts that another model version fills a vector column.
        """
        return complete(self._binding.rollback(only_candidate=only_candidate, revision=revision, force=force))

    def drift(
        self, *, where: str | None = None, parameters: Parameters = None, candidate: bool = False
    ) -> pd.DataFrame:
        """Compares recent writes with the reference: a row for each feature, score, outcome, rule and label, by name.

        The columns are `kind`, `psi`, and the `fold_change` between `share` and `reference_share`. For a feature or
        score, these shares are those of the values in `changed`; it also has `ks`, `null_ratio`, `recent_null_ratio`,
        `reference_null_ratio` and `unseen_ratio`. Figures are NaN below 1,000 rows. `attrs` has `model`, `rows`,
        `reference_rows`, the `bins` of each row, and in `time_only` the omitted periodic functions of time.

        Args:
            where: Compares the stored rows that satisfy this SQL condition instead.
            parameters: The values of its placeholders `:name`, as for `Grid.sql`.
            candidate: Reports on the candidate instead of the stable revision.

        Raises:
            ConflictError: There is no reference of 1,000 rows, and there are neither rules nor labels.
        """
        return complete(self._binding.drift(where=where, parameters=parameters, candidate=candidate))

    def set_reference(self, where: str, *, parameters: Parameters = None, candidate: bool = False) -> int:
        """Makes stored rows the reference of the binding and its present model version. Returns their number.

        `parameters` has the values of the placeholders `:name` in the condition, as for `Grid.sql`.

        Raises:
            InvalidError: Fewer than 1,000 rows satisfy the condition.
        """
        return complete(self._binding.set_reference(where, parameters=parameters, candidate=candidate))

    def __repr__(self) -> str:
        return f"<embergrid.Binding {self.name}>"


def _to_fields(candidate: Candidate | None) -> dict[str, str]:
    """The fields of a request that name the candidate."""
    if candidate is None:
        return {}
    if isinstance(candidate, str):
        return {"model": candidate}
    if isinstance(candidate, BindingSpec):
        return {"file": str(candidate)}
    hint = 'give a model such as "fraud@2", or a `BindingSpec`; `BindingSpec.from_toml` reads one from a file'
    raise InvalidError(f"the candidate is a {type(candidate).__name__}", hint)
