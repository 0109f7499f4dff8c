//! Follows a table: snapshot and stream take turns.
//!
//! A resync begins only when the stream has passed the change that caused it. Else the stream would bring
//! back truncated rows, or rows that lack a new column. The stream then goes on from where it stopped, so it
//! loses no event.
//!
//! Unless a snapshot has older events, its rows wait until the stream has applied the transactions that it
//! contains. To a snapshot, a row whose key has changed is a new row.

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

/// One attempt of a source that has its position.
pub(super) struct Follower<'a> {
    pub(super) task: &'a SourceTask,
    pub(super) server: &'a Server<'a>,
    pub(super) session: &'a Session,
    /// The writer of the stream's split.
    pub(super) writer: SplitWriter,
    /// The fields that the table had at the last poll of the catalog. The stream may have stored their values
    /// already.
    pub(super) polled_fields: Mutex<BTreeSet<String>>,
}

impl Follower<'_> {
    /// Runs until an error.
    pub(super) async fn run(&self) -> Fallible<()> {
        let mut cursor = Cursor::at(self.writer.start());
        let mut awaits_stream = snapshot::awaits_stream(self.task).await?;
        loop {
            let baseline = splits::baseline(self.task)?;
            let reading = self.describe(&baseline).await?;
            let described_lsn = self.verify(&cursor).await?;
            let snapshot = if awaits_stream {
                None
            } else {
                snapshot::run(self, &reading, &mut cursor, described_lsn).await?
            };
            self.task.status.connected();
            self.task.status.update(|observed| observed.behind_since_us = None);
            let is_due =
                awaits_stream || baseline.is_stale || baseline.fingerprint != Fingerprint::of(&reading);
            if !is_due {
                self.task.report_filled().await?;
            }
            let until = if is_due { Until::CaughtUp } else { Until::Changed };
            let has_caught_up = Stream::run(self, &reading, &mut cursor, described_lsn, until).await?;
            drop(snapshot);
            if is_due && has_caught_up {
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
        let reading = Reading::published(self.session, source)
            .await?
            .filter(|reading| reading.publication.id == baseline.fingerprint.publication)
            .ok_or_else(|| faults::slot_lost(source))?;
        self.track_fields(baseline, &reading).await?;
        check::table(self.session, &reading).await?;
        self.task.report_labels(reading.labels()).await?;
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

    /// Fails if the table has lost a field. The fields are stored, since the DDL that takes one can also end
    /// this attempt.
    async fn track_fields(&self, baseline: &Baseline, reading: &Reading<'_>) -> Fallible<()> {
        let known = &baseline.fields | &*self.polled_fields.lock();
        let fields = reading.fields();
        let lost = reading
            .mapping
            .inputs()
            .iter()
            .find(|input| known.contains(&input.name) && !fields.contains(&input.name));
        let version = reading.source.entry.connector.resource_version;
        let accepted = Baseline { fields, failed_version: None, ..baseline.clone() };
        match lost.filter(|_| baseline.failed_version.is_none_or(|failed| failed == version)) {
            Some(input) => Err(self.lose_field(&input.name).await?),
            None if accepted == *baseline => Ok(()),
            None => Ok(self.store(accepted).await?),
        }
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
        // New changes would be skipped as repeats. Once the WAL has grown back, only the lack of the slot
        // tells a later attempt.
        if state.end < self.writer.furthest().major {
            self.task.require_lease()?;
            self.slot().remove().await?;
            let problem =
                "the database has lost changes that were already read, as by a restore from a disk snapshot";
            return Err(faults::missing(source, problem));
        }
        Ok(state.end)
    }

    /// Records that a resync is due.
    pub(super) async fn mark_stale(&self, has_missed_rows: bool) -> Result<()> {
        let baseline = splits::baseline(self.task)?;
        if !baseline.is_stale || (has_missed_rows && !baseline.has_missed_rows) {
            self.store(Baseline { is_stale: true, has_missed_rows, ..baseline }).await?;
        }
        Ok(())
    }

    /// Commits the table's description as the baseline, together with the snapshot that it calls for. That
    /// takes over the inserts of an unfinished one.
    async fn renew_baseline(&self, reading: &Reading<'_>, is_unfinished: bool) -> Result<()> {
        let before = splits::baseline(self.task)?;
        let fingerprint = Fingerprint::of(reading);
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
        let unfinished =
            splits::snapshot(self.task).filter(|_| is_unfinished).map(|(.., snapshot)| snapshot.inserts);
        let inserts = inserts.map(|inserts| unfinished.into_iter().fold(inserts, Inserts::union));
        if inserts.is_some() {
            tracing::info!(
                connector = reading.source.entry.connector.name,
                "a source resyncs with its table"
            );
        }
        let divergence = divergence.or(before.divergence.filter(|_| inserts != Some(Inserts::All)));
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

        for _ in 0..ignored_drops {
            reading.mapping.count_ignored();
        }
        Ok(())
    }
}
