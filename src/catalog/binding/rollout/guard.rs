//! The guards of a rollout, which decide whether a *candidate*, a new revision of a map's model or decision
//! rules, advances or is rolled back (protocol rule 81).
//!
//! A guarded rollout gives its candidate more traffic in *steps*. During a step, the nodes compare the
//! candidate with the *stable* revision, the one in service, on live writes. They count failures and
//! *outcomes* (the decisions of the rules, such as `block`) in [`GuardCounts`]. The control leader sums the
//! counts and calls [`Candidate::judge`].
//!
//! A *guard* is a limit on a share of rows, such as those on which the candidate fails. The counts are a
//! sample, so a share above its limit is a violation only if its whole confidence interval is above the
//! limit. Otherwise the step waits for more rows. One violated guard rolls the candidate back. The step
//! passes when all guards are met, enough rows were compared, and its *hold*, the least duration of a step,
//! is over.
//!
//! A guard may also limit how much worse the candidate is in a metric against labels, such as the mean
//! absolute error. It follows the same rule, on the rows whose labels arrive during the step.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::{collections::BTreeMap, fmt};

use embergrid_api::resource::rollout::{Margin, Metric, Percent, RolloutSpec, Share};
use embergrid_base::mutant::Mutant;
use embergrid_types::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Candidate, RolloutChange, RolloutCommand, losses::PairedLosses, outcome::OutcomeCounts};

/// The quantile of the normal distribution for a two-sided interval of 99.9 %.
const Z: f64 = 3.290_526_731_491_926;
/// A step is stalled after this many holds.
const STALLED_HOLDS: i64 = 3;
/// A step waits for evidence on rare outcomes until it has compared `PATIENCE * min_rows` rows.
const PATIENCE: u64 = 10;
/// After that, an outcome is negligible if at most one in `NEGLIGIBLE * min_rows` rows gets it.
const NEGLIGIBLE: u64 = 2;

/// The rows of one step, on one node or summed over several.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct GuardCounts {
    /// The rows that both revisions were run on, and that the stable one can take.
    pub compared: u64,
    /// Those on which the candidate has failed.
    pub failed: u64,
    /// The compared rows to which the two revisions give different outcomes.
    pub changed: u64,
    /// For each outcome, the compared rows that get it only from the candidate.
    pub added: BTreeMap<String, u64>,
    /// For each decision column and outcome, the compared rows that get it from either revision.
    pub outcomes: BTreeMap<(String, String), OutcomeCounts>,
    /// The rows that were assigned to the candidate to serve, and not merely to compare.
    pub served: u64,
    /// The assigned rows that the stable revision has served instead, because the candidate failed.
    pub served_failed: u64,
    /// The assigned rows whose score was late.
    pub late: u64,
    /// The losses of both revisions on the rows whose labels have arrived.
    pub losses: PairedLosses,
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
        self.losses.merge(&other.losses);
        for (outcome, rows) in &other.added {
            *self.added.entry(outcome.clone()).or_default() += rows;
        }
        for ((column, outcome), rows) in &other.outcomes {
            self.outcome(column, outcome).merge(*rows);
        }
    }

    /// Adds rows that get the first outcome from the stable revision, and the second from the candidate.
    pub fn add_decisions(&mut self, column: &str, [before, after]: [&str; 2], rows: u64) {
        if before == after {
            self.outcome(column, before).kept += rows;
        } else {
            self.outcome(column, before).lost += rows;
            self.outcome(column, after).gained += rows;
        }
    }

    fn outcome(&mut self, column: &str, outcome: &str) -> &mut OutcomeCounts {
        self.outcomes.entry((column.to_owned(), outcome.to_owned())).or_default()
    }

    /// Evaluates the guards that have rows to judge by. An outcome that either revision names has a guard
    /// even if no row has got it.
    fn guards(&self, plan: &RolloutSpec, candidate: &Candidate) -> Vec<Guard> {
        let mut shares = vec![
            Guard::share("failed", self.failed, self.compared, plan.max_failed),
            Guard::share("changed", self.changed, self.compared, plan.max_changed),
            Guard::share("failed when serving", self.served_failed, self.served, plan.max_failed),
            Guard::share("late", self.late, self.served, plan.max_late),
        ];
        for (outcome, limit) in &plan.max_added {
            let hits = self.added.get(outcome).copied().unwrap_or_default();
            shares.push(Guard::share(&format!("added {outcome}"), hits, self.compared, *limit));
        }
        let mut guards: Vec<Guard> = shares.into_iter().flatten().collect();
        for (metric, limit) in &plan.max_worse {
            guards.push(Guard::metric(*metric, &self.losses, *limit, plan.min_labels));
        }

        let mut outcomes = self.outcomes.clone();
        if let Some(decision) = &candidate.binding.spec.decision {
            for outcome in candidate.binding.outcomes().union(&candidate.abolished) {
                outcomes.entry((decision.column.clone(), outcome.clone())).or_default();
            }
        }

        for ((column, outcome), rows) in &outcomes {
            if plan.exempt.contains(outcome) {
                continue;
            }

            let mut guard = Guard::outcome(&format!("{column} = {outcome}"), *rows, self.compared, plan);
            // Suppose the candidate has lost the only rule for `block`, and no row has been blocked yet.
            // However many such rows there are, they do not show that the outcome is dispensable.
            if rows.totals() == [0, 0] && candidate.abolished.contains(outcome) {
                guard.finding = Finding::Open;
                guard.figures.push_str(", and the candidate has no rule for it");
            }
            guards.push(guard);
        }
        guards
    }
}

