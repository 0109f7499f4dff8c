//! The `[reasons]` of a binding (which ties a model to a map), compiled: which rows are explained, and how
//! contributions become reason codes.
//!
//! When a score is stored, the condition `when` decides whether its row gets reasons. The node explains such
//! a row after the write, which gives a contribution (a Shapley value) for each feature. The *reasons* are
//! the features, or declared groups of features, that have moved the score most towards its *adverse* end: up
//! for a risk, down for a credit score.
//!
//! The `check_*` functions run when the catalog is changed. They need the map's other bindings, which
//! compiling a single binding does not see.

use std::collections::BTreeMap;

use embergrid_api::{
    report::{explanation::RowExplanation, reasons::Reason},
    resource::{
        binding::Mode,
        reasons::{Adverse, ReasonsSpec},
    },
};
use embergrid_base::row::Schema;
use embergrid_catalog::{Binding, Catalog, Map, ModelVersion};
use embergrid_definitions::expr::{Predicate, RowInput};
use embergrid_types::{Error, Result, cold_sort_by, nearest, shown_name};

use super::{
    Compiled, OutputPlan,
    admit::compile_one,
    adverse::Selection,
    decider::{parse_condition, text_column},
};

/// The compiled `[reasons]` of one revision of a binding.
#[derive(Clone, Debug)]
pub struct ReasonsPlan {
    /// The column of the reasons, in the schema that the binding was compiled for.
    pub column: usize,
    /// The score that they explain.
    pub score: OutputPlan,
    /// The end of the score's range that needs a reason.
    pub adverse: Adverse,
    /// The condition that selects the rows to explain.
    when: Predicate,
    /// The largest number of reasons for a row.
    top: usize,
    /// The possible reasons. Every feature is in exactly one group.
    groups: Vec<Group>,
}

/// The features whose contributions add up to one possible reason.
#[derive(Clone, Debug)]
struct Group {
    name: String,
    /// The index in [`Compiled::feature_names`] and the name of each feature.
    features: Vec<(usize, String)>,
}

impl ReasonsPlan {
    /// Compiles `spec`, the `[reasons]` of `definition`. `binding` is the rest of that definition, already
    /// compiled.
    pub(super) fn compile(
        spec: &ReasonsSpec,
        definition: &Binding,
        binding: &Compiled,
        map: &Map,
        schema: &Schema,
        model: &ModelVersion,
    ) -> Result<Self> {
        let score = binding.explained_score(schema, spec.score.as_deref())?;
        score.check_explainable(model)?;

        // The columns of the condition are not checked here, because an old revision that is compiled to
        // explain its rows may read retired ones. `check_selection` rejects them in a revision that serves
        // writes.
        let when = Predicate::parse(&spec.when, &map.scope()).map_err(|error| error.within("when"))?;
        let column = text_column(schema, &spec.column)?;

        // The default is only a placeholder: `check_adverse` rejects a binding whose adverse end is neither
        // given nor inferred.
        let selection = Selection { map, schema, when: &when, score: score.column };
        let adverse = spec.adverse.or_else(|| selection.adverse([definition])).unwrap_or_default();

        let features: Vec<_> = binding.feature_names().collect();
        let groups = group_features(spec, &features)?;
        Ok(ReasonsPlan { column, score, adverse, when, top: spec.top, groups })
    }

    /// Whether a row gets reasons. It also does if the condition fails, as on a division by zero, because an
    /// alert may be waiting for them.
    pub fn selects(&self, row: &RowInput<'_>) -> bool {
        matches!(self.when.test(row), Ok(Some(true)) | Err(_))
    }

    /// The largest adverse contributions in the explanation of a row by this plan's binding, strongest first.
    pub fn top_reasons(&self, row: &RowExplanation) -> Vec<Reason> {
        let adverse_sign = if self.adverse == Adverse::High { 1.0 } else { -1.0 };
        let mut adverse: Vec<(&Group, f64)> = Vec::new();
        for group in &self.groups {
            let contribution: f64 = group.features.iter().map(|(index, _)| row.contributions[*index]).sum();
            if adverse_sign * contribution > 0.0 {
                adverse.push((group, contribution));
            }
        }

        cold_sort_by(&mut adverse, |(_, a), (_, b)| b.abs().total_cmp(&a.abs()));
        let strongest = adverse.into_iter().take(self.top);
        strongest.map(|(group, contribution)| group.to_reason(contribution, row)).collect()
    }
}

impl Group {
    /// This group as a reason, with the values that its features have in the row.
    fn to_reason(&self, contribution: f64, row: &RowExplanation) -> Reason {
        let values = self.features.iter().map(|(index, name)| (name.clone(), row.values[*index].clone()));
        Reason { name: self.name.clone(), contribution, values: values.collect() }
    }
}

