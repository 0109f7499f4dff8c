//! Validation of commands before they are proposed: all bindings must still compile afterwards.

use std::sync::Arc;

use super::{Compiled, Decider, compile};
use crate::catalog::{Binding, Catalog, Command, Map};
use embergrid_base::types::Result;

/// Compiles the bindings of one map that have a model, by name.
pub fn compile_all(catalog: &Catalog, map: &Map) -> Result<Vec<Arc<Compiled>>> {
    catalog.bindings_of(map.id).filter_map(|binding| compile_one(catalog, binding).transpose()).collect()
}

fn compile_one(catalog: &Catalog, binding: &Binding) -> Result<Option<Arc<Compiled>>> {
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
    for binding in after.bindings() {
        let name = &binding.name;
        let unchanged = catalog.binding(name).is_ok_and(|before| before == binding)
            && catalog.map(&binding.spec.map)? == after.map(&binding.spec.map)?;
        if !unchanged {
            compile_one(&after, binding)?;
        }
        // Rules also depend on the other bindings of their map, whose scores they read.
        let has_same_peers = || catalog.bindings_of(binding.map).eq(after.bindings_of(binding.map));
        if binding.spec.decision.is_some() && !(unchanged && has_same_peers()) {
            Decider::compile(&after, binding)?;
        }
    }
    Ok(after)
}
