//! The [`Catalog`]: the metadata that all nodes of a cluster agree on, and the basic queries about it.
//!
//! Every node applies the same commands in the same order with [`Catalog::apply`], and so holds the same
//! catalog. It has several version counters, so that a reader can tell which part has changed.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Values},
    sync::Arc,
};

use embergrid_api::resource::binding::{ModelReference, Target};
use embergrid_types::{
    CatalogVersion, ConnectorId, ConnectorsVersion, Error, JobId, JobsVersion, MapId, NodeId, PartitionId,
    PlacementVersion, Result, SessionId, SupervisorTerm,
};
use serde::{Deserialize, Serialize};

use crate::{
    access::{
        authority::Authority,
        disclosure::{missing, unknown},
        key::ClusterKey,
        provider::Provider,
        revocation::Revocations,
        user::{User, UserId},
    },
    approval::Approvals,
    backup::{Restoring, ledger::ErasureLedger, open::OpenBackup},
    binding::Binding,
    change,
    cluster::{configuration::Configuration, format::Format, invariants, member::Member, restart::Restart},
    command::{Command, Response},
    job::Job,
    map::archive::ArchiveState,
    map::{Map, purge::Purge},
    model::{Model, ModelVersion},
    resource::{Stored, resource_versions::ResourceVersions},
};

/// The cluster's metadata. It is cheap to clone, because its parts are shared.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Catalog {
    /// Increases by one with every change of resources.
    pub version: CatalogVersion,
    /// Increases by one with every change of members, configurations and the supervisor's term.
    pub placement: PlacementVersion,
    /// Increases by one with every change of jobs.
    pub jobs_version: JobsVersion,
    /// Increases by one whenever a sink reports its position or a scheduled backup ends, which leaves
    /// `version` as it is.
    pub connectors_version: ConnectorsVersion,
    /// The cluster's random id; zero before the cluster is founded.
    pub cluster: u64,
    /// The key that its nodes share; none before the cluster is founded.
    pub key: Option<ClusterKey>,
    /// The number of partitions. Fixed when the cluster is founded, zero before.
    pub partition_count: u16,
    /// Backups of each partition. Fixed when the cluster is founded, zero before.
    pub backup_count: u8,
    /// The smallest in-sync set that may commit, with the primary. Fixed when the cluster is founded, zero
    /// before.
    pub min_in_sync: u8,
    /// The supervisor's term. Every new control leader increases it.
    pub term: SupervisorTerm,
    /// The active format of the commands and messages between nodes.
    pub format: Format,
    /// The backups that are being taken, by their cuts.
    pub(super) open_backups: BTreeMap<CatalogVersion, OpenBackup>,
    /// The restore that is open.
    pub restoring: Option<Arc<Restoring>>,
    /// The next map id at the time when a restore was aborted. No client has opened a map with a lower id.
    pub(super) aborted_below: Option<MapId>,
    /// Whether an operator has forced a new cluster from one node's log, and that node has not started since.
    pub(super) is_forced: bool,
    /// The version at which an operator last set back the time that the partitions' entries carry.
    pub time_reset: CatalogVersion,
    /// The progress of purges, which delete erased rows from logs and snapshots.
    pub purge: Arc<Purge>,
    /// The erasures that a restore has to apply again.
    pub ledger: Arc<ErasureLedger>,
    /// The planned restart that the cluster waits for.
    pub restart: Option<Restart>,
    pub(super) members: BTreeMap<NodeId, Member>,
    /// The configuration of each partition, indexed by its id.
    pub(super) configurations: Arc<Vec<Configuration>>,
    /// The resources that a backup contains, such as maps, models, bindings and connectors.
    pub(super) stored: Stored,
    pub(super) resource_versions: ResourceVersions,
    pub(super) jobs: BTreeMap<JobId, Arc<Job>>,
    pub(super) archives: BTreeMap<MapId, ArchiveState>,
    pub(super) users: BTreeMap<String, Arc<User>>,
    pub(super) providers: BTreeMap<String, Arc<Provider>>,
    /// The revoked tokens of present and former providers.
    #[serde(default)]
    pub(super) revocations: Arc<Revocations>,
    /// The users who have created or changed each connector. It is not backed up.
    pub(super) connector_authors: BTreeSet<(UserId, ConnectorId)>,
    /// The changes that wait for a second approver. They are not backed up.
    pub(super) approvals: Approvals,
    /// The active certificate authority, and the one that is announced to follow it.
    pub(super) authorities: Vec<Arc<Authority>>,
    pub(super) next: Next,
}

