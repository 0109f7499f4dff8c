//! PURE (no I/O, no clock): the cluster's metadata, as a replicated state machine.
//!
//! The [`Catalog`] holds what all nodes must agree on: which nodes are members, where each partition is
//! placed, and which maps, models and other resources exist. It holds no rows.
//!
//! A catalog changes only by [`Catalog::apply`], which is deterministic. The control group (a Raft group, in
//! the crate `embergrid-control`) puts the [`Command`]s in order and every node applies them, so all nodes
//! arrive at the same catalog. This crate performs no I/O and reads no clock.
//!
//! The state machine:
//!
//! - `state`: the [`Catalog`] itself, and the queries about it.
//! - `command`: the commands, their responses, and the deduplication of retries.
//! - `change`: the checks and the effect of each command.
//! - `resource`: the [`kinds`] of resources that users define, and how each is applied.
//! - [`supervisor`]: failure detection, and what to propose when nodes fail, start and return.
//! - `limits`: limits on the contents of the catalog, such as [`MAX_MAPS`].
//!
//! The subjects that it stores, each with its types and the queries about them:
//!
//! - `cluster`: members, [`voters`], the placement of partitions, and health.
//! - `map`: maps, entry processors, and purges of erased rows.
//! - `model`: models, their versions, and the [`Manifest`] that describes a model file.
//! - `binding`: bindings of models to maps, with their revisions and rollouts.
//! - `approval`: changes that wait for a second approver, and which changes those are.
//! - `job`: jobs, which work through stored rows.
//! - `connector`: connections, sources and sinks.
//! - `backup`: open backups, the metadata in a backup, the steps of a restore, backup schedules, and the
//!   ledger of erasures.
//! - `access`: users, grants, OpenID Connect providers, and the cluster's secrets.

mod access;
mod approval;
mod backup;
mod binding;
mod change;
mod cluster;
mod command;
mod connector;
mod job;
mod limits;
mod map;
mod model;
mod resource;
mod state;
pub mod supervisor;

// These re-exports are for other crates. Modules of this crate import each other by path.
pub use access::{
    authority::Authority,
    key::{ClusterKey, SealKey},
    provider::{Provider, TokenNews, UserClaims},
    user::{Action, PreviousToken, User, UserId},
};
pub use approval::{PendingChange, Review, ReviewAction};
pub use backup::{
    Metadata, RestoreRun, RestoreStep, Restoring,
    accounts::Accounts,
    ledger::{ErasureLedger, LedgerEntries},
    map::{MapMetadata, MapTarget, RestoredMap},
    open::OpenBackup,
    owed::OwedErasures,
    schedule::{BackupSchedule, CompleteBackup},
};
pub use binding::{
    Binding, FormerBinding, RULE_ORDER,
    quantity::{Location, Quantity},
    revision_log::{
        RevisionBatch,
        retention::{RevisionRef, SurplusRevision},
    },
    rollout::{
        Candidate, RolloutChange, RolloutCommand,
        guard::{GuardCounts, GuardVerdict},
        jackknife,
        losses::{Losses, PairedLosses},
        outcome::OutcomeCounts,
    },
    shares::{Frequency, ShareCounts},
};
pub use cluster::{
    adaptive_timeout::AdaptiveTimeout,
    configuration::{Configuration, ConfigurationChange, Replica, Step},
    durability::{Durability, FoundReplica, Integrity, Inventory},
    format::Format,
    founding::{DEFAULT_BACKUP_COUNT, DEFAULT_MIN_IN_SYNC, FIRST_ADMINISTRATOR, Founding},
    health::{ClusterHealth, NodeState, Observations},
    member::{Member, MemberState, Node},
    partition_health::Health,
    recovery::{Divergence, FormerHolder, GenerationStart, Offer},
    restart::Restart,
    startup::Holdup,
    voters,
};
pub use command::{
    Command, Response,
    submission::{ResponseCache, Submission, SubmissionId},
};
pub use connector::{
    Checkpoint, Connector, MAX_FINISHED_FILES, MAX_SPLITS, RunState, Seek, Sink, SinkStart, Source, Split,
    command::{ConnectorCommand, SplitChange, TaskId},
    deletes::DeleteEffect,
    pattern::Pattern,
    placement::ConnectorSupport,
};
pub use job::{
    Erasure, Job, JobChange, JobPart, JobStage, JobTally, JobTask, NewJob, RowUpdate, ScanProgress,
    UpdateMode,
    rebuild_scope::RebuildScope,
    restored::{RestoredProgress, SavedPosition},
    verification::{FeatureFindings, Findings},
};
pub use limits::*;
pub use map::{
    Map, MapKind,
    archive::{
        Archive, ArchiveChange, ArchiveOwner, ArchiveReport, ArchiveRequest, ArchiveState, ArchiveSummary,
        MapIdentity, QueuedLabels,
    },
    processor::{Invocation, ProcessorVersion, Processors},
    purge::Purge,
};
pub use model::{
    ElementKind, InputSignature, LoadKey, Model, ModelKind, ModelVersion, NullPolicy,
    backend::BackendKind,
    blob::{Blob, VersionReference},
    manifest::{GoldenFile, InputFile, Manifest, OutputFile},
    output::{OutputRole, OutputSignature},
    processing::{
        Activation, CropRounding, EmbeddedFile, Extent, ImageFile, Interpolation, Pooling, Rewrite, TextFile,
    },
};
pub use resource::{
    change_set::{ChangeSet, Definition, MAX_APPLIED_RESOURCES},
    events::resource_events,
    kind::{KindInfo, Need, ResourceKind},
    kind_named, kinds,
};
pub use state::Catalog;
