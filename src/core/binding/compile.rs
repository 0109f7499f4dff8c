//! Compiles a binding, which ties a model to a map: checks it against the schema of the map and the signature
//! of the model, and resolves all names to positions.
//!
//! A model has *inputs*, which are tensors. Each input consists of named *features*, and each feature fills
//! one element of the tensor's row, or several if it is a vector or a list. The compiler finds the column or
//! the expression that gives each feature its values, and the output element for each score column. A mistake
//! in a binding is thus reported when it is applied, and scoring a row looks up no name.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_api::resource::binding::{BindingSpec, Mode, OnDeadline};
use embergrid_base::row::{Column, Schema};
use embergrid_catalog::{Binding, ElementKind, InputSignature, Map, ModelVersion, NullPolicy};
use embergrid_definitions::expr::Program;
use embergrid_types::{Error, KeyKind, Result, nearest};

use super::{
    Compiled, Former, ModelKey, ReasonsPlan,
    compiled::{Computation, FeaturePlan, InputPlan},
    outputs, reads, sources,
    sources::Element,
    unstored,
};

/// Compiles a binding for its map and model.
///
/// # Errors
/// - A name is unknown. The error suggests the nearest known one.
/// - The features do not add up to the width of an input.
/// - The types do not match.
pub fn compile(binding: &Binding, map: &Map, model: &ModelVersion) -> Result<Compiled> {
    compile_binding(binding, map, model, Purpose::Score)
        .map_err(|error| error.within(format_args!("binding `{}`", binding.name)))
}

/// Compiles a revision of a binding to explain the rows that it has scored. Those rows keep their inputs, so
/// the revision may read columns that have since been retired from the schema or made labels.
pub fn compile_to_explain(binding: &Binding, map: &Map, model: &ModelVersion) -> Result<Compiled> {
    compile_binding(binding, map, model, Purpose::Explain)
        .map_err(|error| error.within(format_args!("binding `{}`", binding.name)))
}

/// The use of a compiled binding. Only one that scores new rows must suit the map's future writes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Score,
    Explain,
}

fn compile_binding(binding: &Binding, map: &Map, model: &ModelVersion, purpose: Purpose) -> Result<Compiled> {
    let spec = &binding.spec;
    let schema = map.schema().ok_or_else(|| {
        Error::invalid(format!("the map `{}` is plain: it has no columns to score", map.name))
    })?;
    let has_windows = map.features().next().is_some();
    let default_on_deadline = if has_windows { OnDeadline::StoreUnscored } else { OnDeadline::Reject };
    if purpose == Purpose::Score && has_windows {
        check_on_deadline(spec, map)?;
    }

    check_feature_names(spec, model)?;
    let inputs: Vec<InputPlan> = model
        .inputs
        .iter()
        .map(|input| plan_input(input, &spec.features, map.key_kind, schema))
        .collect::<Result<_>>()?;
    if purpose == Purpose::Score {
        check_inputs(&inputs, map, schema)?;
    }

    let former = binding.former.iter().map(|former| Former::plan(former, map.key_kind, schema));
    let mut compiled = Compiled {
        id: binding.id,
        revision: binding.revision,
        name: binding.name.as_str().into(),
        map: map.id,
        schema: schema.id(),
        model: ModelKey::from(model),
        mode: spec.mode,
        deadline_us: spec.deadline_ms.saturating_mul(1000),
        on_deadline: spec.on_deadline.unwrap_or(default_on_deadline),
        nan: spec.nan,
        outputs: outputs::plan(binding, schema, model)?,
        score_inputs: score_inputs(&inputs, schema),
        unstored_inputs: unstored::inputs(&inputs, schema),
        reads: reads::plan(binding, &inputs, schema),
        former: former.collect(),
        inputs,
        reasons: None,
    };
    unstored::check_binding(&compiled, spec, schema)?;

    // The reasons come last, because they refer to the compiled features and outputs.
    if let Some(reasons) = &spec.reasons {
        let plan = ReasonsPlan::compile(reasons, binding, &compiled, map, schema, model)
            .map_err(|error| error.within("[reasons]"))?;
        compiled.reasons = Some(plan);
    }
    Ok(compiled)
}

/// The score columns that the features read, in ascending order and without duplicates.
fn score_inputs(inputs: &[InputPlan], schema: &Schema) -> Vec<usize> {
    let features = inputs.iter().flat_map(|input| &input.features);
    let columns = features.flat_map(|feature| feature.source.columns());
    let scores: BTreeSet<usize> = columns.filter(|column| schema.columns()[*column].is_score).collect();
    scores.into_iter().collect()
}

