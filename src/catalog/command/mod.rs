//! Commands that change the catalog, and its responses.
//!
//! The catalog is the cluster's metadata. The *control group*, a Raft group, puts the commands in order, and
//! every node applies them. [`change`](crate::change) implements the effect of each command. [`submission`]
//! wraps a command for the group's log, so that it takes effect only once even if it is retried.
//!
//! Commands about a node name its *incarnation*, the number of its start, so that a late one cannot affect a
//! node that has restarted since.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

pub(crate) mod submission;

use std::collections::BTreeSet;

use embergrid_api::{admin::Keep, report::job::JobState, resource::Outcome};
use embergrid_types::{
    CatalogVersion, Digest, Epoch, Incarnation, JobId, MapId, NodeId, Result, SessionId, SupervisorTerm,
    Timestamp,
};
use serde::{Deserialize, Serialize};

use crate::{
    access::{authority::Authority, provider::UserClaims, user::UserId},
    approval::Review,
    backup::{RestoreStep, schedule::CompleteBackup},
    binding::{rollout::RolloutCommand, shares::ShareCounts},
    cluster::{
        configuration::ConfigurationChange, durability::Inventory, format::Format, founding::Founding,
        member::Node, restart::Restart,
    },
    connector::command::ConnectorCommand,
    job::{JobChange, NewJob},
    map::archive::ArchiveChange,
    model::{
        ModelVersion,
        blob::{Blob, VersionReference},
    },
    resource::change_set::ChangeSet,
};

