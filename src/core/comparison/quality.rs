//! The part of a comparison's report that judges both sides against labels, the true values of the rows. A
//! comparison runs a *candidate* model and its rules beside a *baseline*.
//!
//! If the label is a condition, a score is judged by the metrics of a binary classifier, on a sample of the
//! labelled rows, and a decision by the precision and the recall of each of its outcomes, on all rows. If it
//! is a number or a class, the metrics follow from the sums of the losses of all labelled rows.

use std::collections::BTreeMap;

use embergrid_api::report::comparison::{OutcomeQuality, Quality, QualityMetric, Task};
use embergrid_base::row::{Column, Kind};

use super::{
    Pairing, SIDES, Sample, Summary, mean,
    metrics::{are_probabilities, calibration, metrics},
    summary::{DecisionCounts, LabelCounts},
};

/// The quality against a label that is a number or a class, if the comparison has one.
pub(super) fn of_losses(pairing: &Pairing, summary: &Summary) -> Option<Quality> {
    let judged = pairing.judged.as_ref()?;
    let labelled = summary.losses.rows();
    let unlabelled = if pairing.is_live { None } else { Some(summary.paired.rows - summary.paired.labelled) };
    Some(Quality {
        task: judged.task(),
        labelled,
        positives: None,
        unlabelled,
        score: judged.column().map(|column| pairing.column_name(column).to_owned()),
        threshold: None,
        sampled: labelled,
        metrics: judged.metrics().iter().map(|metric| summary.losses.report(*metric)).collect(),
        outcomes: Vec::new(),
        calibration: Vec::new(),
    })
}

/// The quality against a condition: that of the decisions in `summary`, and of the column `score`, whose
/// values are in the sample.
pub(super) fn of_condition(
    summary: &Summary,
    sample: Sample,
    score: Option<&Column>,
    threshold: f64,
) -> Quality {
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
        task: Task::Binary,
        labelled,
        positives: Some(positives),
        unlabelled: Some(rows - labelled),
        score: score.map(|column| column.name.clone()),
        threshold: Some(threshold),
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
pub(super) fn warnings(quality: &Quality, summary: &Summary) -> Vec<String> {
    if let Some(positives) = quality.positives
        && (positives == 0 || positives == quality.labelled)
    {
        return vec![format!(
            "every label is {}: the figures need both classes, and are null",
            positives > 0
        )];
    }

    let lacks = |name: &str| {
        quality.metrics.iter().any(|figure| figure.metric == name && figure.difference.is_none())
    };
    let lacks_interval = |figure: &QualityMetric| figure.difference.is_some() && figure.low.is_none();

    let unknown_classes = format!(
        "{} label(s) name a class that a model does not have: they count as wrong, with the probability 0",
        summary.losses.unknown_classes
    );

    let mut warnings = Vec::new();
    if summary.losses.unknown_classes > 0 {
        warnings.push(unknown_classes.as_str());
    }
    if quality.task == Task::Multiclass && quality.metrics.iter().all(|figure| figure.metric != "log_loss") {
        warnings
            .push("only the predicted class is judged: the log loss needs the probabilities of all classes");
    }
    if quality.labelled > 0 && lacks("rmse") {
        warnings.push("a side has errors too large to square, and so no RMSE");
    }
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
