//! Validates a draft of a binding's rules for an editor, without changing the catalog.
//!
//! A *binding* attaches a model and decision rules to a map. Its *stable* revision serves the writes, and a
//! draft would become a *candidate*, a revision that is tried beside it.
//!
//! Applying a binding stops at the first error, while an editor wants to show the error of each rule. So the
//! draft is first checked as a whole, and if that fails, one rule at a time.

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
    decider::{compile_rule, map_and_schema},
    preview,
};

/// Returns the file of the binding `stable` with the rules of `request`, and the errors for which that file
/// would be rejected as a candidate.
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

    // Too many rules fail the whole request, with the error of `check`. Otherwise the loop below would
    // compile any number of them.
    if decision.rules.len() > MAX_RULES {
        decision.check()?;
    }

    let spec = Json::of(&BindingSpec { decision: Some(decision.clone()), ..stable.spec.clone() });
    let kind = BindingSpec::KIND.to_owned();
    let name = stable.name.clone();
    let file = toml_file(&[Resource { kind, name, spec, status: Json::of(&Done {}) }])?;

    let Err(first_error) = check_draft(catalog, stable, &decision, &file) else {
        return Ok(RulesDraft { file, errors: Vec::new() });
    };

    let mut errors = Vec::new();
    for (index, rule) in decision.rules.iter().enumerate() {
        if let Err(error) = check_rule(catalog, stable, present, rule, &decision.rules[..index]) {
            errors.push(draft_error(Some(index), error));
        }
    }

    // If each rule is valid by itself, the fault lies elsewhere, as in an empty `otherwise`.
    if errors.is_empty() {
        errors.push(draft_error(None, first_error));
    }
    Ok(RulesDraft { file, errors })
}

/// Checks the draft as a whole. `file` is the binding with that decision.
fn check_draft(catalog: &Catalog, stable: &Binding, decision: &DecisionSpec, file: &str) -> Result<()> {
    decision.check()?;
    preview(catalog, &stable.name, &CandidateSource::File(file.to_owned()))?;
    Ok(())
}

/// Checks one rule by itself, and its name against the rules before it.
fn check_rule(
    catalog: &Catalog,
    stable: &Binding,
    present: &DecisionSpec,
    rule: &RuleSpec,
    earlier: &[RuleSpec],
) -> Result<()> {
    // The rule is put into the binding's present decision, which is valid, so any error is the rule's own. If
    // its name is taken, it is listed twice, so that `check` reports the duplicate.
    let mut rules = vec![rule.clone()];
    if earlier.iter().any(|other| other.name == rule.name) {
        rules.push(rule.clone());
    }
    let alone = DecisionSpec { rules, ..present.clone() };
    alone.check()?;

    let (map, schema) = map_and_schema(catalog, stable)?;
    compile_rule(catalog, map, schema, &map.shape().computed_from_scores()?, rule)?;
    Ok(())
}

/// Converts an error for the editor. `rule` is the index of the rule that has caused it, if one has.
fn draft_error(rule: Option<usize>, error: Error) -> DraftError {
    DraftError { rule, error: error.message.into_owned(), hint: error.hint.map(|hint| hint.to_string()) }
}
