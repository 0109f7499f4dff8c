//! The parts of an explanation that depend on the binding, which ties a model to the columns of a map: the
//! choice of the score, and the view of a row by feature.
//!
//! An explanation splits one score into a contribution (a Shapley value) for each feature. The engine
//! computes these, but knows only the elements of the model's input tensors. The methods here translate
//! between elements and features, of which a vector is one with many elements. They also choose the score to
//! explain, and check that the model can be explained at all.

use embergrid_base::row::{Kind, RowRef, Scalar, Schema};
use embergrid_catalog::{ModelVersion, Quantity, Rewrite};
use embergrid_definitions::{expr, expr::StepBudget};
use embergrid_types::{Error, Key, Result, positive_class, shown_name};

use super::{
    Compiled, Features, OutputPlan,
    compiled::{Computation, FeaturePlan},
};

/// The largest number of scores that an error suggests.
const MAX_SUGGESTED: usize = 12;

impl Compiled {
    /// The features of all inputs, in the model's order.
    fn features(&self) -> impl Iterator<Item = &FeaturePlan> {
        self.inputs.iter().flat_map(|input| &input.features)
    }

    /// The value of each feature in a row, passed through `convert`. A feature whose expression fails is
    /// null.
    pub fn feature_values<T>(&self, row: &RowRef<'_>, key: &Key, convert: fn(Scalar<'_>) -> T) -> Vec<T> {
        let steps = StepBudget::for_row();
        self.features()
            .map(|feature| {
                let value = feature.source.read(row, key, &steps, convert);
                value.unwrap_or_else(|| convert(Scalar::Null))
            })
            .collect()
    }

    /// Turns one number for each element of the inputs into one sum for each feature.
    pub fn sum_by_feature(&self, by_element: &[f64]) -> Vec<f64> {
        let mut numbers = by_element.iter();
        self.features().map(|feature| numbers.by_ref().take(feature.width()).sum()).collect()
    }

    /// Appends a row to `out` that takes each feature from another row. Estimating contributions scores such
    /// mixes of the explained row and a reference row.
    ///
    /// `source` maps the index of a feature to the batch and the row that it comes from. All batches must be
    /// for this binding's model.
    pub fn mix<'a>(&self, source: impl Fn(usize) -> (&'a Features, usize), out: &mut Features) {
        let mut feature_index = 0;
        for (input, (plan, matrix)) in self.inputs.iter().zip(&mut out.inputs).enumerate() {
            let mut offset = 0;
            for feature in &plan.features {
                let (batch, row) = source(feature_index);
                let first = row * plan.width + offset;
                matrix.extend_from(&batch.inputs[input], first..first + feature.width());
                offset += feature.width();
                feature_index += 1;
            }
        }
        out.rows += 1;
    }

    /// The score to explain: the one in `column` or, by default, the binding's only score that is a float.
    pub fn explained_score(&self, schema: &Schema, column: Option<&str>) -> Result<OutputPlan> {
        explained_column([self], schema, column).map(|(_, score)| score)
    }
}

impl Computation {
    /// Passes the feature's value in a row through `convert`, as it is before categories are encoded and
    /// nulls replaced. Returns `None` if the feature's expression fails.
    pub(super) fn read<T>(
        &self,
        row: &RowRef<'_>,
        key: &Key,
        steps: &StepBudget,
        convert: fn(Scalar<'_>) -> T,
    ) -> Option<T> {
        match self {
            Computation::Column(column) | Computation::Vector { column, .. } => {
                Some(convert(row.value(*column)))
            }
            Computation::Expression(expression) => {
                let input = expr::RowInput::row(*row, key.payload(), steps);
                let value = expression.eval(&input).ok()?;
                Some(convert(value.scalar()))
            }
            Computation::Category { of, .. } | Computation::List { of, .. } => {
                of.read(row, key, steps, convert)
            }
        }
    }
}

/// Finds the score to explain, and the binding that computes it: the score in `column` or, by default, the
/// only score of these bindings that is a float.
pub fn explained_column<'a>(
    bindings: impl IntoIterator<Item = &'a Compiled>,
    schema: &Schema,
    column: Option<&str>,
) -> Result<(&'a Compiled, OutputPlan)> {
    let mut float_scores = Vec::new();
    for binding in bindings {
        for score in &binding.outputs {
            if matches!(score.kind, Kind::F32 | Kind::F64) {
                let name = schema.columns()[score.column].name.clone();
                float_scores.push((name, (binding, *score)));
            }
        }
    }

    let Some(column) = column else { return only_score(&float_scores) };
    match float_scores.iter().find(|(name, _)| name == column) {
        Some((_, found)) => Ok(*found),
        None => Err(Error::invalid(format!("`{}` is not a score that can be explained", shown_name(column)))
            .hint(suggest(&float_scores))),
    }
}