/// Checks the columns that `when` reads. The condition is tested once, when the binding's own score is
/// stored. If it read a score column that is filled later, it would select no row.
pub(super) fn check_selection(catalog: &Catalog, binding: &Binding) -> Result<()> {
    let map = catalog.map(&binding.spec.map)?;
    let Some(spec) = &binding.spec.reasons else { return Ok(()) };
    let Some(schema) = map.schema() else { return Ok(()) };

    let check_score = |column: &str| {
        if catalog.bindings_of(map.id).any(|writer| fills_in_time(writer, column, binding)) {
            return Ok(());
        }
        Err(Error::invalid(format!("the column `{column}` would be null when the condition is tested"))
            .hint("select rows by a decision, by this binding's scores, or by those of a `sync` binding"))
    };
    parse_condition(map, schema, &map.shape().computed_from_scores()?, &spec.when, check_score)
        .map_err(|error| error.within(format_args!("binding `{}`: [reasons]: when", binding.name)))?;
    Ok(())
}

/// Whether `writer` has filled `column` by the time that the score of `explained` is stored.
fn fills_in_time(writer: &Binding, column: &str, explained: &Binding) -> bool {
    let scores_in_time = writer.spec.mode == Mode::Sync || writer.name == explained.name;
    if scores_in_time && writer.spec.outputs.contains_key(column) {
        return true;
    }

    // A decision is made during the write, so it is always in time.
    writer.spec.decision.as_ref().is_some_and(|decision| decision.columns().any(|name| name == column))
}

/// Rejects a binding that does not set `adverse`, unless it can be inferred.
///
/// The plan infers it from the binding's own rules only. If `when` reads the decisions of other bindings,
/// their rules must lead to the same end.
pub(super) fn check_adverse(catalog: &Catalog, binding: &Binding) -> Result<()> {
    let Some(spec) = &binding.spec.reasons else { return Ok(()) };
    if spec.adverse.is_some() {
        return Ok(());
    }

    let map = catalog.map(&binding.spec.map)?;
    let Some(compiled) = compile_one(catalog, binding)? else { return Ok(()) };
    let Some(plan) = &compiled.reasons else { return Ok(()) };
    let Some(schema) = map.schema() else { return Ok(()) };

    let is_read = |name: &String| plan.when.columns().any(|column| schema.columns()[column].name == *name);
    let bindings = catalog.bindings_of(map.id).map(|other| &**other);
    let deciding = bindings.filter(|other| other.name == binding.name || other.spec.columns().any(is_read));
    let selection = Selection { map, schema, when: &plan.when, score: plan.score.column };
    if selection.adverse(deciding) == Some(plan.adverse) {
        return Ok(());
    }

    Err(Error::invalid(format!(
        "binding `{}`: [reasons]: its conditions do not show whether a high or a low `{}` needs a reason",
        binding.name,
        schema.columns()[plan.score.column].name
    ))
    .hint(
        "add `adverse = \"high\"` for the features that raise the score, or `adverse = \"low\"` for those \
         that lower it",
    ))
}

/// A sentence for the report of an apply that says which end of the score a binding's reasons explain.
/// Returns `None` if the binding stores no reasons.
pub fn describe_reasons(catalog: &Catalog, binding: &Binding) -> Result<Option<String>> {
    if binding.spec.reasons.is_none() {
        return Ok(None);
    }

    let map = catalog.map(&binding.spec.map)?;
    let Some(compiled) = compile_one(catalog, binding)? else { return Ok(None) };
    let Some(plan) = &compiled.reasons else { return Ok(None) };
    let Some(schema) = map.schema() else { return Ok(None) };

    let score = &schema.columns()[plan.score.column].name;
    let sentence = match plan.adverse {
        Adverse::High => format!(
            "reasons name the features that raise `{score}`; for the opposite, set `adverse = \"low\"`"
        ),
        Adverse::Low => format!(
            "reasons name the features that lower `{score}`; for the opposite, set `adverse = \"high\"`"
        ),
    };
    Ok(Some(sentence))
}

/// Sorts the features of a model into the declared groups. Each other feature becomes a group of its own,
/// with the feature's name.
fn group_features(spec: &ReasonsSpec, features: &[&str]) -> Result<Vec<Group>> {
    if let Some(unknown) = spec.groups.values().flatten().find(|name| !features.contains(&name.as_str())) {
        let error = Error::invalid(format!("groups: the model has no feature `{}`", shown_name(unknown)));
        return Err(match nearest(unknown, features.iter().copied()) {
            Some(near) => error.hint(format!("did you mean `{near}`?")),
            None => error.hint("`embergrid model show` lists its features"),
        });
    }

    let mut group_of_feature: BTreeMap<&str, &str> = BTreeMap::new();
    for (group, members) in &spec.groups {
        for member in members {
            group_of_feature.insert(member.as_str(), group.as_str());
        }
    }

    let mut groups: BTreeMap<&str, Vec<(usize, String)>> = BTreeMap::new();
    for (index, &feature) in features.iter().enumerate() {
        let declared = group_of_feature.get(feature).copied();
        if declared.is_none() && spec.groups.contains_key(feature) {
            return Err(Error::invalid(format!("`{feature}` names both a group and a feature outside it"))
                .hint("add the feature to the group, or give the group another name"));
        }
        groups.entry(declared.unwrap_or(feature)).or_default().push((index, feature.to_owned()));
    }
    Ok(groups.into_iter().map(|(name, features)| Group { name: name.to_owned(), features }).collect())
}
