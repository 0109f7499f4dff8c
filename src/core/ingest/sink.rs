//! The decisions of a sink connector: where it resumes, when it commits, and whether it may skip changes
//! (protocol rules 76 and 77).
//!
//! A sink subscribes to the changes of a map, and writes them to a *target*, such as a table or a directory
//! of files. The sink's task does that I/O, and tells a [`SinkWriter`] what has happened.
//!
//! The sink's position is a [`Checkpoint`]: a sequence number, and the *token* from which the subscription
//! resumes. The target stores it atomically with the rows that it covers, so each change is written exactly
//! once. The checkpoint is then reported to the catalog too. If a target is later found behind the catalog,
//! it has lost data.
//!
//! A subscription that falls behind the retained log has an *overrun*: it misses changes, and can go on only
//! with a *snapshot* of the present rows. So even a sink without rows stores its token regularly.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_api::resource::sink::OnOverrun;
use embergrid_catalog::{Checkpoint, Sink, SinkStart};

/// The interval at which a sink without rows stores its token, in microseconds.
const IDLE_US: u64 = 10_000_000;
/// The time that a new subscription gets to deliver its backlog, in microseconds. Until then, an empty queue
/// does not mean that the sink has caught up.
const WARM_UP_US: u64 = 1_000_000;

/// The number of commits in the grace period of a *purge*, the deletion of the older log after data was
/// erased. One is not enough: it may fail, or come before the purge has reached the subscription.
const COMMITS_PER_GRACE: u64 = 3;

/// The times at which a sink commits.
#[derive(Clone, Copy, Debug)]
pub struct CommitPolicy {
    /// The sink commits once the uncommitted rows have this many bytes.
    pub max_bytes: usize,
    /// The sink commits once the first uncommitted row has waited this many microseconds.
    pub max_age_us: u64,
    /// Whether the target can commit a checkpoint without rows. A table can, but a sink writes no empty file.
    pub commits_empty: bool,
}

/// The reason why a task must not resume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResumeError {
    /// The target has a checkpoint of a later generation: the sink was reset, and this task has not heard of
    /// it.
    Stale,
    /// The target has lost checkpoints that it had committed.
    Lost {
        /// The sequence number in the target; 0 if it has none.
        stored: u64,
        /// The sequence number in the catalog.
        reported: u64,
    },
}

/// The way to store the position of a sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Commit {
    /// The target commits this checkpoint with its rows.
    Target(Checkpoint),
    /// There are no rows, and only the catalog takes this later token for the target's last sequence number.
    Catalog(Checkpoint),
    /// There are no rows, and the position cannot be stored until there are. The target has lost the
    /// catalog's sequence number, so a later token for that number would describe a checkpoint that does not
    /// exist.
    Postponed,
}

/// The result of a commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The number of rows that it covered.
    pub rows: u64,
    /// The checkpoint to report to the catalog; `None` if nothing has changed.
    pub report: Option<Checkpoint>,
}

/// The items that were written since the last commit.
#[derive(Debug, Default)]
struct Uncommitted {
    rows: u64,
    bytes: usize,
    /// The time at which the first of them was read; `None` if there is nothing to commit.
    since_us: Option<u64>,
}

/// The state of one attempt to run a sink. It begins after the task has *fenced* the target against earlier
/// tasks, and has read its checkpoint. All times are in microseconds of the monotonic clock.
#[derive(Debug)]
pub struct SinkWriter {
    policy: CommitPolicy,
    on_overrun: OnOverrun,
    /// Whether a user has accepted missed changes, by `resume --skip`. It lasts until the sink has completed
    /// the snapshots for those overruns.
    may_skip: bool,
    /// The sink's generation, which rises when a user resets it.
    generation: u32,
    /// The highest sequence number of the target and the catalog.
    sequence: u64,
    /// The checkpoint that the target has.
    stored: Option<Checkpoint>,
    /// The token that this attempt began with; `None` for the first snapshot.
    start: Option<String>,
    /// The token that was last reported to the catalog; `None` if the next checkpoint must be reported in any
    /// case.
    reported: Option<String>,
    /// Whether any partition is in the middle of a snapshot.
    has_snapshots: bool,
    uncommitted: Uncommitted,
    started_us: u64,
    /// The time at which the token is stored if no rows come.
    idle_due_us: u64,
    /// The time of the last commit, or of the start.
    committed_us: u64,
    /// The grace period of a purge, while one is waiting to be enforced.
    purge_grace_us: Option<u64>,
    /// The last time at which no change was waiting to be read.
    drained_us: Option<u64>,
    /// Whether that was so at the last read.
    is_drained: bool,
    /// See [`SinkWriter::behind_since_us`].
    behind_since_us: Option<u64>,
}

