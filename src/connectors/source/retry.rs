//! Decodes the dead letters of a source by its present spec, and writes those that undo nothing (protocol
//! rule 100).

use std::collections::BTreeMap;

use bytes::Bytes;
use embergrid_catalog::{Command, DeleteEffect, NewJob, RunState};
use embergrid_core::{
    ingest::{DeadLetter, Place, Retry, Ruling, holds},
    partition::{BatchReply, RecordOp, SnapshotKind, SourceBatch, is_refusal, redact_error},
    store::Record,
};
use embergrid_node::runtime::{Grid, RetryBudget};
use embergrid_types::{Class, Error, Key, Result, RowVersion, SplitId, codec};
use futures_util::future::{BoxFuture, try_join_all};
use parking_lot::Mutex;

use super::{Context, Decoded, calls};
use crate::{
    adapter,
    dead_letters::{
        self, DeadLetters,
        order::RowEffect,
        retry::{Letter, Outcome, Outcomes},
    },
    decode::Writes,
    definition::SourceDefinition,
    status::TaskStatus,
};

/// The most records in flight. Those of one partition, and so of one row or entity, share a lane.
const LANES: u16 = 12;
/// The time for which a write is attempted, in microseconds. It outlasts a failover.
const ATTEMPTS_US: u64 = 10_000_000;

/// The part of an adapter that decodes its letters.
pub(crate) trait RetryDecoder: Send {
    /// The writes of a record. An error of the record is among them; any other ends the retry.
    fn decode(&mut self, record: Bytes, context: Context) -> BoxFuture<'_, Result<Writes>>;

    /// Whether the decoder gives the present state of the record's row at the origin.
    fn is_current(&self) -> bool {
        false
    }

    /// Whether the decoder has met deletes that the source's spec does not announce, as in the files of a
    /// sink.
    fn has_met_deletes(&self) -> bool {
        false
    }
}

/// The writes of a letter that cannot be decoded again.
pub(crate) fn incomplete() -> Writes {
    Error::invalid("the record was too large for its letter, which has only its beginning")
        .hint("send it again at its origin, and remove the letter")
        .into()
}

/// One call of a source's retry.
pub(crate) struct SourceRetry<'a> {
    grid: &'a Grid,
    source: &'a SourceDefinition,
    letters: &'a DeadLetters,
    status: &'a TaskStatus,
    decoder: tokio::sync::Mutex<Box<dyn RetryDecoder + 'a>>,
    is_current: bool,
    force: bool,
}

impl<'a> SourceRetry<'a> {
    pub(crate) async fn new(
        grid: &'a Grid,
        source: &'a SourceDefinition,
        letters: &'a DeadLetters,
        status: &'a TaskStatus,
        force: bool,
    ) -> Result<Self> {
        if !force {
            check_pause(source)?;
        }
        let decoder = adapter::retry_decoder(source).await?;
        Ok(SourceRetry {
            grid,
            source,
            letters,
            status,
            is_current: decoder.is_current(),
            decoder: decoder.into(),
            force,
        })
    }

    /// The effects of the letters that can be decoded, by their ids.
    pub(crate) async fn survey(&self, letters: Vec<Letter>) -> Result<BTreeMap<Key, Vec<RowEffect>>> {
        let mut effects = BTreeMap::<_, Vec<_>>::new();
        for letter in letters {
            for record in self.decode(&letter).await?.unwrap_or_default() {
                let stored = self.read(&record.key).await?;
                effects.entry(letter.id.clone()).or_default().push(self.effect(record, stored.as_ref()));
            }
        }
        Ok(effects)
    }

    fn effect(&self, record: Decoded, stored: Option<&Record>) -> RowEffect {
        let map = &self.source.map;
        let event = record.sort_key(map);
        let Decoded { key, op, .. } = record;
        let columns = match (&op, map.map.schema()) {
            (RecordOp::Update(patch), Some(schema)) => {
                (0..schema.data_columns()).filter(|at| patch.assigns(schema, *at)).collect()
            }
            _ => Vec::new(),
        };
        // Removals leave no trace, so an absent row proves nothing.
        let is_present = stored.is_some_and(|row| holds(map, &op, row));
        RowEffect { key, event, columns, is_present }
    }

