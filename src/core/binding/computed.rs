//! Checks the bindings of a map that has columns which are computed from scores (protocol rule 68).
//!
//! A *binding* scores the rows of a map with a model, and may decide them by rules. Such a computed column is
//! evaluated after all models and before all rules. So no model can read it, and it can read no decision.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::sync::Arc;

use embergrid_catalog::{Catalog, Map};
use embergrid_types::{Error, Result};

use super::Compiled;

/// Rejects a model that reads a column which is computed from scores, and such a column if it reads a
/// decision or reasons. `models` are the map's compiled bindings.
pub(super) fn check_order(catalog: &Catalog, map: &Map, models: &[Arc<Compiled>]) -> Result<()> {
    let Some(schema) = map.schema() else { return Ok(()) };

    for (column, expression) in map.shape().computed_from_scores()?.iter() {
        let name = &schema.columns()[column].name;
        if let Some(model) = models.iter().find(|model| model.input_columns().any(|input| input == column)) {
            return Err(Error::invalid(format!(
                "the model of the binding `{}` reads `{name}`, which is computed from scores, after all models",
                model.name
            ))
            .hint("write the column's expression under the binding's [features], which can read scores"));
        }

        for input in expression.columns() {
            let input = &schema.columns()[input].name;
            for binding in catalog.bindings_of(map.id) {
                let is_written = binding.spec.columns().any(|written| written == input);
                if is_written && !binding.spec.outputs.contains_key(input) {
                    return Err(Error::invalid(format!(
                        "the computed column `{name}` reads `{input}`, in which the binding `{}` stores a \
                         decision or reasons",
                        binding.name
                    ))
                    .hint("those come after computed columns: read the scores that they are based on"));
                }
            }
        }
    }
    Ok(())
}
