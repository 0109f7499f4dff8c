//! Plans without a binding: rows are scored as a binding would score them, and the scores are not stored.

use std::collections::BTreeMap;

use embergrid_api::resource::binding::{Mode, Nan, OnDeadline};
use embergrid_base::row::{Kind, Schema};
use embergrid_catalog::{ElementKind, InputSignature, Location, ModelVersion, NullPolicy};
use embergrid_definitions::expr::Expr;
use embergrid_types::{BindingId, Error, MapId, Result};

use super::{
    Compiled, ModelKey, OutputPlan,
    compile::{plan_input, plan_input_with},
    compiled::InputPlan,
    reads::ReadSet,
    sources,
};

/// The catalog counts bindings from 1.
const UNBOUND: BindingId = BindingId(0);

impl Compiled {
    /// Plans to read each feature from the column of its name. The scores of a row are all elements of all
    /// outputs, in the model's order, with integers as `i64`. NaN passes if the model takes missing numbers
    /// everywhere.
    ///
    /// Errors: a feature without a column, or with one of the wrong type.
    pub fn unbound(schema: &Schema, model: &ModelVersion) -> Result<Compiled> {
        let inputs = model.inputs.iter().map(|input| plan_input(input, &BTreeMap::new(), (None, schema)));
        Ok(Compiled::without_binding(schema, model, inputs.collect::<Result<_>>()?, OutputPlan::all(model)))
    }

    /// Plans a call of `predict`. `features` has an expression over `schema` for each feature, in the model's
    /// order.
    ///
    /// Errors: a feature of the wrong type or length.
    pub(crate) fn for_query(
        schema: &Schema,
        model: &ModelVersion,
        features: &[(String, Expr)],
        outputs: Vec<OutputPlan>,
    ) -> Result<Compiled> {
        let mut expressions = features.iter().map(|(_, expression)| expression);
        let inputs = model.inputs.iter().map(|input| {
            plan_input_with(input, schema, |_, element| {
                let expression = expressions.next().ok_or_else(|| Error::internal("it has no expression"))?;
                sources::compiled(expression.clone(), element, schema)
            })
        });
        Ok(Compiled::without_binding(schema, model, inputs.collect::<Result<_>>()?, outputs))
    }

    fn without_binding(
        schema: &Schema,
        model: &ModelVersion,
        inputs: Vec<InputPlan>,
        outputs: Vec<OutputPlan>,
    ) -> Compiled {
        let takes_nan = |input: &InputSignature| {
            input.null == NullPolicy::Nan || matches!(input.kind, ElementKind::Str | ElementKind::Bytes)
        };
        Compiled {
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
            outputs,
            score_inputs: Vec::new(),
            sequences: Vec::new(),
            reads: ReadSet::default(),
            reasons: None,
            former: Vec::new(),
            inputs,
        }
    }

    /// Whether it was compiled from a binding, which errors may then refer to.
    pub fn is_bound(&self) -> bool {
        self.id != UNBOUND
    }
}

impl OutputPlan {
    /// One element in its own type, or a vector.
    pub fn at(column: usize, location: Location, model: &ModelVersion) -> Self {
        let Location { output, element, is_complement, vector_len } = location;
        let kind = vector_len.map_or(model.outputs[output].kind.column_kind(), Kind::Vector);
        OutputPlan { column, kind, output, element, is_complement }
    }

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
