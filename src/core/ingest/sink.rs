//! The logic of a sink: where it resumes, when it commits, and how it treats an overrun (protocol rules 76
//! and 77).

use embergrid_api::resource::sink::OnOverrun;
use embergrid_catalog::{Checkpoint, Sink, SinkStart};

/// The time after which a sink without rows stores its token, in microseconds.
const IDLE_US: u64 = 10_000_000;
/// The time that a new subscription gets to deliver its backlog, before an empty queue means that there is
/// none.
const WARM_UP_US: u64 = 1_000_000;

/// The commits in the grace period of a purge: one may fail, or come before the purge has reached the
/// subscription.
const COMMITS_PER_GRACE: u64 = 3;

/// The times at which a sink commits.
#[derive(Clone, Copy, Debug)]
pub struct CommitPolicy {
    /// It commits once the uncommitted rows have so many bytes.
    pub max_bytes: usize,
    /// It commits once the first uncommitted row has waited so many microseconds.
    pub max_age_us: u64,
    /// Whether the target can commit a checkpoint without rows.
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
    /// It cannot be stored before the next rows: the catalog's sequence number is one that the target has
    /// lost.
    Postponed,
}

/// The result of a commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The number of rows that it covered.
    pub rows: u64,
    /// The checkpoint to report to the catalog; none if nothing has changed.
    pub report: Option<Checkpoint>,
}

/// The items that were written since the last commit.
#[derive(Debug, Default)]
struct Uncommitted {
    rows: u64,
    bytes: usize,
    since_us: Option<u64>,
}

/// The state of one attempt to run a sink, from the checkpoint that it has read after fencing.
#[derive(Debug)]
pub struct SinkWriter {
    policy: CommitPolicy,
    on_overrun: OnOverrun,
    /// Lasts until the overruns that the user has accepted are behind it.
    may_skip: bool,
    generation: u32,
    /// The highest sequence number of the target and the catalog.
    sequence: u64,
    stored: Option<Checkpoint>,
    /// The token that it began with; none for the first snapshot.
    start: Option<String>,
    /// The token of the last report, unless the next checkpoint must be reported in any case.
    reported: Option<String>,
    has_snapshots: bool,
    uncommitted: Uncommitted,
    started_us: u64,
    idle_due_us: u64,
    /// The time of the last commit, or of the start.
    committed_us: u64,
    /// The grace period of a purge, while one is pending.
    purge_grace_us: Option<u64>,
    /// The last time at which no change was waiting to be read.
    drained_us: Option<u64>,
    is_drained: bool,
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
        let is_current = |checkpoint: &&Checkpoint| checkpoint.generation == sink.generation;
        let reported = sink.checkpoint.as_ref().filter(is_current);
        let in_target = sequence(stored.as_ref());
        if sequence(reported) > in_target && !sink.may_skip {
            return Err(ResumeError::Lost { stored: in_target, reported: sequence(reported) });
        }
        // Of two with one sequence number this takes the catalog's, whose token is the same or later.
        let latest = stored.iter().filter(is_current).chain(reported).max_by_key(|one| one.sequence);
        let start = match (latest, &sink.start) {
            (Some(latest), _) => Some(latest.token.clone()),
            (None, SinkStart::After(token)) => Some(token.clone()),
            (None, SinkStart::Snapshot | SinkStart::Latest) => None,
        };
        Ok(SinkWriter {
            policy,
            on_overrun: sink.spec.on_overrun,
            may_skip: sink.may_skip,
            generation: sink.generation,
            sequence: in_target.max(sequence(sink.checkpoint.as_ref())),
            stored,
            start,
            reported: reported.filter(|_| !sink.may_skip).map(|reported| reported.token.clone()),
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

    /// The token to subscribe with; none if it begins with a snapshot of all partitions.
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

    /// Whether it may go on with a snapshot after it has missed changes.
    pub fn tolerates_overrun(&self) -> bool {
        self.on_overrun == OnOverrun::Snapshot || self.may_skip
    }

    /// Notes a read from the subscription. `is_drained` says that no further change was waiting.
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

    /// Notes that the target has taken items that were read at `read_us`: so many rows, and any bounds of
    /// snapshots.
    pub fn written(&mut self, rows: u64, bytes: usize, read_us: u64) {
        if rows > 0 || self.policy.commits_empty {
            self.uncommitted.rows += rows;
            self.uncommitted.bytes += bytes;
            self.uncommitted.since_us.get_or_insert(read_us);
        }
    }

    /// Notes the grace period of a pending purge, if there is one. The checkpoint must pass the purge by its
    /// end (rule 96).
    pub fn follow_purge(&mut self, grace_us: Option<u64>) {
        self.purge_grace_us = grace_us;
    }

    /// The time of the next commit.
    pub fn commit_due_us(&self) -> u64 {
        let due_us = match self.uncommitted.since_us {
            None => self.idle_due_us,
            Some(since_us) if self.uncommitted.bytes >= self.policy.max_bytes => since_us,
            Some(since_us) => since_us.saturating_add(self.policy.max_age_us),
        };
        self.purge_grace_us
            .map_or(due_us, |grace_us| due_us.min(self.committed_us + grace_us / COMMITS_PER_GRACE))
    }

    /// Begins a commit, with the token that covers exactly the items written.
    pub fn begin_commit(&mut self, token: String, now_us: u64) -> Commit {
        // Changes may arrive unseen while the target does not answer.
        self.behind_since_us.get_or_insert(now_us);
        let checkpoint = |sequence| Checkpoint { generation: self.generation, sequence, token };
        if self.uncommitted.rows > 0 || self.policy.commits_empty {
            Commit::Target(checkpoint(self.sequence + 1))
        } else if self.sequence == sequence(self.stored.as_ref()) {
            Commit::Catalog(checkpoint(self.sequence))
        } else {
            Commit::Postponed
        }
    }

    /// Ends a commit that has succeeded.
    pub fn end_commit(&mut self, commit: Commit, now_us: u64) -> Committed {
        let rows = std::mem::take(&mut self.uncommitted).rows;
        self.idle_due_us = now_us + IDLE_US;
        self.committed_us = now_us;
        self.behind_since_us = self.drained_us.or(self.behind_since_us).filter(|_| !self.is_drained);
        self.may_skip &= now_us < self.started_us + IDLE_US || self.has_snapshots;
        let checkpoint = match commit {
            Commit::Target(checkpoint) => {
                self.sequence = checkpoint.sequence;
                Some(self.stored.insert(checkpoint).clone())
            }
            Commit::Catalog(checkpoint) => Some(checkpoint),
            Commit::Postponed => None,
        };
        let report = checkpoint.filter(|one| rows > 0 || self.reported.as_ref() != Some(&one.token));
        if let Some(report) = &report {
            self.reported = Some(report.token.clone());
        }
        Committed { rows, report }
    }

    /// The time since which changes may have been waiting for their commit; none if the sink has caught up.
    pub fn behind_since_us(&self) -> Option<u64> {
        self.behind_since_us
    }
}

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
    fn a_pending_purge_brings_the_commit_forward() {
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
