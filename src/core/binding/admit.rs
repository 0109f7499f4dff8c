//! Validation of commands before they are proposed: all bindings must still compile afterwards.

use std::{collections::BTreeSet, sync::Arc};

use embergrid_api::resource::rollout::{CandidateSource, RolloutAction};
use embergrid_catalog::{Binding, Catalog, Command, Map, RolloutChange, RolloutCommand};
use embergrid_types::{Error, Result};

use super::{Compiled, Decider, TrafficSplit, chain, compile, reasons, rollback, vectors};

/// Compiles the bindings of one map that have a model, in topological order: each follows those whose scores
/// it reads.
pub fn compile_all(catalog: &Catalog, map: &Map) -> Result<Vec<Arc<Compiled>>> {
    let compiled =
        catalog.bindings_of(map.id).filter_map(|binding| compile_one(catalog, binding).transpose());
    chain::in_stages(catalog, map, compiled.collect::<Result<_>>()?)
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

/// Whether a full revision log refuses the revisions of a command. A rollback is urgent, and cannot be
/// repeated.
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

/// A copy of the catalog in which `source` is the stable revision of a binding. It fails as a shadow of it
/// would.
pub fn preview(catalog: &Catalog, name: &str, source: &CandidateSource) -> Result<Catalog> {
    let stable = catalog.binding(name)?;
    let after = catalog.with_promoted(stable, &catalog.clone().define_candidate(stable, source)?);
    check_changed(catalog, &after).map(|()| after)
}

/// Compiles the bindings of `after` that may not compile as in `catalog`. Features and conditions also depend
/// on the other bindings of their map, whose scores they read.
fn check_changed(catalog: &Catalog, after: &Catalog) -> Result<()> {
    for name in BTreeSet::from_iter(after.bindings().map(|binding| &binding.spec.map)) {
        let map = after.map(name)?;
        if catalog.map(name).is_ok_and(|before| before == map)
            && catalog.bindings_of(map.id).eq(after.bindings_of(map.id))
        {
            continue;
        }
        compile_all(after, map)?;
        for binding in after.bindings_of(map.id) {
            Decider::compile(after, binding)?;
            reasons::check_selection(after, binding)?;
            reasons::check_adverse(after, binding)?;
        }
    }
    Ok(())
}
