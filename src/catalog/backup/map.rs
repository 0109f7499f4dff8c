//! Extracts the metadata of one map from a backup, to restore that map into a running cluster (protocol rule
//! 104).
//!
//! The extract has the map, its *latest map* (the read-only map with the newest event of each entity), its
//! *bindings* (which score its rows with a model) with their *revisions* (their numbered definitions), and
//! the model versions that those use. It also has the map's unfinished jobs, and the versions of processors
//! that these run. The map may be restored under another name, which [`MapTarget`] gives.
//! The cluster always assigns new ids, so that nothing meant for a dropped map can reach the restored one.
//! [`RestoredMap`] translates the ids of the backup to these.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use embergrid_base::row::enrichment::Section;
use embergrid_types::{BindingId, Error, MapId, Result, check_name};
use serde::{Deserialize, Serialize};

use super::{Metadata, owed::SavedErasures};
use crate::{access::disclosure::missing, binding::Binding, map::Map, model::Model, resource::Stored};

/// The choice of one map of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapTarget {
    /// The map's name in the backup.
    pub map: String,
    /// The map's name in the cluster.
    pub name: String,
}

impl MapTarget {
    /// The name in the cluster of the latest map or of a binding. If the map is restored under another name,
    /// that becomes a prefix: with the new name `copy`, the binding `fraud` becomes `copy-fraud`.
    pub fn rename(&self, former: &str) -> String {
        if self.map == self.name { former.to_owned() } else { format!("{}-{former}", self.name) }
    }
}

/// One map of a backup, with its names in the cluster and its ids in the backup.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MapMetadata {
    pub(crate) target: MapTarget,
    /// The map's resources.
    pub metadata: Metadata,
    /// All binding ids that the map's rows may record as the producer of a score.
    pub(crate) binding_ids: BTreeSet<BindingId>,
    /// The numbers of its revisions, by the name of their binding, which may have been deleted.
    pub(crate) revisions: BTreeMap<String, BTreeSet<u32>>,
}

/// The ids that a cluster has given to a map which is being restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredMap {
    /// The map's names.
    pub target: MapTarget,
    /// The ids of the map and of its latest map, by those in the backup.
    pub maps: BTreeMap<MapId, MapId>,
    /// The ids of its bindings, by those in the backup.
    pub bindings: BTreeMap<BindingId, BindingId>,
}

impl Metadata {
    /// Extracts one map. Its sources and sinks are left out, because their positions belong to the time of
    /// the backup.
    ///
    /// # Errors
    /// `not_found` if there is no such map; `invalid` for a latest map, or if a new name is not valid.
    pub fn of_map(&self, target: MapTarget) -> Result<MapMetadata> {
        let all = &self.stored;
        let Some(map) = all.maps.values().find(|map| map.name == target.map) else {
            return Err(missing("map", &target.map, all.map_ids.keys()).within("the backup"));
        };
        if let Some(parent) = map.latest_of.and_then(|id| all.maps.get(&id)) {
            return Err(Error::invalid(format!(
                "the map `{}` holds the latest rows of `{}`",
                map.name, parent.name
            ))
            .hint("restore that map instead, which restores both"));
        }

        // The map's family is the map itself and its latest map.
        let family = all.maps.values().filter(|other| other.id == map.id || other.latest_of == Some(map.id));
        let mut new_names = BTreeMap::new();
        for member in family.clone() {
            let new_name =
                if member.id == map.id { target.name.clone() } else { target.rename(&member.name) };
            new_names.insert(member.name.as_str(), new_name);
        }

        let mut stored = Stored::default();
        for member in family {
            let mut renamed = renamed_map(member, &new_names);
            if member.id == map.id && target.name != target.map {
                renamed.copy_of = Some(map.original_name().to_owned());
                // If the copy were protected, it would hold back changes of the live maps that it looks up.
                renamed.requires_approval = false;
                // The archive belongs to the original, which may still be writing it.
                renamed.archive = None;
            }
            stored.maps.insert(member.id, Arc::new(renamed));
        }
        self.copy_bindings(map.id, &target, &mut stored);
        self.copy_models(&target, &mut stored);

        let jobs: Vec<_> = self.jobs.iter().filter(|job| job.map == map.id).cloned().collect();
        for call in jobs.iter().filter_map(|job| job.invocation()) {
            let version = all.processors.select(&call.processor)?;
            let processor = stored.processors.0.entry(version.name.clone()).or_default();
            Arc::make_mut(processor).versions.insert(version.version, version.clone());
        }

        let revisions: BTreeMap<String, BTreeSet<u32>> = stored
            .revision_logs
            .iter()
            .map(|(name, log)| (name.clone(), log.keys().copied().collect()))
            .collect();
        for name in new_names.values() {
            check_name("map", name)?;
        }
        for name in stored.bindings.keys().chain(revisions.keys()) {
            check_name("binding", name)?;
        }

        let logged_ids =
            stored.revision_logs.values().flat_map(BTreeMap::values).map(|revision| revision.id());
        let binding_ids =
            stored.bindings.values().flat_map(|binding| ids_of(binding)).chain(logged_ids).collect();
        let metadata = Metadata { stored, jobs, erasures: SavedErasures::default(), ..*self };
        Ok(MapMetadata { target, metadata, binding_ids, revisions })
    }