/// Rejects a binding that rejects writes whose score is late, in a map that has rolling features (aggregates
/// over a window of earlier rows). The windows count a row before it is scored, so it has to be stored.
fn check_on_deadline(spec: &BindingSpec, map: &Map) -> Result<()> {
    if spec.mode == Mode::Sync && spec.on_deadline == Some(OnDeadline::Reject) {
        return Err(Error::invalid(format!(
            "the map `{}` has rolling features or context windows, which count a row immediately, so the \
             row must be stored even if its score is late",
            map.name
        ))
        .hint("leave `on_deadline` out of the binding, or write `on_deadline = \"store_unscored\"`"));
    }
    Ok(())
}

/// Checks each column that a feature reads with [`check_readable`].
fn check_inputs(inputs: &[InputPlan], map: &Map, schema: &Schema) -> Result<()> {
    let active = map.active_columns();
    for feature in inputs.iter().flat_map(|input| &input.features) {
        for column in feature.source.columns() {
            check_readable(map, schema, &active, column)
                .map_err(|error| error.within(format_args!("feature `{}`", feature.name)))?;
        }
    }
    Ok(())
}

/// Rejects two kinds of columns that have no value when a new row is scored. A label becomes known only
/// later, so a model would see it only in training. A retired column is one that the grid used to compute,
/// and is null in all new rows.
///
/// `active` is [`Map::active_columns`]: the names of the columns that the grid still computes.
pub(super) fn check_readable(
    map: &Map,
    schema: &Schema,
    active: &BTreeSet<String>,
    column: usize,
) -> Result<()> {
    map.enrichment.check_not_label(schema, column)?;

    let Column { name, is_derived, .. } = &schema.columns()[column];
    if !is_derived || active.contains(name) {
        return Ok(());
    }

    let is_rolling = map.rolling.as_ref().is_some_and(|rolling| rolling.is_retired(name));
    let what = if is_rolling { "rolling feature" } else { "column" };
    Err(Error::conflict(format!("it reads the {what} `{name}`, which the schema lacks"))
        .hint("keep the feature in the schema for as long as a binding reads it"))
}

/// Checks that all names under the binding's `[features]` are features of the model.
fn check_feature_names(spec: &BindingSpec, model: &ModelVersion) -> Result<()> {
    let known: BTreeSet<&str> =
        model.inputs.iter().flat_map(|input| &input.features).map(String::as_str).collect();
    let Some(stranger) = spec.features.keys().find(|name| !known.contains(name.as_str())) else {
        return Ok(());
    };

    let error = Error::invalid(format!("[features]: the model `{}` has no feature `{stranger}`", model.name));
    Err(match nearest(stranger, known) {
        Some(near) => error.hint(format!("did you mean `{near}`?")),
        None => error,
    })
}

/// Plans one input of a model. A feature is computed by its entry in `expressions`, or else read from the
/// column of its name.
pub(super) fn plan_input(
    input: &InputSignature,
    expressions: &BTreeMap<String, String>,
    key_kind: Option<KeyKind>,
    schema: &Schema,
) -> Result<InputPlan> {
    plan_input_with(input, schema, |name, element| {
        sources::find(name, element, expressions, key_kind, schema)
    })
}

/// Plans one input of a model. `find_source` is called with the name of each feature, in the model's order.
pub(super) fn plan_input_with(
    input: &InputSignature,
    schema: &Schema,
    mut find_source: impl FnMut(&str, Element<'_>) -> Result<Computation>,
) -> Result<InputPlan> {
    let context = format!("input `{}`", input.name);
    if input.null == NullPolicy::Nan && !matches!(input.kind, ElementKind::F32 | ElementKind::F64) {
        return Err(Error::invalid(format!("{context}: null = \"nan\", but {} has no NaN", input.kind))
            .hint("set null = \"reject\" in the manifest"));
    }

    let mut features = Vec::new();
    for (index, name) in input.features.iter().enumerate() {
        let categories = input.categories.get(index).and_then(Option::as_deref);
        let feature = sources::plan(name, input.kind, categories, |element| find_source(name, element))
            .map_err(|error| error.within(&context))?;
        features.push(feature);
    }

    sources::size_list(&mut features, input.width).map_err(|error| error.within(&context))?;
    let given: usize = features.iter().map(FeaturePlan::width).sum();
    if given != input.width {
        return Err(Error::invalid(format!(
            "{context} takes {} elements a row, its {} features give {given}",
            input.width,
            features.len()
        ))
        .hint("a number gives one element, a vector as many as it has"));
    }

    let expressions: Vec<_> = features.iter().filter_map(|feature| feature.source.expression()).collect();
    let program = Program::new(schema, &expressions);
    Ok(InputPlan {
        kind: input.kind,
        width: input.width,
        shape: input.shape.clone(),
        null: input.null,
        missing: input.missing.clone(),
        program,
        features,
    })
}