/// The next ids. No id is ever reused.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Next {
    pub(super) map: u32,
    pub(super) schema: u32,
    pub(super) binding: u32,
    /// Identifies one addition of a replica to a partition.
    pub(super) join: u64,
    pub(super) session: u64,
    pub(super) job: u32,
    pub(super) user: u32,
}

impl Default for Next {
    fn default() -> Self {
        Next { map: 1, schema: 1, binding: 1, join: 1, session: 1, job: 1, user: 1 }
    }
}

impl Catalog {
    /// Applies a command completely, or returns an error and changes nothing. Deterministic.
    ///
    /// It asks for no second approver, so that a copy of the catalog can preview any command. The entries of
    /// the control group's log go through `commit`, which does.
    pub fn apply(&mut self, command: &Command) -> Result<Response> {
        if !embergrid_base::mutant::checks_whole_state() {
            return change::apply(self, command);
        }

        // The simulator's build checks the invariants after every command, which is too slow for a real node.
        let before = self.clone();
        let response = change::apply(self, command);
        invariants::check_step(&before, self);
        response
    }

    /// Whether the cluster has been founded.
    pub fn is_founded(&self) -> bool {
        self.cluster != 0
    }

    /// The nodes of the cluster.
    pub fn members(&self) -> Values<'_, NodeId, Member> {
        self.members.values()
    }

    /// A node of the cluster.
    pub fn member(&self, node: NodeId) -> Option<&Member> {
        self.members.get(&node)
    }

    /// The next id for a client session: all lower ids, from 1, were handed out. The catalog does not know
    /// which sessions have ended.
    pub fn next_session(&self) -> SessionId {
        SessionId(self.next.session)
    }

    /// Every partition's configuration, by partition.
    pub fn configurations(&self) -> &[Configuration] {
        &self.configurations
    }

    /// A partition's configuration.
    pub fn configuration(&self, partition: PartitionId) -> Option<&Configuration> {
        self.configurations.get(usize::from(partition.0))
    }

    /// The maps, by id.
    pub fn maps(&self) -> Values<'_, MapId, Arc<Map>> {
        self.stored.maps.values()
    }

    /// The map of this name.
    pub fn map(&self, name: &str) -> Result<&Arc<Map>> {
        let found = self.stored.map_ids.get(name).and_then(|id| self.stored.maps.get(id));
        found.ok_or_else(|| unknown("map", name))
    }

    /// The map of this id.
    pub fn map_by_id(&self, id: MapId) -> Option<&Arc<Map>> {
        self.stored.maps.get(&id)
    }

    /// Whether a map has ever had this id.
    pub fn has_named(&self, id: MapId) -> bool {
        id.0 < self.next.map
    }

    /// The models by name.
    pub fn models(&self) -> &BTreeMap<String, Arc<Model>> {
        &self.stored.models
    }

    /// The model of this name.
    pub fn model(&self, name: &str) -> Result<&Arc<Model>> {
        self.stored.models.get(name).ok_or_else(|| unknown("model", name))
    }

    /// Every version of every model.
    pub fn model_versions(&self) -> impl Iterator<Item = &Arc<ModelVersion>> {
        self.stored.models.values().flat_map(|model| model.versions().values())
    }

    /// A version of a model, by number.
    pub fn model_version(&self, name: &str, version: u32) -> Result<&Arc<ModelVersion>> {
        self.model(name)?.version(name, version)
    }

    /// The model version that a reference resolves to now.
    pub fn resolve(&self, reference: &ModelReference) -> Result<&Arc<ModelVersion>> {
        let model = self.model(&reference.name)?;
        match &reference.target {
            Target::Version(version) => model.version(&reference.name, *version),
            Target::Content(content) => {
                model.version(&reference.name, self.model_version_with(&reference.name, *content, None)?)
            }
            Target::Alias(alias) => {
                let version = model.aliases.get(alias).ok_or_else(|| {
                    missing("alias", alias, model.aliases.keys())
                        .within(format_args!("model `{}`", reference.name))
                })?;
                model.version(&reference.name, *version)
            }
        }
    }

    /// The model version that a client asks for: `name@alias`, `name@1`, or `name` for the highest one.
    pub fn select_model(&self, text: &str) -> Result<&Arc<ModelVersion>> {
        if text.contains('@') {
            return self.resolve(&text.parse()?);
        }
        let latest = self.model(text)?.versions.values().next_back();
        latest.ok_or_else(|| Error::not_found(format!("all versions of the model `{text}` were removed")))
    }

    /// The bindings, which tie models to maps, by name.
    pub fn bindings(&self) -> Values<'_, String, Arc<Binding>> {
        self.stored.bindings.values()
    }

    /// The binding of this name.
    pub fn binding(&self, name: &str) -> Result<&Arc<Binding>> {
        self.stored.bindings.get(name).ok_or_else(|| unknown("binding", name))
    }

    /// The model version that a binding runs; none if it has only rules.
    pub fn model_of(&self, binding: &Binding) -> Result<Option<&Arc<ModelVersion>>> {
        binding.model().map(|(name, version)| self.model_version(name, version)).transpose()
    }

    /// The jobs, oldest first.
    pub fn jobs(&self) -> Values<'_, JobId, Arc<Job>> {
        self.jobs.values()
    }

    /// The job of this id.
    pub fn job(&self, id: JobId) -> Result<&Arc<Job>> {
        self.jobs.get(&id).ok_or_else(|| {
            Error::not_found(format!("there is no job {id}"))
                .hint("`embergrid job list` shows the existing jobs")
        })
    }

    /// The local users, by name. While there are none, clients need no access token.
    pub fn users(&self) -> Values<'_, String, Arc<User>> {
        self.users.values()
    }

    /// The local user or the user of a provider with this id; none if it was removed.
    pub fn user_by_id(&self, id: UserId) -> Option<&Arc<User>> {
        self.users()
            .chain(self.providers.values().flat_map(|provider| provider.users()))
            .find(|user| user.id == id)
    }

    /// Whether clients need an access token. Once there are users, there always is one who can manage them.
    pub fn has_users(&self) -> bool {
        !self.users.is_empty()
    }

    /// The authorities that clients should trust: the one that signs the certificates of nodes, and the one
    /// that will, if it is announced. None before the first node has made one.
    pub fn authorities(&self) -> &[Arc<Authority>] {
        &self.authorities
    }

    /// The bindings of a map, by name.
    pub fn bindings_of(&self, map: MapId) -> impl Iterator<Item = &Arc<Binding>> {
        self.stored.bindings.values().filter(move |binding| binding.map == map)
    }

    /// A catalog that contains only the placement of partitions, for tests of the code that follows it.
    pub fn placed(placement: PlacementVersion, configurations: Vec<Configuration>) -> Self {
        Catalog { placement, configurations: Arc::new(configurations), ..Catalog::default() }
    }
}

impl Model {
    fn version(&self, name: &str, version: u32) -> Result<&Arc<ModelVersion>> {
        self.versions.get(&version).ok_or_else(|| {
            let known: Vec<String> = self.versions.keys().map(u32::to_string).collect();
            Error::not_found(format!("the model `{name}` has no version {version}"))
                .hint(format!("its versions are {}", known.join(", ")))
        })
    }
}