/// The error for a model version whose method of explanation needs reference rows, but which was deployed
/// without any.
pub fn lacks_reference(model: &ModelVersion) -> Error {
    let message = format!("{}@{} cannot be explained without reference rows", model.name, model.version);
    Error::invalid(message).hint(
        "deploy it again with the option `reference`; only native XGBoost and LightGBM files with node \
         counts need no reference rows",
    )
}

impl OutputPlan {
    /// Checks that this score of a model version can be explained, as far as the catalog can tell.
    ///
    /// # Errors
    /// `invalid` for a predicted class, for a model of texts or images, and for a version that has neither
    /// reference rows nor the node counts (covers) that TreeSHAP needs.
    pub fn check_explainable(&self, model: &ModelVersion) -> Result<()> {
        let name = format!("{}@{}", model.name, model.version);
        if let Rewrite::Inputs(_) = model.rewrite {
            return Err(Error::invalid(format!("{name} reads text or images, and cannot be explained"))
                .hint("contributions are those of whole features, not of words or pixels"));
        }
        if !model.outputs[self.output].is_continuous() {
            return Err(Error::invalid(format!("`{}` of {name} cannot be explained", self.quantity(model)))
                .hint("choose a probability or a predicted number, not a class"));
        }
        if !model.has_tree_shap && model.reference.is_none() {
            return Err(lacks_reference(model));
        }
        Ok(())
    }

    /// The score to explain for a model without a binding. `output` names it as a binding file does, such as
    /// `probabilities.fraud`.
    ///
    /// The default is the model's only score. With two classes, that is the probability of the
    /// [positive](positive_class) one.
    pub fn explained(model: &ModelVersion, output: Option<&str>) -> Result<OutputPlan> {
        let quantity = match output {
            Some(text) => Quantity::select(text, model)?,
            None => only_score(&default_scores(model))?,
        };
        let location = quantity.locate(model)?;
        // Without a binding the score is not stored, so the column 0 is a placeholder.
        Ok(OutputPlan { kind: Kind::F64, ..OutputPlan::at(0, location, model) })
    }

    /// The meaning of this score, such as the probability of a class. `model` is the version that the score
    /// was planned for.
    pub fn quantity(&self, model: &ModelVersion) -> Quantity {
        // A binary classifier may have an element only for its second class. Its labels then begin with the
        // first class, whose probability is the complement.
        let output = &model.outputs[self.output];
        let label = if self.is_complement {
            0
        } else if output.negative_class.is_some() {
            self.element + 1
        } else {
            self.element
        };
        Quantity::new(output, label, &model.outputs)
    }
}

/// The scores of a model version that can be explained, with their names: at most [`MAX_SUGGESTED`]. Of two
/// classes, the negative one is left out.
fn default_scores(model: &ModelVersion) -> Vec<(String, Quantity)> {
    let continuous = model.outputs.iter().filter(|output| output.is_continuous());
    let scores = continuous.flat_map(|output| {
        let labels = match positive_class(&output.classes(), Some(&model.name)) {
            Some(positive) => positive..positive + 1,
            None => 0..output.labels().count(),
        };
        labels.map(|label| Quantity::new(output, label, &model.outputs))
    });
    scores.take(MAX_SUGGESTED).map(|score| (score.to_string(), score)).collect()
}

/// The only one of some named scores, or an error that asks the user to choose.
fn only_score<T: Clone>(scores: &[(String, T)]) -> Result<T> {
    match scores {
        [(_, only)] => Ok(only.clone()),
        [] => Err(Error::invalid("there is no score to explain").hint(suggest(scores))),
        _ => Err(Error::invalid("there are several scores to explain").hint(suggest(scores))),
    }
}

/// The hint that lists the scores to choose from.
fn suggest<T>(scores: &[(String, T)]) -> String {
    let names: Vec<&str> = scores.iter().take(MAX_SUGGESTED).map(|(name, _)| name.as_str()).collect();
    match names[..] {
        [] => "only a model's probabilities and predicted numbers have contributions".to_owned(),
        _ => format!("choose one with the option `score`: `{}`", names.join("`, `")),
    }
}
