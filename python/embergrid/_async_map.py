"""The operations of a map."""

import json
from base64 import b64encode
from collections.abc import Awaitable, Callable, Iterable, Mapping
from datetime import datetime, timedelta
from numbers import Integral
from os import PathLike
from typing import Any
from uuid import UUID

import pandas as pd
import pyarrow as pa

from . import _advice, _jobs, _loads, _native, _processors, _progress, _retrieval
from ._administration import Report
from ._columns import to_table, with_parsed_times
from ._explanation import RowExplanation, of_row
from ._frames import Frame, listed, wrap
from ._loads import OnReport
from ._parameters import Parameters, bind, to_field
from ._processors import FullKey
from ._results import Defined, EventKind, Invoked, Job, Put, Recalled, Removed, Rows, Stored, StoredRow, Updated
from ._session import Session
from ._subscription import AsyncSubscription
from ._tracing import current_traceparent
from ._values import Key, Row, Seconds, TimeUnit, Zone, duration, instant_ms, to_tzinfo
from .errors import InvalidError, NotFoundError, OutdatedError

type Entity = str | int | bytes
#: One value of an entity, or several.
type Entities = Entity | Iterable[Entity]

#: The only columns of a plain map's rows, which `head` shows although their names are the grid's own.
PLAIN_COLUMNS = {"__key", "__value", "__affinity"}


