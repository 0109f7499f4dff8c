//! Finds the outputs of a binding in one version of its model.

use embergrid_base::row::{Kind, Schema};
use embergrid_catalog::{Binding, ElementKind, ModelVersion, Quantity};
use embergrid_types::{Error, Result};

use super::OutputPlan;

/// Finds the elements of the model's outputs for each score column.
pub(super) fn plan(binding: &Binding, schema: &Schema, model: &ModelVersion) -> Result<Vec<OutputPlan>> {
    binding.quantities.iter().map(|(column, quantity)| plan_one(column, quantity, schema, model)).collect()
}

fn plan_one(column: &str, quantity: &Quantity, schema: &Schema, model: &ModelVersion) -> Result<OutputPlan> {
    let at = schema.require(column).map_err(|error| error.within("[outputs]"))?;
    let target = &schema.columns()[at];
    if !target.is_score {
        return Err(Error::invalid(format!("the column `{column}` is not a score"))
            .hint("declare it under `scores` in the map's schema"));
    }
    let location =
        quantity.locate(model).map_err(|error| error.within(format_args!("[outputs] {column}")))?;
    let plan = OutputPlan::at(at, location, model);
    let (given, alternative) = match (location.vector_len, model.outputs[location.output].kind) {
        (Some(_), _) if plan.kind == target.kind => return Ok(plan),
        (None, kind) if fits(kind, target.kind) => return Ok(OutputPlan { kind: target.kind, ..plan }),
        (Some(_), _) => (plan.kind.to_string(), format!(", or name one element, such as `{quantity}[0]`")),
        (None, kind) => (kind.to_string(), String::new()),
    };
    Err(Error::invalid(format!("the score column `{column}` is {}, `{quantity}` is {given}", target.kind))
        .hint(format!("declare the column as {given}{alternative}")))
}

/// Whether a column can hold one element.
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
