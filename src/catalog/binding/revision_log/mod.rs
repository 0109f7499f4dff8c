//! The history of each binding, the resource that says which model and rules score the rows of a map.
//!
//! Every change of a binding's definition or of its model version makes a numbered *revision*. The log keeps
//! old revisions for rollbacks, and to explain the stored rows that name them. Revisions outlive their
//! binding, so that its map never has two revisions of one number. [`retention`] decides when they are
//! forgotten.
//!
//! A binding's name may be used on several maps over time. A revision belongs to its map: the size limits
//! hold for each map, and nothing that happens on another map removes it. Only the numbering continues across
//! those maps, because rollouts identify a revision by the binding's name and its number alone.

pub(crate) mod retention;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use embergrid_api::{
    report::revisions::{RevisionLog, RevisionReport, RevisionState},
    resource::{
        Json,
        binding::{BindingFile, BindingSpec},
    },
};
use embergrid_types::{BindingId, Error, MapId, Result, Timestamp};
use serde::{Deserialize, Serialize};

pub(crate) use self::retention::{evict, forget, trim};
use super::{Binding, quantity::Quantity};
use crate::{backup::map::RestoredMap, limits::RECENT_REVISION_BYTES, map::Map, state::Catalog};

/// The revisions by the binding's name, and then by number.
pub(crate) type RevisionLogs = BTreeMap<String, BTreeMap<u32, Arc<Revision>>>;

/// One definition that a binding has had.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Revision {
    id: BindingId,
    map: MapId,
    spec: BindingSpec,
    model_version: Option<u32>,
    quantities: BTreeMap<String, Quantity>,
    /// Whether its model was deleted. Another one may have taken the name.
    is_orphaned: bool,
    /// The approximate size of the revision as JSON, in bytes.
    bytes: usize,
    event: Event,
}

/// The revisions of one step of a restore, each with the name of its binding and its number.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RevisionBatch(Vec<(String, u32, Arc<Revision>)>);

impl RevisionBatch {
    /// Splits logs into batches of about [`RECENT_REVISION_BYTES`].
    pub(crate) fn split(logs: &RevisionLogs) -> Vec<RevisionBatch> {
        let mut batches = BTreeMap::<usize, RevisionBatch>::new();
        let mut bytes = 0_usize;
        for (name, revisions) in logs {
            for (number, revision) in revisions {
                bytes = bytes.saturating_add(revision.bytes);
                let batch = batches.entry(bytes / RECENT_REVISION_BYTES).or_default();
                batch.0.push((name.clone(), *number, revision.clone()));
            }
        }
        batches.into_values().collect()
    }

    /// Adds the revisions to the logs, under new ids if a single map is `restored`. A revision is skipped if
    /// another map has taken its number since the restore began.
    pub(crate) fn add_to(&self, logs: &mut RevisionLogs, restored: Option<&RestoredMap>) {
        for (name, number, revision) in &self.0 {
            let mut revision = Revision::clone(revision);
            if let Some(restored) = restored {
                revision.id = restored.binding(revision.id);
                revision.map = restored.map(revision.map);
            }

            let log = logs.entry(name.clone()).or_default();
            if log.get(number).is_none_or(|present| present.map == revision.map) {
                log.insert(*number, Arc::new(revision));
            }
        }
    }
}

/// The last event of a revision.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Event {
    pub(crate) at: Timestamp,
    pub(crate) text: String,
    pub(crate) rolled_back_by: Option<Actor>,
}

/// The initiator of a rollback: a user, or a guard (an automatic check of a rollout).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Actor {
    User,
    Guard,
}

impl Event {
    /// An event other than a rollback.
    pub(crate) fn new(at: Timestamp, text: impl Into<String>) -> Self {
        Event { at, text: text.into(), rolled_back_by: None }
    }
}

impl Revision {
    pub(crate) fn id(&self) -> BindingId {
        self.id
    }

    pub(crate) fn map(&self) -> MapId {
        self.map
    }

    /// A copy of the revision for a map that is restored under the name `map`.
    pub(crate) fn with_map_name(&self, map: &str) -> Revision {
        Revision { spec: BindingSpec { map: map.to_owned(), ..self.spec.clone() }, ..self.clone() }
    }

