//! Partial updates in bulk: some columns of existing rows, by key.

use std::collections::{BTreeSet, HashSet, VecDeque};

use serde::Serialize;

use super::{IntoKey, Map, Put, RetryingWriter};
use embergrid_base::{
    row::{self, EmptyKeys, Found, KeyLookup, LoadMode, PastEvents, Patch, Patcher},
    types::{Error, Key, Result, RowVersion},
};

/// The maximum number of rows in a batch.
const BATCH_ROWS: usize = 2_048;
/// The memory overhead of an update: its entry, allocations, index slots and result.
const ENTRY_BYTES: usize = 320;

/// The outcome of one update.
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
    /// takes its affinity from the value; those without one are [looked up](Updater). It requires the grants `read` and `write`.
    ///
    /// # Errors
    /// `invalid`, before anything is changed, if a value does not fit the map's columns, or if several keys are empty. If a
    /// scan fails, the updates that needed none may have been applied.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(payments: embergrid_client::Map) -> embergrid_client::Result<()> {
    /// use embergrid_client::Updated;
    /// use serde_json::json;
    ///
    /// let labels = [(17, json!({ "is_fraud": true })), (18, json!({ "is_fraud": false }))];
    /// for updated in payments.update_all(labels).await? {
    ///     if updated? == Updated::Absent {
    ///         println!("no such payment");
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn update_all<K: IntoKey, T: Serialize>(
        &self,
        entries: impl IntoIterator<Item = (K, T)>,
    ) -> Result<Vec<Result<Updated>>> {
        let patcher = Patcher::new(self.refresh().await?.require_schema()?.clone())?;
        let (mut updater, mut empty_keys) = (Updater::new(self.clone())?, EmptyKeys::default());
        for (index, (key, value)) in entries.into_iter().enumerate() {
            let patch = key
                .into_key()
                .and_then(|key| empty_keys.check(&key).and_then(|()| patch(&patcher, key, &value)));
            let (key, patch) = patch.map_err(|error| error.within(format_args!("entry {index}")))?;
            updater.push(index, key, patch);
        }
        updater.close();
        let mut results: Vec<(usize, Result<Updated>)> = Vec::new();
        while let Some(answers) = updater.next_batch().await? {
            results.extend(answers.into_iter().map(|answer| (answer.tag, answer.result)));
        }
        results.sort_by_key(|(index, _)| *index);
        Ok(results.into_iter().map(|(_, result)| result).collect())
    }
}

fn patch(patcher: &Patcher, key: Key, value: &impl Serialize) -> Result<(Key, Patch)> {
    let values = row::to_row(patcher.schema(), value)?;
    // A packed row does not tell a null field from a missing one.
    let fields = serde_json::to_value(value).map_err(|error| Error::invalid(error.to_string()))?;
    let names = fields.as_object().into_iter().flat_map(|fields| fields.keys());
    patcher.patch(key, &Vec::from_iter(names.filter_map(|name| patcher.schema().column(name))), values)
}

/// The answer to an update that was [pushed](Updater::push).
#[derive(Debug)]
pub struct UpdateAnswer<T> {
    /// The caller's name for the update.
    pub tag: T,
    /// Its key, as it was pushed.
    pub key: Key,
    /// Its outcome.
    pub result: Result<Updated>,
}

#[derive(Debug)]
struct Update<T> {
    tag: T,
    key: Key,
    patch: Patch,
}

/// Applies a stream of [patches](Patcher) to one map, with retries. Those of one row take effect in their order.
///
/// Push updates and call [`next_batch`](Updater::next_batch) until it returns `None`; at the end, [close](Updater::close) the
/// updater and drain it again. After an [outage](RetryingWriter::outage), all later updates fail with its error without being
/// sent.
///
/// Keys without an affinity are held for one scan of the map's keys, at the end or once they take
/// [too much memory](Updater::MAX_HELD_BYTES). Where the affinity is no column, such a key may be complete: it is tried first,
/// and held only if it is absent.
#[derive(Debug)]
pub struct Updater<T> {
    map: Map,
    has_affinity_column: bool,
    writer: RetryingWriter,
    pushed: VecDeque<Update<T>>,
    /// The updates that wait for a scan, or for their turn after it.
    held: VecDeque<Update<T>>,
    held_bytes: usize,
    /// The keys that are held because they were absent. Their rows may be created meanwhile, so their later updates are held too.
    absent: HashSet<Key>,
    /// Whether some updates are held without having been tried. Later ones might be for the same rows, and must not overtake them.
    holds_all: bool,
    /// The result of the scan, until all held updates have been sent.
    lookup: Option<KeyLookup>,
    is_closed: bool,
    outage: Option<Error>,
    past: PastEvents,
    uncounted: BTreeSet<String>,
}

impl<T> Updater<T> {
    /// The approximate memory limit, in bytes, for updates that wait for a scan.
    pub const MAX_HELD_BYTES: usize = 1 << 30;

    /// Fails for a plain map.
    pub fn new(map: Map) -> Result<Self> {
        let has_affinity_column = map.description().require_schema()?.affinity().is_some();
        Ok(Updater {
            writer: RetryingWriter::new(map.clone(), BATCH_ROWS),
            past: map.description().past_events(LoadMode::Live),
            map,
            has_affinity_column,
            pushed: VecDeque::new(),
            held: VecDeque::new(),
            held_bytes: 0,
            absent: HashSet::new(),
            holds_all: false,
            lookup: None,
            is_closed: false,
            outage: None,
            uncounted: BTreeSet::new(),
        })
    }

