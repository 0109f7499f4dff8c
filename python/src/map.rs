//! The native half of a map in Python.
//!
//! Each method converts its Python arguments while it holds the GIL, and returns a lazy [`Call`] of the Rust
//! SDK, which runs without it. Results are wrapped in types such as [`PyPut`], which become Python objects
//! once the caller takes them.

use std::time::Duration;

use bytes::Bytes;
use embergrid_base::row::{Builder, label::time_columns, with_affinity};
use embergrid_client::{
    ArchiveOptions, Condition, Description, Error, Invocation, Key, Kind, OnProgress, Put, PutOptions,
    Result, RetrieveOptions, Row, RowRef, RowVersion, Scalar, Score, Subscribe, TimeUnit, Timestamp,
    UpdateJobOptions, resource::Json,
};
use pyo3::{
    IntoPyObjectExt,
    prelude::*,
    types::{PyDict, PyString},
};

use crate::{
    archive::ArchivedRows,
    backfill,
    bulk::{self, Keys, LoadArguments},
    columns::{InputColumn, OutputColumn, in_column},
    describe::{MapInfo, key_kind, schema},
    exception,
    lineage::{self, Provenance},
    parameters::Sql,
    processor::{by_key, invoked, job_json},
    progress::{Progress, Step},
    retrieval::{PairColumns, retrieve},
    runtime::{Call, ForkSafe},
    subscription::Subscription,
    value::{self, PyKey, PyRow, PyTimeUnit, Value},
};

#[pyclass(frozen)]
pub(crate) struct Map {
    pub(crate) map: ForkSafe<embergrid_client::Map>,
    pub(crate) client: ForkSafe<embergrid_client::Client>,
}

#[pymethods]
impl Map {
    fn schema_id(&self) -> Option<u32> {
        self.map.description().schema_id().map(|id| id.0)
    }

    /// The cluster, and the map's id in it.
    fn identity(&self) -> (u64, u32) {
        let description = self.map.description();
        (description.cluster, description.id.0)
    }

    fn refresh(&self) -> Call {
        let map = self.map.clone();
        Call::new(async move { MapInfo::new(&*map.refresh().await?) })
    }

    fn with_idempotency_key(&self, key: &str) -> Map {
        Map {
            map: ForkSafe::new(self.map.with_idempotency_key(key)),
            client: ForkSafe::new(self.client.clone()),
        }
    }

    fn with_traceparent(&self, traceparent: &str) -> Map {
        Map {
            map: ForkSafe::new(self.map.with_traceparent(traceparent)),
            client: ForkSafe::new(self.client.clone()),
        }
    }

    fn put(
        &self,
        key: PyKey,
        row: &Bound<'_, PyDict>,
        options: PyPutOptions,
        timezone: &Bound<'_, PyAny>,
        time_unit: PyTimeUnit,
    ) -> PyResult<Call> {
        let row = pack(&self.map.description(), &key.0, row, timezone, time_unit.0)?;
        Ok(self.put_raw(key, row, options))
    }

    /// Like `put`, and also gives the features of the stored row: see [`features_of_put`].
    fn put_with_features(
        &self,
        key: PyKey,
        row: &Bound<'_, PyDict>,
        options: PyPutOptions,
        timezone: &Bound<'_, PyAny>,
        time_unit: PyTimeUnit,
    ) -> PyResult<Call> {
        let map = self.map.clone();
        let description = map.description();
        let row = pack(&description, &key.0, row, timezone, time_unit.0)?;

        Ok(Call::new(async move {
            let put = map.set_raw_with(key.0.clone(), row.clone(), options.try_into()?).await?;
            let written = RowRef::trusted(schema(&description)?, &row)?;
            let features = features_of_put(&map, key.0, written).await.map_err(|error| {
                // `put` sends a row again after some classes of errors, and callers do after others.
                Error::conflict(format!("the row is stored, but its features could not be read: {error}"))
            })?;
            Ok((PyPut(put), features))
        }))
    }

    /// Stores the value of a plain map.
    fn put_value(&self, key: PyKey, value: &[u8], options: PyPutOptions) -> Call {
        self.put_raw(key, Bytes::copy_from_slice(value), options)
    }