    /// The revision's model version, unless the model was deleted.
    pub(crate) fn live_model(&self) -> Option<(&str, u32)> {
        if self.is_orphaned { None } else { self.model() }
    }

    fn model(&self) -> Option<(&str, u32)> {
        Some((self.spec.model_name()?, self.model_version?))
    }
}

/// Adds a revision, or replaces its event.
pub(crate) fn record(catalog: &mut Catalog, binding: &Binding, event: Event) {
    let Binding { id, map, spec, model_version, quantities, .. } = binding.clone();
    let mut revision =
        Revision { id, map, spec, model_version, quantities, is_orphaned: false, bytes: 0, event };
    revision.bytes = Json::of(&revision).to_string().len();

    let revisions = Arc::make_mut(&mut catalog.stored.revision_logs).entry(binding.name.clone()).or_default();
    revisions.insert(binding.revision, Arc::new(revision));
}

/// Adds the revisions that an apply or the move of an alias has made. Returns their maps.
pub(crate) fn record_new(catalog: &mut Catalog, at: Timestamp) -> BTreeSet<MapId> {
    let is_new = |binding: &&Arc<Binding>| catalog.revision(&binding.name, binding.revision).is_none();
    let new: Vec<_> = catalog.bindings().filter(is_new).cloned().collect();
    for binding in &new {
        // If the spec is unchanged, the revision can only come from a new version behind its alias.
        let has_moved = catalog.previous(binding).is_some_and(|previous| previous.spec == binding.spec);
        let text = if has_moved { "its alias was moved" } else { "applied" };
        record(catalog, binding, Event::new(at, text));
    }
    new.iter().map(|binding| binding.map).collect()
}

/// Gives the revisions of a map to the one that has been recreated in its place.
pub(crate) fn move_to(catalog: &mut Catalog, old: MapId, new: MapId) {
    let all = Arc::make_mut(&mut catalog.stored.revision_logs).values_mut().flat_map(BTreeMap::values_mut);
    for revision in all.filter(|revision| revision.map == old) {
        Arc::make_mut(revision).map = new;
    }
}

/// Marks the revisions of a deleted model, so that they do not resolve to a later model of the same name.
pub(crate) fn orphan(catalog: &mut Catalog, model: &str) {
    let all = Arc::make_mut(&mut catalog.stored.revision_logs).values_mut().flat_map(BTreeMap::values_mut);
    for revision in all.filter(|revision| revision.spec.model_name() == Some(model)) {
        Arc::make_mut(revision).is_orphaned = true;
    }
}

impl Catalog {
    fn revision(&self, name: &str, number: u32) -> Option<&Revision> {
        self.stored.revision_logs.get(name)?.get(&number).map(Arc::as_ref)
    }

    /// The revisions of all bindings.
    fn all_revisions(&self) -> impl Iterator<Item = &Arc<Revision>> {
        self.stored.revision_logs.values().flat_map(BTreeMap::values)
    }

    /// The revision that a rollback of this binding returns to.
    fn previous(&self, binding: &Binding) -> Option<&Revision> {
        self.revision(&binding.name, binding.previous?)
    }

    /// The number of the next revision under this name.
    pub(crate) fn next_revision(&self, name: &str) -> u32 {
        let newest = self.stored.revision_logs.get(name).and_then(BTreeMap::last_key_value);
        newest.map_or(1, |(number, _)| number.saturating_add(1))
    }

