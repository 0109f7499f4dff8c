//! Writes many rows in one call: [`Map::put_all`], [`Map::load`] and [`Map::update_all`].
//!
//! These methods pack the caller's values under the map's schema, and hand them to a [`Loader`], which
//! batches, orders and retries them. Rows are loaded either *live*, like single puts, or as *history*: old
//! rows, whose context (values from other entities and maps) a backfill job computes afterwards.

mod clock;
mod loader;
mod queue;
mod ranks;
mod repacker;

use std::{cell::LazyCell, collections::BTreeSet, time::SystemTime};

use bytes::Bytes;
use embergrid_base::{
    load::{LoadInput, LoadMode, LoadOptions, LoadPlan, LoadTarget, RowOutcome},
    row::{Builder, Patcher, RowRef, require_inputs, to_row, to_row_into},
};
use embergrid_types::{Class, Error, Key, Result, RowVersion, Timestamp};
pub use loader::{LoadAnswer, LoadValue, Loaded, Loader};
pub(crate) use ranks::OrderedRows;
use serde::Serialize;

use super::{Description, IntoKey, Map, Put, wire::v1::PutMode};

/// The outcome of one update, with the row's new version.
pub type Updated = RowOutcome<RowVersion>;

/// A packed row, or the reason why it is malformed.
type Packed = Result<(Key, LoadValue)>;

impl Map {
    /// Stores a batch of rows. Each row has its own result, including a row that does not fit the schema. For
    /// duplicate keys the last row wins, except in an event map, where the first row wins. If rows leave out
    /// a column, the client makes an extra request to check which columns the models read.
    ///
    /// In a map with rolling features or context windows, rows are counted in order of event time and then
    /// key. The events of each entity keep that order through retries and failovers. If a row times out or is
    /// rejected as `overloaded`, the later rows of its entity fail too. See [`Put::too_late`] and
    /// [`Put::overwrote`].
    ///
    /// # Errors
    /// Nothing is stored if a row lacks a field that a model reads (`None` is a value). In a map with
    /// context, nothing is stored if a row is older than the map's `lateness`. For old rows, call
    /// [`load`](Self::load), whose options say whether the rows are history.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(customers: embergrid_client::Map) -> embergrid_client::Result<()> {
    /// use serde_json::json;
    ///
    /// let rows = [(17, json!({ "tenure_months": 3 })), (18, json!({ "tenure_months": 41 }))];
    /// for put in customers.put_all(rows).await? {
    ///     println!("{:?}", put?.score("churn"));
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn put_all<K, T>(&self, entries: impl IntoIterator<Item = (K, T)>) -> Result<Vec<Result<Put>>>
    where
        K: IntoKey,
        T: Serialize,
    {
        let entries = Vec::from_iter(entries.into_iter().map(|(key, value)| (key.into_key(), value)));
        let mut results = self.put_entries(&entries, |_| true).await?;

        // Rows that were packed under a former schema are packed and sent once more.
        let is_outdated = |at: &usize| matches!(&results[*at], Err(error) if error.class == Class::Outdated);
        let outdated = BTreeSet::from_iter((0..results.len()).filter(is_outdated));
        if !outdated.is_empty() && self.refresh().await.is_ok() {
            let repeated = self.put_entries(&entries, |at| outdated.contains(&at)).await;
            // Other rows may be stored, so the call as a whole must not fail.
            for at in outdated {
                results[at] = repeated.as_ref().map_err(Clone::clone).and_then(|puts| puts[at].clone());
            }
        }
        Ok(results)
    }

    /// Packs all rows under one schema, and sends those whose positions satisfy `is_due`.
    async fn put_entries<T: Serialize>(
        &self,
        entries: &[(Result<Key>, T)],
        is_due: impl Fn(usize) -> bool,
    ) -> Result<Vec<Result<Put>>> {
        let pack = |map: &Description| {
            Rows::pack(map, LoadOptions::default(), entries.iter().map(|(key, value)| (key.clone(), value)))
        };
        let cached = self.description();
        let mut rows = pack(&cached)?;
        if !rows.omitted.is_empty() || rows.packed.iter().any(Result::is_err) {
            // Columns, bindings and aliases may have changed since the description was fetched.
            let present = self.refresh().await?;
            if present.schema_id() != cached.schema_id() {
                rows = pack(&present)?;
            }
            rows.require_inputs(&present)?;
        }

        Loader::new(self.clone(), rows.plan, LoadInput::Rows).put_once(rows.packed, is_due).await
    }