class AsyncMap:
    """A `Map` for asyncio. Concurrent calls share the connections and are batched."""

    def __init__(
        self, session: Session, name: str, identity: tuple[int, int], timezone: Zone, idempotency_key: str | None = None
    ) -> None:
        self.name = name
        self._identity = identity
        self.defined: Defined | None = None
        self._session = session
        self._timezone = None if timezone is None else to_tzinfo(timezone)
        self._idempotency_key = idempotency_key

    def with_idempotency_key(self, key: str) -> AsyncMap:
        """See `Map.with_idempotency_key`."""
        if not isinstance(key, str):
            raise InvalidError(f"the idempotency key is {key!r}", "give a string, such as the id of an order")
        return AsyncMap(self._session, self.name, self._identity, self._timezone, key)

    async def _open(self) -> _native.Map:
        native = self._session.maps.get(self.name)
        if native is None or native.identity() != self._identity:
            native = await self._session.open(self.name)
            if native.identity() != self._identity:
                message = f"the map `{self.name}` was dropped, or another cluster answers now"
                raise NotFoundError(message, "a new map has its name: open it with `map` again")
        if traceparent := current_traceparent():
            native = native.with_traceparent(traceparent)
        return native if self._idempotency_key is None else native.with_idempotency_key(self._idempotency_key)

    async def put(
        self,
        key: Key,
        row: Mapping[str, Any] | bytes,
        *,
        if_absent: bool = False,
        if_present: bool = False,
        if_version: int | None = None,
        ttl: Seconds | None = None,
        timezone: Zone = None,
        time_unit: TimeUnit = None,
        affinity: Key | None = None,
        features: bool = False,
    ) -> Put:
        """See `Map.put`."""
        native = await self._open()
        options = None if ttl is None else duration("ttl", ttl), if_absent, if_present, _version(if_version)
        if native.schema_id() is None:
            if features:
                raise InvalidError(f"the map `{self.name}` is plain, and has no features", "leave out `features`")
            return Put(*await self._session.run(native.put_value((key, affinity), self._plain_value(row), options)))
        if isinstance(row, bytes):
            raise InvalidError(f"the map `{self.name}` has columns, but the row is bytes", "give a dict")
        arguments = (key, affinity), dict(row), options, timezone or self._timezone, time_unit
        if features:
            put, values = await self._send_row(native, lambda: self._session.run(native.put_with_features(*arguments)))
            return Put(*put, features=values)
        return Put(*await self._send_row(native, lambda: self._session.run(native.put(*arguments))))

    async def _send_row[T](self, native: _native.Map, send: Callable[[], Awaitable[T]]) -> T:
        """Sends a row, and once more if it is rejected and the map has gained columns since it was opened."""
        schema = native.schema_id()
        try:
            return await send()
        except InvalidError, OutdatedError:
            await self._session.run(native.refresh())
            if native.schema_id() == schema:
                raise
        return await send()

    async def put_all(
        self,
        frame: Any,
        *,
        timezone: Zone = None,
        time_unit: TimeUnit = None,
        affinity: str | None = None,
        allow_late: bool = False,
        lineage: bool = False,
        history: bool | None = None,
        label_delay: str | timedelta | None = None,
        replay: bool = True,
        skip_errors: bool | None = None,
        on_report: OnReport = None,
    ) -> Any:
        """See `Map.put_all`."""
        if (await self._open()).schema_id() is None:
            return await self._put_values(frame)
        options = _loads.options(skip_errors, history, label_delay, replay, lineage)
        native, rows = await self._open(), wrap(frame)
        info = await self._session.run(native.refresh())
        encoded = await self._session.compute(lambda: self._encode(rows, info, timezone or self._timezone, affinity))
        with _progress.shown(f"writing to `{self.name}`") as progress:
            loaded = await self._session.run(native.load(*encoded, time_unit, options, progress))
        _loads.tell(loaded, on_report)
        return _loads.scores(rows, loaded, options, allow_late)

    async def update_all(
        self,
        frame: Any,
        *,
        timezone: Zone = None,
        time_unit: TimeUnit = None,
        affinity: str | None = None,
        skip_errors: bool = True,
        on_report: OnReport = None,
    ) -> Updated:
        """See `Map.update_all`."""
        native, rows = await self._open(), _loads.frame_of_updates(frame)
        info = await self._session.run(native.refresh())
        # The stored rows already have the models' inputs.
        info["model_inputs"] = []
        zone = timezone or self._timezone
        keys, columns = await self._session.compute(lambda: self._encode(rows, info, zone, affinity))
        if rows.rows and all(name == info["affinity"] for name, _ in columns):
            part = f", of which the affinity `{info['affinity']}` is a part" if columns else ""
            raise InvalidError("the frame has no column to set", f"give at least one column beside the key{part}")
        options = _loads.options(skip_errors, update=True)
        with _progress.shown(f"updating `{self.name}`") as progress:
            loaded = await self._session.run(native.load(keys, columns, time_unit, options, progress))
        return _loads.updated(rows, loaded, info["key"], _loads.tell(loaded, on_report))

    def _encode(
        self, frame: Frame, info: _native.MapInfo, zone: Zone, affinity: str | None
    ) -> tuple[_native.Keys, list[tuple[str, _native.InputColumn]]]:
        keys: _native.Keys = {
            "rows": frame.rows,
            "payloads": frame.column(info["key"], "key").encode(zone),
            "affinities": frame.column(affinity, "affinity").encode(zone) if affinity else None,
        }
        is_score = {column["name"]: column["is_score"] for column in info["columns"]}
        if unknown := [
            name for name in frame.data_names if name not in is_score and name not in (info["key"], affinity)
        ]:
            hint = "drop it from the frame, or add it to the map: `grid.apply` a `MapSpec` that has it"
            raise InvalidError(f"the map `{self.name}` has no column {listed(unknown)}", hint)
        if scores := [name for name in frame.names if is_score.get(name)]:
            raise InvalidError(f"the frame has the score {listed(scores)}, which Embergrid writes", "drop or rename it")
        inputs = set(info["model_inputs"])
        encoded = []
        for each in info["columns"]:
            name = each["name"]
            if not each["is_score"] and (column := frame.feature(name) if name in inputs else frame.find(name)):
                if zone and each["kind"] == "timestamp":
                    column = with_parsed_times(column)
                encoded.append((name, column.encode(zone, each["kind"])))
        return keys, encoded

    async def _put_values(self, values: Any) -> list[Put]:
        if not isinstance(values, Mapping):
            raise InvalidError(f"the map `{self.name}` is plain, and takes no frame", "give a dict of bytes by key")
        keys, plain = _processors.with_affinities(values), [self._plain_value(value) for value in values.values()]
        call = (await self._open()).put_values(keys, plain)
        return _processors.conclude(await self._session.run(call), lambda put: Put(*put))

    def _plain_value(self, value: Any) -> bytes:
        if not isinstance(value, bytes | bytearray | memoryview):
            raise InvalidError(f"the map `{self.name}` is plain, and takes no {type(value).__name__}", "give bytes")
        return bytes(value)

    async def _compare_and_set_all(self, rows: Iterable[tuple[Key, Row, int | None]]) -> list[int]:
        """Stores each row if its key has the given version, or with None no row. Returns the new versions.

        Raises:
            BatchError: Some rows were rejected: with a `ConflictError`, if the condition was not met.
        """
        native, entries = await self._open(), [((key, None), row, version) for key, row, version in rows]
        by_key = await self._send_row(native, lambda: self._session.run(native.compare_and_set_all(entries)))
        return _processors.conclude(by_key, int)

    async def get(self, key: Key, *, affinity: Key | None = None) -> Stored | None:
        """See `Map.get`."""
        return await self._session.run((await self._open()).get((key, affinity)))

    async def get_all(self, keys: Iterable[FullKey]) -> list[Stored | None]:
        """See `Map.get_all`."""
        call = (await self._open()).get_all(_processors.with_affinities(keys))
        return _processors.conclude(await self._session.run(call), lambda row: row)

    async def explain(self, key: Key, *, affinity: Key | None = None, score: str | None = None) -> RowExplanation:
        """See `Map.explain`."""
        return of_row(await self._session.run((await self._open()).explain((key, affinity), score)))

    async def remove(self, key: Key, *, if_version: int | None = None, affinity: Key | None = None) -> Removed:
        """See `Map.remove`."""
        return Removed(*await self._session.run((await self._open()).remove((key, affinity), _version(if_version))))

    async def remove_all(self, keys: Iterable[FullKey]) -> list[bool]:
        """See `Map.remove_all`."""
        call = (await self._open()).remove_all(_processors.with_affinities(keys))
        return _processors.conclude(await self._session.run(call), bool)

    async def remove_where(self, where: str, *, parameters: Parameters = None) -> int:
        """See `Map.remove_where`."""
        call = (await self._open()).remove_where(bind(where, parameters, self._timezone))
        with _progress.shown(f"removing from `{self.name}`"):
            return await self._session.run(call)

    async def set_label(
        self, key: Key, label: str, value: Any, *, previous: Any = None, affinity: Key | None = None
    ) -> bool:
        """See `Map.set_label`."""
        self._reject_idempotency_key()
        await self._open()
        values = to_field({"value": value, "previous": previous})
        texts = _row_key(key, affinity)
        return bool((await self._session.call("SetLabel", map=self.name, label=label, **texts, **values))["changed"])

    async def recall(self, keys: Iterable[FullKey] | None = None, *, retry: bool = False) -> Recalled:
        """See `Map.recall`."""
        self._reject_idempotency_key()
        await self._open()
        wanted = _chosen_keys(keys)
        texts = [_row_key(key, affinity) for key, affinity in wanted]
        reply = await self._session.call("Recall", map=self.name, keys=texts, retry=retry)

        missing = {(each["key"], each.get("affinity")) for each in reply["not_found"]}
        not_found: list[FullKey] = [
            key if affinity is None else (key, affinity)
            for (key, affinity), text in zip(wanted, texts, strict=True)
            if (text["key"], text["affinity"]) in missing
        ]
        if not_found:
            _advice.warn(f"{len(not_found):,} of {len(wanted):,} keys were not found (see `.not_found`)")
        if reply["failed"] and keys is None:
            _advice.warn(f"{reply['failed']:,} queued labels could not be applied (see `failed_labels()`)")
        return Recalled(reply["applied"], reply["failed"], not_found)

    async def failed_labels(self) -> pd.DataFrame:
        """See `Map.failed_labels`."""
        await self._open()
        reply = await self._session.call("ListFailedLabels", map=self.name)
        if len(reply["labels"]) < reply["failed"]:
            _advice.warn(f"only {len(reply['labels']):,} of {reply['failed']:,} failed labels are listed")
        return pd.DataFrame(reply["labels"], columns=["key", "affinity", "values", "queued_at", "reason"])

    async def discard_failed_labels(self, keys: Iterable[FullKey] | None = None) -> int:
        """See `Map.discard_failed_labels`."""
        self._reject_idempotency_key()
        await self._open()
        texts = [_row_key(key, affinity) for key, affinity in _chosen_keys(keys)]
        return int((await self._session.call("DiscardFailedLabels", map=self.name, keys=texts))["discarded"])

    async def execute(
        self, key: Key, update: str, *, parameters: Parameters = None, affinity: Key | None = None
    ) -> StoredRow:
        """See `Map.execute`."""
        call = (await self._open()).execute((key, affinity), bind(update, parameters, self._timezone))
        return await self._session.run(call)

    async def execute_all(
        self, keys: Iterable[FullKey], update: str, *, parameters: Parameters = None
    ) -> list[StoredRow]:
        """See `Map.execute_all`."""
        sql = bind(update, parameters, self._timezone)
        call = (await self._open()).execute_all(_processors.with_affinities(keys), sql)
        return _processors.conclude(await self._session.run(call), lambda row: row)

    async def execute_where(
        self,
        where: str | None,
        update: str,
        *,
        parameters: Parameters = None,
        decide_again: bool = False,
        wait: bool = True,
    ) -> Job:
        """See `Map.execute_where`."""
        call = (await self._open()).execute_where(where, bind(update, parameters, self._timezone), decide_again)
        return await _jobs.follow(self._session, json.loads(await self._session.run(call)), wait)

    async def invoke(self, key: Key, processor: str, argument: Any = None, *, affinity: Key | None = None) -> Invoked:
        """See `Map.invoke`."""
        call = (await self._open()).invoke((key, affinity), processor, _processors.to_json(argument))
        return _processors.invoked(await self._session.run(call))

    async def invoke_all(self, keys: Iterable[FullKey], processor: str, argument: Any = None) -> list[Invoked]:
        """See `Map.invoke_all`."""
        native = await self._open()
        call = native.invoke_all(_processors.with_affinities(keys), processor, _processors.to_json(argument))
        return _processors.conclude(await self._session.run(call), _processors.invoked)

    async def invoke_where(
        self,
        where: str | None,
        processor: str,
        argument: Any = None,
        *,
        parameters: Parameters = None,
        decide_again: bool = False,
        wait: bool = True,
    ) -> Job:
        """See `Map.invoke_where`."""
        condition = None if where is None else bind(where, parameters, self._timezone)
        call = (await self._open()).invoke_where(condition, processor, _processors.to_json(argument), decide_again)
        return await _jobs.follow(self._session, json.loads(await self._session.run(call)), wait)

    async def predict(
        self, key: Key, row: Mapping[str, Any], *, timezone: Zone = None, time_unit: TimeUnit = None
    ) -> StoredRow:
        """See `Map.predict`."""
        native = await self._open()
        arguments = (key, None), dict(row), timezone or self._timezone, time_unit
        return await self._send_row(native, lambda: self._session.run(native.predict(*arguments)))

    async def get_features(
        self,
        value: Any,
        *,
        entity: str | None = None,
        at: datetime | str | int | None = None,
        features: Iterable[str] | None = None,
        entity_column: str | None = None,
        time_column: str | None = None,
        prefix: str = "",
        history: bool = False,
        timezone: Zone = None,
        time_unit: TimeUnit = None,
        to: str | PathLike[str] | None = None,
    ) -> Any:
        """See `Map.get_features`."""
        zone = timezone or self._timezone
        if _retrieval.is_frame(value):
            if at is not None:
                raise InvalidError("`at` is only for one entity", "give the frame a column of times")
            names = _retrieval.feature_names(features)
            options = entity, names, entity_column, time_column, prefix, history, zone, time_unit
            retrieval = _retrieval.Retrieval(self._session, await self._open(), *options)
            return await (retrieval.to_frame(value) if to is None else retrieval.to_parquet(value, to))

        text = _entity(value)
        if features is not None or entity_column or time_column or prefix or history or time_unit or to:
            hint = "give a frame with a column of entities and one of times"
            raise InvalidError("one entity takes only `entity`, `at` and `timezone`", hint)
        at_ms = at if at is None or isinstance(at, int | Integral) else instant_ms("at", at, zone)
        return await self._session.run((await self._open()).get_features(text, entity, at_ms))

    async def forget(self, value: Entity, *, entity: str | None = None) -> bool:
        """See `Map.forget`."""
        return await self._session.run((await self._open()).forget(_entity(value), entity))

    async def forget_idle(self, idle: Seconds) -> int:
        """See `Map.forget_idle`."""
        return await self._session.run((await self._open()).forget_idle(duration("idle", idle)))

    async def backfill(self, *, recompute: bool = False) -> None:
        """See `Map.backfill`."""
        native = await self._open()
        with _progress.shown(f"backfill of `{self.name}`") as progress:
            rejected = await self._session.run(native.backfill(recompute, progress))
        _loads.warn_rejected(rejected)

    async def score(
        self,
        binding: str,
        *,
        where: str | None = None,
        parameters: Parameters = None,
        include_decided: bool = False,
        wait: bool = True,
    ) -> Job:
        """See `Map.score`."""
        self._reject_idempotency_key()
        await self._open()
        fields = {"where": where, "parameters": to_field(parameters), "include_decided": include_decided}
        started = await self._session.call("StartScoring", map=self.name, binding=binding, **fields)
        return await _jobs.follow(self._session, started, wait)

    async def correct(self, where: str | None, update: str, *, parameters: Parameters = None) -> Job:
        """See `Map.correct`."""
        rows = {"where": where, "all": where is None, "parameters": to_field(parameters)}
        job = await self._run_job("StartUpdate", True, update=update, correct=True, **rows)
        if job.uncounted_rows:
            await self.rebuild()
        return job

    async def rebuild(
        self, values: Entities | None = None, *, entity: str | None = None, force: bool = False, wait: bool = True
    ) -> Job:
        """See `Map.rebuild`."""
        texts = [] if values is None else _entities(values)
        return await self._run_job("StartRebuild", wait, values=texts, entity=entity, force=force)

    async def verify(self, *, sample: float | None = None, wait: bool = True) -> Job:
        """See `Map.verify`."""
        return await self._run_job("StartVerification", wait, sample=sample)

    async def erase(
        self,
        values: Entities,
        *,
        entity: str | None = None,
        also: Mapping[str, Entities] | None = None,
        wait: bool = True,
    ) -> Job:
        """See `Map.erase`."""
        others = {name: _entities(each) for name, each in (also or {}).items()}
        return await self._run_job("StartErasure", wait, values=_entities(values), entity=entity, also=others)

    async def flush_archive(self, *, take_over: bool = False, discard: str | None = None) -> Report:
        """See `Map.flush_archive`."""
        await self._open()
        fields = {"continue": take_over, "discard": discard}
        return await self._session.call("FlushArchive", map=self.name, **fields)

    async def _run_job(self, call: str, wait: bool, **fields: Any) -> Job:
        self._reject_idempotency_key()
        started = await self._session.call(call, map=self.name, expected=self._identity, **fields)
        return await _jobs.follow(self._session, started, wait)

    def _reject_idempotency_key(self) -> None:
        if self._idempotency_key is not None:
            raise InvalidError("this call takes no idempotency key, so nothing was done", "make it without one")

    async def schema(self) -> pa.Schema:
        """See `Map.schema`."""
        native = await self._open()
        if native.schema_id() is not None:
            await self._session.run(native.refresh())
        return (await self.query(limit=0)).to_arrow().schema

    async def head(self, n: int = 5) -> pd.DataFrame:
        """See `Map.head`."""
        frame = (await self.query(limit=n)).to_pandas()
        return frame.drop(columns=[name for name in frame if name.startswith("__") and name not in PLAIN_COLUMNS])

    async def size(self) -> int:
        """See `Map.size`."""
        return await self._session.run((await self._open()).size())

    async def query(
        self,
        where: str = "",
        *,
        parameters: Parameters = None,
        limit: int | None = None,
        archive: bool = False,
        recompute: bool = False,
    ) -> Rows:
        """See `Map.query`."""
        if limit is not None and limit < 0:
            raise InvalidError(f"limit={limit} is negative", "leave it out for all rows")
        if recompute and not archive:
            raise InvalidError("`recompute` applies only to the rows of an archive", "add `archive=True`")

        if archive:
            with _progress.shown(f"reading the archive of `{self.name}`") as progress:
                rows = await self._start_archive(where, parameters, limit, recompute, progress)
                tables = []
                while (table := await self._next_archived(rows)) is not None:
                    tables.append(table)
            return Rows(pa.concat_tables(tables)) if tables else await self.query(limit=0)

        call = (await self._open()).query(bind(where, parameters, self._timezone), limit)
        with _progress.shown(f"reading `{self.name}`"):
            return Rows(to_table(await self._session.run(call)))

    async def _has_archive(self) -> bool:
        native = await self._open()
        try:
            await self._session.run(native.refresh())
        except InvalidError:
            # A plain map has no columns to describe, and no archive.
            return False
        return native.has_archive()

    async def _start_archive(
        self, where: str, parameters: Parameters, limit: int | None, recompute: bool, progress: _native.Progress
    ) -> _native.ArchivedRows:
        condition = bind(where, parameters, self._timezone)
        return await self._session.run((await self._open()).query_archive(condition, limit, recompute, progress))

    async def _next_archived(self, rows: _native.ArchivedRows) -> pa.Table | None:
        columns = await self._session.run(rows.next_columns())
        return None if columns is None else to_table(columns)

    async def subscribe(
        self,
        where: str = "",
        *,
        parameters: Parameters = None,
        kinds: EventKind | Iterable[EventKind] | None = None,
        snapshot: bool = True,
        resume: str | None = None,
        max_outage: Seconds | None = None,
    ) -> AsyncSubscription:
        """See `Map.subscribe`.

        Example::

            async for event in await payments.subscribe("fraud > :limit", parameters={"limit": 0.9}):
                print(event.key)
        """
        names: list[str] = [kinds] if isinstance(kinds, str) else list(kinds or [])
        if kinds is not None and not names:
            raise InvalidError("`kinds` is empty", "leave it out for all kinds of events")
        limit = None if max_outage is None else duration("max_outage", max_outage)
        call = (await self._open()).subscribe(bind(where, parameters, self._timezone), names, snapshot, resume, limit)
        return AsyncSubscription(self._session, await self._session.run(call))

    def __repr__(self) -> str:
        return f"<embergrid.AsyncMap {self.name}>"


