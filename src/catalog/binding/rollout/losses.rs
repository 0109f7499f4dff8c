//! The metrics of regressors and classifiers against labels, for two revisions on the same rows.
//!
//! Each [`Metric`] follows from the mean of one *loss*, a number for each row such as the absolute error. So
//! the sums of the losses are enough, and they add up over batches and nodes without a sample. They are kept
//! for each group of the [`jackknife`], which gives the intervals. Reports and the guards of rollouts compute
//! their figures from the same sums.
//!
//! Every array of two has the baseline (the stable revision) first, and the candidate second.

use std::{collections::BTreeMap, ops::AddAssign};

use embergrid_api::{report::comparison::QualityMetric, resource::rollout::Metric};
use serde::{Deserialize, Serialize};

use super::jackknife;

/// The losses of one revision on one row, or their sums. Those that do not apply to the model are 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Losses {
    /// The prediction minus the label.
    pub error: f64,
    /// The absolute value of that error.
    pub absolute_error: f64,
    /// Its square.
    pub squared_error: f64,
    /// 1 if the predicted class is the label.
    pub hits: f64,
    /// The negative logarithm of the label's probability.
    pub log_loss: f64,
}

/// The losses of both revisions on the labelled rows.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PairedLosses {
    /// The sums for each group of the jackknife that has rows.
    groups: BTreeMap<u8, Sums>,
    /// The rows whose label is a class that one of the models does not have.
    pub unknown_classes: u64,
}

/// The losses of some rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Sums {
    rows: u64,
    sides: [Losses; 2],
}

/// The amount by which the candidate is worse than the stable revision in one metric. It is negative if the
/// candidate is better.
pub(super) struct Worsening {
    /// The metric of both revisions.
    pub(super) figures: [f64; 2],
    pub(super) amount: f64,
    /// The lower end of the 99.9 % interval of the amount, unless the rows are of too few entities.
    pub(super) at_least: Option<f64>,
}

impl PairedLosses {
    /// Adds the losses of the row with this packed key.
    pub fn add(&mut self, key: &[u8], sides: [Losses; 2]) {
        *self.groups.entry(jackknife::group_of(key)).or_default() += Sums { rows: 1, sides };
    }

    /// Adds the losses of other rows.
    pub fn merge(&mut self, other: &PairedLosses) {
        for (group, sums) in &other.groups {
            *self.groups.entry(*group).or_default() += *sums;
        }
        self.unknown_classes += other.unknown_classes;
    }

    /// The number of labelled rows.
    pub fn rows(&self) -> u64 {
        self.without(None).rows
    }

    /// A metric of both revisions, with the 95 % interval of their difference.
    pub fn report(&self, metric: Metric) -> QualityMetric {
        let difference_of = |[baseline, candidate]: [f64; 2]| candidate - baseline;
        let all = self.without(None);
        let difference = all.figures(metric).map(difference_of);
        let margin = jackknife::margin_95(&self.replicates(metric, difference_of));
        let interval = difference.zip(margin);

        QualityMetric {
            metric: metric.to_string(),
            baseline: all.figure(metric, 0),
            candidate: all.figure(metric, 1),
            difference,
            low: interval.map(|(difference, margin)| difference - margin),
            high: interval.map(|(difference, margin)| difference + margin),
        }
    }

    /// How much worse the candidate is in a metric, or `None` if a revision has no figure.
    pub(super) fn worsening(&self, metric: Metric) -> Option<Worsening> {
        let amount_of = |[stable, candidate]: [f64; 2]| match metric {
            Metric::Mae | Metric::Rmse | Metric::LogLoss => candidate - stable,
            Metric::Bias => candidate.abs() - stable.abs(),
            Metric::Accuracy => stable - candidate,
        };

        let figures = self.without(None).figures(metric)?;
        let amount = amount_of(figures);
        let margin = jackknife::margin_99_9(&self.replicates(metric, amount_of));
        Some(Worsening { figures, amount, at_least: margin.map(|margin| amount - margin) })
    }

    /// A contrast between the figures of both revisions, without each group in turn. Both leave out the same
    /// rows, so the errors that they share cancel.
    fn replicates(&self, metric: Metric, contrast: impl Fn([f64; 2]) -> f64) -> Vec<f64> {
        let figures = self.groups.keys().filter_map(|group| self.without(Some(*group)).figures(metric));
        figures.map(contrast).collect()
    }

    /// The sums over all groups but one. Subtracting that one from the total could cancel all digits.
    fn without(&self, left_out: Option<u8>) -> Sums {
        let mut total = Sums::default();
        for (group, sums) in &self.groups {
            if Some(*group) != left_out {
                total += *sums;
            }
        }
        total
    }
}

impl Sums {
    /// A metric of one side, or `None` if there are no rows or a sum has overflowed.
    fn figure(&self, metric: Metric, side: usize) -> Option<f64> {
        let losses = &self.sides[side];
        let rows = self.rows as f64;
        let figure = match metric {
            Metric::Mae => losses.absolute_error / rows,
            Metric::Rmse => (losses.squared_error / rows).sqrt(),
            Metric::Bias => losses.error / rows,
            Metric::Accuracy => losses.hits / rows,
            Metric::LogLoss => losses.log_loss / rows,
        };
        figure.is_finite().then_some(figure)
    }

    fn figures(&self, metric: Metric) -> Option<[f64; 2]> {
        Some([self.figure(metric, 0)?, self.figure(metric, 1)?])
    }
}

impl AddAssign for Sums {
    fn add_assign(&mut self, other: Sums) {
        self.rows += other.rows;
        for (sum, losses) in self.sides.iter_mut().zip(other.sides) {
            sum.error += losses.error;
            sum.absolute_error += losses.absolute_error;
            sum.squared_error += losses.squared_error;
            sum.hits += losses.hits;
            sum.log_loss += losses.log_loss;
        }
    }
}

impl Losses {
    /// The losses of a regressor whose prediction exceeds the label by `error`.
    pub fn of_error(error: f64) -> Losses {
        Losses { error, absolute_error: error.abs(), squared_error: error * error, ..Losses::default() }
    }
}
