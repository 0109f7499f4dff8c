"""The operations of a cluster."""

import warnings
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import date
from pathlib import Path
from typing import Any, Literal

import pyarrow as pa

from . import _label_columns, _schema, _scoring, _settings
from ._async_map import AsyncMap
from ._binding import AsyncBinding
from ._comparison import Comparison, to_comparison
from ._directories import Exported, apply_with_versions, export_to, fetch_to
from ._explanation import Explanation
from ._frames import Frame, NumpyFrame, listed, wrap
from ._jobs import to_job
from ._model import ModelVersion, Score, move_alias
from ._parameters import Parameters
from ._resources import Declared, Resource, documents, to_json
from ._results import Applied, Defined, Deployed, Job
from ._session import AsyncioSession, Session
from ._settings import Address, File, Token
from ._sql import AsyncQuery, Lookups, to_statement
from ._values import MILLISECOND, Seconds, Zone, duration, to_tzinfo
from .errors import InvalidError, NotFoundError


async def connect_async(
    address: Address = None,
    *,
    token: Token = None,
    token_file: File | None = None,
    ca: File | None = None,
    cert: tuple[File, File] | None = None,
    timeout: Seconds = 10,
    lazy: bool = False,
) -> AsyncGrid:
    """`connect` for asyncio.

    Example::

        grid = await embergrid.connect_async("127.0.0.1:7700")
        payments = await grid.map("payments")
        put = await payments.put(17, {"card": "c-17", "amount": 120.0})
    """
    session = AsyncioSession(_settings.resolve(address, token, token_file, ca, cert, timeout))
    await session.client(lazy=lazy)
    return AsyncGrid(session)