/// The conclusion that the counts allow about a limit, ordered from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Finding {
    /// The observed figure is within the limit.
    Met,
    /// More rows are needed.
    Open,
    /// Chance does not explain the excess.
    Violated,
}

impl Finding {
    /// The finding for a binomial proportion.
    fn of(hits: u64, rows: u64, limit: f64) -> Self {
        if rows == 0 || hits as f64 / rows as f64 <= limit {
            Finding::Met
        } else if wilson_lower_bound(hits, rows) > limit {
            Finding::Violated
        } else {
            Finding::Open
        }
    }
}

/// A limit, and its finding.
struct Guard {
    finding: Finding,
    /// The counts, as the revision log shows them.
    figures: String,
    /// The limit, which is shown after the counts unless it is met.
    setting: String,
}

impl Guard {
    /// The guard for `hits` among `rows`. `None` if there are no rows to judge by.
    fn share(name: &str, hits: u64, rows: u64, limit: Share) -> Option<Self> {
        if rows == 0 {
            return None;
        }

        let limit = f64::from(limit);
        Some(Guard {
            finding: Finding::of(hits, rows, limit),
            figures: format!("{name} {hits} of {rows}"),
            setting: format!("limit {limit}"),
        })
    }

    /// Bounds the amount by which the candidate is worse than the stable revision in a metric.
    fn metric(metric: Metric, losses: &PairedLosses, limit: Margin, min_labels: u64) -> Self {
        let limit = f64::from(limit);
        let setting = format!("max_worse {limit}");
        let rows = losses.rows();

        // Errors have long tails, so an interval from a few rows is too narrow. Labels that name no class of
        // the models are no evidence either: if all were misspelt, both revisions would be equally wrong.
        let evidence = rows - losses.unknown_classes;
        if evidence < min_labels {
            let figures = format!("{metric} has {evidence} of {min_labels} labels");
            return Guard { finding: Finding::Open, figures, setting };
        }
        let Some(worsening) = losses.worsening(metric) else {
            return Guard { finding: Finding::Open, figures: format!("{metric} has overflowed"), setting };
        };

        let finding = if worsening.amount <= limit {
            Finding::Met
        } else if worsening.at_least.is_some_and(|at_least| at_least > limit) {
            Finding::Violated
        } else {
            Finding::Open
        };
        let [stable, candidate] = worsening.figures;
        let figures = format!("{metric} from {stable:.4} to {candidate:.4} on {rows} labels");
        Guard { finding, figures, setting }
    }

    /// Bounds two ratios: of the outcome's larger total to the smaller, and of the rows that lose it to those
    /// that keep it.
    ///
    /// Both use the conditional test for two rates (Przyborowski and Wilenski, Biometrika 31, 1940): at a
    /// ratio of `r`, the first count is binomial in the sum of both, with `p = r / (r + 1)`.
    fn outcome(name: &str, rows: OutcomeCounts, compared: u64, plan: &RolloutSpec) -> Self {
        let ratio = f64::from(plan.max_ratio);
        let [stable, candidate] = rows.totals();
        let limit = ratio / (ratio + 1.0);
        let larger = stable.max(candidate);
        let of_totals = Finding::of(larger, stable + candidate, limit);
        let of_losses = Finding::of(rows.lost, stable, limit);

        let multiples = compared / plan.min_rows.max(1);
        let finding = match of_totals.max(of_losses) {
            // A rare outcome meets the limit merely by having few rows, so the step waits for evidence at
            // first.
            Finding::Met if multiples < PATIENCE && !rows.is_surely_within(ratio) => Finding::Open,
            // Later it stops waiting for a negligible outcome. One that vanishes is never negligible.
            Finding::Open if multiples >= PATIENCE && larger <= multiples / NEGLIGIBLE && candidate > 0 => {
                Finding::Met
            }
            finding => finding,
        };

        let figures = match larger {
            0 => format!("{name} never seen"),
            _ => format!("{name} from {stable} to {candidate} rows with {} in common", rows.kept),
        };
        Guard { finding, figures, setting: format!("max_ratio {ratio}, unless it is in `exempt`") }
    }

