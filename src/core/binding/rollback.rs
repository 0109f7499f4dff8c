//! Changes after which a binding can no longer be rolled back, found by a dry run of the rollback.

use std::fmt;

use embergrid_api::resource::{Spec, binding::BindingSpec, rollout::RolloutAction};
use embergrid_catalog::{Binding, Catalog, Command};
use embergrid_types::{Error, Result, Timestamp};

use super::{Decider, compile_all, reasons};

/// A rollback that a change makes impossible.
#[derive(Debug)]
pub struct LostRollback<'a> {
    /// The binding after the change.
    pub binding: &'a Binding,
    revision: u32,
    cause: Error,
}

impl fmt::Display for LostRollback<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.binding.name;
        let revision = self.revision;
        let cause = &self.cause.message;
        write!(f, "after this change, `{name}` cannot be rolled back to revision {revision}: {cause}")
    }
}

/// The rollbacks that fail in `after`, without those that have failed in `before` already.
pub fn lost_rollbacks<'a>(before: &'a Catalog, after: &'a Catalog) -> impl Iterator<Item = LostRollback<'a>> {
    after.bindings().filter_map(move |binding| {
        let revision = binding.previous?;
        let map = binding.map;
        if before.map_by_id(map) == after.map_by_id(map) && before.bindings_of(map).eq(after.bindings_of(map))
        {
            return None;
        }
        let cause = try_rollback(after, binding).err()?;
        let was_lost = before
            .binding(&binding.name)
            .is_ok_and(|old| old.previous == binding.previous && try_rollback(before, old).is_err());
        (!was_lost).then_some(LostRollback { binding, revision, cause })
    })
}

/// One sentence for each rollback that the deletion of a binding ends: its own, and those to rules that read
/// its scores.
pub fn rollbacks_lost_by_deletion(catalog: &Catalog, name: &str) -> Result<Vec<String>> {
    let mut after = catalog.clone();
    after.apply(&Command::delete(BindingSpec::KIND, name))?;
    let own = catalog.binding(name)?.previous.map(|previous| {
        format!("it can no longer be rolled back: `embergrid binding revisions {name} --revision {previous}` prints the file to apply instead")
    });
    // The cause is left out: it may quote a rule, which needs the grant `read`.
    let others = lost_rollbacks(catalog, &after).map(|lost| {
        format!("`{}` can no longer be rolled back to revision {}", lost.binding.name, lost.revision)
    });
    Ok(own.into_iter().chain(others).collect())
}

/// Refuses a change that makes a rollback impossible.
pub(super) fn check_kept(before: &Catalog, after: &Catalog) -> Result<()> {
    let Some(lost) = lost_rollbacks(before, after).next() else { return Ok(()) };
    Err(Error::conflict(lost.to_string())
        .hint("nothing was applied: keep what that revision needs, or give it up with `--force` (in the APIs, `force`)"))
}

/// Returns to the previous revision in a copy of the catalog, and compiles the bindings of the map.
fn try_rollback(catalog: &Catalog, binding: &Binding) -> Result<()> {
    let mut copy = catalog.clone();
    // The first rollback of a binding with a candidate only drops that.
    for _ in 0..=usize::from(binding.candidate.is_some()) {
        let action = RolloutAction::Rollback { only_candidate: false };
        let command = copy.binding(&binding.name)?.command(action, Timestamp(0));
        copy.apply(&command)?;
    }
    compile_all(&copy, copy.map(&binding.spec.map)?)?;
    for peer in copy.bindings_of(binding.map) {
        Decider::compile(&copy, peer)?;
        reasons::check_selection(&copy, peer)?;
    }
    Ok(())
}
