//! PURE: the cluster's metadata, as a replicated state machine.
//!
//! A [`Catalog`] changes only by [`Catalog::apply`], which is deterministic. The control group orders the
//! [`Command`]s, so the catalog is the same on every node. The [`supervisor`] decides what to propose when
//! nodes fail, start and return. Users define resources, whose kinds are listed by [`kinds`], and describe a
//! model in its [`Manifest`].

mod adaptive_timeout;
mod authority;
mod backend;
mod backup;
mod balance;
mod binding;
mod blob;
mod change;
mod cluster_health;
mod command;
mod configuration;
mod connector;
mod durability;
mod format;
mod founding;
mod health;
mod invariants;
mod job;
mod key;
mod manifest;
mod map;
mod member;
mod model;
mod model_changes;
mod name;
mod output;
mod processing;
mod processor;
mod provider;
mod purge;
mod quantity;
mod rebuild_scope;
mod recovery;
#[cfg(test)]
mod reference;
mod resource;
mod restart;
mod rollout;
mod schedule;
mod shares;
mod startup;
mod state;
mod submission;
pub mod supervisor;
mod user;
mod verification;
pub mod voters;

pub use adaptive_timeout::AdaptiveTimeout;
pub use authority::Authority;
pub use backend::BackendKind;
pub use backup::{Accounts, MapMetadata, MapTarget, Metadata, RestoreStep, RestoredMap, Restoring};
pub use binding::{Binding, FormerBinding};
pub use blob::{Blob, VersionReference};
#[cfg(test)]
pub(crate) use change::tests::metadata::version as sample_version;
pub use cluster_health::{ClusterHealth, NodeState, Observations};
pub use command::{Command, Response};
pub use configuration::{Configuration, ConfigurationChange, Replica, Step};
pub use connector::{
    Checkpoint, Connector, ConnectorCommand, ConnectorSupport, DeleteEffect, MAX_FINISHED_FILES, MAX_SPLITS,
    Pattern, RunState, Seek, Sink, SinkStart, Source, Split, SplitChange, TaskId,
};
pub use durability::{Durability, FoundReplica, Integrity, Inventory};
pub use format::Format;
pub use founding::{DEFAULT_BACKUP_COUNT, DEFAULT_MIN_IN_SYNC, Founding};
pub use health::Health;
pub use job::{Erasure, Job, JobChange, JobPart, JobStage, JobTally, JobTask, NewJob, RowUpdate, UpdateMode};
pub use key::{ClusterKey, SealKey};
pub use manifest::{GoldenFile, InputFile, Manifest, OutputFile};
pub use map::{Map, MapKind};
pub use member::{Member, MemberState, Node};
pub use model::{ElementKind, InputSignature, LoadKey, Model, ModelKind, ModelVersion, NullPolicy};
pub use output::{OutputRole, OutputSignature};
pub use processing::{
    Activation, CropRounding, Extent, ImageFile, Interpolation, Pooling, Rewrite, TextFile,
};
pub use processor::{Invocation, ProcessorVersion, Processors};
pub use provider::{Provider, UserClaims};
pub use purge::Purge;
pub use quantity::{Location, Quantity};
pub use rebuild_scope::RebuildScope;
pub use recovery::{Divergence, FormerHolder, GenerationStart, Offer};
pub use resource::{
    ChangeSet, Definition, KindInfo, MAX_APPLIED_RESOURCES, Need, ResourceKind, kind_named, kinds,
    resource_events,
};
pub use restart::Restart;
pub use rollout::{
    Candidate, GuardCounts, GuardVerdict, OutcomeCounts, RolloutChange, RolloutCommand,
    revision_log::{RevisionBatch, RevisionRef, SurplusRevision},
};
pub use schedule::{BackupSchedule, CompleteBackup};
pub use shares::{Frequency, ShareCounts};
pub use startup::Holdup;
pub use state::Catalog;
pub use submission::{ResponseCache, Submission, SubmissionId};
pub use user::{Action, PreviousToken, User, UserId};
pub use verification::{FeatureFindings, Findings};

/// The most maps of a cluster.
pub const MAX_MAPS: usize = 4096;
/// The most models of a cluster.
pub const MAX_MODELS: usize = 4096;
/// The most versions of a model, with the removed ones.
pub const MAX_MODEL_VERSIONS: usize = 4096;
/// The most inputs or outputs of a model.
pub const MAX_PORTS: usize = 256;
/// The most aliases of a model or a processor.
pub const MAX_ALIASES: usize = 64;
/// The most versions of all entry processors of a cluster.
pub const MAX_PROCESSOR_VERSIONS: usize = 1024;
/// The most bytes of their modules, all of which every node compiles.
pub const MAX_PROCESSOR_BYTES: usize = 64 << 20;
/// The most bindings of one map, all of which run at every write.
pub const MAX_BINDINGS_OF_A_MAP: usize = 16;
/// The most revisions of a binding on one map that are kept although no row names them.
pub const RECENT_REVISIONS: usize = 100;
/// The most bytes of those, over all bindings of a map.
pub const RECENT_REVISION_BYTES: usize = 2 << 20;
/// The bytes of a map's unused revisions beyond which its log is full.
pub const MAX_REVISION_LOG_BYTES: usize = 16 << 20;
/// The most connections of a cluster.
pub const MAX_CONNECTIONS: usize = 256;
/// The most sources and sinks of a cluster, together.
pub const MAX_CONNECTORS: usize = 256;
/// The most partitions of a cluster.
pub const MAX_PARTITIONS: u16 = 4096;
/// The most members of a cluster, with nodes that are down.
pub const MAX_NODES: usize = 256;
/// The most backups of a partition.
pub const MAX_BACKUPS: u8 = 6;
/// The most configuration changes in one command.
pub const MAX_CONFIGURATION_CHANGES: usize = MAX_PARTITIONS as usize;
/// The number of ended jobs that are kept, and the most unfinished erasures of a map.
pub const MAX_JOBS: usize = 64;
/// The number of verifications of one map that are kept.
pub const MAX_VERIFICATIONS_OF_A_MAP: usize = 8;
/// The most jobs that are running or paused.
pub const MAX_RUNNING_JOBS: usize = 16;
/// The most unfinished backtests of one user.
pub const MAX_BACKTESTS_OF_A_USER: usize = 4;
/// The longest request or result of a backtest, in bytes of JSON.
pub const MAX_BACKTEST_BYTES: usize = 128 << 10;
/// The longest condition or SQL update of a job, in bytes.
pub const MAX_CONDITION_BYTES: usize = 16 << 10;

/// The words after which a report of changes names the rules of a binding. Seeing those takes the grant
/// `read`.
pub const RULE_ORDER: &str = "decides new writes by the rules";
/// The most users of a cluster.
pub const MAX_USERS: usize = 1024;
/// The most OpenID Connect providers of a cluster.
pub const MAX_PROVIDERS: usize = 8;
/// The most users of a provider that the cluster remembers.
pub const MAX_PROVIDER_USERS: usize = 4096;
/// The most backup schedules of a cluster.
pub const MAX_BACKUP_SCHEDULES: usize = 16;
/// The most grants of a user.
pub const MAX_GRANTS: usize = 64;
/// The longest time for which a token stays valid after it was replaced, in milliseconds: 30 days.
pub const MAX_TOKEN_OVERLAP_MS: u64 = 30 * 24 * 3_600_000;
/// The name of the administrator that a cluster is founded with.
pub const FIRST_ADMINISTRATOR: &str = "admin";
/// The most sessions granted by one command.
pub const MAX_SESSION_BLOCK: u32 = 1 << 20;
