//! The part of a report that judges both sides against labels.

use std::collections::BTreeMap;

use embergrid_api::report::comparison::{OutcomeQuality, Quality, QualityMetric};
use embergrid_base::row::{Column, Kind};

use super::{
    SIDES, Sample, Summary, mean,
    metrics::{are_probabilities, calibration, metrics},
    summary::{DecisionCounts, LabelCounts},
};

/// The quality of the decisions in `summary`, and of the column `score`, whose values are in the sample.
pub(super) fn quality(
    summary: &Summary,
    Sample { mut points, .. }: Sample,
    score: Option<&Column>,
    threshold: f64,
) -> Quality {
    let LabelCounts { rows, labelled, positives, .. } = summary.paired;
    let metrics = match score {
        // Rounded as in a rule: a score of 0.9 is below 0.9 in 64 bits.
        Some(column) if column.kind == Kind::F32 => metrics(&mut points, f64::from(threshold as f32)),
        Some(_) => metrics(&mut points, threshold),
        None => Vec::new(),
    };
    let calibrated = (0..SIDES.len()).filter(|side| score.is_some() && are_probabilities(&points, *side));
    Quality {
        labelled,
        positives,
        unlabelled: rows - labelled,
        score: score.map(|column| column.name.clone()),
        threshold,
        sampled: points.len() as u64,
        metrics,
        outcomes: summary.decisions.iter().flat_map(|(column, counts)| outcomes(column, counts)).collect(),
        calibration: calibrated.flat_map(|side| calibration(&points, side)).collect(),
    }
}

/// The margins of a contingency table.
fn outcomes(column: &str, counts: &DecisionCounts) -> Vec<OutcomeQuality> {
    let mut margins = BTreeMap::<_, LabelCounts>::new();
    let mut total = LabelCounts::default();
    for (outcomes, cell) in counts.cells() {
        total += cell;
        outcomes.into_iter().zip(SIDES).for_each(|key| *margins.entry(key).or_default() += cell);
    }
    let share = |part: u64, whole: u64| mean(part as f64, whole).filter(|_| total.has_both_classes());
    let line = |((outcome, side), margin): ((&str, &str), LabelCounts)| OutcomeQuality {
        column: column.to_owned(),
        outcome: outcome.to_owned(),
        side: side.to_owned(),
        rows: margin.rows,
        unlabelled: margin.rows - margin.labelled,
        precision: share(margin.positives, margin.labelled),
        recall: share(margin.positives, total.positives),
    };
    margins.into_iter().map(line).collect()
}

/// The reasons why figures are null, estimated or biased.
pub(super) fn warnings(quality: &Quality) -> Vec<String> {
    if quality.positives == 0 || quality.positives == quality.labelled {
        return vec![format!(
            "every label is {}: the figures need both classes, and are null",
            quality.positives > 0
        )];
    }
    let lacks = |name: &str| quality.metrics.iter().any(|one| one.metric == name && one.difference.is_none());
    let lacks_interval = |one: &QualityMetric| one.difference.is_some() && one.low.is_none();
    let warnings = [
        (lacks("precision"), "a side has no score at or above the threshold, and so no precision"),
        (lacks("brier"), "a side has scores outside 0 to 1, and so no Brier score or calibration"),
        (
            quality.metrics.iter().any(lacks_interval),
            "there are too few entities for an interval of every difference",
        ),
        (
            quality.score.is_some() && quality.sampled < quality.labelled,
            "the score's figures are from a hash sample of the rows",
        ),
        (
            !quality.outcomes.is_empty(),
            "declined rows seldom get a true label, which biases the figures: see the rows of each outcome",
        ),
    ];
    warnings.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()).collect()
}
