//! The subject of an explanation: one score, and the features by name, value and position.

use embergrid_base::row::{Kind, RowRef, Scalar, Schema};
use embergrid_catalog::{ModelVersion, Quantity, Rewrite};
use embergrid_definitions::{expr, expr::StepBudget};
use embergrid_types::{Error, Key, Result, positive_class, shown_name};

use super::{
    Compiled, Features, OutputPlan,
    compiled::{FeaturePlan, Source},
};

/// The most scores that an error suggests.
const MAX_SUGGESTED: usize = 12;

impl Compiled {
    fn features(&self) -> impl Iterator<Item = &FeaturePlan> {
        self.inputs.iter().flat_map(|input| &input.features)
    }

    /// Converts the value of each feature in a row, which is null if its expression fails.
    pub fn feature_values<T>(&self, row: &RowRef<'_>, key: &Key, convert: fn(Scalar<'_>) -> T) -> Vec<T> {
        let steps = StepBudget::for_row();
        self.features()
            .map(|it| it.source.read(row, key, &steps, convert).unwrap_or_else(|| convert(Scalar::Null)))
            .collect()
    }

    /// Turns one number for each element of the inputs into one sum for each feature.
    pub fn sum_by_feature(&self, by_element: &[f64]) -> Vec<f64> {
        let mut numbers = by_element.iter();
        self.features().map(|feature| numbers.by_ref().take(feature.width()).sum()).collect()
    }

    /// Appends a row to `out` that mixes other rows: `source` gives the batch and the row that each feature
    /// comes from. All batches must be for this binding's model.
    pub fn mix<'a>(&self, source: impl Fn(usize) -> (&'a Features, usize), out: &mut Features) {
        let mut indices = 0..;
        for (input, (plan, matrix)) in self.inputs.iter().zip(&mut out.inputs).enumerate() {
            let mut offset = 0;
            for (feature, index) in plan.features.iter().zip(&mut indices) {
                let (batch, row) = source(index);
                let first = row * plan.width + offset;
                matrix.extend_from(&batch.inputs[input], first..first + feature.width());
                offset += feature.width();
            }
        }
        out.rows += 1;
    }

    /// The score in this column or, by default, its only score that is a float.
    pub fn explained_score(&self, schema: &Schema, column: Option<&str>) -> Result<OutputPlan> {
        explained_column([self], schema, column).map(|(_, score)| score)
    }
}

impl Source {
    /// Converts its value in a row, as it is before categories are encoded and nulls replaced. None if its
    /// expression fails.
    pub(super) fn read<T>(
        &self,
        row: &RowRef<'_>,
        key: &Key,
        steps: &StepBudget,
        convert: fn(Scalar<'_>) -> T,
    ) -> Option<T> {
        match self {
            Source::Column(column) | Source::Vector { column, .. } => Some(convert(row.value(*column))),
            Source::Expression(expression) => {
                Some(convert(expression.eval(&expr::Source::row(*row, key.payload(), steps)).ok()?.scalar()))
            }
            Source::Category { of, .. } => of.read(row, key, steps, convert),
        }
    }
}

/// Finds the score in this column and its binding or, by default, the only score of these bindings that is a
/// float.
pub fn explained_column<'a>(
    bindings: impl IntoIterator<Item = &'a Compiled>,
    schema: &Schema,
    column: Option<&str>,
) -> Result<(&'a Compiled, OutputPlan)> {
    let scores = bindings.into_iter().flat_map(|it| it.outputs.iter().map(move |score| (it, *score)));
    let floats = scores.filter(|(_, score)| matches!(score.kind, Kind::F32 | Kind::F64));
    let named: Vec<_> = floats.map(|it| (schema.columns()[it.1.column].name.clone(), it)).collect();
    match column {
        None => only(&named),
        Some(column) => {
            named.iter().find(|(name, _)| name == column).map(|(_, score)| *score).ok_or_else(|| {
                Error::invalid(format!("`{}` is not a score that can be explained", shown_name(column)))
                    .hint(suggest(&named))
            })
        }
    }
}

/// The error for a version whose method of explanation needs the reference rows that it lacks.
pub fn lacks_reference(model: &ModelVersion) -> Error {
    Error::invalid(format!("{}@{} cannot be explained without reference rows", model.name, model.version))
        .hint("deploy it again with `--reference FILE`; only XGBoost's and LightGBM's own files with node counts need none")
}

impl OutputPlan {
    /// Checks that this score of a version can be explained, as far as the catalog tells.
    ///
    /// # Errors
    /// `invalid` for a class, for a model of texts or images, and for a version that has neither reference
    /// rows nor the covers that TreeSHAP needs.
    pub fn check_explainable(&self, model: &ModelVersion) -> Result<()> {
        let name = format!("{}@{}", model.name, model.version);
        if let Rewrite::Inputs(_) = model.rewrite {
            return Err(Error::invalid(format!("{name} reads texts or images, and cannot be explained"))
                .hint("contributions are those of whole features, not of words or pixels"));
        }
        if !model.outputs[self.output].is_continuous() {
            return Err(Error::invalid(format!("`{}` of {name} cannot be explained", self.quantity(model)))
                .hint("choose a probability or a predicted number, not a class"));
        }
        if model.has_tree_shap || model.reference.is_some() { Ok(()) } else { Err(lacks_reference(model)) }
    }

    /// The score of a version that `output` names, as in a binding file. The default is its only score; with
    /// two classes, that is the probability of the [positive](positive_class) one.
    pub fn explained(model: &ModelVersion, output: Option<&str>) -> Result<OutputPlan> {
        let quantity =
            output.map_or_else(|| only(&default_scores(model)), |text| Quantity::select(text, model))?;
        Ok(OutputPlan { kind: Kind::F64, ..OutputPlan::at(0, quantity.locate(model)?, model) })
    }

    /// Its meaning in the version that it was planned for.
    pub fn quantity(&self, model: &ModelVersion) -> Quantity {
        let output = &model.outputs[self.output];
        let label = if self.is_complement { 0 } else { self.element + output.negative_class.iter().len() };
        Quantity::new(output, label, &model.outputs)
    }
}

/// The first scores of a version that can be explained, by name, without the negative one of two classes.
fn default_scores(model: &ModelVersion) -> Vec<(String, Quantity)> {
    let scores = model.outputs.iter().filter(|output| output.is_continuous()).flat_map(|output| {
        let positive = positive_class(&output.classes(), Some(&model.name));
        let labels = positive.map_or(0..output.labels().count(), |at| at..at + 1);
        labels.map(|at| Quantity::new(output, at, &model.outputs))
    });
    scores.take(MAX_SUGGESTED).map(|score| (score.to_string(), score)).collect()
}

fn only<T: Clone>(scores: &[(String, T)]) -> Result<T> {
    match scores {
        [(_, only)] => Ok(only.clone()),
        [] => Err(Error::invalid("there is no score to explain").hint(suggest(scores))),
        _ => Err(Error::invalid("there are several scores to explain").hint(suggest(scores))),
    }
}

fn suggest<T>(scores: &[(String, T)]) -> String {
    let names: Vec<&str> = scores.iter().take(MAX_SUGGESTED).map(|(name, _)| name.as_str()).collect();
    match names[..] {
        [] => "only a model's probabilities and predicted numbers have contributions".to_owned(),
        _ => format!("choose one with the option `score`: `{}`", names.join("`, `")),
    }
}