    /// Sends a page of letters, in order for each row and entity.
    pub(crate) async fn send(&self, letters: Vec<Letter>) -> Result<Outcomes> {
        let mut outcomes = Outcomes::new();
        let mut decoded = BTreeMap::new();
        // A Parquet file is read fastest from front to back.
        let mut letters = Vec::from_iter(letters.into_iter().enumerate());
        letters.sort_by_key(|(_, letter)| letter.envelope.place);
        for (turn, letter) in letters {
            match self.decode(&letter).await? {
                Ok(records) if records.is_empty() => outcomes.push((letter.id, Outcome::Filtered)),
                Ok(records) => drop(decoded.insert(turn, (letter, records))),
                Err(error) => outcomes.push((letter.id, Outcome::Failed(error))),
            }
        }
        // The windows of other entities, and a change of a key, span partitions.
        let is_serial = self.source.map.map.enrichment.windows().next().is_some()
            || decoded.values().any(|(_, records)| records.len() > 1);
        let mut records = decoded.values().flat_map(|(_, records)| records);
        let has_history = records.any(|record| record.snapshot == Some(SnapshotKind::History));
        let mut lanes = BTreeMap::<_, Vec<_>>::new();
        for (letter, records) in decoded.into_values() {
            let lane = if is_serial { 0 } else { self.grid.partition_of(&records[0].key).0 % LANES };
            lanes.entry(lane).or_default().push((letter, records));
        }
        let sent = try_join_all(lanes.into_values().map(|lane| self.send_lane(lane))).await?;
        outcomes.extend(sent.into_iter().flatten());

        // If this fails, the letters stay, and the next retry starts the job.
        if has_history && let Some(replay) = NewJob::replay(&self.source.map.map, self.grid.time_of_day()) {
            self.grid.propose(Command::StartJob(replay)).await?;
        }
        Ok(outcomes)
    }

    /// The records of a letter, or its new error.
    async fn decode(&self, Letter { envelope, record, .. }: &Letter) -> Result<Result<Vec<Decoded>>> {
        let context: Context = codec::decode(&envelope.context).unwrap_or_default();
        let Writes { removal, write } = match envelope.is_cut && context.needs_record() {
            true => incomplete(),
            false => self.decoder.lock().await.decode(record.clone(), context).await?,
        };
        Ok(removal.into_iter().chain(write.and_then(Result::transpose)).collect())
    }

    async fn send_lane(&self, lane: Vec<(Letter, Vec<Decoded>)>) -> Result<Outcomes> {
        let mut outcomes = Outcomes::new();
        for (letter, records) in lane {
            let mut outcome = Outcome::Sent;
            for record in records {
                if matches!(outcome, Outcome::Sent) {
                    outcome = self.send_record(&letter, record).await?;
                }
            }
            outcomes.push((letter.id, outcome));
        }
        Ok(outcomes)
    }

    /// A compare-and-set loop. After a write whose fate is unknown, the next attempt finds its row.
    async fn send_record(&self, letter: &Letter, record: Decoded) -> Result<Outcome> {
        let mut budget = RetryBudget::until(self.grid.mono_us() + ATTEMPTS_US);
        loop {
            match self.attempt(letter, record.clone()).await {
                Err(error) if error.is_transient() || error.class == Class::Conflict => {
                    tokio::time::sleep(budget.next_pause(error, self.grid.mono_us(), fastrand::u64(..))?)
                        .await;
                }
                outcome => return outcome,
            }
        }
    }

    async fn attempt(&self, letter: &Letter, mut record: Decoded) -> Result<Outcome> {
        let map = &self.source.map;
        let place = letter.envelope.place;
        let own = &self.status.retries.own_writes;
        let stored = self.read(&record.key).await?;
        if self.is_current {
            // The origin is read after the key, so that the guard notices any later change that the stream
            // applies.
            record = match self.decode(letter).await?.map(|mut records| records.pop()) {
                Ok(Some(present)) => present,
                Ok(None) => return Ok(Outcome::Filtered),
                Err(error) => return Ok(Outcome::Failed(error)),
            };
        }
        if stored.as_ref().is_some_and(|row| holds(map, &record.op, row)) {
            return Ok(Outcome::Sent);
        }
        let before = own.row_before(&record.key, place, stored.as_ref());
        let retry = Retry {
            stored: letter.envelope.postmark,
            now: self.letters.postmark()?,
            is_current: self.is_current,
            is_reread: letter.envelope.is_reread,
            removes_rows: self.removes_rows().await,
        };
        if !self.force
            && let Ruling::Hold(hold) = retry.judge(map, &record.op, before.as_ref())
        {
            return Ok(Outcome::Held(hold.error(&self.source.entry.connector.name)));
        }
        let outcome = match self.write(place, record.clone(), stored.as_ref().map(Record::row_version)).await
        {
            // The readers of dead letters need no grant on the source's map.
            Err(error) if is_refusal(&error) => return Ok(Outcome::Failed(redact_error(error))),
            written => written?,
        };
        let after = self.read(&record.key).await?;
        if after.as_ref().map_or(record.op == RecordOp::Remove, |row| holds(map, &record.op, row)) {
            own.note(record.key, OwnWrite { place, before, after: after.as_ref().map(Record::row_version) });
        }
        Ok(outcome)
    }