    /// The model versions that a binding keeps from being removed: the stable one, the candidate's, and that
    /// of a rollback.
    pub(crate) fn models_held<'a>(&'a self, binding: &'a Binding) -> impl Iterator<Item = (&'a str, u32)> {
        let candidate = binding.candidate.as_ref().and_then(|candidate| candidate.binding.model());
        [binding.model(), candidate, self.previous(binding).and_then(Revision::model)].into_iter().flatten()
    }

    /// A binding as it was in one of its revisions, without former definitions.
    ///
    /// # Errors
    /// `not_found` if the revision is forgotten, or its model version was removed.
    pub fn binding_at(&self, name: &str, number: u32) -> Result<Binding> {
        let revision = self.revision(name, number).ok_or_else(|| {
            Error::not_found(format!("the binding `{name}` has no revision {number}"))
                .hint(format!("`embergrid binding revisions {name}` shows those that are kept"))
        })?;

        let version = match revision.model() {
            None => None,
            Some((model, version)) => match self.model_version(model, version) {
                Ok(found) if !revision.is_orphaned => Some(found.as_ref()),
                _ => {
                    return Err(Error::not_found(format!(
                        "{model}@{version}, the model of revision {number} of `{name}`, was removed"
                    )));
                }
            },
        };

        let file = BindingFile { name: name.to_owned(), spec: revision.spec.clone() };
        let binding = Binding::new(revision.id, file, revision.map, revision.quantities.clone(), version);
        Ok(Binding { revision: number, ..binding })
    }

    /// The name of the binding that has had a revision with this id and number.
    pub fn name_of_revision(&self, id: BindingId, number: u32) -> Option<&str> {
        for (name, log) in self.stored.revision_logs.iter() {
            if log.get(&number).is_some_and(|revision| revision.id == id) {
                return Some(name.as_str());
            }
        }
        None
    }

    /// A warning if logged revisions have scored with a model version that is removed. It names none of them:
    /// the user who removes a model may not see its bindings.
    pub fn model_removal_warning(&self, model: &str, version: u32) -> Option<String> {
        let has_scored = self.all_revisions().any(|revision| revision.live_model() == Some((model, version)));
        if !has_scored {
            return None;
        }
        Some(
            "rows that it has scored keep their scores and stored reasons, but can no longer be explained"
                .to_owned(),
        )
    }

    /// Whether a logged revision has stored its outcomes in this column of a map.
    pub fn has_decided_into(&self, map: MapId, column: &str) -> bool {
        self.all_revisions()
            .filter(|revision| revision.map == map)
            .filter_map(|revision| revision.spec.decision.as_ref())
            .any(|decision| decision.column == column)
    }

    /// The approximate size of all revision logs, in bytes.
    pub fn revision_bytes(&self) -> usize {
        self.all_revisions().map(|revision| revision.bytes).sum()
    }

    /// The map of each revision under a binding's name, from the newest. The binding's present map comes
    /// first: after the restore of a map, another may have later revisions.
    pub fn maps_of_revisions(&self, name: &str) -> impl Iterator<Item = &Arc<Map>> {
        let present = self.stored.bindings.get(name).map(|binding| binding.map);
        let newest_first = self.stored.revision_logs.get(name).into_iter().flat_map(|log| log.values().rev());
        let ids = present.into_iter().chain(newest_first.map(|revision| revision.map));
        ids.filter_map(|id| self.stored.maps.get(&id))
    }

    /// The revisions of a map's binding, which may have been deleted.
    pub fn revision_log(&self, map: MapId, name: &str) -> RevisionLog {
        let live = self.stored.bindings.get(name).filter(|binding| binding.map == map);
        let log = self.stored.revision_logs.get(name).into_iter().flatten();

        let mut revisions = Vec::new();
        for (&number, revision) in log.filter(|(_, revision)| revision.map == map) {
            let state = match live {
                _ if revision.event.rolled_back_by.is_some() => RevisionState::RolledBack,
                Some(binding) if number == binding.revision => RevisionState::Stable,
                Some(binding) if number == binding.newest_revision() => RevisionState::Candidate,
                Some(binding) if Some(number) == binding.previous => RevisionState::Previous,
                _ => RevisionState::Replaced,
            };
            revisions.push(RevisionReport {
                revision: number,
                state,
                model: revision.model().map(|(name, version)| format!("{name}@{version}")),
                at: revision.event.at.to_string(),
                event: revision.event.text.clone(),
                spec: Json::of(&revision.spec),
            });
        }
        RevisionLog { revisions }
    }

    /// The last time at which a guard has rolled back a candidate of this binding.
    pub fn last_guard_rollback(&self, name: &str) -> Option<Timestamp> {
        let map = self.stored.bindings.get(name)?.map;
        let all = self.stored.revision_logs.get(name)?;
        let mut events = all.values().filter(|revision| revision.map == map).map(|revision| &revision.event);
        events.rfind(|event| event.rolled_back_by == Some(Actor::Guard)).map(|event| event.at)
    }
}
