//! Infers whether reasons explain high or low scores, from the conditions that select their rows.

use embergrid_api::resource::{decision::OTHERWISE, reasons::Adverse};
use embergrid_base::row::Schema;
use embergrid_catalog::{Binding, Map};
use embergrid_definitions::expr::{Predicate, StepBudget, Trend};

/// The usual names of the outcome that is not adverse.
const APPROVALS: [&str; 10] =
    ["approve", "approved", "accept", "accepted", "allow", "allowed", "grant", "granted", "pass", "ok"];

/// The rows that get reasons, and the column of the score that those explain.
pub(super) struct Selection<'a> {
    pub(super) map: &'a Map,
    pub(super) schema: &'a Schema,
    pub(super) when: &'a Predicate,
    pub(super) score: usize,
}

/// A rule, or `otherwise`.
struct Branch<'a> {
    outcome: &'a str,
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
    /// The end of the score's range towards which `when` and the rules of these bindings select rows. Where
    /// they point to neither or to both, it is the end that leads away from approval, or else the high one.
    /// None if the rules leave that in doubt.
    pub(super) fn adverse<'b>(&self, bindings: impl IntoIterator<Item = &'b Binding>) -> Option<Adverse> {
        let decisions = Vec::from_iter(bindings.into_iter().map(|binding| self.branches(binding)));
        let joined = |of: fn(&[Branch<'_>]) -> Trend| {
            decisions.iter().map(|branches| of(branches)).fold(Trend::Flat, Trend::join)
        };
        let trend = match joined(selection_trend).join(self.when.trend(self.score)) {
            Trend::Flat | Trend::Unknown => joined(severity_trend),
            monotonic => monotonic,
        };
        match trend {
            Trend::Flat | Trend::Rising => Some(Adverse::High),
            Trend::Falling => Some(Adverse::Low),
            Trend::Unknown => None,
        }
    }

    /// The branches of a binding's decision, up to the first that takes all rows. It skips invalid rules,
    /// which the `Decider` reports.
    fn branches<'b>(&self, binding: &'b Binding) -> Vec<Branch<'b>> {
        let Some(decision) = &binding.spec.decision else { return Vec::new() };
        let steps = StepBudget::for_row();
        let branch = |name: &str, outcome: &'b str, trend: Trend| {
            let rule = format!("{name}@{}", binding.revision);
            let columns = decision.columns().filter_map(|name| self.schema.column(name));
            let selected = match self.when.given(&Vec::from_iter(columns.zip([outcome, &rule])), &steps) {
                Some(false) => Selected::Never,
                None => Selected::Sometimes,
                Some(true) => Selected::Always,
            };
            Branch { outcome, trend, selected }
        };
        let mut branches = Vec::new();
        for rule in &decision.rules {
            let Ok(when) = Predicate::parse(&rule.when, &self.map.scope()) else { continue };
            branches.push(branch(&rule.name, &rule.then, when.trend(self.score)));
            if when.given(&[], &steps) == Some(true) {
                return branches;
            }
        }
        branches.push(branch(OTHERWISE, &decision.otherwise, Trend::Flat));
        branches
    }
}

/// The trend of being selected, for the rows that the score alone decides.
fn selection_trend(branches: &[Branch<'_>]) -> Trend {
    let by_score = branches.iter().filter(|branch| branch.trend != Trend::Flat).chain(branches.last());
    Trend::of_branches(&Vec::from_iter(by_score.map(|branch| (branch.trend, branch.selected))))
}

/// The trend of not being approved. If no outcome is named like an approval, the last one stands in, which is
/// too weak a sign to depart from the default.
fn severity_trend(branches: &[Branch<'_>]) -> Trend {
    let away_from = |approval: &Branch<'_>| {
        Trend::of_branches(&Vec::from_iter(
            branches.iter().map(|branch| (branch.trend, branch.outcome != approval.outcome)),
        ))
    };
    let is_approval =
        |branch: &&Branch<'_>| APPROVALS.iter().any(|name| name.eq_ignore_ascii_case(branch.outcome));
    match branches.iter().find(is_approval) {
        Some(approval) => away_from(approval),
        None => match branches.last().map_or(Trend::Flat, away_from) {
            Trend::Falling => Trend::Unknown,
            trend => trend,
        },
    }
}
