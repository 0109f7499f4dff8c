//! The guards of a rollout: from the counts of a step to its verdict (protocol rule 81).

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use super::{Candidate, RolloutChange, RolloutCommand};
use embergrid_base::{
    mutant::Mutant,
    resource::rollout::{Percent, Ratio, RolloutSpec, Share},
    types::Timestamp,
};

/// The quantile of the normal distribution for a two-sided interval of 99.9 %.
const Z: f64 = 3.290_526_731_491_926;
/// A step is stalled after this many holds.
const STALLED_HOLDS: i64 = 3;

/// The rows of one step, on one node or summed over several.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuardCounts {
    /// The rows that both revisions were run on, and that the stable one can take.
    pub compared: u64,
    /// Those on which the candidate has failed.
    pub failed: u64,
    /// Those with different outcomes.
    pub changed: u64,
    /// By outcome, those that get it only from the candidate.
    pub added: BTreeMap<String, u64>,
    /// By decision column and outcome, those that get it from the stable revision, and from the candidate.
    pub outcomes: BTreeMap<(String, String), [u64; 2]>,
    /// The rows that the canary has assigned to the candidate.
    pub served: u64,
    /// Those that the stable revision has served, because the candidate failed.
    pub served_failed: u64,
    /// Those whose score was late.
    pub late: u64,
}

impl GuardCounts {
    /// Adds the counts of other rows.
    pub fn merge(&mut self, other: &GuardCounts) {
        self.compared += other.compared;
        self.failed += other.failed;
        self.changed += other.changed;
        self.served += other.served;
        self.served_failed += other.served_failed;
        self.late += other.late;
        for (outcome, rows) in &other.added {
            *self.added.entry(outcome.clone()).or_default() += rows;
        }
        for ((column, outcome), rows) in &other.outcomes {
            self.add_outcome(column, outcome, *rows);
        }
    }

    /// Adds rows that get an outcome from the stable revision, and from the candidate.
    pub fn add_outcome(&mut self, column: &str, outcome: &str, rows: [u64; 2]) {
        let sums = self.outcomes.entry((column.to_owned(), outcome.to_owned())).or_default();
        *sums = [sums[0] + rows[0], sums[1] + rows[1]];
    }

    /// The guards that have rows to judge by.
    fn guards(&self, plan: &RolloutSpec) -> Vec<Guard> {
        let mut guards = vec![
            Guard::share("failed", self.failed, self.compared, plan.max_failed),
            Guard::share("changed", self.changed, self.compared, plan.max_changed),
            Guard::share("failed when serving", self.served_failed, self.served, plan.max_failed),
            Guard::share("late", self.late, self.served, plan.max_late),
        ];
        guards.extend(plan.max_added.iter().map(|(outcome, limit)| {
            let hits = self.added.get(outcome).copied().unwrap_or_default();
            Guard::share(&format!("added {outcome}"), hits, self.compared, *limit)
        }));
        let bounded = self.outcomes.iter().filter(|((_, outcome), _)| !plan.exempt.contains(outcome));
        guards.extend(bounded.map(|((column, outcome), rows)| {
            Guard::ratio(&format!("{column} = {outcome}"), *rows, plan.max_ratio)
        }));
        guards.retain(|guard| guard.rows > 0);
        guards
    }
}

/// A binomial proportion with its limit.
struct Guard {
    hits: u64,
    rows: u64,
    limit: f64,
    /// The counts and the limit, as the revision log shows them.
    figures: String,
    setting: String,
}

impl Guard {
    fn share(name: &str, hits: u64, rows: u64, limit: Share) -> Self {
        let limit = f64::from(limit);
        Guard {
            hits,
            rows,
            limit,
            figures: format!("{name} {hits} of {rows}"),
            setting: format!("limit {limit}"),
        }
    }

    /// The conditional test for a ratio of two rates (Przyborowski and Wilenski, Biometrika 31, 1940): at a ratio of `r`, the
    /// larger count is binomial in the sum of both, with `p = r / (r + 1)`. Rows on which both revisions agree make it conservative.
    fn ratio(name: &str, [stable, candidate]: [u64; 2], limit: Ratio) -> Self {
        let ratio = f64::from(limit);
        Guard {
            hits: stable.max(candidate),
            rows: stable + candidate,
            limit: ratio / (ratio + 1.0),
            figures: format!("{name} from {stable} to {candidate} rows"),
            setting: format!("max_ratio {ratio}"),
        }
    }