    /// Stores values of a plain map.
    fn put_values(&self, keys: Vec<PyKey>, values: Vec<Vec<u8>>) -> Call {
        let map = self.map.clone();
        let entries =
            Vec::from_iter(keys.into_iter().zip(values).map(|(key, value)| (key.0, Bytes::from(value))));
        Call::new(async move { Ok(by_key(map.put_all_raw(entries).await?, PyPut)) })
    }

    /// Stores each row on the condition that the stored one has the given version or, with `None`, that there
    /// is none.
    fn compare_and_set_all(
        &self,
        py: Python<'_>,
        rows: Vec<(PyKey, Bound<'_, PyDict>, Option<u64>)>,
    ) -> PyResult<Call> {
        let map = self.map.clone();
        let no_zone = py.None().into_bound(py);
        let description = map.description();

        let mut entries = Vec::with_capacity(rows.len());
        for (PyKey(key), row, version) in rows {
            let packed = pack(&description, &key, &row, &no_zone, None)?;
            let condition = version.map(RowVersion).map_or(Condition::Absent, Condition::Version);
            entries.push((key, packed, condition.into()));
        }

        Ok(Call::new(async move { Ok(by_key(map.set_all_raw_with(&entries).await?, |put| put.version.0)) }))
    }

    fn predict(
        &self,
        key: PyKey,
        row: &Bound<'_, PyDict>,
        timezone: &Bound<'_, PyAny>,
        time_unit: PyTimeUnit,
    ) -> PyResult<Call> {
        let map = self.map.clone();
        let row = pack(&map.description(), &key.0, row, timezone, time_unit.0)?;
        Ok(Call::new(async move { map.predict_raw(key.0, row).await.map(PyRow) }))
    }

    /// Reads the rolling features (aggregates over past events) of the entity `value`, such as one card.
    /// `entity` selects another kind of entity than the map's own, such as `merchant`.
    fn get_features(&self, value: String, entity: Option<String>, at_ms: Option<i64>) -> Call {
        let map = self.map.clone();
        let at = at_ms.map(Timestamp);
        Call::new(async move {
            Ok(PyFeatures(match entity {
                Some(entity) => map.get_features_of(&entity, value, at).await?,
                None => map.get_features_at(value, at).await?,
            }))
        })
    }

    /// Computes the features that the entities of a frame had at its times.
    fn retrieve_features(
        &self,
        frame: Option<PairColumns>,
        entity: Option<String>,
        features: Vec<String>,
        history: bool,
        time_unit: PyTimeUnit,
    ) -> Call {
        let map = self.map.clone();
        let options = RetrieveOptions { entity, features, history, on_progress: None };
        Call::new(async move { retrieve(&map, frame, &options, time_unit.0).await })
    }

    /// Drops what rolling features keep of an entity. The arguments are as for `get_features`.
    fn forget(&self, value: String, entity: Option<String>) -> Call {
        let map = self.map.clone();
        Call::new(async move {
            match entity {
                Some(entity) => map.forget_of(&entity, value).await,
                None => map.forget(value).await,
            }
        })
    }

    fn forget_idle(&self, idle: Duration) -> Call {
        let map = self.map.clone();
        Call::new(async move { map.forget_idle(idle).await })
    }

    fn load(
        &self,
        keys: Keys,
        columns: Vec<(String, InputColumn)>,
        time_unit: PyTimeUnit,
        options: LoadArguments,
        progress: &Progress,
    ) -> Call {
        let target = (self.client.clone(), self.map.clone());
        Call::new(bulk::load(target, keys, columns, time_unit.0, options, progress.share()))
    }

    fn backfill(&self, recompute: bool, progress: &Progress) -> Call {
        let progress = progress.share();
        let client = self.client.clone();
        let map = self.map.clone();
        Call::new(async move { backfill::run(&client, &map, recompute, &progress).await })
    }

    fn get(&self, key: PyKey) -> Call {
        let map = self.map.clone();
        Call::new(async move { Ok(map.get_raw(key.0).await?.map(PyRow)) })
    }

    fn get_all(&self, keys: Vec<PyKey>) -> Call {
        let map = self.map.clone();
        Call::new(async move { Ok(by_key(map.get_all_raw(keys).await?, |row| row.map(PyRow))) })
    }

    /// Gives an `Explanation` as JSON.
    fn explain(&self, key: PyKey, column: Option<String>) -> Call {
        let map = self.map.clone();
        Call::new(async move { Ok(Json::of(&map.explain(key.0, column.as_deref()).await?).to_string()) })
    }

    /// Gives the fields of `embergrid.Removed`.
    fn remove(&self, key: PyKey, version: Option<u64>) -> Call {
        let map = self.map.clone();
        Call::new(async move {
            let removed = match version {
                Some(version) => map.remove_if(key.0, RowVersion(version)).await?,
                None => map.remove(key.0).await?,
            };
            Ok((removed.applied, removed.old.map(PyRow)))
        })
    }

    fn remove_all(&self, keys: Vec<PyKey>) -> Call {
        let map = self.map.clone();
        Call::new(async move { Ok(by_key(map.remove_all(keys).await?, |applied| applied)) })
    }

    /// Gives the number of removed rows.
    fn remove_where(&self, predicate: &Sql) -> Call {
        let map = self.map.clone();
        let predicate = predicate.to_sdk();
        Call::new(async move { Ok(map.remove_where(predicate).await?.removed) })
    }

    fn execute(&self, key: PyKey, update: &Sql) -> Call {
        let map = self.map.clone();
        let update = update.to_sdk();
        Call::new(async move { map.execute_on_key(key.0, update).await.map(PyRow) })
    }

    fn execute_all(&self, keys: Vec<PyKey>, update: &Sql) -> Call {
        let map = self.map.clone();
        let update = update.to_sdk();
        Call::new(async move { Ok(by_key(map.execute_on_keys(keys, update).await?, PyRow)) })
    }

    /// The condition shares the parameters of the update.
    fn execute_where(&self, condition: Option<String>, update: &Sql, decide_again: bool) -> Call {
        let map = self.map.clone();
        let options = UpdateJobOptions { decide_again, correct: false };
        let condition = condition.map(embergrid_client::Sql::new);
        let update = update.to_sdk();
        Call::new(async move { map.execute_where_with(condition, update, options).await.map(job_json) })
    }

    fn invoke(&self, key: PyKey, processor: &str, argument: String) -> Call {
        let map = self.map.clone();
        let call = Invocation::from_json(processor, argument);
        Call::new(async move { map.invoke(key.0, &call?).await.map(invoked) })
    }

    fn invoke_all(&self, keys: Vec<PyKey>, processor: &str, argument: String) -> Call {
        let map = self.map.clone();
        let call = Invocation::from_json(processor, argument);
        Call::new(async move { Ok(by_key(map.invoke_all(keys, &call?).await?, invoked)) })
    }

    fn invoke_where(
        &self,
        condition: Option<&Sql>,
        processor: &str,
        argument: String,
        decide_again: bool,
    ) -> Call {
        let condition = condition.map(Sql::to_sdk);
        let options = UpdateJobOptions { decide_again, correct: false };
        let map = self.map.clone();
        let call = Invocation::from_json(processor, argument);
        Call::new(async move { map.invoke_where_with(condition, &call?, options).await.map(job_json) })
    }

    fn size(&self) -> Call {
        let map = self.map.clone();
        Call::new(async move { map.size().await })
    }

    /// Gives the number of rows that lack the score of a binding.
    fn unscored(&self, binding: String) -> Call {
        let map = self.map.clone();
        Call::new(async move { map.unscored(&binding).await })
    }

    fn has_archive(&self) -> bool {
        self.map.description().has_archive
    }

    /// Starts a query of all events in the map's archive.
    fn query_archive(
        &self,
        predicate: &Sql,
        limit: Option<u64>,
        recompute: bool,
        progress: &Progress,
    ) -> Call {
        let map = self.map.clone();
        let predicate = predicate.to_sdk();
        let progress = progress.share();
        let report =
            move |done, total| progress.report(Step { job: None, done: Some(done), total: Some(total) });
        Call::new(async move {
            // Each batch gets its columns from the description, so that must know all bindings from the
            // start.
            map.refresh().await?;
            let rows = map.query_archive(predicate, &ArchiveOptions { limit, recompute }).await?;
            Ok(ArchivedRows::new(map, rows.on_progress(OnProgress::new(report))))
        })
    }

    fn query(&self, predicate: &Sql, limit: Option<u64>) -> Call {
        let map = self.map.clone();
        let predicate = predicate.to_sdk();
        Call::new(async move {
            let rows = match limit {
                // On the wire 0 means no limit.
                Some(0) => Vec::new(),
                _ => map.query(predicate, limit).await?.all().await?,
            };

            // The table has lineage columns for each binding, which ties a model to the map. One that has
            // scored none of the rows may be missing from the cached description.
            let known = map.description();
            let mut unscored = rows.iter().flat_map(|(_, row)| &row.unscored);
            let is_known = unscored
                .all(|unscored| known.bindings.iter().any(|binding| binding.name == unscored.binding));
            let description = if is_known { known } else { map.refresh().await? };
            table(&description, &rows)
        })
    }

    fn subscribe(
        &self,
        predicate: &Sql,
        kinds: Vec<String>,
        snapshot: bool,
        from: Option<String>,
        max_outage: Option<Duration>,
    ) -> Call {
        let map = self.map.clone();
        let predicate = predicate.to_sdk();
        Call::new(async move {
            let kinds = kinds.iter().map(|name| name.parse()).collect::<Result<_>>()?;
            let what = Subscribe {
                predicate: Some(predicate),
                kinds,
                from,
                no_snapshot: !snapshot,
                token_each: false,
                max_outage,
            };
            map.subscribe(what).await.map(Subscription::start)
        })
    }
}

impl Map {
    fn put_raw(&self, key: PyKey, value: Bytes, options: PyPutOptions) -> Call {
        let map = self.map.clone();
        Call::new(async move { map.set_raw_with(key, value, options.try_into()?).await.map(PyPut) })
    }
}

/// Reads the features of a row that was just `written`, since the reply to a put has none. Returns `None` if
/// another write has removed the row in between, or has given it other values, and so other features.
async fn features_of_put(
    map: &embergrid_client::Map,
    key: Key,
    written: RowRef<'_>,
) -> Result<Option<PyFeatures>> {
    let Some(row) = map.get_raw(with_affinity(key, written)?).await? else {
        return Ok(None);
    };

    // An event keeps the features of its first write, whatever happens to its labels.
    let description = map.description();
    if description.event_time.is_some() {
        return Ok(Some(PyFeatures(row)));
    }

    // The row's version would not do here: a score that follows the write changes that too.
    let stored = row.columns()?;
    let labels = &description.labels;
    for (at, column) in written.schema().columns().iter().enumerate() {
        // No feature reads a label, and the grid fills in its times, `LABEL_at` and `LABEL_changes`.
        let is_label = labels.iter().any(|label| {
            *label == column.name || time_columns(label).iter().any(|(name, _)| *name == column.name)
        });
        if column.is_stored
            && !is_label
            && !column.is_generated()
            && let Some(stored_at) = stored.schema().column(&column.name)
            && !written.value(at).is_identical(stored.value(stored_at))
        {
            return Ok(None);
        }
    }
    Ok(Some(PyFeatures(row)))
}

/// In Python `(ttl, if_absent, if_present, if_version)`.
#[derive(FromPyObject)]
struct PyPutOptions(Option<Duration>, bool, bool, Option<u64>);

impl TryFrom<PyPutOptions> for PutOptions {
    type Error = Error;