class AsyncGrid:
    """A `Grid` for asyncio, from `connect_async`. It is not tied to one event loop."""

    def __init__(self, session: Session) -> None:
        self.address = ",".join(session.settings.addresses)
        self._session = session

    async def deploy(
        self,
        name: str,
        model: Any,
        *,
        sample: Any,
        features: Sequence[str] | None = None,
        example: Any = None,
        reference: Any = None,
        alias: str | None = None,
        force: bool = False,
        trained_until: date | str | None = None,
        classes: Sequence[Any] | None = None,
        converters: Mapping[type, tuple[Any, ...]] | None = None,
        nulls: Literal["auto", "reject"] = "auto",
        tolerance: float | None = None,
        backend: Literal["native", "ndarray", "wgpu"] | None = None,
    ) -> Deployed:
        """See `Grid.deploy`."""
        from ._export import export
        from ._export.reference import Reference
        from ._export.upload import upload

        exported = await self._session.compute(
            lambda: export(model, sample, features, converters or {}, nulls, example)
        )
        if classes is not None:
            exported = exported.with_classes(classes)
        if trained_until is not None:
            until = trained_until.isoformat() if isinstance(trained_until, date) else trained_until
            exported = replace(exported, trained_until=until)
        maps = [each for each in await self.resources("map") if _schema.has_columns(each, exported.features)]
        _label_columns.refuse_as_inputs(exported.features, maps)
        file = await self._session.compute(lambda: Reference.choose(reference, sample, exported))
        tolerance = exported.default_tolerance if tolerance is None else tolerance
        package = replace(exported, backend=backend)
        version, is_new, drift = await upload(self._session, name, package, file, alias, force, tolerance)
        return Deployed(name, version.version, alias, list(version.features), list(version.columns()), drift, is_new)

    async def set_alias(self, name: str, alias: str, version: int, *, force: bool = False) -> None:
        """See `Grid.set_alias`."""
        await move_alias(self._session, name, alias, version, force)

    async def predict(
        self, model: str, frame: Any, *, score: str | Mapping[str, Any] | None = None, timezone: Zone = None
    ) -> Any:
        """See `Grid.predict`."""
        version, rows, scores = await self._to_score(model, frame, score)
        elements = await version.predict(self._session, rows, timezone)
        return rows.like(pa.table({name: each.read(elements) for name, each in scores.items()}))

    async def explain(self, model: str, frame: Any, *, label: Any = None, timezone: Zone = None) -> Explanation:
        """See `Grid.explain`."""
        version, rows, scores = await self._to_score(model, frame, None if label is None else {"score": label})
        score, *others = scores.values()
        if others:
            selectors = listed(each.selector for each in scores.values())
            raise InvalidError(f"the model `{version.name}` gives {selectors}", "choose a class with `label=`")
        return await version.explain(self._session, score, rows, timezone)

    async def _to_score(
        self, model: str, frame: Any, score: str | Mapping[str, Any] | None
    ) -> tuple[ModelVersion, Frame, dict[str, Score]]:
        """Resolves the arguments of `predict`."""
        version, rows = await ModelVersion.resolve(self._session, model), wrap(frame)
        if isinstance(rows, NumpyFrame) and not set(version.features) <= set(rows.names):
            if len(rows.names) != len(version.features):
                raise InvalidError(
                    f"the array has {len(rows.names)} columns", f"the model takes {listed(version.features)}"
                )
            rows.names = list(version.features)
        client = await self._session.client()
        bindings = [] if isinstance(score, Mapping) else await self._session.run(client.bindings())
        return version, rows, version.scores(score, [each for each in bindings if each["model"] == version.name])

    async def score_on_write(
        self,
        name: str,
        *,
        key: str,
        model: str,
        sample: Any,
        score: str | Mapping[str, Any] | None = None,
        mode: Literal["sync", "async"] | None = None,
        deadline: Seconds | None = None,
        unstored: str | Sequence[str] = (),
        timezone: Zone = None,
        force: bool = False,
    ) -> AsyncMap:
        """See `Grid.score_on_write`."""
        session, client = self._session, await self._session.client()
        # A wrong zone is refused before anything changes.
        timezone = None if timezone is None else to_tzinfo(timezone)
        version = await ModelVersion.resolve(session, model)
        present, rows = await self._describe(name), wrap(sample)
        bindings = [each for each in await session.run(client.bindings()) if each["map"] == name]
        owner = _scoring.find_owner(name, bindings, version.name, [*version.columns(score)])
        if not owner and score is None and (owner := _scoring.only_binding(bindings, version.name)):
            # An earlier call has named the columns.
            scores = {}
        else:
            scores = version.scores(score, [owner] if owner else [])
        spec = (await self.get("binding", owner["name"]))["spec"] if owner else await self._defaults(version, present)
        spec |= {
            "map": name,
            "model": model if "@" in model else version.pinned,
            "features": _scoring.features(spec, version, key),
            "outputs": _scoring.outputs(spec, owner["outputs"] if owner else {}, scores),
        }
        if mode is not None:
            spec["mode"] = mode
        if deadline is not None:
            spec["deadline_ms"] = duration("deadline", deadline) // MILLISECOND
        elif not owner and (unstored or (present and not _schema.stores_all(present))):
            spec["deadline_ms"] = max(spec["deadline_ms"] or 0, _scoring.UNSTORED_DEADLINE_MS)
        read = [feature for feature in version.features if feature == key or feature not in spec["features"]]
        _label_columns.refuse_as_inputs(read, [present] if present else [])
        kinds = await version.feature_kinds(session, _schema.feature_columns(version, read, rows, present))
        schema = _schema.plan(name, key, rows, {feature: kinds[feature] for feature in read}, scores, present)
        if unstored:
            schema = _schema.with_unstored(schema or (present["spec"] if present else {}), unstored)
        if owner:
            defined = await self._change_scoring(owner["name"], spec, schema, force)
        else:
            changes = await self._start_scoring(_scoring.binding_name(name, list(scores)), spec, schema)
            defined = Defined("changed" if present else "created", changes)
        scored = await self.map(name, timezone=timezone)
        scored.defined = defined
        return scored

    async def _defaults(self, version: ModelVersion, present: Resource | None) -> dict[str, Any]:
        """The settings of a new binding."""
        on_deadline = "store_unscored" if present and "rolling" in present["spec"] else None
        return {"deadline_ms": await self._suggested_deadline_ms(version), "on_deadline": on_deadline}

    async def _start_scoring(self, binding: str, spec: dict[str, Any], schema: dict[str, Any] | None) -> list[str]:
        """Applies the schema, if any, and creates the binding. Returns the changes."""
        session, client, name = self._session, await self._session.client(), spec["map"]
        altered = (await session.run(client.create_map(name, to_json(schema))))[1] if schema else []
        changes, unscored = await session.run(client.apply_binding(to_json({"name": binding, **spec})))
        for change in changes:
            if change.startswith("warning: "):
                warnings.warn(change.removeprefix("warning: "), stacklevel=2)
        if unscored:
            advice = "put them again"
            if _schema.stores_all(await self.get("map", name)):
                advice += f", or run `embergrid job score {name} --binding {binding} --addr {self.address}`"
            warnings.warn(f"{unscored:,} stored rows lack the score: {advice}", stacklevel=2)
        return altered + changes

    async def _change_scoring(
        self, binding: str, spec: dict[str, Any], schema: dict[str, Any] | None, force: bool
    ) -> Defined:
        """Applies the schema, if any, and an existing binding atomically. Warns of every change."""
        maps = {spec["map"]: schema} if schema else {}
        applied = await self.apply({"map": maps, "binding": {binding: spec}}, force=force)
        changed = [each for each in applied if each.outcome != "unchanged"]
        for each in changed:
            head = f"altered the {each.resource['kind']} `{each.resource['name']}`"
            warnings.warn("\n  ".join([head, *each.diff, *each.changes]), stacklevel=2)
        lines = [line for each in changed for line in each.diff + each.changes]
        return Defined("changed" if changed else "unchanged", lines)

    async def _suggested_deadline_ms(self, model: ModelVersion) -> int | None:
        versions = (await self.get("model", model.name))["status"]["versions"]
        return next((each.get("suggested_deadline_ms") for each in versions if each["version"] == model.version), None)

    async def _describe(self, name: str) -> Resource | None:
        try:
            # Refuses a plain map.
            await self._session.run((await self._session.open(name)).refresh())
            return await self.get("map", name)
        except NotFoundError:
            return None

    async def create_map(
        self,
        name: str,
        *,
        sample: Any = None,
        labels: str | Sequence[str] = (),
        unstored: str | Sequence[str] = (),
        timezone: Zone = None,
        force: bool = False,
        **schema: Any,
    ) -> AsyncMap:
        """See `Grid.create_map`."""
        rows = None if sample is None else wrap(sample)
        schema = _schema.define(schema, rows, [labels] if isinstance(labels, str) else labels)
        schema = _schema.with_unstored(schema, unstored)
        client = await self._session.client()
        defined = Defined(*await self._session.run(client.create_map(name, to_json(schema), force)))
        if defined.outcome == "changed":
            warnings.warn("\n  ".join([f"altered the map `{name}`", *defined.changes]), stacklevel=2)
        opened = await self.map(name, timezone=timezone)
        opened.defined = defined
        return opened

    def sql(
        self,
        statement: str,
        /,
        parameters: Parameters = None,
        *,
        lookups: Lookups = None,
        timezone: Zone = None,
        **values: Any,
    ) -> AsyncQuery:
        """See `Grid.sql`. It sends nothing, so only the query's methods are awaited."""
        return AsyncQuery(self._session, to_statement(statement, parameters, values, lookups, timezone))

    async def map(self, name: str, *, timezone: Zone = None) -> AsyncMap:
        """See `Grid.map`."""
        native = await self._session.open(name)
        return AsyncMap(self._session, name, native.identity(), timezone)

    async def maps(self) -> list[str]:
        """See `Grid.maps`."""
        return [each["name"] for each in await self.resources("map")]

    async def drop_map(self, name: str) -> None:
        """See `Grid.drop_map`."""
        await self._session.run((await self._session.client()).drop_map(name))
        self._session.maps.pop(name, None)

    async def apply(self, resources: Declared, *, dry_run: bool = False, force: bool = False) -> list[Applied]:
        """See `Grid.apply`."""
        files = [{"place": place, "text": text} for place, text in documents(resources)]
        return await apply_with_versions(self._session, resources, documents=files, dry_run=dry_run, force=force)

    async def export(self, directory: File) -> Exported:
        """See `Grid.export`."""
        return await export_to(self._session, directory)

    async def fetch_model(self, model: str, directory: File) -> list[Path]:
        """See `Grid.fetch_model`."""
        return await fetch_to(self._session, model, directory)

    async def get(self, kind: str, name: str) -> Resource:
        """See `Grid.get`."""
        return await self._session.call("Get", kind=kind, name=name)

    async def resources(self, kind: str | None = None) -> list[Resource]:
        """See `Grid.resources`."""
        return list((await self._session.call("List", kind=kind))["resources"])

    async def delete(self, kind: str, name: str) -> list[str]:
        """See `Grid.delete`."""
        reply = await self._session.call("Delete", kind=kind, name=name)
        if kind == "map":
            self._session.maps.pop(name, None)
        return list(reply.get("leftovers", []))

    async def deploy_processor(self, name: str, module: File | bytes, *, alias: str | None = None) -> int:
        """See `Grid.deploy_processor`."""
        content = module if isinstance(module, bytes) else await self._session.compute(Path(module).read_bytes)
        return await self._session.run((await self._session.client()).deploy_processor(name, content, alias))

    async def jobs(self) -> list[Job]:
        """See `Grid.jobs`."""
        return [to_job(job) for job in (await self._session.call("ListJobs"))["jobs"]]

    async def job(self, job: int) -> Job:
        """See `Grid.job`."""
        return to_job(await self._session.call("GetJob", job=job))

    async def backtest_report(self, job: int) -> Comparison:
        """See `Grid.backtest_report`."""
        return to_comparison(await self._session.call("BacktestReport", job=job))

    async def pause_job(self, job: int) -> Job:
        """See `Grid.pause_job`."""
        return to_job(await self._session.call("PauseJob", job=job))

    async def resume_job(self, job: int) -> Job:
        """See `Grid.resume_job`."""
        return to_job(await self._session.call("ResumeJob", job=job))

    async def cancel_job(self, job: int) -> Job:
        """See `Grid.cancel_job`."""
        return to_job(await self._session.call("CancelJob", job=job))

    def binding(self, name: str) -> AsyncBinding:
        """See `Grid.binding`."""
        return AsyncBinding(self._session, name)

    async def connectors(self) -> list[Resource]:
        """See `Grid.connectors`."""
        return list((await self._session.call("ListConnectors"))["resources"])

    async def pause_connector(self, name: str) -> Resource:
        """See `Grid.pause_connector`."""
        return await self._session.call("PauseConnector", connector=name)

    async def resume_connector(self, name: str, *, skip: bool = False) -> Resource:
        """See `Grid.resume_connector`."""
        return await self._session.call("ResumeConnector", connector=name, skip=skip)

    async def reset_connector(self, name: str, to: str, *, force: bool = False) -> Resource:
        """See `Grid.reset_connector`."""
        return await self._session.call("ResetConnector", connector=name, to=to, force=force)

    async def retry_connector(self, name: str, *, force: bool = False) -> dict[str, int]:
        """See `Grid.retry_connector`."""
        counts, after = dict.fromkeys(("sent", "late", "filtered", "failed", "held"), 0), None
        while True:
            part = await self.call("RetryConnector", connector=name, force=force, after=after)
            counts, after = {outcome: count + part[outcome] for outcome, count in counts.items()}, part["next"]
            if after is None:
                return counts

    async def call(self, name: str, /, **fields: Any) -> dict[str, Any]:
        """See `Grid.call`."""
        return await self._session.call(name, **fields)

    async def close(self) -> None:
        """See `Grid.close`."""
        await self._session.close()

    async def __aenter__(self) -> AsyncGrid:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __repr__(self) -> str:
        return f"<embergrid.AsyncGrid {self.address}>"
