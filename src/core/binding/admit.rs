//! Admission control for changes of the catalog: all bindings must still compile afterwards.
//!
//! A *binding* tells the grid to score the rows of a map with a model. The catalog, the cluster's metadata,
//! stores bindings, but cannot compile them. Without a further check it would accept a schema that lacks a
//! column which a model reads, and the nodes could then not score that map. So [`admit`] applies each command
//! to a copy of the catalog before it is proposed, and compiles the bindings of the copy.
//!
//! A binding has a *stable* revision, and may have a *candidate* that is tried beside it. Both must compile.

use std::{collections::BTreeSet, sync::Arc};

use embergrid_api::resource::rollout::{CandidateSource, RolloutAction};
use embergrid_catalog::{Binding, Catalog, Command, Map, RolloutChange, RolloutCommand};
use embergrid_types::{Error, Result};

use super::{
    Compiled, Decider, RolloutLabel, TrafficSplit, chain, compile, computed, feedback, reasons, rollback,
    unstored, vectors,
};

/// Compiles the bindings of one map that have a model, in topological order: each follows those whose scores
/// it reads.
pub fn compile_all(catalog: &Catalog, map: &Map) -> Result<Vec<Arc<Compiled>>> {
    feedback::check_awaited(catalog, map)?;

    let mut bindings = Vec::new();
    for binding in catalog.bindings_of(map.id) {
        if let Some(compiled) = compile_one(catalog, binding)? {
            bindings.push(compiled);
        }
    }
    chain::sort_by_stage(catalog, map, bindings)
}

/// Compiles a binding for its map and model in `catalog`. Returns `None` if it has only rules and no model.
pub(super) fn compile_one(catalog: &Catalog, binding: &Binding) -> Result<Option<Arc<Compiled>>> {
    let map = catalog.map(&binding.spec.map)?;
    let Some(model) = catalog.model_of(binding)? else { return Ok(None) };
    let compiled = compile(binding, map, model)?;
    Ok(Some(Arc::new(compiled)))
}

/// Validates a command with a dry run: returns the catalog after it, or the reason to reject it.
///
/// The catalog itself checks names only. This also compiles the bindings that the command affects. No other
/// command may be proposed between this call and the proposal.
pub fn admit(catalog: &Catalog, command: &Command) -> Result<Catalog> {
    let mut after = catalog.clone();
    after.apply(command)?;
    check_changed_maps(catalog, &after)?;

    // A candidate is checked in the catalog that its promotion would lead to.
    for stable in after.bindings() {
        let Some(candidate) = &stable.candidate else { continue };
        unstored::check_no_candidate(after.map(&stable.spec.map)?)?;
        let promoted = after.with_promoted(stable, &candidate.binding);
        check_changed_maps(&after, &promoted).map_err(|error| Error {
            message: format!("{}, in its candidate", error.message).into(),
            ..error
        })?;

        let map = after.map(&stable.spec.map)?;
        TrafficSplit::compile(candidate, map)?;
        RolloutLabel::compile(&after, map, stable, &candidate.binding)?;
    }

    // The remaining checks reject changes that are valid, but have a cost that the user may have overlooked.
    // They are repeated when a pending change is approved, because its cost may have grown since.
    let command = catalog.effective_command(command);
    if matches!(command, Command::Apply(set) if !set.force) {
        rollback::check_kept(catalog, &after)?;
    }
    if must_not_mix_vectors(command) {
        vectors::check_unmixed(catalog, &after)?;
    }
    if needs_space_in_revision_log(command) {
        catalog.check_room_for_revisions(&after)?;
    }
    Ok(after)
}

/// Whether a command can change the model version of a binding, and lacks the `force` that allows two
/// versions to fill the same vector column.
fn must_not_mix_vectors(command: &Command) -> bool {
    match command {
        Command::Apply(set) => !set.force,
        Command::AddModel { force, .. } | Command::Rollout(RolloutCommand { force, .. }) => !force,
        _ => false,
    }
}

/// Whether a command is rejected if it adds a revision to a binding whose log of revisions has reached its
/// size limit. A rollback adds one too, but is exempt: it is urgent, and cannot be repeated.
fn needs_space_in_revision_log(command: &Command) -> bool {
    match command {
        Command::Apply(set) => !set.force,
        Command::Rollout(RolloutCommand { change, .. }) => {
            matches!(change, RolloutChange::Action(RolloutAction::Shadow(_)))
        }
        Command::AddModel { .. } => true,
        _ => false,
    }
}

/// Returns a copy of the catalog in which `source` is the stable revision of the binding `name`. It fails if
/// `source` would be rejected as a candidate of that binding.
pub fn preview(catalog: &Catalog, name: &str, source: &CandidateSource) -> Result<Catalog> {
    let stable = catalog.binding(name)?;
    unstored::check_no_candidate(catalog.map(&stable.spec.map)?)?;
    let candidate = catalog.clone().define_candidate(stable, source)?;
    let after = catalog.with_promoted(stable, &candidate);
    check_changed_maps(catalog, &after)?;
    Ok(after)
}

/// Compiles all bindings of each map whose definition or bindings differ between the two catalogs.
///
/// Compiling only the changed bindings would not be enough, because features and conditions read the scores
/// of the map's other bindings.
fn check_changed_maps(before: &Catalog, after: &Catalog) -> Result<()> {
    let bound_maps: BTreeSet<_> = after.bindings().map(|binding| &binding.spec.map).collect();
    for name in bound_maps {
        let map = after.map(name)?;
        let is_unchanged = before.map(name).is_ok_and(|old_map| old_map == map)
            && before.bindings_of(map.id).eq(after.bindings_of(map.id));
        if is_unchanged {
            continue;
        }

        let models = compile_all(after, map)?;
        computed::check_order(after, map, &models)?;
        for binding in after.bindings_of(map.id) {
            Decider::compile(after, binding)?;
            reasons::check_selection(after, binding)?;
            reasons::check_adverse(after, binding)?;
            // Its next candidate will inherit its `[rollout]`, so a label that cannot judge it is rejected
            // now.
            RolloutLabel::compile(after, map, binding, binding)?;
        }
    }
    Ok(())
}