    /// Copies the bindings of a map under their new names, with their drift references and revision logs.
    fn copy_bindings(&self, map: MapId, target: &MapTarget, to: &mut Stored) {
        for (old_name, binding) in self.stored.bindings.iter().filter(|(_, binding)| binding.map == map) {
            let name = target.rename(old_name);
            let rename = |copy: &mut Binding| {
                copy.name.clone_from(&name);
                copy.spec.map.clone_from(&target.name);
            };
            to.bindings.insert(name.clone(), Arc::new(binding.edited(&rename)));
            if let Some(shares) = self.stored.reference_shares.get(old_name) {
                to.reference_shares.insert(name, shares.clone());
            }
        }

        // A log outlives its binding, and may also have revisions of other maps.
        for (old_name, revisions) in self.stored.revision_logs.iter() {
            for (number, revision) in revisions.iter().filter(|(_, revision)| revision.map() == map) {
                let log = Arc::make_mut(&mut to.revision_logs).entry(target.rename(old_name)).or_default();
                log.insert(*number, Arc::new(revision.with_map_name(&target.name)));
            }
        }
    }

    /// Copies the model versions of the bindings and revisions in `to`, with their aliases and reference
    /// data.
    fn copy_models(&self, target: &MapTarget, to: &mut Stored) {
        let logged =
            to.revision_logs.values().flat_map(BTreeMap::values).filter_map(|revision| revision.live_model());
        let used: BTreeSet<_> =
            to.bindings.values().filter_map(|binding| binding.model()).chain(logged).collect();

        for (name, model) in &self.stored.models {
            let is_used = |version: &u32| used.contains(&(name.as_str(), *version));

            // The versions that are left out count as removed, so that their numbers are not reused.
            let mut part = Model::clone(model);
            part.retired.extend(model.versions.keys().filter(|version| !is_used(version)));
            part.versions.retain(|version, _| is_used(version));
            part.aliases.retain(|_, version| is_used(version));
            part.provenance.retain(|version, _| is_used(version));
            part.references.retain(|version, _| is_used(version));
            for by_binding in part.references.values_mut() {
                let renamed = by_binding.iter().map(|(binding, blob)| (target.rename(binding), *blob));
                *by_binding = renamed.filter(|(binding, _)| to.bindings.contains_key(binding)).collect();
            }

            if !part.versions.is_empty() {
                to.models.insert(name.clone(), Arc::new(part));
            }
        }
    }
}

/// A map under its new name, with the new names of the maps of its family wherever it refers to them.
fn renamed_map(map: &Map, names: &BTreeMap<&str, String>) -> Map {
    let rename = |name: &mut String| {
        if let Some(new_name) = names.get(name.as_str()) {
            name.clone_from(new_name);
        }
    };

    let mut map = map.clone();
    rename(&mut map.name);
    if let Some(rolling) = &mut map.rolling
        && let Some(latest) = &mut rolling.latest
    {
        rename(&mut latest.map);
    }
    for section in &mut map.enrichment.sections {
        match section {
            Section::Lookup(lookup) => rename(&mut lookup.map),
            Section::Windows(_) | Section::Dropped => {}
        }
    }
    map
}

/// The ids under which a binding may have stored scores: its former ones, its candidate's and its own.
fn ids_of(binding: &Binding) -> impl Iterator<Item = BindingId> {
    let candidate = binding.candidate.iter().map(|candidate| candidate.binding.id);
    binding.former.iter().map(|former| former.id).chain(candidate).chain([binding.id])
}

impl Binding {
    /// Returns a copy in which `edit` has been applied to the binding and to its candidate.
    pub(crate) fn edited(&self, edit: &dyn Fn(&mut Binding)) -> Binding {
        let mut copy = self.clone();
        edit(&mut copy);
        if let Some(candidate) = &mut copy.candidate {
            edit(Arc::make_mut(&mut Arc::make_mut(candidate).binding));
        }
        copy
    }
}

impl RestoredMap {
    /// The cluster's id for a map of the backup that it restores.
    pub(crate) fn map(&self, former: MapId) -> MapId {
        self.maps.get(&former).copied().unwrap_or_default()
    }

    /// The cluster's id for a binding of the backup.
    pub(crate) fn binding(&self, former: BindingId) -> BindingId {
        self.bindings.get(&former).copied().unwrap_or_default()
    }
}
