//! The quality of a binary classifier's score in a backtest: five metrics as scikit-learn defines them, for
//! the baseline and the candidate, with a confidence interval for each difference.
//!
//! A backtest scores stored, labelled rows with two models, its *sides*: 0 is the baseline, and 1 the
//! candidate. The metrics of a side come from one sweep over its scores, from the highest down.
//!
//! The intervals come from the [`jackknife`], which computes the metrics again without each group of rows.

use embergrid_api::report::comparison::{CalibrationBin, QualityMetric};
use embergrid_catalog::jackknife::{self, GROUPS};

use super::{Point, SIDES, mean};

const NAMES: [&str; 5] = ["roc_auc", "average_precision", "precision", "recall", "brier"];
const CALIBRATION_BINS: usize = 10;

/// The metrics in the order of [`NAMES`], with `None` where one is undefined.
type Figures = [Option<f64>; NAMES.len()];

/// The metrics of one side.
struct Estimates {
    /// The metrics on all points.
    all: Figures,
    /// For each group that has points, the metrics without it.
    replicates: Vec<Figures>,
}

/// The metrics of both sides, and their differences. A score at or above `threshold` predicts the positive
/// class. This reorders the points.
pub(super) fn metrics(points: &mut [Point], threshold: f64) -> Vec<QualityMetric> {
    let baseline = estimate(points, 0, threshold);
    let candidate = estimate(points, 1, threshold);

    let mut metrics = Vec::with_capacity(NAMES.len());
    for (index, name) in NAMES.into_iter().enumerate() {
        // Both sides leave out the same rows in a replicate, so the errors that they share cancel in its
        // difference.
        let subtract = |(before, after): (&Figures, &Figures)| Some(after[index]? - before[index]?);
        let difference = subtract((&baseline.all, &candidate.all));
        let replicates: Option<Vec<f64>> =
            baseline.replicates.iter().zip(&candidate.replicates).map(subtract).collect();

        let mut metric = QualityMetric {
            metric: name.to_owned(),
            baseline: baseline.all[index],
            candidate: candidate.all[index],
            difference,
            low: None,
            high: None,
        };
        if let Some(difference) = difference
            && let Some(margin) = replicates.as_deref().and_then(jackknife::margin_95)
        {
            metric.low = Some(difference - margin);
            metric.high = Some(difference + margin);
        }
        metrics.push(metric);
    }
    metrics
}

/// Sorts the points by the score of one side, and computes that side's metrics.
fn estimate(points: &mut [Point], side: usize, threshold: f64) -> Estimates {
    points.sort_unstable_by(|a, b| b.scores[side].total_cmp(&a.scores[side]));
    let is_probability = are_probabilities(points, side);

    let all = Sweep::over(points, side, threshold, None).figures(is_probability);
    let mut replicates = Vec::new();
    for group in 0..GROUPS {
        if points.iter().any(|point| point.group == group) {
            replicates.push(Sweep::over(points, side, threshold, Some(group)).figures(is_probability));
        }
    }
    Estimates { all, replicates }
}

/// Running sums over the distinct scores, from the highest down.
#[derive(Default)]
struct Sweep {
    positives: u64,
    negatives: u64,
    /// Twice the Mann-Whitney U. A pair of a positive and a negative row counts 2 if the positive one has the
    /// higher score, and 1 if they tie.
    twice_concordant: u64,
    /// The sum over positive rows of the precision at their score.
    precisions: f64,
    squared_errors: f64,
    /// The rows at or above the threshold.
    flagged: u64,
    /// The positive rows at or above the threshold.
    true_positives: u64,
}

impl Sweep {
    /// Sweeps over points that are sorted by the descending score of `side`, without those of the group
    /// `left_out`.
    fn over(points: &[Point], side: usize, threshold: f64, left_out: Option<u8>) -> Sweep {
        let mut sweep = Sweep::default();
        for tied in points.chunk_by(|a, b| a.scores[side] == b.scores[side]) {
            let mut rows = 0;
            let mut positives = 0;
            for point in tied.iter().filter(|point| Some(point.group) != left_out) {
                rows += 1;
                if point.is_positive {
                    positives += 1;
                }
            }
            sweep.step(tied[0].scores[side], positives, rows - positives, threshold);
        }
        sweep
    }

    /// Adds the rows that have this score, which is lower than all before it.
    fn step(&mut self, score: f64, positives: u64, negatives: u64, threshold: f64) {
        // Each of these negative rows is below all earlier positive rows, and ties with these.
        self.twice_concordant += negatives * (2 * self.positives + positives);
        self.positives += positives;
        self.negatives += negatives;

        let rows = self.positives + self.negatives;
        if positives > 0 {
            self.precisions += (positives * self.positives) as f64 / rows as f64;
        }
        self.squared_errors += positives as f64 * (1.0 - score).powi(2) + negatives as f64 * score.powi(2);
        if score >= threshold {
            self.flagged = rows;
            self.true_positives = self.positives;
        }
    }

    /// The metrics at the end of the sweep. They all need both classes, and the Brier score needs
    /// probabilities.
    fn figures(&self, is_probability: bool) -> Figures {
        if self.positives == 0 || self.negatives == 0 {
            return Figures::default();
        }

        let roc_auc = mean(self.twice_concordant as f64, 2 * self.positives * self.negatives);
        let average_precision = mean(self.precisions, self.positives);
        let precision = mean(self.true_positives as f64, self.flagged);
        let recall = mean(self.true_positives as f64, self.positives);
        let brier =
            if is_probability { mean(self.squared_errors, self.positives + self.negatives) } else { None };
        [roc_auc, average_precision, precision, recall, brier]
    }
}

/// Whether all scores of a side are from 0 to 1.
pub(super) fn are_probabilities(points: &[Point], side: usize) -> bool {
    points.iter().all(|point| (0.0..=1.0).contains(&point.scores[side]))
}

/// The sums over the points in one bin of a reliability diagram.
#[derive(Clone, Copy, Default)]
struct BinSums {
    rows: u64,
    scores: f64,
    positives: f64,
}

/// The reliability diagram of a side whose scores are probabilities: for each tenth of the range, the mean
/// score and the share of positive rows.
pub(super) fn calibration(points: &[Point], side: usize) -> impl Iterator<Item = CalibrationBin> {
    let upper_edge = |bin: usize| (bin + 1) as f64 / CALIBRATION_BINS as f64;

    let mut bins = [BinSums::default(); CALIBRATION_BINS];
    for point in points {
        // The index of the bin is the number of edges below the score, so a score on an edge belongs to the
        // lower bin.
        let score = point.scores[side];
        let bin = (0..CALIBRATION_BINS - 1).filter(|bin| upper_edge(*bin) < score).count();
        bins[bin].rows += 1;
        bins[bin].scores += score;
        if point.is_positive {
            bins[bin].positives += 1.0;
        }
    }

    bins.into_iter().enumerate().map(move |(bin, sums)| CalibrationBin {
        side: SIDES[side].to_owned(),
        up_to: upper_edge(bin),
        rows: sums.rows,
        mean_score: mean(sums.scores, sums.rows),
        positive_rate: mean(sums.positives, sums.rows),
    })
}