def _version(version: int | None) -> int | None:
    if version is not None and not (isinstance(version, Integral) and 0 <= version < 2**64):
        raise InvalidError(f"if_version={version!r} is not a version", "give the `version` of a row or of a put")
    return version


def _entity(entity: Entity) -> str:
    if isinstance(entity, bytes):
        return b64encode(entity).decode()
    if not isinstance(entity, str | Integral):
        raise InvalidError(f"the entity is {entity!r}", "give a string, an integer or bytes")
    return str(entity)


def _key_text(key: Key) -> str:
    return _entity(str(key) if isinstance(key, UUID) else key)


def _row_key(key: Key, affinity: Key | None) -> dict[str, str | None]:
    return {"key": _key_text(key), "affinity": None if affinity is None else _key_text(affinity)}


def _chosen_keys(keys: Iterable[FullKey] | None) -> list[tuple[Key, Key | None]]:
    if keys is None:
        return []
    # To the node, no keys mean all.
    if chosen := _processors.with_affinities(keys):
        return chosen
    raise InvalidError("the list of keys is empty", "name at least one key, or leave `keys` out")


def _entities(values: Entities) -> list[str]:
    if isinstance(values, str | bytes) or not isinstance(values, Iterable):
        return [_entity(values)]
    # A frame or a dict would yield its names, and a buffer its bytes as integers.
    if isinstance(values, Mapping | bytearray | memoryview) or hasattr(values, "columns"):
        raise InvalidError(f"the values are a {type(values).__name__}", "give one value, a list or a column")
    if texts := [_entity(value) for value in values]:
        return texts
    raise InvalidError("the list of values is empty", "name at least one entity")
