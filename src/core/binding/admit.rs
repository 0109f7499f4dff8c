//! Validation of commands before they are proposed: all bindings must still compile afterwards.

use std::sync::Arc;

use super::{Compiled, Decider, TrafficSplit, compile, reasons, rollback, vectors};
use crate::catalog::{Binding, Catalog, Command, Map, RolloutChange, RolloutCommand};
use embergrid_api::resource::rollout::{CandidateSource, RolloutAction};
use embergrid_base::types::{Error, Result};

/// Compiles the bindings of one map that have a model, by name.
pub fn compile_all(catalog: &Catalog, map: &Map) -> Result<Vec<Arc<Compiled>>> {
    catalog.bindings_of(map.id).filter_map(|binding| compile_one(catalog, binding).transpose()).collect()
}

pub(super) fn compile_one(catalog: &Catalog, binding: &Binding) -> Result<Option<Arc<Compiled>>> {
    let map = catalog.map(&binding.spec.map)?;
    catalog.model_of(binding)?.map(|model| compile(binding, map, model).map(Arc::new)).transpose()
}

/// Validates a command with a dry run: returns the catalog after it, or the reason to refuse it.
///
/// The catalog itself checks names only. This also compiles the bindings that the command affects. No other
/// command may be proposed between this call and the proposal.
pub fn admit(catalog: &Catalog, command: &Command) -> Result<Catalog> {
    let mut after = catalog.clone();
    after.apply(command)?;
    check_changed(catalog, &after)?;
    for stable in after.bindings() {
        let Some(candidate) = &stable.candidate else { continue };
        check_changed(&after, &after.with_promoted(stable, &candidate.binding)).map_err(|error| Error {
            message: format!("{}, in its candidate", error.message).into(),
            ..error
        })?;
        TrafficSplit::compile(candidate, after.map(&stable.spec.map)?)?;
    }
    if matches!(command, Command::Apply(set) if !set.force) {
        rollback::check_kept(catalog, &after)?;
    }
    if needs_same_vectors(command) {
        vectors::check_unmixed(catalog, &after)?;
    }
    if needs_room(command) {
        catalog.check_room_for_revisions(&after)?;
    }
    Ok(after)
}

/// Whether a command can change the model version of a binding, and lacks `force`.
fn needs_same_vectors(command: &Command) -> bool {
    match command {
        Command::Apply(set) => !set.force,
        Command::AddModel { force, .. } | Command::Rollout(RolloutCommand { force, .. }) => !force,
        _ => false,
    }
}

/// Whether a full revision log refuses the revisions of a command. A rollback is urgent, and cannot be repeated.
fn needs_room(command: &Command) -> bool {
    match command {
        Command::Apply(set) => !set.force,
        Command::Rollout(RolloutCommand { change, .. }) => {
            matches!(change, RolloutChange::Action(RolloutAction::Shadow(_)))
        }
        Command::AddModel { .. } => true,
        _ => false,
    }
}

/// A copy of the catalog in which `source` is the stable revision of a binding. It fails as a shadow of it would.
pub fn preview(catalog: &Catalog, name: &str, source: &CandidateSource) -> Result<Catalog> {
    let stable = catalog.binding(name)?;
    let after = catalog.with_promoted(stable, &catalog.clone().define_candidate(stable, source)?);
    check_changed(catalog, &after).map(|()| after)
}

/// Compiles the bindings of `after` that may not compile as in `catalog`.
fn check_changed(catalog: &Catalog, after: &Catalog) -> Result<()> {
    for binding in after.bindings() {
        let name = &binding.name;
        let unchanged = catalog.binding(name).is_ok_and(|before| before == binding)
            && catalog.map(&binding.spec.map)? == after.map(&binding.spec.map)?;
        if !unchanged {
            compile_one(after, binding)?;
        }
        // Conditions also depend on the other bindings of their map, whose scores they read.
        let has_same_peers = || catalog.bindings_of(binding.map).eq(after.bindings_of(binding.map));
        if !(unchanged && has_same_peers()) {
            Decider::compile(after, binding)?;
            reasons::check_selection(after, binding)?;
            reasons::check_adverse(after, binding)?;
        }
    }
    Ok(())
}