    fn is_open(&self) -> bool {
        self.finding == Finding::Open
    }

    fn is_violated(&self) -> bool {
        self.finding == Finding::Violated
    }
}

impl fmt::Display for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.figures)?;
        if self.finding != Finding::Met {
            write!(f, " ({})", self.setting)?;
        }
        Ok(())
    }
}

/// The lower end of the score interval of a binomial proportion (Wilson, JASA 22, 1927).
fn wilson_lower_bound(hits: u64, rows: u64) -> f64 {
    let hits = hits as f64;
    let rows = rows as f64;
    let radius = Z * (hits * (rows - hits) / rows + Z * Z / 4.0).sqrt();
    (hits + Z * Z / 2.0 - radius) / (rows + Z * Z)
}

/// The result of judging a step.
#[derive(Clone, Debug, PartialEq)]
pub enum GuardVerdict {
    /// The step goes on. The text tells the user what it waits for.
    Wait(String),
    /// The step ends by this command.
    End(RolloutCommand),
}

impl Candidate {
    /// Judges the present step by its counts; none without a guarded rollout. `is_complete` says whether
    /// every node that leads a partition has answered.
    pub fn judge(&self, counts: &GuardCounts, is_complete: bool, now: Timestamp) -> Option<GuardVerdict> {
        let plan = self.plan.as_ref()?;
        let guards = counts.guards(plan, self);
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
        } else if guards.iter().any(Guard::is_open) {
            format!("more evidence: {}", figures(Guard::is_open))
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

    /// Whether the step has lasted for this many holds.
    fn has_lasted(&self, holds: i64, now: Timestamp) -> bool {
        self.hold_ms().is_some_and(|hold_ms| now.0.saturating_sub(self.since.0) >= holds * hold_ms)
    }

    /// The verdict that ends the step: the rollout advances if `has_passed`, and is rolled back otherwise.
    fn end(&self, has_passed: bool, figures: String, at: Timestamp) -> GuardVerdict {
        let change = RolloutChange::Verdict { step: self.step, has_passed, figures };
        GuardVerdict::End(RolloutCommand {
            binding: self.binding.name.clone(),
            revision: self.binding.revision,
            change,
            at,
            force: false,
            by: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use embergrid_types::Key;

    use super::{super::losses::Losses, *};

    /// The finding for a limit of 1, if the rows of each entity have the errors that `errors` gives it.
    fn finding(metric: Metric, entities: i64, rows_each: u64, errors: impl Fn(i64) -> [f64; 2]) -> Finding {
        let mut losses = PairedLosses::default();
        for entity in 0..entities {
            for _ in 0..rows_each {
                losses.add(Key::from(entity).packed(), errors(entity).map(Losses::of_error));
            }
        }
        Guard::metric(metric, &losses, Margin::try_from(1.0).unwrap(), 100).finding
    }

    #[test]
    fn a_metric_is_judged_only_on_enough_labels() {
        assert!(finding(Metric::Mae, 99, 1, |_| [1.0, 1.0]) == Finding::Open);
        assert!(finding(Metric::Mae, 99, 1, |_| [1.0, 9.0]) == Finding::Open);
        assert!(finding(Metric::Mae, 100, 1, |_| [1.0, 2.0]) == Finding::Met);
        assert!(finding(Metric::Mae, 100, 1, |_| [1.0, 9.0]) == Finding::Violated);
    }

    #[test]
    fn the_rows_of_one_entity_do_not_violate_a_limit() {
        let one_is_far_off = |entity| if entity == 0 { [1.0, 500.0] } else { [1.0, 1.0] };
        assert!(finding(Metric::Mae, 100, 50, one_is_far_off) == Finding::Open);
        assert!(finding(Metric::Rmse, 1, 500, one_is_far_off) == Finding::Open);
        assert!(finding(Metric::Rmse, 10, 50, |_| [1.0, 9.0]) == Finding::Violated);
    }

    #[test]
    fn a_bias_is_worse_in_either_direction() {
        assert!(finding(Metric::Bias, 100, 1, |_| [1.0, -9.0]) == Finding::Violated);
        assert!(finding(Metric::Bias, 100, 1, |_| [-9.0, 1.0]) == Finding::Met);
    }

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
