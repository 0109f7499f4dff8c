//! The main loop of a PostgreSQL source, which alternates between snapshots of the table and the stream of
//! its changes.
//!
//! Each round describes the table, reads a snapshot if one is due, and then streams. The description is
//! compared with the [`Baseline`], the stored state of the table that the map was last brought in line with.
//! If they differ, the stream runs only until it has caught up. The baseline is then renewed, which may call
//! for a *resync*: a new snapshot in the next round.
//!
//! A resync begins only when the stream has passed the change that caused it. Otherwise the stream would
//! bring back truncated rows, or rows that lack a new column. The stream then goes on from where it stopped,
//! so it loses no event.
//!
//! A snapshot's rows usually wait until the stream has applied the transactions that the snapshot contains.
//! Only the stream knows that a row has changed its key: to a snapshot, that is a new row. The exception is a
//! snapshot with events that are older than the stream's next ones, which goes first.

use std::collections::BTreeSet;

use embergrid_api::resource::warning::WarningKind;
use embergrid_types::Result;
use parking_lot::Mutex;

use super::{
    baseline::{Baseline, Fingerprint},
    check, faults,
    reading::Reading,
    slot::Slot,
    snapshot::{self, Inserts, Snapshot},
    splits::{self, Identity},
    stream::{Cursor, Stream, Until},
    waits,
};
use crate::{
    fault::{Fallible, Fault},
    postgres::session::{Server, Session},
    source::{SourceTask, SplitWriter},
};

/// One attempt of a source whose replication slot exists.
pub(super) struct Follower<'a> {
    pub(super) task: &'a SourceTask,
    pub(super) server: &'a Server<'a>,
    pub(super) session: &'a Session,
    /// Sends the records of the stream to the map's partitions.
    pub(super) writer: SplitWriter,
    /// The fields that the table had at the last poll of the catalog. The stream may have stored their values
    /// already.
    pub(super) polled_fields: Mutex<BTreeSet<String>>,
}

