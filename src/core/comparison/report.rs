//! Turns a summary into the report of a comparison.

use embergrid_api::report::comparison::{ComparedSide, Comparison, DecisionPair, RuleHits, ScoreQuantile};

use super::{
    Contender, Pairing, Summary,
    histogram::Histogram,
    mean,
    pairing::MILLIONTHS,
    summary::{DecisionCounts, Exclusion, SideCounts},
};

const QUANTILES: [f64; 5] = [0.1, 0.5, 0.9, 0.99, 0.999];

impl Pairing {
    /// The report of live writes. Its warnings say why rows were left out.
    pub fn report(&self, summary: &Summary) -> Comparison {
        let evaluated = summary.sides[0].failed + summary.compared();
        // A row may have been counted before a window of time, and compared within it.
        let rows = summary.traffic.rows.max(evaluated);
        let side = |contender: Option<&Contender>, counts: &SideCounts| ComparedSide {
            revision: contender.and_then(|contender| contender.revision),
            model: contender.and_then(Contender::model),
            failed: counts.failed,
            error: counts.error.clone(),
            cost_us: contender.and(mean(counts.cost.as_secs_f64() * 1e6, evaluated)),
        };
        Comparison {
            binding: self.name.clone(),
            rows,
            skipped: rows - evaluated,
            compared: summary.compared(),
            changed: summary.changed,
            baseline: side(self.baseline.as_ref(), &summary.sides[0]),
            candidate: side(Some(&self.candidate), &summary.sides[1]),
            canary: Some(summary.traffic.canary),
            scores: summary.scores.iter().flat_map(|(column, both)| quantiles(column, both)).collect(),
            decisions: summary
                .decisions
                .iter()
                .flat_map(|(column, counts)| pairs(column, counts, self.sum.is_some()))
                .collect(),
            sum: self.sum.map(|column| self.column_name(column).to_owned()),
            changed_rows: summary.changed_rows.rows(self.erasures()),
            rules: summary.decisions.iter().flat_map(|(column, counts)| hits(column, counts)).collect(),
            quality: None,
            warnings: summary.excluded.iter().map(|(cause, rows)| cause.describe(*rows)).collect(),
        }
    }
}

fn quantiles(column: &str, [baseline, candidate]: &[Histogram; 2]) -> impl Iterator<Item = ScoreQuantile> {
    QUANTILES.into_iter().filter_map(move |quantile| {
        let baseline = baseline.quantile(quantile)?;
        let candidate = candidate.quantile(quantile)?;
        Some(ScoreQuantile { column: column.to_owned(), quantile, baseline, candidate })
    })
}

fn pairs(column: &str, counts: &DecisionCounts, has_sum: bool) -> impl Iterator<Item = DecisionPair> {
    counts.cells().map(move |(outcomes, cell)| {
        let [baseline, candidate] = outcomes.map(str::to_owned);
        let sum = has_sum.then_some(cell.sum as f64 / MILLIONTHS);
        DecisionPair { column: column.to_owned(), baseline, candidate, rows: cell.rows, sum }
    })
}

/// The hits by rule, whatever its revision: `high@7:fallback` counts as `high:fallback`.
fn hits(column: &str, counts: &DecisionCounts) -> impl Iterator<Item = RuleHits> {
    let mut by_name = DecisionCounts::default();
    for (rule, hits) in &counts.rules {
        let (name, rest) = rule.split_once('@').unwrap_or((rule, ""));
        by_name.add_hits(&[name, rest.trim_start_matches(char::is_numeric)].concat(), *hits);
    }
    by_name.rules.into_iter().map(move |(rule, [baseline, candidate])| RuleHits {
        column: column.to_owned(),
        rule,
        baseline,
        candidate,
    })
}

impl Exclusion {
    fn describe(&self, rows: u64) -> String {
        let cause = match self {
            Exclusion::Trained => "their time is null or before a model's `trained_until`",
            Exclusion::Missing(column) => &format!(
                "`{column}` is missing in them: it is newer than they are, could not be had in time, or is a refused score"
            ),
            Exclusion::Stale => {
                "their inputs have changed since their decision: the baseline `stable` includes them"
            }
            Exclusion::Late => "their score came after their decision: the baseline `stable` includes them",
            Exclusion::Pending => "they await a backfill",
            Exclusion::Canary => "the candidate itself has served them: the baseline `stable` includes them",
            Exclusion::Unserved => {
                "they were not served, or a job has scored them: the baseline `stable` includes them"
            }
        };
        format!("{rows} row(s) are left out, because {cause}")
    }
}
