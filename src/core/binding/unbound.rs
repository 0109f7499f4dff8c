//! Plans for running a model without a binding (the definition that ties a model to a map and stores its
//! scores), as in a `Predict` call or in `predict(..)` of a query.
//!
//! Such a plan is an ordinary [`Compiled`], so its rows are checked and converted exactly as those of a
//! binding are. It belongs to no map and its scores are not stored, so the fields that concern writes hold
//! placeholders.

use std::collections::BTreeMap;

use embergrid_api::resource::binding::{Mode, Nan, OnDeadline};
use embergrid_base::row::Schema;
use embergrid_catalog::{Location, ModelVersion};
use embergrid_definitions::expr::Expr;
use embergrid_types::{BindingId, Error, MapId, Result};

use super::{
    Compiled, ModelKey, OutputPlan,
    compile::{plan_input, plan_input_with},
    compiled::InputPlan,
    reads::ReadSet,
    sources, unstored,
};

/// The id of a plan without a binding. The catalog counts bindings from 1.
const UNBOUND: BindingId = BindingId(0);

impl Compiled {
    /// Plans to read each feature from the column of its name. The scores of a row are all elements of all
    /// outputs, in the model's order, with integers as `i64`.
    ///
    /// # Errors
    /// A feature has no column, or one of the wrong type.
    pub fn unbound(schema: &Schema, model: &ModelVersion) -> Result<Compiled> {
        let no_expressions = BTreeMap::new();
        let inputs = model.inputs.iter().map(|input| plan_input(input, &no_expressions, None, schema));
        let inputs = inputs.collect::<Result<_>>()?;
        Ok(Compiled::without_binding(schema, model, inputs, OutputPlan::all(model)))
    }

    /// Plans a call of `predict` in a query. `features` has an expression over `schema` for each feature, in
    /// the model's order.
    ///
    /// # Errors
    /// A feature has the wrong type or length, or reads a column that is not stored.
    pub(crate) fn for_query(
        schema: &Schema,
        model: &ModelVersion,
        features: &[(String, Expr)],
        outputs: Vec<OutputPlan>,
    ) -> Result<Compiled> {
        let mut expressions = features.iter().map(|(_, expression)| expression);
        let mut inputs = Vec::new();
        for input in &model.inputs {
            let plan = plan_input_with(input, schema, |_name, element| {
                let expression = expressions.next().ok_or_else(|| Error::internal("it has no expression"))?;
                sources::from_parsed(expression.clone(), element, schema)
            })?;
            inputs.push(plan);
        }

        unstored::check_query(&inputs, schema)?;
        Ok(Compiled::without_binding(schema, model, inputs, outputs))
    }

    fn without_binding(
        schema: &Schema,
        model: &ModelVersion,
        inputs: Vec<InputPlan>,
        outputs: Vec<OutputPlan>,
    ) -> Compiled {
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
            nan: Nan::Pass,
            outputs,
            score_inputs: Vec::new(),
            unstored_inputs: Vec::new(),
            reads: ReadSet::default(),
            reasons: None,
            former: Vec::new(),
            inputs,
        }
    }

    /// Whether the plan was compiled from a binding, which error messages may then refer to.
    pub fn is_bound(&self) -> bool {
        self.id != UNBOUND
    }
}

impl OutputPlan {
    /// Plans to store the value at `location` in `column`: one element in the type of its output, or a
    /// vector.
    pub fn at(column: usize, location: Location, model: &ModelVersion) -> Self {
        let Location { output, element, is_complement, .. } = location;
        let kind = location.column_kind(model);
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
