//! The demo's final report. It combines the measurements of the run with the result of the final check, as
//! text for a terminal of 80 columns or as JSON.

use std::fmt;

use serde::Serialize;

use super::{
    check::{Decisions, Proof},
    phase::Phase,
    script::{Measured, Speed},
};
use crate::figures::{count, latency, whole};

/// The CPU counts as shared if other programs take this many percent of its time.
const SHARED_PERCENT: u64 = 10;
/// The end of a debug build's report.
const NO_SPEED: &str = "This is a debug build, so it measures no speed. For the figures, run\n\
                        `cargo run --release -- demo`, whose first build takes longer.";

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
    /// Time from killing a node until writes to its partitions resumed; `None` if none was killed.
    pub(super) failover_ms: Option<f64>,
    /// `None` in a debug build.
    #[serde(flatten)]
    pub(super) speed: Option<Speed>,
}

impl Report {
    pub(super) fn new(measured: &Measured, proof: &Proof) -> Self {
        let sum = |count: fn(&Phase) -> u64| measured.phases.iter().map(count).sum();
        let failover = measured.phases.iter().find_map(|phase| phase.failover);
        Report {
            sent: sum(|phase| phase.sent),
            acknowledged: sum(|phase| phase.acknowledged),
            scored: sum(|phase| phase.scored),
            alerts: proof.alerts,
            frauds: proof.frauds,
            honest: proof.honest,
            lost: proof.lost,
            wrong_scores: proof.wrong_scores,
            wrong_features: proof.wrong_features,
            // In milliseconds, rounded to one decimal.
            failover_ms: failover.map(|took| (took.as_secs_f64() * 1e4).round() / 10.0),
            speed: measured.speed.clone(),
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lines = Vec::new();
        let mut line = |name: &str, figure: String, meaning: &str| {
            lines.push(format!("{name:14}{figure:>9}  {meaning}"))
        };

        let written = match self.acknowledged - self.scored {
            0 => "written, each scored before it was acknowledged".to_owned(),
            late => format!("written; {} were scored after their deadline", count(late)),
        };
        line("payments", count(self.acknowledged), &written);
        line("lost", count(self.lost), "missing or changed when a new client read them back");
        line(
            "wrong features",
            count(self.wrong_features),
            "differ from the card's payments, counted offline",
        );
        line("wrong scores", count(self.wrong_scores), "differ from the same model, run offline");

        let declined = |of: Decisions, what| {
            format!("of {} {what} declined; {} more to review", count(of.total()), count(of.reviewed))
        };
        line("frauds caught", count(self.frauds.declined), &declined(self.frauds, "frauds"));
        line("false declines", count(self.honest.declined), &declined(self.honest, "honest ones"));
        line("alerts", count(self.alerts), "pushed to a subscriber, each with its reasons");

        match self.failover_ms {
            Some(ms) => {
                line("failover", latency(ms * 1e3), "from a node's death until its partitions took writes")
            }
            None => {
                line("failover", "none".to_owned(), "no node was killed, or no payment met its partitions")
            }
        }

        match &self.speed {
            Some(speed) => {
                let load = format!("99 of 100 have it by then, at {} payments/s", whole(speed.rate));
                line("throughput", whole(speed.scored_per_s), "payments/s at full speed");
                line(
                    "latency p50",
                    latency(speed.p50_us as f64),
                    "half of the payments have their score by then,",
                );
                line("latency p99", latency(speed.p99_us as f64), &load);
                if let Some(percent @ SHARED_PERCENT..) = speed.others_cpu_percent {
                    line(
                        "shared CPU",
                        format!("{percent} %"),
                        "went to other programs: an idle machine may be faster",
                    );
                }
            }
            None => lines.push(format!("\n{NO_SPEED}")),
        }

        f.write_str(&lines.join("\n"))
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
            lost: 0,
            wrong_scores: 0,
            wrong_features: 0,
            failover_ms: Some(541.2),
            speed: Some(Speed {
                scored_per_s: 1_234_567.0,
                rate: 617_283.0,
                p50_us: 412,
                p99_us: 47_519,
                others_cpu_percent: Some(45),
            }),
        };
        for report in [report.clone(), Report { failover_ms: None, speed: None, ..report }] {
            let text = report.to_string();
            assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
        }
    }
}
