"""The blocking interface to a map."""

from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta
from os import PathLike
from typing import Any

import pandas as pd
import pyarrow as pa

from ._administration import Report
from ._async_map import AsyncMap, Entities, Entity
from ._explanation import RowExplanation
from ._loads import OnReport
from ._parameters import Parameters
from ._processors import FullKey
from ._results import EventKind, Invoked, Job, Put, Recalled, Removed, Rows, Stored, StoredRow, Updated
from ._session import complete
from ._subscription import Subscription
from ._values import Key, Seconds, TimeUnit, Zone


class Map:
    """A map, which holds rows by key. Open it with `Grid.map`. It is thread-safe.

    `NaN`, `NaT`, `pd.NA` and `None` are stored as null. Categories are stored as their values, and times in
    milliseconds. In a plain map, each row is a `bytes` value. `len` asks the cluster for the number of rows.

    Many methods take `affinity`, which is the part of the key that keeps related rows in one partition. Many take
    `parameters`, which holds the values of the placeholders `:name` in a condition or an update, as for `Grid.sql`.

    If the map is dropped, or another cluster takes over the address, calls raise `NotFoundError`. This holds even if a
    new map has the same name, so open the map again.

    Attributes:
        defined: What `Grid.create_map` or `Grid.score_on_write` did, if it returned this map; otherwise None.
    """

    def __init__(self, rows: AsyncMap) -> None:
        self.name = rows.name
        self.defined = rows.defined
        self._rows = rows

    def with_idempotency_key(self, key: str) -> Map:
        """Returns a view of the map whose writes are safe to repeat after a timeout, or from another process.

        Use a new key for each call. For five minutes, a repeat of the call by the same user returns the original
        results and changes nothing. A different write to the same row with the same key raises `InvalidError`. The
        client's own retries need no key.

        These methods do not accept a key, and raise `InvalidError`: `execute_where`, `invoke_where`, `backfill`,
        `score`, `correct`, `rebuild`, `verify`, `erase`, `set_label`, `forget` and `forget_idle`.

        Args:
            key: 1 to 255 visible ASCII characters, such as the id of an order.

        Example::

            stock.with_idempotency_key("order-4711").execute("lamp", "SET n = n - :sold", parameters={"sold": 1})
        """
        return Map(self._rows.with_idempotency_key(key))

    def put(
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
        """Stores a row together with its scores, and returns them. Columns that are left out are null.

        If the write changes no input of the model, the row keeps its scores, even if an older version computed them.

        Args:
            if_absent: Writes only if the key has no row. All conditional writes also require the grant `read`.
            if_present: Writes only if the key has a row.
            if_version: Writes only if the row still has this `version` (compare-and-set).
            ttl: Seconds after which the row expires, in place of the map's `ttl`.
            timezone: The time zone for naive times.
            time_unit: The unit of numbers in timestamp columns. By default, they must be plausible Unix times in
                milliseconds.
            features: Also returns the row's features, in `Put.features`. This needs a second request and the grant
                `read`.

        Raises:
            InvalidError: The map or the model rejects the row. Nothing is stored.
            ConflictError: The condition is not met, or the write changes a stored event, of which only the labels may
                change. Or the row is stored, but its `features` could not be read.
            DeadlineError: The score or the response did not arrive in time.

        Example::

            payments.put(17, {"card": "c-17", "amount": 120.0}).scores["fraud"]
        """
        return complete(
            self._rows.put(
                key,
                row,
                if_absent=if_absent,
                if_present=if_present,
                if_version=if_version,
                ttl=ttl,
                timezone=timezone,
                time_unit=time_unit,
                affinity=affinity,
                features=features,
            )
        )

    def put_all(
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
        """Stores and scores the rows of a frame. For duplicate keys the last row wins, or in an event map the first.

        In a map with rolling features, rows are written in order of event time and then key. The events of each entity
        keep that order through retries. Rows that are already stored keep the features of their first write, and a
        warning gives their number. Another warning gives the number of rows whose context could not be read in time.

        For a plain map, pass a dict from key to bytes. The call then returns a `Put` for each entry, or raises
        `BatchError`.

        Args:
            frame: A pandas or polars DataFrame, an Arrow table, or a list of dicts. For a list, the result is a pandas
                DataFrame. The keys come from the column with the name of the map's key, or else from the index with
                that name.
            timezone: The time zone for naive times.
            time_unit: The unit of numbers in timestamp columns. By default, they must be plausible Unix times in
                milliseconds.
            affinity: The column with the keys' affinities.
            allow_late: Whether to accept rows that are too late to get rolling features.
            lineage: Adds the columns `__model.BINDING` and `__unscored.BINDING` to the result: see `Rows`. Without
                them, a warning says why scores are null.
            history: Whether the rows are historical data, in a map with context. With True, the call stores the rows
                and waits for a `backfill`, which computes their features and scores in time order. That requires the
                grant `admin`, and `read` to return the scores. With False, the rows are written as live events, and
                each row counts the rows before it. None is like False, but rejects a frame that begins more than
                `lateness` ago. In any event map, True also corrects stored events that differ from the given rows.
            label_delay: How long after its event a label became known, such as `"7d"`. It applies to true labels that
                have no time. If the resulting time is in the future, the start of the load is used instead.
            replay: With `history`, False skips the backfill and leaves the rows `pending`. Use it to load several
                frames, oldest first, before one backfill.
            skip_errors: With True, a malformed row is skipped. With False, it rejects the whole frame. The default is
                True, except when you load history.
            on_report: A function that receives the load's report, which is the dict that `embergrid --json map load`
                prints. It is called even if `PutAllError` or `LateRowsError` follows. Without it, the report's notes
                and warnings become Python warnings.

        Returns:
            The same type of DataFrame as the input, with the same order and index, and one column for each score.

        Raises:
            InvalidError: The frame's columns do not fit the map, or a column that a model reads is missing. Or old rows
                need `history`, or a row is malformed and errors are not skipped. Or a label's time is in the future, is
                not after the row's time, or is missing in a load of history. Nothing is stored.
            PutAllError: Some rows were rejected. The others are stored. Historical rows stay `pending`, unless all
                rejected rows were skipped because of `skip_errors=True`.
            LateRowsError: All rows are stored, but some with nulls for their rolling features.

        Example::

            scored = frame.join(payments.put_all(frame))
        """
        return complete(
            self._rows.put_all(
                frame,
                timezone=timezone,
                time_unit=time_unit,
                affinity=affinity,
                allow_late=allow_late,
                lineage=lineage,
                history=history,
                label_delay=label_delay,
                replay=replay,
                skip_errors=skip_errors,
                on_report=on_report,
            )
        )

    def update_all(
        self,
        frame: Any,
        *,
        timezone: Zone = None,
        time_unit: TimeUnit = None,
        affinity: str | None = None,
        skip_errors: bool = True,
        on_report: OnReport = None,
    ) -> Updated:
        """Updates stored rows by key, setting each column that the frame has, even to null. No row is created.

        A row keeps its other columns, its rolling features and its expiry. For duplicate keys, the last update wins.
        The arguments are the same as for `put_all`.

        If the frame lacks the map's affinity column, the client scans the map's keys to find the rows, once for each
        GiB of encoded updates. If the map has no affinity column, it scans only for the keys that it does not find
        directly.

        A label that becomes true is counted from now on, or from the time in the column `LABEL_at`. False or `None`
        reverts the label in the same way. An update is ignored if it repeats the label's value, or if its time is
        before the label's latest change. In an event map, an update that changes a column other than a label fails with
        a conflict. In a map with an archive, the update of a row that has left memory is queued: see `recall`.

        Returns:
            The number of applied updates, and the keys that match no row or several rows. Such keys also cause a
            warning.

        Raises:
            InvalidError: The frame's columns do not fit the map. Nothing is changed.
            UpdateAllError: Some rows were rejected. The others are applied.

        Example::

            payments.update_all(chargebacks[["id", "is_fraud"]]).absent
        """
        return complete(
            self._rows.update_all(
                frame,
                timezone=timezone,
                time_unit=time_unit,
                affinity=affinity,
                skip_errors=skip_errors,
                on_report=on_report,
            )
        )

    def get(self, key: Key, *, affinity: Key | None = None) -> Stored | None:
        """Reads a row, or returns None if there is none.

        The result is a `StoredRow` with times in UTC. For a plain map, it is a `StoredValue`.
        """
        return complete(self._rows.get(key, affinity=affinity))

    def get_all(self, keys: Iterable[FullKey]) -> list[Stored | None]:
        """Reads rows in one batch, in the order of the keys. See `get` and `execute_all`."""
        return complete(self._rows.get_all(keys))

    def explain(self, key: Key, *, affinity: Key | None = None, score: str | None = None) -> RowExplanation:
        """Explains a stored score by feature, using the revision of the binding that computed it.

        `score` names the column if the map has several scores.

        Raises:
            NotFoundError: The row or its score is absent, or that revision or its model version is gone.

        Example::

            payments.explain(17).features.head(3)
        """
        return complete(self._rows.explain(key, affinity=affinity, score=score))

    def remove(self, key: Key, *, if_version: int | None = None, affinity: Key | None = None) -> Removed:
        """Removes a row. With `if_version` it raises `ConflictError` unless the row still has that `version`."""
        return complete(self._rows.remove(key, if_version=if_version, affinity=affinity))

    def remove_all(self, keys: Iterable[FullKey]) -> list[bool]:
        """Removes rows in one batch, and returns for each key whether it had a row. See `execute_all`."""
        return complete(self._rows.remove_all(keys))

    def remove_where(self, where: str, *, parameters: Parameters = None) -> int:
        """Removes the rows that satisfy an SQL condition, without confirmation, and returns their number.

        A row is kept if it changes between being matched and being removed. After an error, only some rows may be gone,
        and it is safe to repeat the call.
        """
        return complete(self._rows.remove_where(where, parameters=parameters))

    def set_label(self, key: Key, label: str, value: Any, *, previous: Any = None, affinity: Key | None = None) -> bool:
        """Sets a label of one row, unless somebody else has set it. Returns False if it had this value already.

        The audit log records who did it. It needs the grant `label`. For many rows, use `update_all`.

        Args:
            value: The new value. None clears the label.
            previous: The label's current value. Pass it to correct a label that is already set.

        Raises:
            ConflictError: The label's value differs from `previous`.
        """
        return complete(self._rows.set_label(key, label, value, previous=previous, affinity=affinity))

    def recall(self, keys: Iterable[FullKey] | None = None, *, retry: bool = False) -> Recalled:
        """Brings rows back from the map's archive, and waits until the queued labels are applied or have failed.

        The cluster also applies queued labels by itself. Failed labels, and keys that are not found, cause a warning.

        Args:
            keys: Up to 1,000 keys, or pairs of a key and its affinity. Their rows stay in memory for up to an hour, so
                that `get`, `explain` and `set_label` find them.
            retry: Tries the failed labels again: those of `keys`, or else all. It needs the grant `write`.

        Example::

            payments.update_all(chargebacks)
            assert payments.recall().failed == 0
        """
        return complete(self._rows.recall(keys, retry=retry))

    def failed_labels(self) -> pd.DataFrame:
        """Lists up to 10,000 queued labels that could not be applied, each with its `values` and its `reason`."""
        return complete(self._rows.failed_labels())

    def discard_failed_labels(self, keys: Iterable[FullKey] | None = None) -> int:
        """Removes the failed labels of these keys, or else all, and returns their number."""
        return complete(self._rows.discard_failed_labels(keys))

    def execute(
        self, key: Key, update: str, *, parameters: Parameters = None, affinity: Key | None = None
    ) -> StoredRow:
        """Updates a row atomically, scores it again if its inputs change, and returns it.

        Example::

            payments.execute(17, "SET amount = amount + :tip", parameters={"tip": 5})["fraud"]
        """
        return complete(self._rows.execute(key, update, parameters=parameters, affinity=affinity))

    def execute_all(self, keys: Iterable[FullKey], update: str, *, parameters: Parameters = None) -> list[StoredRow]:
        """Runs an update on many rows, each atomically. Write a key with an affinity as a pair `(key, affinity)`.

        Raises:
            BatchError: Some keys have failed, for example because they have no row.
        """
        return complete(self._rows.execute_all(keys, update, parameters=parameters))

    def execute_where(
        self,
        where: str | None,
        update: str,
        *,
        parameters: Parameters = None,
        decide_again: bool = False,
        wait: bool = True,
    ) -> Job:
        """Runs an update on the rows that satisfy `where`, or on all rows if it is None.

        Each row that exists and matches for the whole job is updated exactly once.

        It runs as a job in the cluster, and continues if this call is interrupted. It needs the grants `admin`, `read`
        and `write`.

        Args:
            decide_again: Runs the rules again on a row if the update changes one of their inputs. Otherwise the row
                keeps its decision, and the scores and context that the decision was based on.

        Raises:
            JobError: The job rejected rows or did not complete. Raised only with `wait`.

        Example::

            payments.execute_where("country = :old", "SET country = :new", parameters={"old": "UK", "new": "GB"}).done
        """
        call = self._rows.execute_where(where, update, parameters=parameters, decide_again=decide_again, wait=wait)
        return complete(call)

    def invoke(self, key: Key, processor: str, argument: Any = None, *, affinity: Key | None = None) -> Invoked:
        """Runs an entry processor on a key, atomically and at most once. The key need not have a row.

        Args:
            processor: `name@alias`, `name@1`, or `name` for the highest version.
            argument: Anything that JSON can hold.

        Raises:
            InvalidError: The processor has rejected the call, trapped or exceeded a limit. The row is unchanged.

        Example::

            buckets.invoke("c-17", "token-bucket", {"capacity": 100, "per_second": 10}).value["admitted"]
        """
        return complete(self._rows.invoke(key, processor, argument, affinity=affinity))

    def invoke_all(self, keys: Iterable[FullKey], processor: str, argument: Any = None) -> list[Invoked]:
        """Runs an entry processor on many keys. See `invoke` and `execute_all`."""
        return complete(self._rows.invoke_all(keys, processor, argument))

    def invoke_where(
        self,
        where: str | None,
        processor: str,
        argument: Any = None,
        *,
        parameters: Parameters = None,
        decide_again: bool = False,
        wait: bool = True,
    ) -> Job:
        """Like `execute_where`, but runs an entry processor. The processor's return values are discarded."""
        return complete(
            self._rows.invoke_where(
                where, processor, argument, parameters=parameters, decide_again=decide_again, wait=wait
            )
        )

    def predict(
        self, key: Key, row: Mapping[str, Any], *, timezone: Zone = None, time_unit: TimeUnit = None
    ) -> StoredRow:
        """Returns the row with the rolling features and scores that it would get. Nothing is stored or counted."""
        return complete(self._rows.predict(key, row, timezone=timezone, time_unit=time_unit))

    def get_features(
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
        """Reads the features of one entity, or adds to each row of a frame those that its entity had at its time.

        For one entity, such as a card, the result is a dict of the values that its next event would get.

        For a frame of pandas, polars or Arrow, this is point-in-time retrieval. The result is the frame with a column
        for each feature, and its rows in their order. A row sees the events and labels that the grid knew strictly
        before its time. A null entity or time gives nulls. So does a window that reaches back to expired rows, with a
        warning. Each call scans the map, so ask for all rows at once.

        Args:
            value: One entity, or a frame with a column of entities and one of times.
            entity: The `entity` of the windows, such as `"merchant"`. Default: the entity of `rolling`.
            at: For one entity, the time at which the windows end; an integer is epoch milliseconds. It must be later
                than the entity's newest event. For other times, give a frame.
            features: The features to add. Default: all of the entity.
            entity_column: The frame's column of entities. Default: the name of the entity.
            time_column: The frame's column of times. Default: the name of the map's event time.
            prefix: Goes before the name of each added column.
            history: Treats each event and label as known at its stated time, and not when it arrived.
            timezone: The zone of times that have none.
            time_unit: The unit of times that are numbers.
            to: Writes the result to this Parquet file, part by part, and returns the number of rows. The frame may
                then be an Arrow stream that does not fit into memory.

        Raises:
            InvalidError: The frame has a column with the name of a feature. Or its times precede the arrival of old
                rows that were written without `history=True`.

        Example::

            payments.get_features("c-17")["count_1h"]
            payments.get_features("m-4", entity="merchant")["merchant_frauds"]
            training = payments.get_features(frame[["card", "time", "has_churned"]])
        """
        call = self._rows.get_features(
            value,
            entity=entity,
            at=at,
            features=features,
            entity_column=entity_column,
            time_column=time_column,
            prefix=prefix,
            history=history,
            timezone=timezone,
            time_unit=time_unit,
            to=to,
        )
        return complete(call)

    def forget(self, value: Entity, *, entity: str | None = None) -> bool:
        """Drops an entity's window state, and returns whether it had any. Its rows are kept. See `get_features`.

        The entity's values stay in the windows of other entities. To erase a person, use `erase`.
        """
        return complete(self._rows.forget(value, entity=entity))

    def forget_idle(self, idle: Seconds) -> int:
        """Forgets all entities that have been idle for at least this long, and returns their number."""
        return complete(self._rows.forget_idle(idle))

    def backfill(self, *, recompute: bool = False) -> None:
        """Computes features and scores for rows that were loaded as history, and waits until it is done.

        It also fills in the features and computed columns that were added to the map.

        The job runs in the cluster, and continues if this call is interrupted. It needs the grant `admin`.

        Args:
            recompute: Recomputes the window features of all rows, and replaces the values that were served, without
                confirmation. Rows may then count events and labels that arrived after them. Lookups of another map's
                windows are recomputed too. Scores and lookups of rows do not change. It also requires the grant `read`.

        Raises:
            ConflictError: The job failed, or was cancelled or paused.
        """
        complete(self._rows.backfill(recompute=recompute))

    def score(
        self,
        binding: str,
        *,
        where: str | None = None,
        parameters: Parameters = None,
        include_decided: bool = False,
        wait: bool = True,
    ) -> Job:
        """Scores the stored rows with a binding, such as those that were written before it was applied.

        It runs as a job in the cluster, and continues if this call is interrupted. It makes no decisions, and needs the
        grant `admin`.

        Args:
            where: An SQL condition that selects the rows. Default: all.
            include_decided: Also replaces the scores that a decision was based on, which are then lost.

        Raises:
            JobError: The job rejected rows or did not complete. Raised only with `wait`.

        Example::

            payments.score("fraud", where="fraud IS NULL").done
        """
        call = self._rows.score(binding, where=where, parameters=parameters, include_decided=include_decided, wait=wait)
        return complete(call)

    def correct(self, where: str | None, update: str, *, parameters: Parameters = None) -> Job:
        """Corrects wrong data in stored events, and then rebuilds the live windows if they counted that data.

        A corrected row keeps its features, scores and decisions, and gets the time of the correction in `__corrected`.
        The arguments and the grants are those of `execute_where`. Returns the job of the update.

        Raises:
            JobError: The update or the rebuild rejected rows or did not complete. Fix the cause, and then call
                `rebuild`.

        Example::

            payments.correct("currency = 'JPY'", "SET amount = amount / 100")
        """
        return complete(self._rows.correct(where, update, parameters=parameters))

    def rebuild(
        self, values: Entities | None = None, *, entity: str | None = None, force: bool = False, wait: bool = True
    ) -> Job:
        """Computes the live windows again from the stored rows, while writes go on. No row changes.

        Use it after you have corrected or removed rows. It runs as a job in the cluster, and continues if this call is
        interrupted. It needs the grants `admin`, `read` and `write`.

        Args:
            values: One value of the entity, or up to 1,000. Default: all.
            entity: An `entity` of the map's windows. With `values`, the default is the entity of `rolling`. Without
                `values`, the default is all entities.
            force: Continues even if rows within a window may have expired, or are rejected. The rebuilt windows do not
                count those events.

        Raises:
            ConflictError: The map has an unfinished rebuild, or its rows expire within a window.
            JobError: The job rejected rows or did not complete. Raised only with `wait`.

        Example::

            payments.rebuild("m-4", entity="merchant")
        """
        return complete(self._rows.rebuild(values, entity=entity, force=force, wait=wait))

    def verify(self, *, sample: float | None = None, wait: bool = True) -> Job:
        """Compares the served features and the live windows with recomputed ones. Nothing changes.

        It runs as a job in the cluster, and continues if this call is interrupted. The report is in `Job.verification`.
        Differences do not raise an error. It needs the grants `admin` and `read`.

        Args:
            sample: The share of the entities to compare. Default: the map's `rolling.verify.sample`, or else all.

        Raises:
            ConflictError: The map has an unfinished verification.
            JobError: The job rejected rows or did not complete. Raised only with `wait`.

        Example::

            assert not payments.verify(sample=0.1).verification.failed
        """
        return complete(self._rows.verify(sample=sample, wait=wait))

    def erase(
        self,
        values: Entities,
        *,
        entity: str | None = None,
        also: Mapping[str, Entities] | None = None,
        wait: bool = True,
    ) -> Job:
        """Erases entities, such as a person's card, without confirmation.

        It removes their rows and windows, and their values in the rows and windows of other entities. It does the same
        in the map's archive.

        It runs as a job in the cluster, and continues if this call is interrupted. The job ends when the data has been
        purged from the logs of all nodes. A sink or a subscriber of any map misses changes (an overrun) if it lags by
        more than `storage.purge_grace_s`. The call needs the grants `admin`, `read` and `write`.

        Args:
            values: One value of the entity, or up to 1,000.
            entity: An `entity` of the map's windows or, without windows, a column. Default: the affinity, else the key.
            also: Entities of other kinds, such as `{"email": "ida@example.org"}`.

        Raises:
            JobError: The job did not complete, or rows of the entities were written while it ran. Raised only with
                `wait`.

        Example::

            for place in payments.erase("c-17").erasure.unreached:
                print(place["note"])
        """
        return complete(self._rows.erase(values, entity=entity, also=also, wait=wait))

    def flush_archive(self, *, take_over: bool = False, discard: str | None = None) -> Report:
        """Waits until the map's archive has all writes so far, and returns its status.

        The cluster archives new events by itself. Call this before another program reads the files, after a restore,
        and to give up a damaged file. It needs the grants `admin` and `read`.

        Args:
            take_over: Makes this cluster continue the archive, as a restored cluster must. A cluster that has written
                the archive until now stops doing so.
            discard: The path of a damaged or missing file, as an error has named it. The archive gives up its rows, and
                features whose windows reach back to them are null in later backfills.

        Returns:
            The numbers of `events`, `changes`, `files` and `bytes`, and the `oldest` and `newest` event time.

        Example::

            print(payments.flush_archive()["events"])
        """
        return complete(self._rows.flush_archive(take_over=take_over, discard=discard))

    @property
    def schema(self) -> pa.Schema:
        """The names and the Arrow types of the columns that `query` returns now: the key, columns, features and scores.

        `Grid.spec` gives the map's definition.
        """
        return complete(self._rows.schema())

    def head(self, n: int = 5) -> pd.DataFrame:
        """Returns any `n` rows as a pandas DataFrame. A map has no order, so use `Grid.sql` to sort."""
        return complete(self._rows.head(n))

    def size(self) -> int:
        """The number of rows."""
        return complete(self._rows.size())

    def query(
        self,
        where: str = "",
        *,
        parameters: Parameters = None,
        limit: int | None = None,
        archive: bool = False,
        recompute: bool = False,
    ) -> Rows:
        """The rows that satisfy an SQL condition; all rows without one.

        Args:
            archive: Reads the whole history of a map with an archive, with the latest labels, in place of the rows in
                memory. The features that archived rows lack are computed.
            recompute: With `archive`, computes all windows again by event time. No stored row changes.

        Example::

            payments.query("fraud > :limit AND country IN (:of)", parameters={"limit": 0.9, "of": ["DE"]}).to_pandas()
        """
        return complete(
            self._rows.query(where, parameters=parameters, limit=limit, archive=archive, recompute=recompute)
        )

    def subscribe(
        self,
        where: str = "",
        *,
        parameters: Parameters = None,
        kinds: EventKind | Iterable[EventKind] | None = None,
        snapshot: bool = True,
        resume: str | None = None,
        max_outage: Seconds | None = None,
    ) -> Subscription:
        """Subscribes to the rows that satisfy a SQL condition. It delivers the current rows, and then every change.

        Args:
            kinds: The kinds of events to deliver, out of `snapshot`, `added`, `updated` and `removed`. For alerts, use
                `added`, so that a later label on the row does not repeat the alert.
            snapshot: Whether the rows that are already there come first.
            resume: The `token` of an earlier subscription with the same condition and parameters, to continue after it.
            max_outage: The longest outage, in seconds, before the subscription raises `UnavailableError`. During an
                outage, the client reaches no node, or only nodes that are cut off from the cluster. Default: no limit.

        Example::

            for event in payments.subscribe("fraud > :limit", parameters={"limit": 0.9}):
                print(event.kind, event.key, event.row)
        """
        return Subscription(
            complete(
                self._rows.subscribe(
                    where, parameters=parameters, kinds=kinds, snapshot=snapshot, resume=resume, max_outage=max_outage
                )
            )
        )

    def __len__(self) -> int:
        return self.size()

    def __bool__(self) -> bool:
        """Always true, so that `if payments:` neither asks the cluster nor takes an empty map for none."""
        return True

    def __repr__(self) -> str:
        return f"<embergrid.Map {self.name}>"
