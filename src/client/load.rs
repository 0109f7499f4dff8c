//! Loads: many rows in one call, as history or live.

use std::{cell::LazyCell, collections::BTreeSet, time::SystemTime};

use bytes::Bytes;
use serde::Serialize;

use super::{Description, IntoKey, Map, Put, RetryingWriter, wire::v1, writer::put_mode};
use embergrid_base::{
    row::{
        Builder, EmptyKeys, EventOrder, LoadMode, LoadOptions, LoadPlan, LoadTarget, PastEvents,
        PastEventsCheck, RowRef, require_inputs, to_row_into,
    },
    types::{Class, Key, Result, Timestamp},
};

impl Map {
    /// Stores rows as [`put_all`](Self::put_all) does, as history or live.
    ///
    /// In a map with context, new rows of history have no context and no scores until a
    /// [backfill](Self::start_backfill) replays them. This call does not start it: load all history first. Such rows
    /// may bring the columns of lookups that are not static.
    ///
    /// Rows that are already replayed or served do not count older rows and labels that are loaded later. This call does not look
    /// for them: see [`check_past_events`](Self::check_past_events).
    ///
    /// # Errors
    /// Those of `put_all`. Nothing is stored either if the label delay does not apply to the map, or if a row of history has a
    /// true label without a time and there is no label delay, or if a label's time is in the future or not after its row's.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(client: embergrid_client::Client, rows: Vec<(i64, serde_json::Value)>) -> embergrid_client::Result<()> {
    /// use embergrid_client::{LoadMode, LoadOptions};
    ///
    /// let label_delay = Some(LoadOptions::parse_label_delay("7d")?);
    /// let payments = client.map("payments").await?;
    /// for put in payments.load(rows, LoadOptions { mode: LoadMode::History, label_delay }).await? {
    ///     put?;
    /// }
    /// payments.start_backfill().await?;
    /// # Ok(()) }
    /// ```
    pub async fn load<K, T>(
        &self,
        entries: impl IntoIterator<Item = (K, T)>,
        options: LoadOptions,
    ) -> Result<Vec<Result<Put>>>
    where
        K: IntoKey,
        T: Serialize,
    {
        let mut empty_keys = EmptyKeys::default();
        let entries = entries.into_iter().map(|(key, value)| {
            let key = key.into_key()?;
            empty_keys.check(&key)?;
            Ok((key, value))
        });
        let entries: Vec<_> = entries.collect::<Result<_>>()?;
        let mut results = self.load_once(&Vec::from_iter(&entries), options).await?;
        let outdated: Vec<_> = (0..results.len())
            .filter(|at| results[*at].as_ref().is_err_and(|error| error.class == Class::Outdated))
            .collect();
        if !outdated.is_empty() {
            let rest: Vec<_> = outdated.iter().map(|at| &entries[*at]).collect();
            let repeated = async {
                self.refresh().await?;
                self.load_once(&rest, options).await
            };
            // Other rows may be stored, so the call as a whole must not fail.
            let repeated =
                repeated.await.unwrap_or_else(|error| rest.iter().map(|_| Err(error.clone())).collect());
            outdated.into_iter().zip(repeated).for_each(|(at, result)| results[at] = result);
        }
        Ok(results)
    }

    /// Packs all rows under one schema, and sends them.
    async fn load_once<T: Serialize>(
        &self,
        entries: &[&(Key, T)],
        options: LoadOptions,
    ) -> Result<Vec<Result<Put>>> {
        let pack_all = |description: &Description| -> Result<_> {
            let (plan, mut omitted) = (description.plan_load(options)?, BTreeSet::new());
            let rows = entries
                .iter()
                .map(|(key, value)| Ok((key.clone(), pack_whole(description, &plan, value, &mut omitted)?)));
            let rows: Vec<_> = rows.collect::<Result<_>>()?;
            Ok((plan, rows, omitted))
        };
        let cached = self.description();
        let (plan, rows) = match pack_all(&cached) {
            Ok((plan, rows, omitted)) if omitted.is_empty() => (plan, rows),
            packed => {
                // Columns, bindings and aliases may have changed since the description was fetched.
                let present = match self.refresh().await {
                    Ok(present) => present,
                    Err(error) => return Err(packed.err().unwrap_or(error)),
                };
                let (plan, rows, omitted) =
                    if present.schema_id() == cached.schema_id() { packed? } else { pack_all(&present)? };
                require_inputs(present.require_schema()?, &present.model_inputs, |at, _| {
                    !omitted.contains(&at)
                })?;
                (plan, rows)
            }
        };
        self.send_load(&plan, rows).await
    }

