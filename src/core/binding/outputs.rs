//! Resolves the `[outputs]` of a binding, which say what a model writes to each score column of a map, in one
//! version of that model.
//!
//! The binding records a [`Quantity`] for each score column: its meaning, such as the probability of the
//! class `fraud`. The position of that value among the outputs may differ between versions of the model. This
//! module finds it, and checks that the column's type can hold it.

use embergrid_base::row::{Kind, Schema};
use embergrid_catalog::{Binding, ElementKind, ModelVersion, Quantity};
use embergrid_types::{Error, Result};

use super::OutputPlan;

/// Finds the elements of the model's outputs for each score column.
pub(super) fn plan(binding: &Binding, schema: &Schema, model: &ModelVersion) -> Result<Vec<OutputPlan>> {
    binding.quantities.iter().map(|(column, quantity)| plan_one(column, quantity, schema, model)).collect()
}

fn plan_one(column: &str, quantity: &Quantity, schema: &Schema, model: &ModelVersion) -> Result<OutputPlan> {
    let index = schema.require(column).map_err(|error| error.within("[outputs]"))?;
    let target = &schema.columns()[index];
    if !target.is_score {
        return Err(Error::invalid(format!("the column `{column}` is not a score"))
            .hint("declare it under `scores` in the map's schema"));
    }

    let location =
        quantity.locate(model).map_err(|error| error.within(format_args!("[outputs] {column}")))?;
    let plan = OutputPlan::at(index, location, model);
    let wrong_type = |given: String, alternative: String| {
        Error::invalid(format!("the score column `{column}` is {}, `{quantity}` is {given}", target.kind))
            .hint(format!("declare the column as {given}{alternative}"))
    };

    // A whole output needs a vector column of exactly its length.
    if location.vector_len.is_some() {
        if plan.kind != target.kind {
            let alternative = format!(", or name one element, such as `{quantity}[0]`");
            return Err(wrong_type(plan.kind.to_string(), alternative));
        }
        return Ok(plan);
    }

    // A single element is converted to the type of its column.
    let element_kind = model.outputs[location.output].kind;
    if !fits(element_kind, target.kind) {
        return Err(wrong_type(element_kind.to_string(), String::new()));
    }
    Ok(OutputPlan { kind: target.kind, ..plan })
}

/// Whether a column of this type can hold one element of an output.
fn fits(output: ElementKind, column: Kind) -> bool {
    match output {
        ElementKind::F32 | ElementKind::F64 => matches!(column, Kind::F32 | Kind::F64 | Kind::Vector(1)),
        ElementKind::I32 => matches!(column, Kind::I32 | Kind::I64 | Kind::F64),
        ElementKind::I64 => column == Kind::I64,
        ElementKind::Bool => column == Kind::Bool,
        ElementKind::Str => column == Kind::Str,
        ElementKind::Bytes => column == Kind::Bytes,
    }
}
