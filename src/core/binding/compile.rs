//! The compiler: resolves the names in a binding to positions.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_api::resource::binding::{BindingSpec, Mode, OnDeadline};
use embergrid_base::row::{Column, Schema, rolling_file::Aggregate};
use embergrid_catalog::{Binding, ElementKind, InputSignature, Map, ModelVersion, NullPolicy};
use embergrid_definitions::expr::Program;
use embergrid_types::{Error, KeyKind, Result, nearest};

use super::{
    Compiled, Former, ModelKey, ReasonsPlan,
    compiled::{FeaturePlan, InputPlan, Source},
    outputs, reads, sources,
    sources::Element,
};

/// Compiles a binding for its map and model.
///
/// Errors: unknown names, with the nearest known one; features that do not add up to the width of an input;
/// types that do not match.
pub fn compile(binding: &Binding, map: &Map, model: &ModelVersion) -> Result<Compiled> {
    compile_binding(binding, map, model, Purpose::Score)
        .map_err(|error| error.within(format_args!("binding `{}`", binding.name)))
}

/// Compiles a revision to explain the rows that it has scored. They keep their inputs, so it may read columns
/// that have since been retired or made labels.
pub fn compile_to_explain(binding: &Binding, map: &Map, model: &ModelVersion) -> Result<Compiled> {
    compile_binding(binding, map, model, Purpose::Explain)
        .map_err(|error| error.within(format_args!("binding `{}`", binding.name)))
}

/// The use of a compiled binding. Only one that scores must suit the map's future writes.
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
    if purpose == Purpose::Score {
        check_on_deadline(spec, map)?;
    }
    check_features(spec, model)?;
    let inputs: Vec<InputPlan> = model
        .inputs
        .iter()
        .map(|input| plan_input(input, &spec.features, (map.key_kind, schema)))
        .collect::<Result<_>>()?;
    if purpose == Purpose::Score {
        check_inputs(&inputs, map, schema)?;
    }
    let compiled = Compiled {
        id: binding.id,
        revision: binding.revision,
        name: binding.name.as_str().into(),
        map: map.id,
        schema: schema.id(),
        model: ModelKey::from(model),
        mode: spec.mode,
        deadline_us: spec.deadline_ms.saturating_mul(1000),
        on_deadline: spec.on_deadline,
        nan: spec.nan,
        outputs: outputs::plan(binding, schema, model)?,
        score_inputs: score_inputs(&inputs, schema),
        sequences: sequences(map, schema),
        reads: reads::plan(binding, &inputs, schema),
        former: binding
            .former
            .iter()
            .filter_map(|former| Former::plan(former, map.key_kind, schema))
            .collect(),
        inputs,
        reasons: None,
    };
    let reasons =
        spec.reasons.as_ref().map(|spec| ReasonsPlan::compile(spec, binding, &compiled, map, schema, model));
    Ok(Compiled { reasons: reasons.transpose().map_err(|error| error.within("[reasons]"))?, ..compiled })
}

fn score_inputs(inputs: &[InputPlan], schema: &Schema) -> Vec<usize> {
    let read = inputs.iter().flat_map(|input| &input.features).flat_map(|feature| feature.source.columns());
    Vec::from_iter(BTreeSet::from_iter(read.filter(|at| schema.columns()[*at].is_score)))
}

fn sequences(map: &Map, schema: &Schema) -> Vec<usize> {
    let sequences = map.features().filter(|feature| feature.aggregate == Aggregate::Sequence);
    sequences.filter_map(|feature| schema.column(&feature.name)).collect()
}

fn check_on_deadline(spec: &BindingSpec, map: &Map) -> Result<()> {
    if map.features().next().is_some()
        && spec.mode == Mode::Sync
        && spec.on_deadline != OnDeadline::StoreUnscored
    {
        return Err(Error::invalid(format!(
            "the map `{}` has rolling features or context windows, which count a row at once, so it must be stored even if its score is late",
            map.name
        ))
        .hint("write `on_deadline = \"store_unscored\"` in the binding"));
    }
    Ok(())
}

fn check_inputs(inputs: &[InputPlan], map: &Map, schema: &Schema) -> Result<()> {
    let active = map.active_columns();
    for feature in inputs.iter().flat_map(|input| &input.features) {
        for at in feature.source.columns() {
            check_readable(map, schema, &active, at)
                .map_err(|error| error.within(format_args!("feature `{}`", feature.name)))?;
        }
    }
    Ok(())
}

/// Refuses labels, which a binding would see only in training, and retired columns, which are null for ever.
/// `active` is [`Map::active_columns`].
pub(super) fn check_readable(map: &Map, schema: &Schema, active: &BTreeSet<String>, at: usize) -> Result<()> {
    map.enrichment.check_not_label(schema, at)?;
    let Column { name, is_derived, .. } = &schema.columns()[at];
    if !is_derived || active.contains(name) {
        return Ok(());
    }
    let is_rolling = map.rolling.as_ref().is_some_and(|rolling| rolling.is_retired(name));
    let what = if is_rolling { "rolling feature" } else { "column" };
    Err(Error::conflict(format!("it reads the {what} `{name}`, which the schema lacks"))
        .hint("keep the feature in the schema for as long as a binding reads it"))
}

/// Checks that all names under `[features]` are features of the model.
fn check_features(spec: &BindingSpec, model: &ModelVersion) -> Result<()> {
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

pub(super) fn plan_input(
    input: &InputSignature,
    expressions: &BTreeMap<String, String>,
    rows: (Option<KeyKind>, &Schema),
) -> Result<InputPlan> {
    plan_input_with(input, rows.1, |name, element| sources::find(name, element, expressions, rows))
}

/// Plans an input. `source` finds each of its features, in their order.
pub(super) fn plan_input_with(
    input: &InputSignature,
    schema: &Schema,
    mut source: impl FnMut(&str, Element<'_>) -> Result<Source>,
) -> Result<InputPlan> {
    let context = format!("input `{}`", input.name);
    if input.null == NullPolicy::Nan && !matches!(input.kind, ElementKind::F32 | ElementKind::F64) {
        return Err(Error::invalid(format!("{context}: null = \"nan\", but {} has no NaN", input.kind))
            .hint("set null = \"reject\" in the manifest"));
    }
    let plan = |(at, name): (usize, &String)| {
        let categories = input.categories.get(at).and_then(Option::as_deref);
        sources::plan(name, input.kind, categories, |element| source(name, element))
    };
    let features = input.features.iter().enumerate().map(plan).collect::<Result<Vec<FeaturePlan>>>();
    let features = features.map_err(|error| error.within(&context))?;
    let given: usize = features.iter().map(FeaturePlan::width).sum();
    if given != input.width {
        return Err(Error::invalid(format!(
            "{context} takes {} elements a row, its {} features give {given}",
            input.width,
            features.len()
        ))
        .hint("a number gives one element, a vector as many as it has"));
    }
    let missing = input.missing.clone();
    let program = Program::new(
        schema,
        &Vec::from_iter(features.iter().filter_map(|feature| feature.source.expression())),
    );
    Ok(InputPlan {
        kind: input.kind,
        width: input.width,
        shape: input.shape.clone(),
        null: input.null,
        missing,
        program,
        features,
    })
}