    /// Queues an update. Answers may come in another order, so each carries its tag.
    pub fn push(&mut self, tag: T, key: Key, patch: Patch) {
        self.pushed.push_back(Update { tag, key, patch });
    }

    /// Marks the end of the input, which releases the held updates.
    pub fn close(&mut self) {
        self.is_closed = true;
    }

    /// The past label times that the applied updates have stated, for [`Map::check_past_events`].
    pub fn past_events(&self) -> &PastEvents {
        &self.past
    }

    /// The columns that are [uncounted](Put::uncounted) in any update so far.
    pub fn uncounted(&self) -> &BTreeSet<String> {
        &self.uncounted
    }

    /// Sends one batch at most, and returns the answers that are final; `None` if it needs more updates or is done.
    ///
    /// # Errors
    /// If the scan fails, the updates that are held have no answer yet.
    pub async fn next_batch(&mut self) -> Result<Option<Vec<UpdateAnswer<T>>>> {
        let is_due = self.held_bytes >= Self::MAX_HELD_BYTES || (self.is_closed && self.pushed.is_empty());
        if is_due && !self.held.is_empty() {
            self.send_held().await.map(Some)
        } else if self.pushed.is_empty() {
            Ok(None)
        } else {
            self.send_pushed().await.map(Some)
        }
    }

    /// Sends or holds the next batch of new updates.
    async fn send_pushed(&mut self) -> Result<Vec<UpdateAnswer<T>>> {
        let batch = take_batch(&mut self.pushed);
        if self.must_hold(&batch) {
            self.holds_all = true;
            batch.into_iter().for_each(|update| self.hold(update));
            return Ok(Vec::new());
        }
        let patches = Vec::from_iter(batch.iter().map(|update| (update.key.clone(), update.patch.clone())));
        let (puts, mut answers) = (self.send(&patches).await?, Vec::new());
        for (update, put) in batch.into_iter().zip(puts) {
            match put.map(updated) {
                Ok(Updated::Absent) if update.key.affinity().is_none() => {
                    self.absent.insert(update.key.clone());
                    self.hold(update);
                }
                // It is applied again, after the earlier update of its key.
                Ok(_) if self.absent.contains(&update.key) => self.hold(update),
                result => answers.push(UpdateAnswer { tag: update.tag, key: update.key, result }),
            }
        }
        Ok(answers)
    }

    /// Whether a batch waits for the scan untried. A key with an affinity must not overtake one without, which may mean its row.
    fn must_hold(&self, batch: &[Update<T>]) -> bool {
        let without = batch.iter().filter(|update| update.key.affinity().is_none()).count();
        let may_overtake = without < batch.len() && (without > 0 || !self.held.is_empty());
        self.holds_all || may_overtake || (self.has_affinity_column && without > 0)
    }

    fn hold(&mut self, update: Update<T>) {
        self.held_bytes += ENTRY_BYTES + 4 * update.key.packed().len() + update.patch.size();
        self.held.push_back(update);
    }

    /// Sends the next batch of held updates. The first batch runs the scan.
    async fn send_held(&mut self) -> Result<Vec<UpdateAnswer<T>>> {
        if self.lookup.is_none() {
            let mut lookup = KeyLookup::new(self.held.iter().map(|update| &update.key));
            if let Some(lookup) = &mut lookup {
                self.map.scan_keys(|key| lookup.offer(key)).await?;
            }
            self.lookup = lookup;
        }
        // The updates to send, and the indices of their answers.
        let (mut patches, mut places) = (Vec::new(), Vec::<usize>::new());
        let mut answers: Vec<UpdateAnswer<T>> = Vec::new();
        for Update { tag, key, patch } in take_batch(&mut self.held) {
            let found =
                self.lookup.as_ref().map_or_else(|| Found::One(key.clone()), |lookup| lookup.find(&key));
            let unless_applied = if found == Found::Ambiguous { Updated::Ambiguous } else { Updated::Absent };
            if let Found::One(complete) = found {
                patches.push((complete, patch));
                places.push(answers.len());
            }
            answers.push(UpdateAnswer { tag, key, result: Ok(unless_applied) });
        }
        if self.held.is_empty() {
            (self.lookup, self.held_bytes, self.holds_all) = (None, 0, false);
            self.absent.clear();
        }
        for (place, put) in places.into_iter().zip(self.send(&patches).await?) {
            answers[place].result = put.map(updated);
        }
        Ok(answers)
    }

    async fn send(&mut self, batch: &[(Key, Patch)]) -> Result<Vec<Result<Put>>> {
        if let Some(outage) = &self.outage {
            return Ok(vec![Err(outage.clone().within("not sent")); batch.len()]);
        }
        let answers = self.writer.patch(batch).await?;
        self.outage = RetryingWriter::outage(&answers);
        for (answer, (key, patch)) in answers.iter().zip(batch) {
            if let Ok(put) = answer
                && put.applied
            {
                self.uncounted.extend(put.uncounted.iter().cloned());
                self.past.record(key, &patch.values, false);
            }
        }
        Ok(answers)
    }
}

fn take_batch<T>(queue: &mut VecDeque<T>) -> Vec<T> {
    let rows = queue.len().min(BATCH_ROWS);
    queue.drain(..rows).collect()
}

fn updated(put: Put) -> Updated {
    if put.applied { Updated::Applied(put.version) } else { Updated::Absent }
}
