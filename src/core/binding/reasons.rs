//! The `[reasons]` of a binding, compiled: which rows are explained, and how contributions become reason
//! codes.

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
use embergrid_definitions::expr::{Predicate, Source};
use embergrid_types::{Error, Result, cold_sort_by, nearest, shown_name};

use super::{
    Compiled, OutputPlan,
    admit::compile_one,
    adverse::Selection,
    decider::{condition, text_column},
};

/// The compiled `[reasons]` of one revision of a binding.
#[derive(Clone, Debug)]
pub struct ReasonsPlan {
    /// The column of the reasons, in the schema that the binding was compiled for.
    pub column: usize,
    /// The score that they explain.
    pub score: OutputPlan,
    /// The scores that need a reason.
    pub adverse: Adverse,
    when: Predicate,
    top: usize,
    /// Every feature is in exactly one.
    groups: Vec<Group>,
}

/// The features of one possible reason.
#[derive(Clone, Debug)]
struct Group {
    name: String,
    /// Each with its index in [`Compiled::feature_names`].
    features: Vec<(usize, String)>,
}

impl ReasonsPlan {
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
        // An old revision may read retired columns. `check_selection` refuses them in one that serves.
        let when = Predicate::parse(&spec.when, &map.scope()).map_err(|error| error.within("when"))?;
        let selection = Selection { map, schema, when: &when, score: score.column };
        Ok(ReasonsPlan {
            column: text_column(schema, &spec.column)?,
            score,
            // `check_adverse` admits no binding that leaves it open.
            adverse: spec.adverse.or_else(|| selection.adverse([definition])).unwrap_or_default(),
            when,
            top: spec.top,
            groups: groups(spec, &binding.feature_names().collect::<Vec<_>>())?,
        })
    }

    /// Whether a row gets reasons. It does if the condition fails, as on a division by zero: an alert may
    /// wait for them.
    pub fn selects(&self, row: &Source<'_>) -> bool {
        matches!(self.when.test(row), Ok(Some(true)) | Err(_))
    }

    /// The largest adverse contributions in the explanation of a row by this plan's binding, strongest first.
    pub fn top_reasons(&self, row: &RowExplanation) -> Vec<Reason> {
        let sum = |group: &Group| group.features.iter().map(|(at, _)| row.contributions[*at]).sum::<f64>();
        let sums = self.groups.iter().map(|group| (group, sum(group)));
        let sign = if self.adverse == Adverse::High { 1.0 } else { -1.0 };
        let mut adverse: Vec<_> = sums.filter(|(_, sum)| sign * sum > 0.0).collect();
        cold_sort_by(&mut adverse, |a, b| b.1.abs().total_cmp(&a.1.abs()));
        let reason = |(group, contribution): (&Group, f64)| Reason {
            name: group.name.clone(),
            contribution,
            values: group.features.iter().map(|(at, name)| (name.clone(), row.values[*at].clone())).collect(),
        };
        adverse.into_iter().take(self.top).map(reason).collect()
    }
}

/// Refuses a `when` that reads a score column which is not yet filled when the binding's own score is stored:
/// it would select no row.
pub(super) fn check_selection(catalog: &Catalog, binding: &Binding) -> Result<()> {
    let map = catalog.map(&binding.spec.map)?;
    let Some((spec, schema)) = binding.spec.reasons.as_ref().zip(map.schema()) else { return Ok(()) };
    let check_score = |column: &str| {
        let is_filled = catalog.bindings_of(map.id).any(|writer| {
            let is_in_time = writer.spec.mode == Mode::Sync || writer.name == binding.name;
            let mut decided = writer.spec.decision.iter().flat_map(|decision| decision.columns());
            (is_in_time && writer.spec.outputs.contains_key(column)) || decided.any(|name| name == column)
        });
        is_filled.then_some(()).ok_or_else(|| {
            Error::invalid(format!("the column `{column}` would be null when the condition is tested"))
                .hint("select rows by a decision, by this binding's scores, or by those of a `sync` binding")
        })
    };
    let checked = condition(map, schema, &spec.when, check_score);
    checked
        .map(drop)
        .map_err(|error| error.within(format_args!("binding `{}`: [reasons]: when", binding.name)))
}

