//! The demo's final report.

use std::fmt;

use serde::Serialize;

use super::{
    check::{Decisions, Proof},
    phase::Phase,
    script::Measured,
};
use crate::figures::{count, latency, whole};

/// The CPU counts as shared if other programs take this many percent of its time.
const SHARED_PERCENT: u64 = 10;

/// The results of the demo, in the form that `--json` prints.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct Report {
    pub(super) sent: u64,
    pub(super) acknowledged: u64,
    /// Acknowledged with their scores; the others missed the deadline and were scored afterwards.
    pub(super) scored: u64,
    pub(super) alerts: u64,
    pub(super) frauds: Decisions,
    pub(super) honest: Decisions,
    pub(super) lost: u64,
    pub(super) wrong_scores: u64,
    pub(super) wrong_features: u64,
    /// Throughput at full speed.
    pub(super) scored_per_s: f64,
    /// The steady load at which latency was measured, in payments per second.
    pub(super) rate: f64,
    pub(super) p50_us: u64,
    pub(super) p99_us: u64,
    /// Time from killing a node until writes to its partitions resumed; `None` with a single node.
    pub(super) failover_ms: Option<f64>,
    /// The share of the machine's CPU time that other programs took.
    pub(super) others_cpu_percent: Option<u64>,
}

impl Report {
    pub(super) fn new(measured: &Measured, proof: &Proof) -> Self {
        let Measured { full_speed, steady, rate, outage, others_cpu_percent } = measured;
        let sum = |count: fn(&Phase) -> u64| measured.phases().map(count).sum();
        let failover = outage.as_ref().and_then(|phase| phase.failover);
        Report {
            sent: sum(|phase| phase.sent),
            acknowledged: sum(|phase| phase.acknowledged),
            scored: sum(|phase| phase.scored),
            alerts: proof.alerts,
            frauds: proof.frauds,
            honest: proof.honest,
            others_cpu_percent: *others_cpu_percent,
            lost: proof.lost,
            wrong_scores: proof.wrong_scores,
            wrong_features: proof.wrong_features,
            scored_per_s: full_speed.scored_per_s().round(),
            rate: rate.round(),
            p50_us: steady.latency.value_at_quantile(0.5),
            p99_us: steady.latency.value_at_quantile(0.99),
            failover_ms: failover.map(|took| (took.as_secs_f64() * 1e4).round() / 10.0),
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let declined = |of: Decisions, what| {
            format!("of {} {what} declined; {} more to review", count(of.total()), count(of.reviewed))
        };
        let (frauds, honest) = (declined(self.frauds, "frauds"), declined(self.honest, "honest ones"));
        let rate = format!("99 of 100 have it by then, at {} payments/s", whole(self.rate));
        let (failover, from) = match self.failover_ms {
            Some(ms) => (latency(ms * 1e3), "from a node's death until its partitions took writes"),
            None => ("none".to_owned(), "no node was killed: a single node has no failover"),
        };
        let written = match self.acknowledged - self.scored {
            0 => "written, each scored before it was acknowledged".to_owned(),
            late => format!("written; {} were scored after their deadline", count(late)),
        };
        let lines = [
            ("payments", count(self.acknowledged), written.as_str()),
            ("lost", count(self.lost), "missing or changed when a new client read them back"),
            (
                "wrong features",
                count(self.wrong_features),
                "differ from the card's payments, counted offline",
            ),
            ("wrong scores", count(self.wrong_scores), "differ from the same model, run offline"),
            ("frauds caught", count(self.frauds.declined), &frauds),
            ("false declines", count(self.honest.declined), &honest),
            ("alerts", count(self.alerts), "pushed to a subscriber, each with its reasons"),
            ("throughput", whole(self.scored_per_s), "payments/s at full speed"),
            ("latency p50", latency(self.p50_us as f64), "half of the payments have their score by then,"),
            ("latency p99", latency(self.p99_us as f64), &rate),
            ("failover", failover, from),
        ];
        let line =
            |(name, figure, meaning): &(&str, String, &str)| format!("{name:14}{figure:>9}  {meaning}");
        let shared = self.others_cpu_percent.filter(|percent| *percent >= SHARED_PERCENT);
        let shared = shared.map(|percent| {
            ("shared CPU", format!("{percent} %"), "went to other programs: an idle machine may be faster")
        });
        f.write_str(&lines.iter().chain(&shared).map(line).collect::<Vec<_>>().join("\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_of_80_columns_shows_it_whole() {
        let report = Report {
            sent: 1_999_999,
            acknowledged: 1_999_999,
            scored: 1_999_999,
            alerts: 12_345,
            frauds: Decisions { approved: 2_000, reviewed: 2_000, declined: 20_000 },
            honest: Decisions { approved: 1_974_000, reviewed: 1_500, declined: 499 },
            others_cpu_percent: Some(45),
            lost: 0,
            wrong_scores: 0,
            wrong_features: 0,
            scored_per_s: 1_234_567.0,
            rate: 617_283.0,
            p50_us: 412,
            p99_us: 47_519,
            failover_ms: Some(541.2),
        };
        for report in [report.clone(), Report { failover_ms: None, ..report }] {
            let text = report.to_string();
            assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
        }
    }
}
