//! The part of a backtest's report that judges both sides against labels, the true classes of the rows. A
//! backtest compares a *candidate* model and its rules with a *baseline* on stored rows.
//!
//! A score is judged by the metrics of a classifier, on a sample of the labelled rows. A decision is judged
//! by the precision and the recall of each of its outcomes, on all rows.

use std::collections::BTreeMap;

use embergrid_api::report::comparison::{OutcomeQuality, Quality, QualityMetric};
use embergrid_base::row::{Column, Kind};

use super::{
    SIDES, Sample, Summary, mean,
    metrics::{are_probabilities, calibration, metrics},
    summary::{DecisionCounts, LabelCounts},
};

/// The quality of the decisions in `summary`, and of the column `score`, whose values are in the sample.
pub(super) fn quality(summary: &Summary, sample: Sample, score: Option<&Column>, threshold: f64) -> Quality {
    let mut points = sample.points;
    let mut score_metrics = Vec::new();
    let mut calibration_bins = Vec::new();
    if let Some(column) = score {
        // The threshold is rounded to the column's type, as a constant in a rule is. Otherwise an `f32` score
        // of 0.9 would be below the threshold 0.9.
        let rounded = if column.kind == Kind::F32 { f64::from(threshold as f32) } else { threshold };
        score_metrics = metrics(&mut points, rounded);

        for side in 0..SIDES.len() {
            if are_probabilities(&points, side) {
                calibration_bins.extend(calibration(&points, side));
            }
        }
    }

    let LabelCounts { rows, labelled, positives, .. } = summary.paired;
    Quality {
        labelled,
        positives,
        unlabelled: rows - labelled,
        score: score.map(|column| column.name.clone()),
        threshold,
        sampled: points.len() as u64,
        metrics: score_metrics,
        outcomes: summary.decisions.iter().flat_map(|(column, counts)| outcomes(column, counts)).collect(),
        calibration: calibration_bins,
    }
}

/// The quality of each outcome of one decision column, under each side.
fn outcomes(column: &str, counts: &DecisionCounts) -> Vec<OutcomeQuality> {
    // The counts are a contingency table of the outcomes of both sides. Its margins are the rows that one
    // side gives an outcome, whatever the other does.
    let mut margins: BTreeMap<(&str, &str), LabelCounts> = BTreeMap::new();
    let mut total = LabelCounts::default();
    for (outcomes, cell) in counts.cells() {
        total += cell;
        for (outcome, side) in outcomes.into_iter().zip(SIDES) {
            *margins.entry((outcome, side)).or_default() += cell;
        }
    }

    let share =
        |part: u64, whole: u64| if total.has_both_classes() { mean(part as f64, whole) } else { None };
    margins
        .into_iter()
        .map(|((outcome, side), margin)| OutcomeQuality {
            column: column.to_owned(),
            outcome: outcome.to_owned(),
            side: side.to_owned(),
            rows: margin.rows,
            unlabelled: margin.rows - margin.labelled,
            precision: share(margin.positives, margin.labelled),
            recall: share(margin.positives, total.positives),
        })
        .collect()
}

/// Warnings that say why figures of the report are null, estimated or biased.
pub(super) fn warnings(quality: &Quality) -> Vec<String> {
    if quality.positives == 0 || quality.positives == quality.labelled {
        return vec![format!(
            "every label is {}: the figures need both classes, and are null",
            quality.positives > 0
        )];
    }

    let lacks = |name: &str| {
        quality.metrics.iter().any(|figure| figure.metric == name && figure.difference.is_none())
    };
    let lacks_interval = |figure: &QualityMetric| figure.difference.is_some() && figure.low.is_none();

    let mut warnings = Vec::new();
    if lacks("precision") {
        warnings.push("a side has no score at or above the threshold, and so no precision");
    }
    if lacks("brier") {
        warnings.push("a side has scores outside 0 to 1, and so no Brier score or calibration");
    }
    if quality.metrics.iter().any(lacks_interval) {
        warnings.push("there are too few entities for an interval of every difference");
    }
    if quality.score.is_some() && quality.sampled < quality.labelled {
        warnings.push("the score's figures are from a hash sample of the rows");
    }
    if !quality.outcomes.is_empty() {
        warnings.push(
            "declined rows seldom get a true label, which biases the figures: see the rows of each outcome",
        );
    }
    warnings.into_iter().map(str::to_owned).collect()
}
