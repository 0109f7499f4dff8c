//! Infers whether reasons explain high or low scores, from the conditions that select their rows.

use super::decider::condition;
use crate::{
    catalog::{Binding, Map},
    expr::{Predicate, StepBudget, Trend},
};
use embergrid_base::{
    resource::{decision::OTHERWISE, reasons::Adverse},
    row::Schema,
};

/// The rows that get reasons, and the column of the score that those explain.
pub(super) struct Selection<'a> {
    pub(super) map: &'a Map,
    pub(super) schema: &'a Schema,
    pub(super) when: &'a Predicate,
    pub(super) score: usize,
}

/// A rule that depends on the score, or `otherwise`.
struct Branch {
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
    /// The end of the score's range towards which rows are selected: by `when` itself, or else through the rules of these bindings.
    /// None if that is open, as for a band in the middle.
    pub(super) fn adverse<'b>(&self, bindings: impl IntoIterator<Item = &'b Binding>) -> Option<Adverse> {
        let mut trend = self.when.trend(self.score);
        if trend == Trend::Flat {
            trend = bindings
                .into_iter()
                .map(|binding| trend_of(&self.branches(binding)))
                .fold(trend, Trend::join);
        }
        match trend {
            Trend::Flat | Trend::Rising => Some(Adverse::High),
            Trend::Falling => Some(Adverse::Low),
            Trend::Unknown => None,
        }
    }

    /// The branches of a binding's decision, in order. It skips invalid rules, which the `Decider` reports.
    fn branches(&self, binding: &Binding) -> Vec<Branch> {
        let Some(decision) = &binding.spec.decision else { return Vec::new() };
        let steps = StepBudget::for_row();
        let branch = |name: &str, outcome: &str, trend: Trend| {
            let rule = format!("{name}@{}", binding.revision);
            let columns = decision.columns().filter_map(|name| self.schema.column(name));
            let selected = match self.when.given(&Vec::from_iter(columns.zip([outcome, &rule])), &steps) {
                Some(false) => Selected::Never,
                None => Selected::Sometimes,
                Some(true) => Selected::Always,
            };
            Branch { trend, selected }
        };
        let rules = decision.rules.iter().filter_map(|rule| {
            let trend = condition(self.map, self.schema, &rule.when, |_| Ok(())).ok()?.trend(self.score);
            (trend != Trend::Flat).then(|| branch(&rule.name, &rule.then, trend))
        });
        rules.chain([branch(OTHERWISE, &decision.otherwise, Trend::Flat)]).collect()
    }
}

/// The trend of the selection. A monotonic rule takes rows from the branches after it, and so into the selection or out of it.
fn trend_of(branches: &[Branch]) -> Trend {
    let mut trend = Trend::Flat;
    for (at, rule) in branches.iter().enumerate().filter(|(_, rule)| rule.trend != Trend::Unknown) {
        for later in branches[at..].iter().filter(|later| later.selected != rule.selected) {
            trend = trend.join(rule.trend.reversed_if(rule.selected < later.selected));
        }
    }
    // Without evidence, the default holds only where no rule may test for low scores.
    let is_doubtful = branches.iter().any(|rule| matches!(rule.trend, Trend::Falling | Trend::Unknown));
    if trend == Trend::Flat && is_doubtful { Trend::Unknown } else { trend }
}
