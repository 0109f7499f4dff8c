//! Infers whether the reasons of a binding (a model and rules attached to a map) explain high or low scores.
//!
//! Reasons name the features that have moved a score towards its *adverse* end: up for a risk, down for a
//! credit score. If the binding does not say which end that is, it follows from the rows that get reasons.
//! With the rule "decline if `risk > 0.8`" and reasons for `decision = 'decline'`, a higher score makes a row
//! more likely to be selected, so the high end is adverse.
//!
//! The analysis is static. It looks at no rows, but at the [`Trend`] of each condition: whether it can only
//! become true, or only become false, as the score rises.

use embergrid_api::resource::{decision::OTHERWISE, reasons::Adverse};
use embergrid_base::row::Schema;
use embergrid_catalog::{Binding, Map};
use embergrid_definitions::expr::{Predicate, StepBudget, Trend};

/// The usual names of the outcome that is not adverse.
const APPROVALS: [&str; 10] =
    ["approve", "approved", "accept", "accepted", "allow", "allowed", "grant", "granted", "pass", "ok"];

/// The rows that get reasons, and the score that those reasons explain.
pub(super) struct Selection<'a> {
    pub(super) map: &'a Map,
    pub(super) schema: &'a Schema,
    /// The condition that selects the rows: `when` in the binding's `[reasons]`.
    pub(super) when: &'a Predicate,
    /// The column of the score.
    pub(super) score: usize,
}

/// One way in which a decision can end: a rule that matches, or `otherwise`.
struct Branch<'a> {
    outcome: &'a str,
    /// The trend of the rule's condition as the score rises.
    trend: Trend,
    selected: Selected,
}

/// Whether the rows of a branch get reasons.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Selected {
    Never,
    Sometimes,
    Always,
}

impl Selection<'_> {
    /// The end of the score's range towards which `when` and the rules of these bindings select rows, or
    /// `None` if the rules leave that in doubt.
    pub(super) fn adverse<'b>(&self, bindings: impl IntoIterator<Item = &'b Binding>) -> Option<Adverse> {
        let decisions: Vec<_> = bindings.into_iter().map(|binding| self.branches(binding)).collect();

        // `when` can depend on the score through a decision, and directly.
        let through_rules =
            decisions.iter().map(|branches| selection_trend(branches)).fold(Trend::Flat, Trend::join);
        let mut trend = through_rules.join(self.when.trend(self.score));

        // The selection may point to neither end or to both, as when it takes all rows, or a band in the
        // middle. Then the adverse end is the one that leads away from approval.
        if matches!(trend, Trend::Flat | Trend::Unknown) {
            trend = decisions.iter().map(|branches| severity_trend(branches)).fold(Trend::Flat, Trend::join);
        }

        match trend {
            // The high end is also the default if no condition depends on the score.
            Trend::Flat | Trend::Rising => Some(Adverse::High),
            Trend::Falling => Some(Adverse::Low),
            Trend::Unknown => None,
        }
    }

    /// The branches of a binding's decision, up to the first that takes all rows.
    fn branches<'b>(&self, binding: &'b Binding) -> Vec<Branch<'b>> {
        let Some(decision) = &binding.spec.decision else { return Vec::new() };
        let steps = StepBudget::for_row();

        // Evaluates `when` with the texts that the rule `name` stores in the two columns of the decision.
        let branch = |name: &str, outcome: &'b str, trend: Trend| {
            let stored_rule = format!("{name}@{}", binding.revision);
            let columns = decision.columns().filter_map(|name| self.schema.column(name));
            let stored_texts: Vec<_> = columns.zip([outcome, stored_rule.as_str()]).collect();
            let selected = match self.when.given(&stored_texts, &steps) {
                Some(false) => Selected::Never,
                None => Selected::Sometimes,
                Some(true) => Selected::Always,
            };
            Branch { outcome, trend, selected }
        };

        let mut branches = Vec::new();
        for rule in &decision.rules {
            // An invalid rule is reported when the `Decider` is compiled.
            let Ok(condition) = Predicate::parse(&rule.when, &self.map.scope()) else { continue };
            branches.push(branch(&rule.name, &rule.then, condition.trend(self.score)));

            // No values are given here, so this is true only for a condition that holds for every row.
            let is_always_true = condition.given(&[], &steps) == Some(true);
            if is_always_true {
                return branches;
            }
        }
        branches.push(branch(OTHERWISE, &decision.otherwise, Trend::Flat));
        branches
    }
}

/// The trend of being selected, for the rows that the score alone decides: those of the rules that depend on
/// the score, and those that are left for the last branch.
fn selection_trend(branches: &[Branch<'_>]) -> Trend {
    let by_score = branches.iter().filter(|branch| branch.trend != Trend::Flat).chain(branches.last());
    let selections: Vec<_> = by_score.map(|branch| (branch.trend, branch.selected)).collect();
    Trend::of_branches(&selections)
}

/// The trend of not being approved.
fn severity_trend(branches: &[Branch<'_>]) -> Trend {
    if let Some(approval) = branches.iter().find(|branch| is_approval(branch.outcome)) {
        return trend_away_from(approval.outcome, branches);
    }

    // No outcome is named like an approval, so the last one stands in for it. That guess may confirm the
    // default, the high end, but is too weak to overrule it. In "`red` if `risk < 0.2`, otherwise `green`",
    // the user has to say which end is adverse.
    let Some(last) = branches.last() else { return Trend::Flat };
    match trend_away_from(last.outcome, branches) {
        Trend::Falling => Trend::Unknown,
        trend => trend,
    }
}

/// The trend of getting any outcome other than this one.
fn trend_away_from(outcome: &str, branches: &[Branch<'_>]) -> Trend {
    let departures: Vec<_> =
        branches.iter().map(|branch| (branch.trend, branch.outcome != outcome)).collect();
    Trend::of_branches(&departures)
}

fn is_approval(outcome: &str) -> bool {
    APPROVALS.iter().any(|name| name.eq_ignore_ascii_case(outcome))
}
