//! *Feedback features*: rolling features that read the scores or decisions of earlier events, such as the
//! number of a card's declines in the last hour (protocol rule 118).
//!
//! Their window states are like any others. Only their events differ: those are complete once the row has
//! been scored and decided, when it is too late to reject the write. So a feedback feature skips an event on
//! which its expressions fail.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::collections::BTreeSet;

use embergrid_base::row::Schema;

use super::{
    Plan,
    event::push_sample,
    layout::SeriesKind,
    plan::{FeaturePlan, SeriesPlan},
};

impl Plan {
    /// Whether any active feature reads a score or a decision.
    #[inline]
    pub fn has_feedback(&self) -> bool {
        !self.score_inputs.is_empty()
    }

    /// The columns of the features that read a score or a decision.
    pub fn feedback_columns(&self) -> impl Iterator<Item = usize> + '_ {
        self.series.iter().flat_map(move |series| {
            let is_feedback = move |feature: &&FeaturePlan| {
                series.inputs_of(feature).any(|input| self.score_inputs.contains(&input))
            };
            series.features.iter().filter(is_feedback).flat_map(FeaturePlan::columns)
        })
    }
}

impl SeriesPlan {
    /// Whether its `of` or its `where` reads a score or a decision.
    pub(super) fn is_feedback(&self, schema: &Schema) -> bool {
        self.inputs().any(|column| schema.columns()[column].is_score)
    }

    /// Appends the sample of an event on which its `of` has failed. `failed` gets the column of each feature
    /// that skips the event.
    pub(super) fn skip_value(&self, event: &mut Vec<u8>, failed: &mut dyn FnMut(usize)) {
        for feature in self.features.iter().filter(|feature| feature.aggregate.is_some()) {
            failed(feature.column);
        }

        // A series of numbers may also serve a plain count, which must not miss the event. NaN is its null.
        if self.kind == SeriesKind::Numbers {
            push_sample(event, Some(&f64::NAN.to_le_bytes()));
        } else {
            push_sample(event, None);
        }
    }
}

/// The columns of scores and decisions that any of these series reads, in ascending order.
pub(super) fn score_inputs(series: &[SeriesPlan], schema: &Schema) -> Vec<usize> {
    let inputs: BTreeSet<usize> = series.iter().flat_map(SeriesPlan::inputs).collect();
    inputs.into_iter().filter(|column| schema.columns()[*column].is_score).collect()
}