    /// Stores packed rows, or a plain map's bytes, as [`load`](Self::load) does.
    pub async fn load_raw<K: IntoKey>(
        &self,
        entries: impl IntoIterator<Item = (K, Bytes)>,
        options: LoadOptions,
    ) -> Result<Vec<Result<Put>>> {
        let plan = self.description().plan_load(options)?;
        let rows = entries.into_iter().map(|(key, value)| Ok((key.into_key()?, value)));
        let rows: Vec<_> = rows.collect::<Result<_>>()?;
        self.send_load(&plan, rows).await
    }

    /// Returns a warning if rows that are later than one of the events are already replayed or served, so that their windows may
    /// lack it. Call it before the replay starts. It scans the map after new rows of history, and reads one row after labels.
    /// It gives none without the grant `read`. With the grant `admin`, it also warns while a replay is under way.
    pub async fn check_past_events(&self, events: &PastEvents) -> Option<String> {
        let check = events.check()?;
        events.warning(&self.name(), self.may_have_windows(check).await)
    }

    /// Whether a replay is under way, or the check finds a row. In this order, a replay that ends meanwhile is not missed.
    async fn may_have_windows(&self, check: PastEventsCheck<'_>) -> Result<bool> {
        let is_replaying = |job: &v1::JobDescription| {
            job.map == self.name()
                && job.stage.as_deref() == Some("replay")
                && ["running", "paused"].contains(&&*job.state)
        };
        if self.client().jobs().await?.iter().any(is_replaying) {
            return Ok(true);
        }
        match check {
            PastEventsCheck::Rows([first, last]) => {
                Ok(self.has_windows(first).await? || self.has_windows(last).await?)
            }
            PastEventsCheck::Scan(condition) => {
                Ok(!self.query(&condition, Some(1)).await?.all().await?.is_empty())
            }
        }
    }

    async fn has_windows(&self, key: &Key) -> Result<bool> {
        self.get_raw(key).await?.map_or(Ok(false), |row| Ok(PastEvents::has_windows(row.columns()?)))
    }

    async fn send_load(&self, plan: &LoadPlan, mut rows: Vec<(Key, Bytes)>) -> Result<Vec<Result<Put>>> {
        for (index, (_, row)) in rows.iter_mut().enumerate() {
            let dated = plan.check_times(row).and_then(|()| plan.date_labels(row));
            if let Some(dated) = dated.map_err(|error| error.within(format_args!("entry {index}")))? {
                *row = dated.into();
            }
        }
        if self.description().event_order.is_none() {
            return self.put_all_as(put_mode(plan.mode()), rows).await;
        }
        RetryingWriter::new(self.clone(), rows.len())
            .with_mode(plan.mode())
            .without_retries()
            .put(&rows)
            .await
    }
}

impl Description {
    /// Plans a load that starts now, for callers that send it in parts through a [`RetryingWriter`].
    ///
    /// # Errors
    /// `invalid` if the label delay is zero, or the map has no `[rolling]` or no label of type `bool`.
    pub fn plan_load(&self, options: LoadOptions) -> Result<LoadPlan> {
        LoadPlan::new(self.load_target(), options, now())
    }

    /// Tracks the past events that a load writes, for [`Map::check_past_events`].
    pub fn past_events(&self, mode: LoadMode) -> PastEvents {
        PastEvents::new(self.load_target(), mode, now())
    }

    fn load_target(&self) -> LoadTarget<'_> {
        LoadTarget {
            schema: self.schema.as_ref(),
            events: self.event_order.as_ref().map(EventOrder::time_column).zip(self.lateness),
            labels: &self.labels,
            has_context: self.has_context,
            history_columns: self.history_columns.clone(),
            window_times: self.window_times.clone(),
        }
    }
}

#[allow(clippy::disallowed_methods, reason = "a load compares event times with the caller's clock")]
fn now() -> Timestamp {
    let elapsed = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Timestamp(elapsed.as_millis().try_into().unwrap_or(i64::MAX))
}

/// Packs a row of a load, and adds the columns that it does not name, and that a model might read, to `omitted`.
fn pack_whole(
    map: &Description,
    plan: &LoadPlan,
    value: &impl Serialize,
    omitted: &mut BTreeSet<usize>,
) -> Result<Bytes> {
    let schema = map.require_schema()?;
    let packed = to_row_into(Builder::new(schema).with_writable(plan.writable()), value)?;
    let (row, fields) = (RowRef::trusted(schema, &packed)?, LazyCell::new(|| serde_json::to_value(value)));
    let is_named = |name: &str| (*fields).as_ref().is_ok_and(|fields| fields.get(name).is_some());
    for (at, column) in schema.columns().iter().enumerate() {
        let is_null_input = !column.is_generated() && row.is_null(at) && !map.label_columns.contains(&at);
        if is_null_input && !omitted.contains(&at) && !is_named(&column.name) {
            omitted.insert(at);
        }
    }
    Ok(packed.into())
}