    fn is_above_limit(&self) -> bool {
        self.hits as f64 / self.rows as f64 > self.limit
    }

    /// Whether chance does not explain the excess.
    fn is_violated(&self) -> bool {
        self.is_above_limit() && wilson_lower_bound(self.hits, self.rows) > self.limit
    }
}

impl fmt::Display for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.figures)?;
        if self.is_above_limit() { write!(f, " ({})", self.setting) } else { Ok(()) }
    }
}

/// The lower end of the score interval of a binomial proportion (Wilson, JASA 22, 1927).
fn wilson_lower_bound(hits: u64, rows: u64) -> f64 {
    let (hits, rows) = (hits as f64, rows as f64);
    let radius = Z * (hits * (rows - hits) / rows + Z * Z / 4.0).sqrt();
    (hits + Z * Z / 2.0 - radius) / (rows + Z * Z)
}

/// The result of judging a step.
#[derive(Clone, Debug, PartialEq)]
pub enum GuardVerdict {
    /// The step goes on, and waits for this.
    Wait(String),
    /// The step ends by this command.
    End(RolloutCommand),
}

impl Candidate {
    /// Judges the present step by its counts; none without a guarded rollout. `is_complete` says whether every node that leads
    /// a partition has answered.
    pub fn judge(&self, counts: &GuardCounts, is_complete: bool, now: Timestamp) -> Option<GuardVerdict> {
        let plan = self.plan.as_ref()?;
        let guards = counts.guards(plan);
        let figures = |is_shown: fn(&Guard) -> bool| {
            guards.iter().filter(|guard| is_shown(guard)).map(Guard::to_string).collect::<Vec<_>>().join(", ")
        };
        if guards.iter().any(Guard::is_violated) {
            return Some(self.end(false, figures(Guard::is_violated), now));
        }
        let needs_rows = !Mutant::AdvancesWithoutRows.is_on();
        let awaited = if !is_complete {
            "the counts of all nodes that lead partitions".to_owned()
        } else if needs_rows && counts.compared < plan.min_rows {
            format!("rows: {} of {} were compared", counts.compared, plan.min_rows)
        } else if needs_rows && self.percent > Percent::ZERO && counts.served == 0 {
            "a row that the candidate serves".to_owned()
        } else if guards.iter().any(Guard::is_above_limit) {
            format!("more evidence: {}", figures(Guard::is_above_limit))
        } else if !self.has_lasted(1, now) {
            format!("the end of its hold of {}", plan.hold)
        } else {
            return Some(self.end(true, figures(|_| true), now));
        };
        Some(GuardVerdict::Wait(awaited))
    }

    /// Whether the step of a guarded rollout has lasted three holds.
    pub fn is_stalled(&self, now: Timestamp) -> bool {
        self.has_lasted(STALLED_HOLDS, now)
    }

    /// The hold of its guarded rollout, in milliseconds.
    pub fn hold_ms(&self) -> Option<i64> {
        self.plan.as_ref()?.hold_ms().ok()
    }

    fn has_lasted(&self, holds: i64, now: Timestamp) -> bool {
        self.hold_ms().is_some_and(|hold_ms| now.0.saturating_sub(self.since.0) >= holds * hold_ms)
    }

    fn end(&self, has_passed: bool, figures: String, at: Timestamp) -> GuardVerdict {
        let change = RolloutChange::Verdict { step: self.step, has_passed, figures };
        GuardVerdict::End(RolloutCommand {
            binding: self.binding.name.clone(),
            revision: self.binding.revision,
            change,
            at,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values are from `scipy.stats.binomtest(hits, rows).proportion_ci(0.999, "wilson").low`.
    #[test]
    fn the_interval_is_wilsons() {
        for (hits, rows, expected) in [
            (0, 10, 0.0),
            (1, 1, 0.08454824818316364),
            (35, 1000, 0.02031891778579006),
            (5000, 1000000, 0.004773206009541252),
        ] {
            assert!((wilson_lower_bound(hits, rows) - expected).abs() < 1e-12, "{hits} of {rows}");
        }
    }
}
