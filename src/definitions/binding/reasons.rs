//! The `[reasons]` of a binding, compiled: which rows are explained, and how contributions become reason codes.

use std::collections::BTreeMap;

use super::{
    Compiled, OutputPlan,
    decider::{condition, text_column},
};
use crate::{
    catalog::{Binding, Catalog, Map, Mode, ModelVersion},
    expr::{Predicate, Source},
};
use embergrid_base::{
    report::{explanation::RowExplanation, reasons::Reason},
    resource::reasons::ReasonsSpec,
    row::Schema,
    types::{Error, Result, cold_sort_by, nearest, shown_name},
};

/// The compiled `[reasons]` of one revision of a binding.
#[derive(Clone, Debug)]
pub struct ReasonsPlan {
    /// The column of the reasons, in the schema that the binding was compiled for.
    pub column: usize,
    /// The score that they explain.
    pub score: OutputPlan,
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
        binding: &Compiled,
        (map, schema): (&Map, &Schema),
        model: &ModelVersion,
    ) -> Result<Self> {
        let score = binding.explained_score(schema, spec.score.as_deref())?;
        score.check_explainable(model)?;
        Ok(ReasonsPlan {
            column: text_column(schema, &spec.column)?,
            score,
            when: condition(map, schema, &spec.when, |_| Ok(())).map_err(|error| error.within("when"))?,
            top: spec.top,
            groups: groups(spec, &binding.feature_names().collect::<Vec<_>>())?,
        })
    }

    /// Whether a row gets reasons. It does if the condition fails, as on a division by zero: an alert may wait for them.
    pub fn selects(&self, row: &Source<'_>) -> bool {
        matches!(self.when.test(row), Ok(Some(true)) | Err(_))
    }

    /// The largest positive contributions in the explanation of a row by this plan's binding, in descending order.
    pub fn top_reasons(&self, row: &RowExplanation) -> Vec<Reason> {
        let sum = |group: &Group| group.features.iter().map(|(at, _)| row.contributions[*at]).sum::<f64>();
        let sums = self.groups.iter().map(|group| (group, sum(group)));
        let mut positive: Vec<_> = sums.filter(|(_, sum)| *sum > 0.0).collect();
        cold_sort_by(&mut positive, |a, b| b.1.total_cmp(&a.1));
        let reason = |(group, contribution): (&Group, f64)| Reason {
            name: group.name.clone(),
            contribution,
            values: group.features.iter().map(|(at, name)| (name.clone(), row.values[*at].clone())).collect(),
        };
        positive.into_iter().take(self.top).map(reason).collect()
    }
}

/// Refuses a `when` that reads a score column which is not yet filled when the binding's own score is stored: it would select no row.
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
