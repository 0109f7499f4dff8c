//! Partial updates in bulk: some columns of existing rows, by key.

use std::{mem, sync::Arc};

use serde::Serialize;

use super::{IntoKey, Map, Put, RetryingWriter};
use embergrid_base::{
    row::{self, Found, KeyLookup, Patch, Patcher, Schema, lacks_affinity},
    types::{Error, Key, Result, RowVersion},
};

/// The most rows that are sent together.
const BATCH_ROWS: usize = 2_048;
/// The memory of an update beside its bytes: entry, allocations, its place in the lookup, and its result.
const ENTRY_BYTES: usize = 320;

/// What became of one update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Updated {
    /// The row was changed, and has this version.
    Applied(RowVersion),
    /// No row has the key, and none was created.
    Absent,
    /// The key lacks its affinity, and several rows have its id. None was changed.
    Ambiguous,
}

impl Map {
    /// Sets some columns of existing rows: those that each value has fields for, nulls included. Each row has its own result.
    ///
    /// No row is created. A row keeps its other columns, its rolling features and its expiry. Of equal keys the last wins. A key
    /// takes its affinity from the value; if any has none, the map's keys are scanned once. It takes the grants `read` and `write`.
    ///
    /// # Errors
    /// `invalid`, before anything is changed, if a value does not fit the map's columns.
    pub async fn update_all<K: IntoKey, T: Serialize>(
        &self,
        entries: impl IntoIterator<Item = (K, T)>,
    ) -> Result<Vec<Result<Updated>>> {
        let patcher = Patcher::new(self.refresh().await?.require_schema()?.clone())?;
        let mut updater = Updater::new(self.clone())?;
        for (index, (key, value)) in entries.into_iter().enumerate() {
            let patch = key.into_key().and_then(|key| patch(&patcher, key, &value));
            let (key, patch) = patch.map_err(|error| error.within(format_args!("entry {index}")))?;
            updater.push(key, patch);
        }
        Ok(updater.flush().await?.into_iter().map(|(_, result)| result).collect())
    }
}

fn patch(patcher: &Patcher, key: Key, value: &impl Serialize) -> Result<(Key, Patch)> {
    let values = row::to_row(patcher.schema(), value)?;
    // A packed row does not tell a null field from a missing one.
    let fields = serde_json::to_value(value).map_err(|error| Error::invalid(error.to_string()))?;
    let names = fields.as_object().into_iter().flat_map(|fields| fields.keys());
    patcher.patch(key, &Vec::from_iter(names.filter_map(|name| patcher.schema().column(name))), values)
}

/// Applies a stream of [patches](Patcher) to one map, in their order and with retries.
///
/// Push some, [flush](Updater::flush) if that [is due](Updater::is_due), and flush at the end. Once the cluster could take
/// no row of a batch, all later updates fail with its error, unsent: each batch would wait for its whole timeout.
#[derive(Debug)]
pub struct Updater {
    map: Map,
    schema: Arc<Schema>,
    writer: RetryingWriter,
    held: Vec<(Key, Patch)>,
    bytes: usize,
    needs_scan: bool,
    outage: Option<Error>,
}

impl Updater {
    /// About how much memory updates take while they wait for a scan, at most.
    pub const MAX_HELD_BYTES: usize = 1 << 30;

    /// Fails for a plain map.
    pub fn new(map: Map) -> Result<Self> {
        let schema = map.description().require_schema()?.clone();
        let writer = RetryingWriter::new(map.clone(), BATCH_ROWS);
        Ok(Updater { map, schema, writer, held: Vec::new(), bytes: 0, needs_scan: false, outage: None })
    }

    /// Holds an update until the next flush.
    pub fn push(&mut self, key: Key, patch: Patch) {
        self.needs_scan |= lacks_affinity(&self.schema, &key);
        self.bytes += ENTRY_BYTES + 3 * key.packed().len() + patch.size();
        self.held.push((key, patch));
    }

    /// Whether nothing is gained by waiting for more. Updates wait if one of them takes a scan, which then serves all.
    pub fn is_due(&self) -> bool {
        !self.needs_scan || self.bytes >= Self::MAX_HELD_BYTES
    }

    /// Applies the updates that it holds. Returns their keys and results, in their order.
    ///
    /// # Errors
    /// If the scan fails, none of them was applied.
    pub async fn flush(&mut self) -> Result<Vec<(Key, Result<Updated>)>> {
        let held = mem::take(&mut self.held);
        (self.bytes, self.needs_scan) = (0, false);
        let mut lookup = KeyLookup::new(&self.schema, held.iter().map(|(key, _)| key));
        if let Some(lookup) = &mut lookup {
            self.map.scan_keys(|key| lookup.offer(key)).await?;
        }
        let (mut results, mut rest) = (Vec::with_capacity(held.len()), held.into_iter());
        while rest.len() > 0 {
            // The updates to send, and the places of their results.
            let (mut batch, mut places) = (Vec::new(), Vec::new());
            for (key, patch) in rest.by_ref().take(BATCH_ROWS) {
                let found =
                    lookup.as_ref().map_or_else(|| Found::One(key.clone()), |lookup| lookup.find(&key));
                let unless_applied =
                    if found == Found::Ambiguous { Updated::Ambiguous } else { Updated::Absent };
                if let Found::One(complete) = found {
                    batch.push((complete, patch));
                    places.push(results.len());
                }
                results.push((key, Ok(unless_applied)));
            }
            for (place, answer) in places.into_iter().zip(self.send(&batch).await?) {
                results[place].1 = answer.map(updated);
            }
        }
        Ok(results)
    }

    async fn send(&mut self, batch: &[(Key, Patch)]) -> Result<Vec<Result<Put>>> {
        if let Some(outage) = &self.outage {
            return Ok(vec![Err(outage.clone().within("not sent")); batch.len()]);
        }
        let answers = self.writer.patch(batch).await?;
        if answers.iter().all(|answer| answer.as_ref().is_err_and(Error::is_transient)) {
            self.outage = answers.first().and_then(|answer| answer.as_ref().err()).cloned();
        }
        Ok(answers)
    }
}

fn updated(put: Put) -> Updated {
    if put.applied { Updated::Applied(put.version) } else { Updated::Absent }
}
