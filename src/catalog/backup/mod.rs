//! The part of the catalog that a backup contains, and the steps that restore it.
//!
//! A restore is a sequence of commands, each with one [`RestoreStep`]. The first steps install the
//! [`Metadata`], which is split up because the size of a command is limited. The client then loads the rows,
//! and ends the restore. In between, the catalog has a [`Restoring`], and the restored maps are not served:
//! rows that are yet to come would seem absent. A restore that does not reach its end is aborted.
//!
//! A backup may be taken while a map's newly added rolling features (aggregates over earlier events) still
//! await their *backfill*, the job that computes them from the stored rows. A restore then has to know how
//! many of the map's *series*, one for each aggregated value, are ready.
//!
//! [`accounts`] has the users and providers of a backup, and [`map`] the part that is needed to restore a
//! single map. [`open`] has the backups that are being taken, and [`schedule`] defines when the cluster takes
//! them by itself. [`ledger`] records the erasures, and [`owed`] finds those that a restore has to apply
//! again.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

pub(crate) mod accounts;
pub(crate) mod ledger;
pub(crate) mod map;
pub(crate) mod open;
pub(crate) mod owed;
pub(crate) mod schedule;

use std::{collections::BTreeMap, sync::Arc};

use embergrid_types::{Error, MapId, NodeId, Seq, Timestamp};
use serde::{Deserialize, Serialize};

use self::{
    accounts::Accounts,
    ledger::ErasureLedger,
    map::{MapMetadata, RestoredMap},
    owed::SavedErasures,
};
use crate::{binding::revision_log::RevisionBatch, job::Job, map::Map, resource::Stored, state::Catalog};

/// The most finished files in one step of a restore: less than 500 KB of JSON.
const FILES_PER_STEP: usize = 5_000;

/// The resources with their ids, which rows refer to. Users are in [`Accounts`], and certificate authorities
/// are left out.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Metadata {
    pub(super) stored: Stored,
    pub(super) next_map: u32,
    pub(super) next_schema: u32,
    pub(super) next_binding: u32,
    /// The next job id. It must be above every job that a row records as the producer of a score.
    pub(super) next_job: u32,
    /// The unfinished jobs that a restore brings back.
    pub(super) jobs: Vec<Arc<Job>>,
    pub(super) erasures: SavedErasures,
}

impl Metadata {
    /// Raises the next job id to that of a later catalog. A job that has started after the cut of a backup
    /// may have scored rows in a partition that had not reached the cut yet.
    pub fn skip_jobs_of(&mut self, later: &Catalog) {
        self.next_job = self.next_job.max(later.next.job);
    }

    /// The ledger of erasures as of the backup.
    pub fn ledger(&self) -> &ErasureLedger {
        &self.erasures.ledger
    }

    /// The maps, by id.
    pub fn maps(&self) -> &BTreeMap<MapId, Arc<Map>> {
        &self.stored.maps
    }

    /// Takes out the unfinished jobs, which [`RestoreStep::End`] adds.
    pub fn split_off_jobs(&mut self) -> Vec<Job> {
        std::mem::take(&mut self.jobs).into_iter().map(Arc::unwrap_or_clone).collect()
    }

    /// Moves the lists of files that sources have read to their end into steps that follow
    /// [`RestoreStep::Begin`]: together they may exceed the size limit of a command.
    pub fn split_off_finished_files(&mut self, restore: u64) -> Vec<RestoreStep> {
        let mut steps = Vec::new();
        for (name, source) in &mut self.stored.connectors.sources {
            let finished = std::mem::take(&mut Arc::make_mut(source).finished);
            let files: Vec<_> =
                finished.iter().map(|(key, file_checkpoint)| (*key, file_checkpoint.clone())).collect();
            steps.extend(files.chunks(FILES_PER_STEP).map(|files| RestoreStep::FinishedFiles {
                restore,
                source: name.clone(),
                files: files.to_vec(),
            }));
        }
        steps
    }

    /// Moves the revision logs into steps of their own, because their size is limited only for each map.
    pub fn split_off_revisions(&mut self, restore: u64) -> Vec<RestoreStep> {
        let logs = std::mem::take(&mut self.stored.revision_logs);
        let batches = RevisionBatch::split(&logs);
        batches.into_iter().map(|revisions| RestoreStep::Revisions { restore, revisions }).collect()
    }
}