impl SinkWriter {
    /// Resumes a sink whose target has the checkpoint `stored`. It has been behind since `behind_since_us`.
    ///
    /// # Errors
    /// If the task is stale, or the target has lost its checkpoint and no user has accepted that.
    pub fn resume(
        sink: &Sink,
        stored: Option<Checkpoint>,
        policy: CommitPolicy,
        behind_since_us: u64,
        now_us: u64,
    ) -> Result<Self, ResumeError> {
        if stored.as_ref().is_some_and(|stored| stored.generation > sink.generation) {
            return Err(ResumeError::Stale);
        }

        // A checkpoint from before the last reset is no place to resume from.
        let is_current = |checkpoint: &&Checkpoint| checkpoint.generation == sink.generation;
        let reported = sink.checkpoint.as_ref().filter(is_current);

        // A checkpoint is reported only after the target has committed it, so the catalog cannot be ahead
        // unless the target has lost data.
        let in_target = sequence(stored.as_ref());
        if sequence(reported) > in_target && !sink.may_skip {
            return Err(ResumeError::Lost { stored: in_target, reported: sequence(reported) });
        }

        // Of two checkpoints with the same sequence number, `max_by_key` takes the last. That is the
        // catalog's, whose token is the same or later.
        let latest =
            stored.iter().filter(is_current).chain(reported).max_by_key(|checkpoint| checkpoint.sequence);
        let start = match (latest, &sink.start) {
            (Some(latest), _) => Some(latest.token.clone()),
            (None, SinkStart::After(token)) => Some(token.clone()),
            (None, SinkStart::Snapshot | SinkStart::Latest) => None,
        };

        // Only a report clears `may_skip` in the catalog. So after a skip, the first checkpoint is reported
        // even if its token is unchanged.
        let reported_token =
            if sink.may_skip { None } else { reported.map(|checkpoint| checkpoint.token.clone()) };

        Ok(SinkWriter {
            policy,
            on_overrun: sink.spec.on_overrun,
            may_skip: sink.may_skip,
            generation: sink.generation,
            sequence: in_target.max(sequence(sink.checkpoint.as_ref())),
            stored,
            start,
            reported: reported_token,
            has_snapshots: false,
            uncommitted: Uncommitted::default(),
            started_us: now_us,
            idle_due_us: now_us,
            committed_us: now_us,
            purge_grace_us: None,
            drained_us: None,
            is_drained: false,
            behind_since_us: Some(behind_since_us),
        })
    }

    /// The token to subscribe with; `None` if the sink begins with a snapshot of all partitions.
    pub fn start(&self) -> Option<&str> {
        self.start.as_deref()
    }

    /// The checkpoint that the target has.
    pub fn stored(&self) -> Option<&Checkpoint> {
        self.stored.as_ref()
    }

    /// Notes that a partition begins a snapshot: the first, one that was unfinished, or one after an overrun.
    pub fn snapshot_begun(&mut self) {
        self.has_snapshots = true;
    }

    /// Notes that all snapshots are complete.
    pub fn snapshots_ended(&mut self) {
        self.has_snapshots = false;
    }

    /// Whether the sink may go on with a snapshot after it has missed changes. Otherwise it must fail.
    pub fn tolerates_overrun(&self) -> bool {
        self.on_overrun == OnOverrun::Snapshot || self.may_skip
    }

    /// Notes a read from the subscription, for the measurement of the sink's lag. `is_drained` says that no
    /// further change was waiting.
    pub fn read(&mut self, has_rows: bool, is_drained: bool, now_us: u64) {
        self.is_drained = is_drained && now_us >= self.started_us + WARM_UP_US;
        if self.is_drained {
            self.drained_us = Some(now_us);
        }

        if has_rows {
            self.behind_since_us.get_or_insert(now_us);
        } else if self.is_drained && self.uncommitted.rows == 0 {
            self.behind_since_us = None;
        }
    }

    /// Notes that the target has taken items that were read at `read_us`: this many rows, and any items that
    /// begin or end a snapshot.
    pub fn written(&mut self, rows: u64, bytes: usize, read_us: u64) {
        // Items without rows call for a commit only if the target can make one without rows.
        if rows > 0 || self.policy.commits_empty {
            self.uncommitted.rows += rows;
            self.uncommitted.bytes += bytes;
            self.uncommitted.since_us.get_or_insert(read_us);
        }
    }