    /// Stores packed rows, or a plain map's bytes, as [`put_all`](Self::put_all) does. In a map without
    /// rolling features and labels, the rows are sent as one batch. Rows with the same key then keep their
    /// order, unless a row has to be retried.
    pub async fn put_all_raw<K: IntoKey>(
        &self,
        entries: impl IntoIterator<Item = (K, Bytes)>,
    ) -> Result<Vec<Result<Put>>> {
        let plan = self.description().plan_load(LoadOptions::default())?;
        if !plan.needs_whole_input() {
            return self.put_all_as(PutMode::Always, entries).await;
        }

        let rows =
            Vec::from_iter(entries.into_iter().map(|(key, row)| Ok((key.into_key()?, LoadValue::Row(row)))));
        Loader::new(self.clone(), plan, LoadInput::Rows).put_once(rows, |_| true).await
    }

    /// Loads rows as history, as live events or as [updates](Self::update_all), and returns a report. Unlike
    /// [`put_all`](Self::put_all), it retries rows that miss their deadline or meet an overloaded node, using
    /// smaller batches.
    ///
    /// In a map with context, rows that you load as history have no context and no scores until you run a
    /// [backfill](Self::start_backfill). Load all history first, and then start the backfill. Historical rows
    /// may include values for the columns of lookups that are not static.
    ///
    /// # Errors
    /// The errors of `put_all`. Nothing is stored if a row is malformed and errors are [not
    /// skipped](LoadOptions::skip_errors), or if the label delay does not apply to the map. Nothing is stored
    /// if a label's time is in the future, is not after the row's time, or is missing in a load of history.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(payments: embergrid_client::Map, rows: Vec<(i64, serde_json::Value)>)
    /// # -> embergrid_client::Result<()> {
    /// use embergrid_client::{LoadMode, LoadOptions};
    ///
    /// let options = LoadOptions { mode: LoadMode::History, ..Default::default() };
    /// if payments.load(rows, options).await?.report.is_ready_for_replay() {
    ///     payments.start_backfill().await?;
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn load<K: IntoKey, T: Serialize>(
        &self,
        entries: impl IntoIterator<Item = (K, T)>,
        options: LoadOptions,
    ) -> Result<Loaded> {
        let map = self.refresh().await?;
        let rows =
            Rows::pack(&map, options, entries.into_iter().map(|(key, value)| (key.into_key(), value)))?;
        rows.require_inputs(&map)?;
        Loader::new(self.clone(), rows.plan, LoadInput::Rows).run(&mut rows.packed.into_iter()).await
    }

    /// Loads packed rows, or a plain map's bytes, as [`load`](Self::load) does. Updates need a [`Loader`].
    pub async fn load_raw<K: IntoKey>(
        &self,
        entries: impl IntoIterator<Item = (K, Bytes)>,
        options: LoadOptions,
    ) -> Result<Loaded> {
        let plan = self.refresh().await?.plan_load(options)?;
        let rows =
            Vec::from_iter(entries.into_iter().map(|(key, row)| Ok((key.into_key()?, LoadValue::Row(row)))));
        Loader::new(self.clone(), plan, LoadInput::Rows).run(&mut rows.into_iter()).await
    }

    /// Updates existing rows. Each value sets the columns that it has fields for, including null fields. Each
    /// row has its own result.
    ///
    /// No row is created. A row keeps its other columns, its rolling features and its expiry. For duplicate
    /// keys, the last update wins. A key takes its affinity from the value. If the value has no affinity, the
    /// client [scans the map](Loader) for the key. The call requires the grants `read` and `write`.
    ///
    /// In a map with an archive, the update of a row that is not in memory is [queued](RowOutcome::Queued).
    ///
    /// # Errors
    /// If a scan fails, the updates that needed no scan may have been applied.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(payments: embergrid_client::Map) -> embergrid_client::Result<()> {
    /// for updated in payments.update_all([(17, serde_json::json!({ "is_fraud": true }))]).await? {
    ///     if updated? == embergrid_client::Updated::Absent {
    ///         println!("no such payment");
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn update_all<K: IntoKey, T: Serialize>(
        &self,
        entries: impl IntoIterator<Item = (K, T)>,
    ) -> Result<Vec<Result<Updated>>> {
        let loaded = self.load(entries, LoadOptions { mode: LoadMode::Update, ..Default::default() }).await?;
        Ok(loaded.results.into_iter().map(|result| Ok(result?.map(|put| put.version))).collect())
    }
}