/// A change of the cluster's metadata.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// Founds (bootstraps) the cluster.
    Found(Founding),
    /// A node has started and becomes a member. If it was one before, it leaves the partitions of which its
    /// disk has no complete replica.
    StartNode {
        /// The node.
        node: Node,
        /// Compare-and-set on the incarnation, which makes a retried proposal idempotent. 0: the node is not
        /// a member yet. None: unconditional.
        after: Option<Incarnation>,
        /// The replicas found on its disk; none if it kept no rows.
        found: Option<Inventory>,
    },
    /// A node has failed: it leaves all partitions that have another in-sync replica.
    FailNode {
        /// The node.
        node: NodeId,
        /// Its incarnation that has failed.
        incarnation: Incarnation,
    },
    /// A node that was marked as down sends heartbeats again.
    ReturnNode {
        /// The node.
        node: NodeId,
        /// Its incarnation that sends them.
        incarnation: Incarnation,
    },
    /// Prepares a node to be stopped: other nodes take over its replicas, as far as their capacity allows.
    /// Its next start ends the drain.
    DrainNode {
        /// The node.
        node: NodeId,
        /// Its incarnation that will be stopped.
        incarnation: Incarnation,
    },
    /// A node will be stopped and started again: it hands over its primaries, and the cluster waits for it.
    BeginRestart(Restart),
    /// The cluster stops waiting for the node.
    EndRestart(Restart),
    /// A node's disk stays full or hangs: it leaves all partitions that have another in-sync replica, and
    /// stays up.
    FailDisk {
        /// The node.
        node: NodeId,
        /// The incarnation that sends the command.
        incarnation: Incarnation,
    },
    /// A node's disk has recovered.
    RestoreDisk {
        /// The node.
        node: NodeId,
        /// The incarnation that sends the command.
        incarnation: Incarnation,
    },
    /// Drains a node because of bad network links, or ends that drain. The node stays up, and this command
    /// removes it from no in-sync set.
    SetLinkFault {
        /// The node.
        node: NodeId,
        /// The node's present incarnation.
        incarnation: Incarnation,
        /// The nodes that it cannot reach. An empty set ends the drain.
        cut_from: BTreeSet<NodeId>,
    },
    /// Removes a member that is down and does not hold the last copy of any partition. If it starts again, it
    /// joins as a new member.
    ForgetNode {
        /// The node.
        node: NodeId,
        /// Whether to remove it even if it has copies that may have diverged from their partitions, and were
        /// not compared yet (rule 46).
        force: bool,
    },
    /// A new control leader begins a term: promotions that earlier terms have proposed are void if they
    /// are not applied yet.
    Lead,
    /// Changes the configurations of partitions. Each change succeeds or fails on its own, in order.
    Configure(Vec<ConfigurationChange>),
    /// Activates a format that all nodes support.
    Upgrade(Format),
    /// Changes nothing. The previous release cannot decode it, which the upgrade test relies on.
    #[cfg(feature = "next-release")]
    Canary,
    /// Begins a backup, whose cut is the version that this command creates (protocol rule 115).
    OpenBackup {
        /// A random id.
        id: u64,
        /// The node that reads the backup.
        node: NodeId,
    },
    /// Lets go of the rows and definitions of the backup with this cut, whether it is complete or not.
    CloseBackup(CatalogVersion),
    /// A step of a restore.
    Restore(RestoreStep),
    /// Resets every lost partition: it starts over with the best older copy that a node still has on disk, or
    /// empty.
    ResetLost {
        /// Also resets every partition whose holders are all down, and discards the rows that they bring
        /// back. This waives a guarantee: a holder that only seems to be down may answer clients until its
        /// lease has run out.
        unavailable: bool,
    },
    /// Resolves every divergence, in which a copy has committed entries that its partition has continued
    /// without, by discarding one side's writes since it began.
    Resolve(Keep),
    /// Sets the time that each partition's entries carry back to the time that the nodes agree on (protocol
    /// rule 56).
    ResetTime,
    /// Begins a purge, which deletes all that was removed so far from logs and snapshots too (protocol rule
    /// 96).
    BeginPurge {
        /// The map whose removed rows are also taken out of the answers that are kept for retries.
        map: MapId,
    },
    /// Ends the grace period of a purge, and of all earlier ones.
    EnforcePurge(CatalogVersion),
    /// Creates or changes resources: all of them, or none.
    Apply(ChangeSet),
    /// Deletes a resource that no other one refers to, with the data that it owns.
    Delete {
        /// Its kind.
        kind: String,
        /// Its name.
        name: String,
        /// The present time.
        at: Timestamp,
        /// The user who deletes it; none in a cluster without users.
        by: Option<UserId>,
    },
    /// Adds a model version. All members have its bytes already.
    AddModel {
        /// The version.
        version: ModelVersion,
        /// An alias to move to this version.
        alias: Option<String>,
        /// The present time.
        at: Timestamp,
        /// The user who deploys it; none in a cluster without users.
        by: Option<UserId>,
        /// Whether the alias may move a binding that fills a vector column.
        force: bool,
    },
    /// Removes a model version that no alias and no binding refers to.
    RemoveModel {
        /// The model's name.
        model: String,
        /// The version.
        version: u32,
    },
    /// Adds a version of an entry processor, unless the highest version has this module.
    AddProcessor {
        /// The processor's name.
        name: String,
        /// The module, which the nodes have stored.
        module: Blob,
        /// An alias that names the version from now on.
        alias: Option<String>,
    },
    /// Removes a version of an entry processor.
    RemoveProcessor {
        /// The processor's name.
        name: String,
        /// The version.
        version: u32,
    },
    /// Sets the reference data for the drift of one binding.
    SetReference {
        /// The binding's name.
        binding: String,
        /// The map that the rows were taken from, which must still be the binding's.
        map: MapId,
        /// The reference for its features and scores; none for a binding that has only rules.
        histograms: Option<VersionReference>,
        /// The reference for its outcomes, rules and labels; none for a candidate.
        shares: Option<ShareCounts>,
    },
    /// Adds, advances, promotes or rolls back a revision of a binding, which ties a model to a map.
    Rollout(RolloutCommand),
    /// Approves, overrides or rejects a change that waits for a second approver.
    Review(Review),
    /// Forgets [surplus revisions](crate::binding::revision_log::retention::SurplusRevision) that a scan has
    /// found in no row.
    ForgetRevisions {
        /// The map that was scanned.
        map: MapId,
        /// The binding's name and the number of each.
        revisions: BTreeSet<(String, u32)>,
    },
    /// Makes a map reject writes, so that an apply can see that it stays empty, and recreate it.
    Freeze {
        /// The map.
        map: MapId,
        /// A random number, which the apply carries too.
        token: u64,
    },
    /// Lets a map take writes again, if it is still frozen with this token.
    Unfreeze {
        /// The map.
        map: MapId,
        /// The token of the freeze.
        token: u64,
    },
    /// Starts a job. The answer may be an unfinished job that does the same.
    StartJob(NewJob),
    /// Changes a job, at the present time.
    Job(JobId, JobChange, Timestamp),
    /// Changes the state of a source or a sink.
    Connector(ConnectorCommand),
    /// Replaces a user's access token. The present one stays valid for a while.
    RotateToken {
        /// The user's name.
        name: String,
        /// The digest of the new token.
        token: Digest,
        /// The present time.
        at: Timestamp,
        /// The time for which the current token stays valid, in milliseconds.
        overlap_ms: u64,
        /// The user who gets to see the new token; none if it is recovered through a node's data directory.
        by: Option<UserId>,
    },
    /// Ends the present access tokens of a user.
    RevokeUser {
        /// The name of a local user, or `PROVIDER:NAME`, or `PROVIDER:SUB`.
        name: String,
        /// The present time.
        at: Timestamp,
    },
    /// Records the user of a provider's token, which a node has verified.
    RecordUser(UserClaims),
    /// Records the outcome of a scheduled backup.
    EndBackup {
        /// The name of the schedule.
        schedule: String,
        /// The backup, or the reason why it has failed.
        outcome: std::result::Result<CompleteBackup, String>,
    },
    /// Sends a request to the archiver of a map, or records its report.
    Archive {
        /// The map.
        map: MapId,
        /// The [version](crate::Archive::since) of the archive that the sender knows.
        since: CatalogVersion,
        /// The request or the report.
        change: ArchiveChange,
    },
    /// Adds a CA for client connections. The first is active immediately; a later one is announced.
    AddAuthority {
        /// The authority.
        authority: Authority,
        /// Changes nothing if there is one already.
        is_first: bool,
    },
    /// Activates the announced CA, and removes the previous one.
    SwitchAuthority,
    /// Reserves a block of session ids, under which clients number their writes.
    GrantSessions {
        /// The size of the block.
        count: u32,
    },
}