    /// Notes the grace period of a *purge* that has begun, if there is one. At its end the older log is
    /// deleted, so the checkpoint must have passed the purge by then (protocol rule 96).
    pub fn follow_purge(&mut self, grace_us: Option<u64>) {
        self.purge_grace_us = grace_us;
    }

    /// The time at which the next commit is due.
    pub fn commit_due_us(&self) -> u64 {
        let due_us = match self.uncommitted.since_us {
            None => self.idle_due_us,
            Some(since_us) if self.uncommitted.bytes >= self.policy.max_bytes => since_us,
            Some(since_us) => since_us.saturating_add(self.policy.max_age_us),
        };

        match self.purge_grace_us {
            Some(grace_us) => due_us.min(self.committed_us + grace_us / COMMITS_PER_GRACE),
            None => due_us,
        }
    }

    /// Begins a commit, with the token that covers exactly the items written. Returns where to store it.
    pub fn begin_commit(&mut self, token: String, now_us: u64) -> Commit {
        // Changes may arrive unseen while the target does not answer, so the sink counts as behind until the
        // commit ends.
        self.behind_since_us.get_or_insert(now_us);

        let generation = self.generation;
        if self.uncommitted.rows > 0 || self.policy.commits_empty {
            Commit::Target(Checkpoint { generation, sequence: self.sequence + 1, token })
        } else if self.sequence == sequence(self.stored.as_ref()) {
            Commit::Catalog(Checkpoint { generation, sequence: self.sequence, token })
        } else {
            Commit::Postponed
        }
    }

    /// Ends a commit that has succeeded.
    pub fn end_commit(&mut self, commit: Commit, now_us: u64) -> Committed {
        let rows = std::mem::take(&mut self.uncommitted).rows;
        self.idle_due_us = now_us + IDLE_US;
        self.committed_us = now_us;

        // All that was read is committed now. Any changes that still wait have come after the last time that
        // none did.
        if self.is_drained {
            self.behind_since_us = None;
        } else if self.drained_us.is_some() {
            self.behind_since_us = self.drained_us;
        }

        // A skip covers the overruns at the start of this attempt, and not later ones. It ends once the
        // partitions have had time to report theirs, and the resulting snapshots are complete.
        if now_us >= self.started_us + IDLE_US && !self.has_snapshots {
            self.may_skip = false;
        }

        let checkpoint = match commit {
            Commit::Target(checkpoint) => {
                self.sequence = checkpoint.sequence;
                self.stored = Some(checkpoint.clone());
                checkpoint
            }
            Commit::Catalog(checkpoint) => checkpoint,
            Commit::Postponed => return Committed { rows, report: None },
        };

        // An idle sink whose token has not moved has nothing to report.
        if rows == 0 && self.reported.as_ref() == Some(&checkpoint.token) {
            return Committed { rows, report: None };
        }
        self.reported = Some(checkpoint.token.clone());
        Committed { rows, report: Some(checkpoint) }
    }

    /// The time since which changes may have been waiting for their commit; `None` if the sink has caught up.
    pub fn behind_since_us(&self) -> Option<u64> {
        self.behind_since_us
    }
}

/// The sequence number of a checkpoint, or 0 without one.
fn sequence(checkpoint: Option<&Checkpoint>) -> u64 {
    checkpoint.map_or(0, |checkpoint| checkpoint.sequence)
}

#[cfg(test)]
mod tests {
    use embergrid_api::resource::sink::SinkSpec;
    use embergrid_catalog::{Connector, RunState};
    use embergrid_types::{ConnectorId, MapId};

    use super::*;

    const TABLE: CommitPolicy = CommitPolicy { max_bytes: 100, max_age_us: 50, commits_empty: true };
    const FILES: CommitPolicy = CommitPolicy { commits_empty: false, ..TABLE };

    fn at(generation: u32, sequence: u64, token: &str) -> Checkpoint {
        Checkpoint { generation, sequence, token: token.to_owned() }
    }

    fn sink(checkpoint: Option<Checkpoint>) -> Sink {
        Sink {
            connector: Connector {
                id: ConnectorId(1),
                name: "alerts".to_owned(),
                map: MapId(1),
                dead_letters: MapId(2),
                seal_key: Default::default(),
                resource_version: 1,
                state: RunState::Running,
            },
            spec: SinkSpec { on_overrun: OnOverrun::Fail, ..SinkSpec::default() },
            generation: 1,
            start: SinkStart::After("start".to_owned()),
            checkpoint,
            may_skip: false,
        }
    }