/// A step of a restore.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestoreStep {
    /// Every partition of an empty cluster begins a generation above the versions of the backup's rows.
    RaiseVersions(Seq),
    /// An empty cluster takes the metadata of a backup.
    Begin {
        /// The restore that it opens.
        run: RestoreRun,
        /// Its metadata.
        metadata: Box<Metadata>,
        /// For each map whose rolling features await a backfill, the number of its series that are ready.
        ready_series: BTreeMap<MapId, usize>,
    },
    /// A running cluster takes one map of a backup, under new ids.
    BeginMap {
        /// The restore that it opens.
        run: RestoreRun,
        /// The map's metadata.
        map: Box<MapMetadata>,
        /// For each map whose rolling features await a backfill, by its id in the backup, the number of its
        /// series that are ready.
        ready_series: BTreeMap<MapId, usize>,
    },
    /// A source takes some of its finished files. It is idempotent.
    FinishedFiles {
        /// The id of the restore.
        restore: u64,
        /// The source's name.
        source: String,
        /// Entries of [`Source::finished`](crate::connector::Source::finished).
        files: Vec<(u64, Arc<str>)>,
    },
    /// The revision logs take some of their revisions. It is idempotent.
    Revisions {
        /// The id of the restore.
        restore: u64,
        /// The revisions.
        revisions: RevisionBatch,
    },
    /// A cluster that is restored as a whole adopts a ledger of erasures.
    Ledger {
        /// The id of the restore.
        restore: u64,
        /// The ledger of the backup, with the later erasures that the restore applies.
        ledger: Arc<ErasureLedger>,
    },
    /// Ends the restore, after all rows have been loaded.
    End {
        /// The id of the restore.
        restore: u64,
        /// The accounts that a cluster gains if it is restored as a whole.
        accounts: Accounts,
        /// The unfinished jobs, with the ids of the backup.
        jobs: Vec<Job>,
        /// The present time.
        at: Timestamp,
    },
    /// Aborts the restore of this id: its resources are dropped.
    Abort(u64),
}

/// The identity of one attempt to restore a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreRun {
    /// A random id. Each later step names it, so that none reaches another restore.
    pub id: u64,
    /// The node that receives the files. No other node can finish the restore.
    pub node: NodeId,
}

/// An open restore (protocol rules 53 and 104).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Restoring {
    /// Its identity.
    pub run: RestoreRun,
    /// The one map that is restored; none if the whole cluster is.
    pub map: Option<RestoredMap>,
    /// For each restored map whose rolling features await a backfill, the number of its series that are
    /// ready.
    pub ready_series: BTreeMap<MapId, usize>,
}

impl Restoring {
    /// Whether the restore loads rows into this map.
    pub fn fills(&self, map: MapId) -> bool {
        self.map.as_ref().is_none_or(|restored| restored.maps.values().any(|id| *id == map))
    }

    /// Whether the whole cluster is restored, rather than one map.
    pub fn fills_cluster(&self) -> bool {
        self.map.is_none()
    }

    /// The `unavailable` error for a request that has to wait for its end.
    #[cold]
    pub fn rejection(&self) -> Error {
        let what = match &self.map {
            Some(map) => format!("the map `{}`", map.target.name),
            None => "a backup".to_owned(),
        };
        Error::unavailable(format!("{what} is being restored"))
            .hint("wait for `embergrid restore`, or stop that command, which undoes the restore")
    }
}

impl Catalog {
    /// The restore of this id, while it is open.
    pub fn open_restore(&self, id: u64) -> Option<&Arc<Restoring>> {
        self.restoring.as_ref().filter(|restoring| restoring.run.id == id)
    }

    /// Whether a restore of the whole cluster is open.
    pub fn is_restoring_cluster(&self) -> bool {
        self.restoring.as_deref().is_some_and(Restoring::fills_cluster)
    }

    /// The part of the catalog that a backup contains.
    pub fn metadata(&self) -> Metadata {
        // Backtests and verifications change nothing, the ledger stands for the erasures, and the queued
        // labels start their own recall.
        let comes_back = |job: &&Arc<Job>| {
            !job.state.is_over()
                && !job.is_backtest()
                && !job.is_verification()
                && !job.is_recall()
                && job.erasure().is_none()
        };
        Metadata {
            stored: self.stored.clone(),
            next_map: self.next.map,
            next_schema: self.next.schema,
            next_binding: self.next.binding,
            next_job: self.next.job,
            jobs: self.jobs().filter(comes_back).cloned().collect(),
            erasures: SavedErasures::of(self),
        }
    }
}