impl Command {
    /// The user on whose behalf it is proposed, if the command records one.
    pub(crate) fn author(&self) -> Option<UserId> {
        match self {
            Command::Apply(ChangeSet { by, .. })
            | Command::Delete { by, .. }
            | Command::AddModel { by, .. }
            | Command::Rollout(RolloutCommand { by, .. })
            | Command::RotateToken { by, .. }
            | Command::StartJob(NewJob { by, .. })
            | Command::Job(_, JobChange::Resume(by), _) => *by,
            Command::Review(review) => Some(review.by),
            Command::Connector(
                ConnectorCommand::Resume { adopter, .. } | ConnectorCommand::Reset { adopter, .. },
            ) => *adopter,
            _ => None,
        }
    }
}

/// The response to a [`Command`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Response {
    /// The command has taken effect.
    Done,
    /// The command was withdrawn before it took effect, and never will.
    Withdrawn,
    /// The cluster is founded, or a node has started.
    Started {
        /// The node's incarnation.
        incarnation: Incarnation,
        /// Whether every partition has begun a new generation, because the rows of the previous one are lost.
        new_generation: bool,
    },
    /// The node is up, down or draining, as requested.
    Node {
        /// Whether anything changed.
        changed: bool,
    },
    /// A term has begun.
    Leads {
        /// Its number.
        term: SupervisorTerm,
    },
    /// The result of each change, in order: the new epoch, or an error.
    Configured(Vec<Result<Epoch>>),
    /// The lost partitions were reset.
    Reset {
        /// Their number.
        partitions: u16,
    },
    /// The outcome for each resource of the set, in its order.
    Applied(Vec<Outcome>),
    /// The set of resources or the rollout was not applied, because one of its resources has changed since
    /// its preview. This is not an error, so that it passes through the log: the node that proposed it has
    /// caught up when it gets the response.
    Outdated,
    /// The model version exists.
    Model {
        /// Its number.
        version: u32,
        /// Whether anything changed.
        changed: bool,
    },
    /// The model version was removed.
    ModelRemoved,
    /// The version of the processor exists.
    Processor {
        /// Its number.
        version: u32,
        /// Whether this command has added it.
        is_new: bool,
    },
    /// The backup is open.
    BackupOpened {
        /// The catalog version as of which it has the cluster.
        cut: CatalogVersion,
    },
    /// The job exists.
    Job {
        /// Its id.
        id: JobId,
        /// Its present state.
        state: JobState,
    },
    /// The user has the new token, is revoked, or is recorded.
    User {
        /// Whether anything changed.
        changed: bool,
    },
    /// The CA was added or activated, as requested.
    Authority {
        /// Whether anything changed.
        changed: bool,
    },
    /// The sessions `first`, `first + 1`, .. are granted.
    Sessions {
        /// The first of the block.
        first: SessionId,
        /// The size of the block.
        count: u32,
    },
    /// The command was not applied, and waits for a second approver.
    Held {
        /// The number of the pending change.
        change: u32,
    },
}