/// Requires `adverse`, unless the plan has inferred it, and the other bindings whose decisions `when` reads
/// agree.
pub(super) fn check_adverse(catalog: &Catalog, binding: &Binding) -> Result<()> {
    if binding.spec.reasons.as_ref().is_none_or(|spec| spec.adverse.is_some()) {
        return Ok(());
    }
    let map = catalog.map(&binding.spec.map)?;
    let compiled = compile_one(catalog, binding)?;
    let plan = compiled.as_ref().and_then(|compiled| compiled.reasons.as_ref());
    let Some((plan, schema)) = plan.zip(map.schema()) else { return Ok(()) };
    let is_read = |name: &String| plan.when.columns().any(|at| schema.columns()[at].name == *name);
    let all = catalog.bindings_of(map.id).map(|other| &**other);
    let deciding = all.filter(|other| other.name == binding.name || other.spec.columns().any(is_read));
    let selection = Selection { map, schema, when: &plan.when, score: plan.score.column };
    if selection.adverse(deciding) == Some(plan.adverse) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "binding `{}`: [reasons]: its conditions leave open whether a high or a low `{}` needs a reason",
        binding.name,
        schema.columns()[plan.score.column].name
    ))
    .hint("add `adverse = \"high\"` for the features that raise the score, or `adverse = \"low\"` for those that lower it"))
}

/// A sentence for the report of an apply: which end of its score a binding's reasons explain. None without
/// reasons.
pub fn describe_reasons(catalog: &Catalog, binding: &Binding) -> Result<Option<String>> {
    if binding.spec.reasons.is_none() {
        return Ok(None);
    }
    let map = catalog.map(&binding.spec.map)?;
    let compiled = compile_one(catalog, binding)?;
    let plan = compiled.as_ref().and_then(|compiled| compiled.reasons.as_ref());
    Ok(plan.zip(map.schema()).map(|(plan, schema)| {
        let score = &schema.columns()[plan.score.column].name;
        match plan.adverse {
            Adverse::High => format!(
                "reasons name the features that raise `{score}`; for the opposite, set `adverse = \"low\"`"
            ),
            Adverse::Low => format!(
                "reasons name the features that lower `{score}`; for the opposite, set `adverse = \"high\"`"
            ),
        }
    }))
}

/// The declared groups, and one for each other feature.
fn groups(spec: &ReasonsSpec, features: &[&str]) -> Result<Vec<Group>> {
    if let Some(unknown) = spec.groups.values().flatten().find(|name| !features.contains(&name.as_str())) {
        let error = Error::invalid(format!("groups: the model has no feature `{}`", shown_name(unknown)));
        return Err(match nearest(unknown, features.iter().copied()) {
            Some(near) => error.hint(format!("did you mean `{near}`?")),
            None => error.hint("`embergrid model show` lists its features"),
        });
    }
    let texts: BTreeMap<&str, &str> = (spec.groups.iter())
        .flat_map(|(text, members)| members.iter().map(move |member| (member.as_str(), text.as_str())))
        .collect();
    let mut groups: BTreeMap<&str, Vec<(usize, String)>> = BTreeMap::new();
    for (at, &feature) in features.iter().enumerate() {
        let text = texts.get(feature).copied();
        if text.is_none() && spec.groups.contains_key(feature) {
            return Err(Error::invalid(format!("`{feature}` names both a group and a feature outside it"))
                .hint("add the feature to the group, or give the group another text"));
        }
        groups.entry(text.unwrap_or(feature)).or_default().push((at, feature.to_owned()));
    }
    Ok(groups.into_iter().map(|(name, features)| Group { name: name.to_owned(), features }).collect())
}
