//! Checks the bindings of a map whose rolling features read scores or decisions (protocol rule 118).
//!
//! A window counts the values that an event's first write has stored. A column that a binding fills later
//! would always count as null, so such a pair of a feature and a binding is rejected.
//!
//! Unlike a rule, a feature may read a column that no binding writes. A map is usually defined, and its model
//! trained, before its binding exists.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_api::resource::binding::Mode;
use embergrid_catalog::{Binding, Catalog, Map};
use embergrid_types::{Error, Result};

/// Checks that a write waits for every value that the map's rolling features read.
pub(super) fn check_awaited(catalog: &Catalog, map: &Map) -> Result<()> {
    let Some(plan) = map.shape().own_plan()? else { return Ok(()) };

    for &column in &plan.score_inputs {
        let name = &plan.schema.columns()[column].name;
        for binding in catalog.bindings_of(map.id) {
            check_writer(binding, name)?;
        }
    }
    Ok(())
}

/// Rejects a binding that fills `column` after the write.
fn check_writer(Binding { name, spec, .. }: &Binding, column: &str) -> Result<()> {
    if spec.reasons.as_ref().is_some_and(|reasons| reasons.column == column) {
        return Err(Error::invalid(format!(
            "a rolling feature reads `{column}`, but the binding `{name}` stores its reasons there after the \
             write"
        ))
        .hint("read the score or the decision that they explain"));
    }

    if spec.mode == Mode::Async && spec.outputs.contains_key(column) {
        return Err(Error::conflict(format!(
            "a rolling feature reads the score `{column}`, which would come after the write, because the \
             binding `{name}` is async"
        ))
        .hint("give that binding `mode = \"sync\"`, or remove the feature first"));
    }
    Ok(())
}