    fn commit(writer: &mut SinkWriter, token: &str, now_us: u64) -> Option<Checkpoint> {
        let commit = writer.begin_commit(token.to_owned(), now_us);
        writer.end_commit(commit, now_us).report
    }

    #[test]
    fn resumes_from_the_latest_checkpoint_of_its_generation() {
        let start = |reported, stored| {
            SinkWriter::resume(&sink(reported), stored, TABLE, 0, 0).map(|writer| writer.start.unwrap())
        };
        assert_eq!(start(None, None).unwrap(), "start");
        assert_eq!(start(Some(at(1, 2, "catalog")), Some(at(1, 3, "target"))).unwrap(), "target");
        assert_eq!(start(Some(at(1, 3, "catalog")), Some(at(1, 3, "target"))).unwrap(), "catalog");
        assert_eq!(start(Some(at(0, 9, "catalog")), Some(at(0, 3, "target"))).unwrap(), "start");
        assert_eq!(start(None, Some(at(2, 3, "target"))), Err(ResumeError::Stale));
        assert_eq!(start(Some(at(1, 3, "catalog")), None), Err(ResumeError::Lost { stored: 0, reported: 3 }));
    }

    #[test]
    fn a_skip_goes_on_after_the_lost_checkpoints() {
        let sink = Sink { may_skip: true, ..sink(Some(at(1, 5, "a"))) };
        let mut writer = SinkWriter::resume(&sink, Some(at(1, 3, "old")), FILES, 0, 0).unwrap();
        assert_eq!(writer.start(), Some("a"));
        assert_eq!(commit(&mut writer, "b", 0), None, "a report would end the skip while file 5 is missing");

        writer.written(1, 10, 0);
        assert_eq!(commit(&mut writer, "c", 50), Some(at(1, 6, "c")));
    }

    #[test]
    fn commits_by_age_or_size_and_stores_its_token_when_idle() {
        let mut writer = SinkWriter::resume(&sink(None), None, TABLE, 0, 0).unwrap();
        assert_eq!(commit(&mut writer, "a", 0), Some(at(1, 1, "a")));
        assert_eq!(writer.commit_due_us(), IDLE_US);
        assert_eq!(commit(&mut writer, "a", 5), None, "nothing has changed");

        writer.written(1, 60, 10);
        assert_eq!(writer.commit_due_us(), 60);
        writer.written(1, 60, 20);
        assert_eq!(writer.commit_due_us(), 10);

        assert_eq!(commit(&mut writer, "b", 20), Some(at(1, 3, "b")));
    }

    #[test]
    fn a_running_purge_brings_the_commit_forward() {
        let mut writer = SinkWriter::resume(&sink(None), None, TABLE, 0, 0).unwrap();
        writer.written(1, 1, 0);
        writer.follow_purge(Some(30));
        assert_eq!(writer.commit_due_us(), 10);

        commit(&mut writer, "a", 10);
        assert_eq!(writer.commit_due_us(), 20, "an idle sink stores its token too");

        writer.follow_purge(None);
        assert_eq!(writer.commit_due_us(), 10 + IDLE_US);
    }

    #[test]
    fn a_file_is_never_empty() {
        let mut writer = SinkWriter::resume(&sink(None), Some(at(1, 4, "a")), FILES, 0, 0).unwrap();
        writer.written(0, 0, 0);
        assert_eq!(writer.begin_commit("b".to_owned(), 0), Commit::Catalog(at(1, 4, "b")));
    }

    #[test]
    fn a_skip_ends_with_its_snapshots() {
        let sink = Sink { may_skip: true, ..sink(None) };
        let mut writer = SinkWriter::resume(&sink, None, TABLE, 0, 0).unwrap();
        writer.snapshot_begun();
        commit(&mut writer, "a", IDLE_US);
        assert!(writer.tolerates_overrun());

        writer.snapshots_ended();
        commit(&mut writer, "b", IDLE_US);
        assert!(!writer.tolerates_overrun());
    }

    #[test]
    fn it_is_behind_until_its_backlog_is_committed() {
        let mut writer = SinkWriter::resume(&sink(None), None, TABLE, 7, 10).unwrap();
        for (is_drained, behind) in [(false, Some(7)), (true, None)] {
            writer.read(true, is_drained, 2 * WARM_UP_US);
            writer.written(1, 10, 2 * WARM_UP_US);
            assert_eq!(writer.behind_since_us(), Some(7));
            commit(&mut writer, "a", 2 * WARM_UP_US);
            assert_eq!(writer.behind_since_us(), behind);
        }
    }
}