    async fn removes_rows(&self) -> bool {
        let spec = &self.source.entry.spec;
        let has_deletes = spec.has_deletes() || self.decoder.lock().await.has_met_deletes();
        has_deletes && DeleteEffect::of(spec, &self.source.map.map) == DeleteEffect::RemovesRow
    }

    async fn read(&self, key: &Key) -> Result<Option<Record>> {
        let map = self.source.entry.connector.map;
        Ok(dead_letters::calls::read(self.grid, map, std::slice::from_ref(key))
            .await?
            .pop()
            .unwrap_or_default())
    }

    async fn write(&self, place: Place, decoded: Decoded, expected: Option<RowVersion>) -> Result<Outcome> {
        let partition = self.grid.partition_of(&decoded.key);
        let record = decoded.into_record(SplitId(place.split), place.offset);
        // The source may have failed or opened splits since the call began.
        let known = &self.source.entry;
        let catalog = self.grid.catalog();
        let latest = catalog
            .sources()
            .get(&known.connector.name)
            .filter(|latest| latest.connector.id == known.connector.id && latest.spec == known.spec);
        let batch = SourceBatch::retry(latest.unwrap_or(known), record, expected);
        let mut is_late = false;
        for (_, reply) in
            calls::ingest(self.grid.clone(), self.grid.primary_of(partition), vec![(partition, batch)]).await
        {
            let BatchReply::Taken { too_late, counts, .. } = reply? else { continue };
            if counts.skipped > 0 {
                let error = Error::conflict("rows of its age have expired, so it could count twice");
                return Ok(Outcome::Failed(error.hint("if it is new, write it with `embergrid map load`")));
            }
            if counts.unmatched > 0 && counts.replacements > 0 {
                let error = Error::not_found("it is an update, and the map has no event of its key");
                return Ok(Outcome::Failed(
                    error.hint("if the row was never counted, write it with `embergrid map load`"),
                ));
            }
            is_late |= too_late || counts.late > 0;
            self.status.update(|observed| {
                observed.records += 1;
                observed.has_too_late_event |= too_late;
            });
        }
        Ok(if is_late { Outcome::Late } else { Outcome::Sent })
    }
}

/// A source that resumes reads its last records again. Those that a retry has written may have expired by
/// then.
fn check_pause(source: &SourceDefinition) -> Result<()> {
    let connector = &source.entry.connector;
    let map = &source.map.map;
    if connector.state != RunState::Paused
        || map.rolling.is_none()
        || map.expiry.ttl_ms.or(map.expiry.max_idle_ms).is_none()
    {
        return Ok(());
    }
    Err(Error::conflict(
        "the source is paused and its map's rows expire, so its last letters could count twice",
    )
    .hint(format!("run `embergrid connector resume {}` first", connector.name)))
}

/// The keys that a retry has written, so that it does not take its own row for a newer one when a key has
/// several letters. Without an entry, such a letter is held.
#[derive(Debug, Default)]
pub(crate) struct OwnWrites(Mutex<(BTreeMap<Key, OwnWrite>, usize)>);

#[derive(Debug)]
struct OwnWrite {
    place: Place,
    /// The row of the key before the first of its letters.
    before: Option<Record>,
    after: Option<RowVersion>,
}

impl OwnWrites {
    /// The row by which the letter at a place is judged: the present one, without the writes of earlier
    /// letters.
    fn row_before(&self, key: &Key, place: Place, present: Option<&Record>) -> Option<Record> {
        let (writes, _) = &*self.0.lock();
        let own =
            writes.get(key).filter(|own| own.place < place && own.after == present.map(Record::row_version));
        own.map_or(present, |own| own.before.as_ref()).cloned()
    }

    fn note(&self, key: Key, write: OwnWrite) {
        let (writes, bytes) = &mut *self.0.lock();
        *bytes += size_of::<(Key, OwnWrite)>() + write.before.as_ref().map_or(0, Record::size);
        if *bytes as u64 <= DeadLetter::MAX_BYTES {
            writes.insert(key, write);
        }
    }

    pub(crate) fn clear(&self) {
        *self.0.lock() = Default::default();
    }
}
