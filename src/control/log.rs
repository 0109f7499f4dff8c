//! The Raft log storage: openraft's [`RaftLogStorage`] on top of the control database ([`Disk`]).
//!
//! Entries are stored as JSON under their index. The vote, the commit index and the last purged entry are
//! single values ([`Fact`]). Each method does its I/O on a blocking thread, and every write but that of the
//! commit index is durable when it returns.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{fmt::Debug, io, ops::RangeBounds, sync::Arc};

use embergrid_types::NodeId;
use openraft::{
    AnyError, ErrorSubject, ErrorVerb, LogState, OptionalSend, RaftLogId, RaftLogReader, StorageIOError,
    storage::{LogFlushed, RaftLogStorage},
};
use parking_lot::Mutex;

use super::{
    disk::{Batch, Disk, Fact, Fault, blocking},
    raft::{Entry, LogId, StorageError, Types, Vote},
};

/// The maximum size of the entries in one AppendEntries request. A larger entry is sent alone.
const SENT_BYTES: usize = 256 << 10;

/// The log, the vote and the commit index.
#[derive(Clone)]
pub(super) struct Log {
    disk: Arc<Disk>,
    /// The id of the last entry, cached when the log is read or written.
    last: Arc<Mutex<Option<LogId>>>,
}

impl Log {
    pub(super) fn new(disk: Arc<Disk>) -> Self {
        Log { disk, last: Arc::default() }
    }

    /// The id of the last entry.
    pub(super) fn last(&self) -> Option<LogId> {
        *self.last.lock()
    }

    async fn write(
        &self,
        subject: ErrorSubject<u64>,
        batch: Result<Batch, Fault>,
    ) -> Result<(), StorageError> {
        let written = match batch {
            Ok(batch) => blocking(&self.disk, move |disk| disk.write(&batch)).await,
            Err(fault) => Err(fault),
        };
        written.map_err(|fault| storage_error(subject, ErrorVerb::Write, &fault))
    }
}

/// Demotes a restarted leader to a candidate in its term. Otherwise it would resume leading without an
/// election, even if its log has lost entries (protocol rule 47).
pub(super) fn step_down(disk: &Disk, node: NodeId) -> Result<(), Fault> {
    match disk.fact::<Vote>(Fact::Vote)? {
        Some(vote) if vote.committed && vote.leader_id.node_id == node.0 => {
            disk.write(&Batch::default().fact(Fact::Vote, &Vote { committed: false, ..vote })?)
        }
        _ => Ok(()),
    }
}

/// Converts a database error for openraft.
pub(super) fn storage_error(subject: ErrorSubject<u64>, verb: ErrorVerb, fault: &Fault) -> StorageError {
    StorageIOError::new(subject, verb, AnyError::new(fault)).into()
}

#[expect(clippy::result_large_err, reason = "the error is openraft's")]
fn read<T>(subject: ErrorSubject<u64>, result: Result<T, Fault>) -> Result<T, StorageError> {
    result.map_err(|fault| storage_error(subject, ErrorVerb::Read, &fault))
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<Entry>, StorageError> {
        let range = (range.start_bound().cloned(), range.end_bound().cloned());
        read(ErrorSubject::Logs, blocking(&self.disk, move |disk| disk.entries(range)).await)
    }

    /// Limits the size of a request, which must arrive within one heartbeat interval.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, StorageError> {
        let entries = blocking(&self.disk, move |disk| disk.entries_within(start, end, SENT_BYTES)).await;
        read(ErrorSubject::Logs, entries)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Log;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, StorageError> {
        let state = blocking(&self.disk, |disk| {
            let last_purged_log_id: Option<LogId> = disk.fact(Fact::Purged)?;
            let last = disk.last_entry::<Entry>()?.map(|entry| *entry.get_log_id());
            Ok(LogState { last_purged_log_id, last_log_id: last.or(last_purged_log_id) })
        });
        let state = read(ErrorSubject::Logs, state.await)?;
        *self.last.lock() = state.last_log_id;
        Ok(state)
    }

    async fn get_log_reader(&mut self) -> Log {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        self.write(ErrorSubject::Vote, Batch::default().fact(Fact::Vote, vote)).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        read(ErrorSubject::Vote, blocking(&self.disk, |disk| disk.fact(Fact::Vote)).await)
    }

    /// Written without fsync, because the group recovers the commit index after a crash. Saving it keeps a
    /// restarted leader from serving an older state than before.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        let saved = blocking(&self.disk, move |disk| {
            disk.write_lazily(&Batch::default().fact(Fact::Committed, &committed)?)
        });
        saved.await.map_err(|fault| storage_error(ErrorSubject::Store, ErrorVerb::Write, &fault))
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        let committed = blocking(&self.disk, |disk| disk.fact::<Option<LogId>>(Fact::Committed)).await;
        read(ErrorSubject::Store, committed.map(Option::flatten))
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<Types>) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut last = self.last();
        let packed = |entry: Entry| {
            last = last.max(Some(entry.log_id));
            Ok((entry.log_id.index, serde_json::to_vec(&entry)?))
        };
        let entries: Result<Vec<_>, Fault> = entries.into_iter().map(packed).collect();
        let batch = entries.map(|entries| Batch { entries, ..Batch::default() });

        let written = self.write(ErrorSubject::Logs, batch).await;
        if written.is_ok() {
            *self.last.lock() = last;
        }

        // The write has completed, so the entries are both readable and durable.
        callback
            .log_io_completed(written.as_ref().copied().map_err(|error| io::Error::other(error.to_string())));
        written
    }

    async fn truncate(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let batch = Batch { truncate_from: Some(log_id.index), ..Batch::default() };
        self.write(ErrorSubject::Logs, Ok(batch)).await?;
        self.get_log_state().await.map(drop)
    }

    /// Deletes entries, but only once a saved snapshot covers them. openraft purges while another task still
    /// installs the leader's snapshot, and a crash between the two would leave neither the entries nor the
    /// snapshot.
    async fn purge(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let mut snapshot_end = self.disk.snapshot_end.subscribe();
        // `snapshot_end` is the first index that the saved snapshot lacks, or `None` if an install has
        // failed.
        let settled = snapshot_end.wait_for(|end| end.is_none_or(|end| end > log_id.index));
        let is_saved = settled.await.is_ok_and(|end| end.is_some());
        if !is_saved {
            return Err(storage_error(ErrorSubject::Logs, ErrorVerb::Delete, &Fault::NoSnapshot));
        }

        let batch = Batch { purge_to: Some(log_id.index), ..Batch::default() };
        self.write(ErrorSubject::Logs, batch.fact(Fact::Purged, &log_id)).await?;
        let mut last = self.last.lock();
        *last = (*last).max(Some(log_id));
        Ok(())
    }
}