    fn try_from(PyPutOptions(ttl, if_absent, if_present, if_version): PyPutOptions) -> Result<Self> {
        let condition = match (if_absent, if_present, if_version) {
            (false, false, None) => None,
            (true, false, None) => Some(Condition::Absent),
            (false, true, None) => Some(Condition::Present),
            (false, _, Some(version)) => Some(Condition::Version(RowVersion(version))),
            (true, ..) => {
                return Err(Error::invalid("`if_absent` contradicts `if_present` and `if_version`")
                    .hint("give one of them"));
            }
        };
        Ok(PutOptions { condition, ttl })
    }
}

/// Packs a dict. It may repeat the key under the key's name, as the records of a frame do.
fn pack(
    map: &Description,
    key: &Key,
    row: &Bound<'_, PyDict>,
    timezone: &Bound<'_, PyAny>,
    time_unit: Option<TimeUnit>,
) -> PyResult<Bytes> {
    let schema = schema(map).map_err(exception)?;
    let mut builder = Builder::new(schema).with_time_unit(time_unit);
    for (name, object) in row {
        let name = name.cast_into::<PyString>().or_else(|other| other.into_inner().str())?;
        let name = name.to_str()?;
        let at = schema.column(name);
        let kind = at.map(|at| schema.columns()[at].kind);

        let value = match kind {
            Some(Kind::List(kind)) => Value::read_list(&object, kind)?,
            Some(Kind::Timestamp) if !timezone.is_none() => {
                Value::read(&value::parse_time(&object)?, timezone)?
            }
            _ => Value::read(&object, timezone)?,
        };
        let value = value.map_err(|error| exception(in_column(error, name)))?;

        let taken = match at {
            _ if map.key_name.as_deref() == Some(name) => {
                same_key(key, value.scalar()).map_err(|error| in_column(error, name))
            }
            Some(at) => builder.set(at, value::for_column(value.scalar(), || kind)),
            // This fails, and suggests a column of a similar name.
            None => builder.set_named(name, value.scalar()),
        };
        taken.map_err(exception)?;
    }
    Ok(builder.finish().map_err(exception)?.into())
}

fn same_key(key: &Key, repeated: Scalar<'_>) -> Result<()> {
    if value::key(repeated, Scalar::Null)?.payload() == key.payload() {
        return Ok(());
    }
    Err(Error::invalid(format!("{repeated} is not the key, {}", Scalar::from(key.payload())))
        .hint("leave the column out"))
}

/// Turns the result of a query into the columns of a data frame: the key; the map's columns, or `__value` for
/// a plain map; `__affinity`, if a key has an affinity (the value that selects its partition) that is not a
/// column; and the lineage of the scores, which names the model version behind them.
pub(crate) fn table(map: &Description, rows: &[(Key, Row)]) -> Result<Vec<OutputColumn>> {
    let keys = || rows.iter().map(|(key, _)| key);
    let provenances: Vec<_> = rows.iter().map(|(_, row)| Provenance::of_row(row)).collect();
    let key_name = map.key_name.as_deref().unwrap_or("__key");
    let mut table = vec![OutputColumn::new(
        key_name,
        key_kind(map, keys())?,
        keys().map(|key| Scalar::from(key.payload())),
    )];

    if let Some(schema) = &map.schema {
        let rows: Vec<_> =
            rows.iter().map(|(_, row)| RowRef::new(schema, row.bytes())).collect::<Result<_>>()?;
        for (at, column) in schema.columns().iter().enumerate().filter(|(_, column)| !column.is_internal()) {
            table.push(OutputColumn::new(&column.name, column.kind, rows.iter().map(|row| row.value(at))));
        }
    } else {
        table.push(OutputColumn::new(
            "__value",
            Kind::Bytes,
            rows.iter().map(|(_, row)| Scalar::Bytes(row.bytes())),
        ));
    }

    if map.schema.as_ref().is_none_or(|schema| schema.affinity().is_none())
        && keys().any(|key| key.affinity().is_some())
    {
        let affinities = keys().map(|key| key.affinity().map_or(Scalar::Null, Scalar::Bytes));
        table.push(OutputColumn::new("__affinity", Kind::Bytes, affinities));
    }

    table.extend(map.scoring_bindings().flat_map(|binding| lineage::columns(binding, &provenances)));
    Ok(table)
}

/// In Python `(version, scores, model_versions, unscored, too_late, missed)`.
pub(crate) struct PyPut(pub(crate) Put);

impl<'py> IntoPyObject<'py> for PyPut {
    type Target = PyAny;
    type Output = Bound<'py, PyAny>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        value::warn(py, self.0.warnings())?;
        let provenance = Provenance::of_put(&self.0);
        let reasons = provenance.reasons();
        let nulls = reasons.keys().map(|column| (*column, Scalar::Null));
        let decisions = self.0.decisions.iter().map(|(column, value)| (column.as_str(), Scalar::Str(value)));
        let scores = self.0.scores.iter().flat_map(Score::values).chain(nulls).chain(decisions);
        let scores = value::to_dict(py, scores)?;

        (self.0.version.0, scores, provenance.model_versions(), reasons, self.0.too_late, self.0.missed)
            .into_bound_py_any(py)
    }
}

/// In Python a dict of an entity's features.
struct PyFeatures(Row);

impl<'py> IntoPyObject<'py> for PyFeatures {
    type Target = PyAny;
    type Output = Bound<'py, PyAny>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        value::to_dict(py, self.0.columns().map_err(exception)?.features())
    }
}