impl Description {
    /// Plans a load that starts now, for a [`Loader`].
    ///
    /// # Errors
    /// `invalid` if the label delay is zero, or the map has no `[rolling]` or no label of type `bool`.
    #[allow(clippy::disallowed_methods, reason = "a load compares event times with the caller's clock")]
    pub fn plan_load(&self, options: LoadOptions) -> Result<LoadPlan> {
        let target = LoadTarget {
            schema: self.schema.as_ref(),
            events: self.event_time.zip(self.lateness),
            labels: &self.labels,
            has_context: self.has_context,
            history_columns: self.history_columns.clone(),
            window_times: self.window_times.clone(),
        };
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        LoadPlan::new(target, options, Timestamp(now.as_millis().try_into().unwrap_or(i64::MAX)))
    }
}

/// The entries of a call, packed under one schema.
struct Rows {
    plan: LoadPlan,
    packed: Vec<Packed>,
    /// The columns that a whole row does not name, and that a model might read.
    omitted: BTreeSet<usize>,
}

impl Rows {
    fn pack<T: Serialize>(
        map: &Description,
        options: LoadOptions,
        entries: impl Iterator<Item = (Result<Key>, T)>,
    ) -> Result<Self> {
        let schema = map.require_schema()?;
        let plan = map.plan_load(options)?;
        let mut omitted = BTreeSet::new();

        let patcher = plan.mode().takes_patches().then(|| Patcher::new(schema.clone())).transpose()?;
        let packed = Vec::from_iter(entries.map(|(key, value)| match &patcher {
            Some(patcher) => pack_patch(patcher, key?, &value),
            None => Ok((key?, LoadValue::Row(pack_whole(map, &plan, &value, &mut omitted)?))),
        }));
        Ok(Rows { plan, packed, omitted })
    }

    fn require_inputs(&self, map: &Description) -> Result<()> {
        require_inputs(map.require_schema()?, &map.model_inputs, |at, _| !self.omitted.contains(&at))
    }
}

/// Packs an update, which assigns the columns that `value` has fields for.
fn pack_patch(patcher: &Patcher, key: Key, value: &impl Serialize) -> Packed {
    let values = to_row(patcher.schema(), value)?;
    // A packed row does not tell a null field from a missing one.
    let fields = serde_json::to_value(value).map_err(|error| Error::invalid(error.to_string()))?;
    let names = fields.as_object().into_iter().flat_map(|fields| fields.keys());
    let columns = Vec::from_iter(names.filter_map(|name| patcher.schema().column(name)));
    patcher.patch(key, &columns, values).map(|(key, patch)| (key, LoadValue::Patch(patch)))
}

/// Packs a whole row, and adds to `omitted` the columns that `value` has no field for.
fn pack_whole(
    map: &Description,
    plan: &LoadPlan,
    value: &impl Serialize,
    omitted: &mut BTreeSet<usize>,
) -> Result<Bytes> {
    let schema = map.require_schema()?;
    let packed = to_row_into(Builder::new(schema).with_writable(plan.writable()), value)?;
    let row = RowRef::trusted(schema, &packed)?;

    // A packed row does not tell a null field from a missing one, so the value is also serialized as JSON,
    // but only if it has a null.
    let fields = LazyCell::new(|| serde_json::to_value(value));
    let is_named = |name: &str| (*fields).as_ref().is_ok_and(|fields| fields.get(name).is_some());
    for (at, column) in schema.columns().iter().enumerate() {
        let is_null_input = !column.is_generated() && row.is_null(at) && !map.label_columns.contains(&at);
        if is_null_input && !omitted.contains(&at) && !is_named(&column.name) {
            omitted.insert(at);
        }
    }
    Ok(packed.into())
}
