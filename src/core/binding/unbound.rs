//! The plan for rows that belong to no map: they are scored as a binding would score them, and not stored.

use std::collections::BTreeMap;

use super::{Compiled, Mode, ModelKey, Nan, OnDeadline, OutputPlan, compile::plan_input, reads::ReadSet};
use crate::catalog::{ElementKind, InputSignature, ModelVersion, NullPolicy};
use embergrid_base::{
    row::Schema,
    types::{BindingId, MapId, Result},
};

/// The catalog counts bindings from 1.
const UNBOUND: BindingId = BindingId(0);

impl Compiled {
    /// Plans to read each feature from the column of its name. The scores of a row are all elements of all outputs, in the
    /// model's order, with integers as `i64`. NaN passes if the model takes missing numbers everywhere.
    ///
    /// Errors: a feature without a column, or with one of the wrong type.
    pub fn unbound(schema: &Schema, model: &ModelVersion) -> Result<Compiled> {
        let inputs = model.inputs.iter().map(|input| plan_input(input, &BTreeMap::new(), (None, schema)));
        let takes_nan =
            |input: &InputSignature| input.null == NullPolicy::Nan || input.kind == ElementKind::Str;
        Ok(Compiled {
            id: UNBOUND,
            revision: 0,
            name: model.name.as_str().into(),
            map: MapId(0),
            schema: schema.id(),
            model: ModelKey::from(model),
            mode: Mode::Sync,
            deadline_us: u64::MAX,
            on_deadline: OnDeadline::Reject,
            nan: if model.inputs.iter().all(takes_nan) { Nan::Pass } else { Nan::Reject },
            outputs: OutputPlan::all(model),
            reads: ReadSet::default(),
            reasons: None,
            former: Vec::new(),
            created: None,
            inputs: inputs.collect::<Result<_>>()?,
        })
    }

    /// Whether it was compiled from a binding, which errors may then refer to.
    pub fn is_bound(&self) -> bool {
        self.id != UNBOUND
    }
}

impl OutputPlan {
    /// All elements of all outputs in the model's order, each with its index as its column.
    pub fn all(model: &ModelVersion) -> Vec<OutputPlan> {
        let mut outputs = Vec::new();
        for (output, signature) in model.outputs.iter().enumerate() {
            let kind = signature.kind.column_kind();
            for element in 0..signature.elements.len() {
                outputs.push(OutputPlan {
                    column: outputs.len(),
                    kind,
                    output,
                    element,
                    is_complement: false,
                });
            }
        }
        outputs
    }
}