impl Follower<'_> {
    /// Runs until an error.
    pub(super) async fn run(&self) -> Fallible<()> {
        let mut cursor = Cursor::at(self.writer.start());
        // A resync that an earlier attempt left unfinished lets the stream catch up before it starts over.
        let mut awaits_stream = snapshot::awaits_stream(self.task).await?;
        loop {
            let baseline = splits::baseline(self.task)?;
            let reading = self.describe(&baseline).await?;
            let described_lsn = self.verify(&cursor).await?;

            // The snapshot's writer lives as long as the stream, to notice a partition that loses the
            // snapshot's rows.
            let snapshot_writer = if awaits_stream {
                None
            } else {
                snapshot::run(self, &reading, &mut cursor, described_lsn).await?
            };
            self.task.status.connected();
            self.task.status.update(|observed| observed.behind_since_us = None);

            let needs_new_baseline =
                awaits_stream || baseline.is_stale || baseline.fingerprint != Fingerprint::of(&reading);
            if !needs_new_baseline {
                // The map's backfills, which compute features from its rows, wait until no snapshot is due.
                self.task.report_filled().await?;
            }

            let until = if needs_new_baseline { Until::CaughtUp } else { Until::Changed };
            let has_caught_up = Stream::run(self, &reading, &mut cursor, described_lsn, until).await?;
            drop(snapshot_writer);

            if needs_new_baseline && has_caught_up {
                // The next snapshot must see every transaction that the stream has applied.
                waits::until_visible(self.session, cursor.transactions.make_contiguous()).await?;
                self.renew_baseline(&reading, awaits_stream).await?;
                awaits_stream = false;
            }
        }
    }

    pub(super) fn slot(&self) -> Slot<'_> {
        Slot::new(self.session, &self.task.definition)
    }

    /// Describes and checks the table, and renews the warnings.
    async fn describe(&self, baseline: &Baseline) -> Fallible<Reading<'_>> {
        let source = &self.task.definition;
        let status = &self.task.status;

        // A publication that was dropped and created again has another OID.
        let reading = Reading::published(self.session, source)
            .await?
            .filter(|reading| reading.publication.id == baseline.fingerprint.publication)
            .ok_or_else(|| faults::slot_lost(source))?;
        self.track_fields(baseline, &reading).await?;
        check::table(self.session, &reading).await?;
        // The source owns the labels (columns whose values come late) that it reads from the table, and no
        // other writer may change them.
        self.task.report_labels(reading.labels()).await?;

        // A replica identity that lacks the map's key is only a warning, until a change has needed that key.
        let identity = match check::identity(&reading) {
            // Each further change without its old key would cause another resync.
            Err(error) if baseline.is_stale => return Err(error.into()),
            checked => checked.err().map(|error| error.to_string()),
        };

        let setup = check::setup(self.session, &reading).await?;
        status.warn(WarningKind::ReplicationSetup, setup.into_iter().chain(identity));
        status.warn(WarningKind::FieldMissing, check::absent_columns(&reading));
        status.warn(
            WarningKind::StaleRows,
            baseline.divergence.map(|kind| kind.warning(&source.entry.connector.name)),
        );
        Ok(reading)
    }

    /// Fails if the table has lost a field that the source reads, and otherwise stores the present fields in
    /// the baseline. They are stored because the DDL that drops a column can also end this attempt.
    async fn track_fields(&self, baseline: &Baseline, reading: &Reading<'_>) -> Fallible<()> {
        let known = &baseline.fields | &*self.polled_fields.lock();
        let fields = reading.fields();
        let lost = reading
            .mapping
            .inputs()
            .iter()
            .find(|input| known.contains(&input.name) && !fields.contains(&input.name));

        // A user accepts the loss by resuming or changing the failed source, which gives it a new version.
        let version = reading.source.entry.connector.resource_version;
        let is_loss_accepted = baseline.failed_version.is_some_and(|failed| failed != version);
        if let Some(input) = lost
            && !is_loss_accepted
        {
            return Err(self.lose_field(&input.name).await?);
        }

        let updated = Baseline { fields, failed_version: None, ..baseline.clone() };
        if updated != *baseline {
            self.store(updated).await?;
        }
        Ok(())
    }

    /// Records the loss of a field, and returns its fault.
    pub(super) async fn lose_field(&self, field: &str) -> Result<Fault> {
        let mut baseline = splits::baseline(self.task)?;
        baseline.fields.insert(field.to_owned());
        baseline.failed_version = Some(self.task.definition.entry.connector.resource_version);
        self.store(baseline).await?;
        Ok(faults::lost_field(&self.task.definition, field))
    }

    async fn store(&self, baseline: Baseline) -> Result<()> {
        self.task
            .change_splits(splits::replacement(self.task, [Identity::Baseline(baseline)]))
            .await
            .map(drop)
    }

    /// Fails unless the slot has all changes after the cursor. Returns the end of the WAL.
    pub(super) async fn verify(&self, cursor: &Cursor) -> Fallible<u64> {
        let source = &self.task.definition;
        let state = self.slot().state().await?.ok_or_else(|| faults::slot_lost(source))?;
        if state.confirmed > cursor.reached.major {
            return Err(faults::missing(
                source,
                "the replication slot has moved past changes that the map does not have",
            ));
        }

        // The WAL ends before a position that the map has applied, so new changes would be skipped as
        // repeats. The slot is dropped: once the WAL has grown back, only its absence tells a later attempt
        // of the loss.
        if state.end < self.writer.furthest().major {
            self.task.require_lease()?;
            self.slot().remove().await?;
            let problem =
                "the database has lost changes that were already read, as by a restore from a disk snapshot";
            return Err(faults::missing(source, problem));
        }
        Ok(state.end)
    }

    /// Records that the stream has passed a change that only a resync can apply. `has_missed_rows` says that
    /// it may have given a row a new key.
    pub(super) async fn mark_stale(&self, has_missed_rows: bool) -> Result<()> {
        let baseline = splits::baseline(self.task)?;
        if !baseline.is_stale || (has_missed_rows && !baseline.has_missed_rows) {
            self.store(Baseline { is_stale: true, has_missed_rows, ..baseline }).await?;
        }
        Ok(())
    }

    /// Commits the table's description as the new baseline, together with the snapshot that the differences
    /// call for. If an earlier snapshot `is_unfinished`, the new one takes over its inserts.
    async fn renew_baseline(&self, reading: &Reading<'_>, is_unfinished: bool) -> Result<()> {
        let before = splits::baseline(self.task)?;
        let fingerprint = Fingerprint::of(reading);

        // A member (the table, a partition or a child) whose changes the stream may have missed matters only
        // if it has rows.
        let mut occupied = Vec::new();
        for member in &reading.members {
            if before.has_gap(member) && member.may_have_rows(self.session).await? {
                occupied.push(member);
            }
        }
        let created =
            occupied.iter().filter(|member| before.is_unread(member)).map(|member| member.id).collect();
        let ignored_drops = if reading.removes_rows() { 0 } else { before.departed_members(&fingerprint) };

        let drift = before.drift(&fingerprint, &occupied, reading.removes_rows());
        let has_erasures = reading.owns_rows() && self.task.has_erasures();
        let (inserts, divergence) = drift.remedy(before.policy(reading), has_erasures);

        let unfinished = if is_unfinished { splits::snapshot(self.task) } else { None };
        let inserts = match (inserts, unfinished) {
            (Some(inserts), Some((.., earlier))) => Some(inserts.union(earlier.inserts)),
            (inserts, _) => inserts,
        };
        if inserts.is_some() {
            tracing::info!(
                connector = reading.source.entry.connector.name,
                "a source resyncs with its table"
            );
        }

        // An earlier divergence lasts until a snapshot inserts all rows.
        let divergence =
            if inserts == Some(Inserts::All) { divergence } else { divergence.or(before.divergence) };
        let baseline = Identity::Baseline(Baseline {
            fingerprint,
            is_stale: false,
            has_missed_rows: false,
            divergence,
            ..before
        });
        let snapshot = inserts.map(|inserts| Identity::Snapshot(Snapshot::due(inserts, created)));
        self.task
            .change_splits(splits::replacement(self.task, snapshot.into_iter().chain([baseline])))
            .await?;

        // A map that keeps its rows counts each dropped or detached member like an ignored delete.
        for _ in 0..ignored_drops {
            reading.mapping.count_ignored();
        }
        Ok(())
    }
}
