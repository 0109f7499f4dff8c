//! Validation of commands before they are proposed: all bindings must still compile afterwards.

use std::sync::Arc;

use super::{Compiled, compile};
use crate::catalog::{Catalog, Command};
use embergrid_base::types::Result;

/// Compiles every binding of a catalog, by name.
pub fn compile_all(catalog: &Catalog) -> Result<Vec<Arc<Compiled>>> {
    catalog.bindings().map(|binding| compile_one(catalog, &binding.name).map(Arc::new)).collect()
}

fn compile_one(catalog: &Catalog, name: &str) -> Result<Compiled> {
    let binding = catalog.binding(name)?;
    let map = catalog.map(&binding.spec.map)?;
    let model = catalog.model_version(&binding.spec.model.name, binding.model_version)?;
    compile(binding, map, model)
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
            compile_one(&after, name)?;
        }
    }
    Ok(after)
}
