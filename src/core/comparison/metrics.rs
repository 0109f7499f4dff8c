//! Metrics of a binary classifier, as scikit-learn defines them, with jackknife intervals for their
//! differences.

use embergrid_api::report::comparison::{CalibrationBin, QualityMetric};

use super::{Point, SIDES, mean, sample::GROUPS};

const NAMES: [&str; 5] = ["roc_auc", "average_precision", "precision", "recall", "brier"];
/// The 97.5 % quantile of Student's t distribution with `GROUPS - 1` degrees of freedom.
const T_QUANTILE: f64 = 2.093_024_054_408_31;
const CALIBRATION_BINS: usize = 10;

/// The metrics in the order of [`NAMES`]; none where one is undefined.
type Figures = [Option<f64>; NAMES.len()];

/// The metrics of one side on all points, and on those without each group that has any.
struct Estimates {
    all: Figures,
    replicates: Vec<Figures>,
}

/// The metrics of both sides. It reorders the points.
pub(super) fn metrics(points: &mut [Point], threshold: f64) -> Vec<QualityMetric> {
    let [baseline, candidate] = [0, 1].map(|side| estimate(points, side, threshold));
    let metric = |(at, name): (usize, &str)| {
        let subtract = |(before, after): (&Figures, &Figures)| Some(after[at]? - before[at]?);
        let difference = subtract((&baseline.all, &candidate.all));
        let replicates: Vec<f64> =
            baseline.replicates.iter().zip(&candidate.replicates).filter_map(subtract).collect();
        let interval = difference.zip(margin(&replicates));
        QualityMetric {
            metric: name.to_owned(),
            baseline: baseline.all[at],
            candidate: candidate.all[at],
            difference,
            low: interval.map(|(centre, margin)| centre - margin),
            high: interval.map(|(centre, margin)| centre + margin),
        }
    };
    NAMES.into_iter().enumerate().map(metric).collect()
}

/// Half the 95 % interval by the delete-a-group jackknife (Kott 2001); none unless every group has a
/// replicate.
fn margin(replicates: &[f64]) -> Option<f64> {
    let groups = f64::from(GROUPS);
    let centre = replicates.iter().sum::<f64>() / groups;
    let squares: f64 = replicates.iter().map(|replicate| (replicate - centre).powi(2)).sum();
    (replicates.len() == usize::from(GROUPS)).then(|| T_QUANTILE * (squares * (groups - 1.0) / groups).sqrt())
}

fn estimate(points: &mut [Point], side: usize, threshold: f64) -> Estimates {
    points.sort_unstable_by(|a, b| b.scores[side].total_cmp(&a.scores[side]));
    let is_probability = are_probabilities(points, side);
    let without = |group: Option<u8>| {
        let mut sweep = Sweep::default();
        for tied in points.chunk_by(|a, b| a.scores[side] == b.scores[side]) {
            let mut rows = 0;
            let mut positives = 0;
            for point in tied.iter().filter(|point| Some(point.group) != group) {
                rows += 1;
                positives += u64::from(point.is_positive);
            }
            sweep.step(tied[0].scores[side], positives, rows - positives, threshold);
        }
        sweep.figures(is_probability)
    };
    let groups = (0..GROUPS).filter(|group| points.iter().any(|point| point.group == *group));
    Estimates { all: without(None), replicates: groups.map(Some).map(without).collect() }
}

/// Running sums over the distinct scores, from the highest down.
#[derive(Default)]
struct Sweep {
    positives: u64,
    negatives: u64,
    /// Twice the Mann-Whitney U: a pair in the right order counts 2, and a tie 1.
    twice_concordant: u64,
    /// The sum over positive rows of the precision at their score.
    precisions: f64,
    squared_errors: f64,
    /// The rows at or above the threshold, and the positive ones of them.
    flagged: u64,
    true_positives: u64,
}

impl Sweep {
    fn step(&mut self, score: f64, positives: u64, negatives: u64, threshold: f64) {
        self.twice_concordant += negatives * (2 * self.positives + positives);
        self.positives += positives;
        self.negatives += negatives;
        let rows = self.positives + self.negatives;
        if positives > 0 {
            self.precisions += (positives * self.positives) as f64 / rows as f64;
        }
        self.squared_errors += positives as f64 * (1.0 - score).powi(2) + negatives as f64 * score.powi(2);
        if score >= threshold {
            (self.flagged, self.true_positives) = (rows, self.positives);
        }
    }

    fn figures(&self, is_probability: bool) -> Figures {
        if self.positives == 0 || self.negatives == 0 {
            return Figures::default();
        }
        [
            mean(self.twice_concordant as f64, 2 * self.positives * self.negatives),
            mean(self.precisions, self.positives),
            mean(self.true_positives as f64, self.flagged),
            mean(self.true_positives as f64, self.positives),
            mean(self.squared_errors, self.positives + self.negatives).filter(|_| is_probability),
        ]
    }
}

pub(super) fn are_probabilities(points: &[Point], side: usize) -> bool {
    points.iter().all(|point| (0.0..=1.0).contains(&point.scores[side]))
}

/// The reliability diagram of a side whose scores are probabilities. A score on an edge belongs to the lower
/// bin.
pub(super) fn calibration(points: &[Point], side: usize) -> impl Iterator<Item = CalibrationBin> {
    let edge = |bin: usize| (bin + 1) as f64 / CALIBRATION_BINS as f64;
    let mut bins = [(0, 0.0, 0.0); CALIBRATION_BINS];
    for point in points {
        let score = point.scores[side];
        let (rows, scores, positives) =
            &mut bins[(0..CALIBRATION_BINS - 1).filter(|bin| edge(*bin) < score).count()];
        *rows += 1;
        *scores += score;
        *positives += f64::from(point.is_positive);
    }
    bins.into_iter().enumerate().map(move |(bin, (rows, scores, positives))| CalibrationBin {
        side: SIDES[side].to_owned(),
        up_to: edge(bin),
        rows,
        mean_score: mean(scores, rows),
        positive_rate: mean(positives, rows),
    })
}
