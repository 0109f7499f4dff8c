//! Drafts of rules: an editor needs the error of each rule, where an apply stops at the first.

use embergrid_api::{
    admin::{Done, DraftError, DraftRules, RulesDraft},
    resource::{
        Json, Resource, Spec,
        binding::BindingSpec,
        decision::{DecisionSpec, MAX_RULES, RuleSpec},
        rollout::CandidateSource,
        toml_file,
    },
};
use embergrid_catalog::{Binding, Catalog};
use embergrid_types::{Error, Result};

use super::{
    decider::{compile_rule, map_of},
    preview,
};

/// The stable revision of a binding with other rules, and the reasons why a shadow of that would be refused.
///
/// # Errors
/// `invalid` if the binding has no `[decision]`, or the draft has too many rules.
pub fn draft_rules(catalog: &Catalog, stable: &Binding, request: DraftRules) -> Result<RulesDraft> {
    let present = stable.spec.decision.as_ref().ok_or_else(|| {
        Error::invalid(format!("the binding `{}` has no rules", stable.name))
            .hint("add a [decision] with `embergrid apply`")
    })?;
    let decision = DecisionSpec {
        rules: request.rules,
        otherwise: request.otherwise.unwrap_or_else(|| present.otherwise.clone()),
        fallback: request.fallback.unwrap_or_else(|| present.fallback.clone()),
        ..present.clone()
    };
    if decision.rules.len() > MAX_RULES {
        decision.check()?;
    }
    let spec = Json::of(&BindingSpec { decision: Some(decision.clone()), ..stable.spec.clone() });
    let kind = BindingSpec::KIND.to_owned();
    let name = stable.name.clone();
    let file = toml_file(&[Resource { kind, name, spec, status: Json::of(&Done {}) }])?;
    let mut errors = Vec::new();
    if let Err(error) = decision
        .check()
        .map_err(Error::from)
        .and_then(|()| preview(catalog, &stable.name, &CandidateSource::File(file.clone())))
    {
        let of_rule = |at: usize| {
            Some(located(Some(at), check_rule(catalog, stable, present, &decision.rules[..=at]).err()?))
        };
        errors.extend((0..decision.rules.len()).filter_map(of_rule));
        errors.extend(errors.is_empty().then(|| located(None, error)));
    }
    Ok(RulesDraft { file, errors })
}

/// Checks the last of some rules by itself, and its name against the others.
fn check_rule(catalog: &Catalog, stable: &Binding, present: &DecisionSpec, rules: &[RuleSpec]) -> Result<()> {
    let Some((rule, earlier)) = rules.split_last() else { return Ok(()) };
    let namesake = earlier.iter().find(|other| other.name == rule.name).map(|_| rule);
    let alone =
        DecisionSpec { rules: namesake.into_iter().chain([rule]).cloned().collect(), ..present.clone() };
    alone.check()?;
    let (map, schema) = map_of(catalog, stable)?;
    compile_rule(catalog, map, schema, rule).map(drop)
}

fn located(rule: Option<usize>, error: Error) -> DraftError {
    DraftError { rule, error: error.message.into_owned(), hint: error.hint.map(|hint| hint.to_string()) }
}
