//! The time before which a map's events had no scores or decisions (protocol rule 118).
//!
//! A map may begin with *unscored* events: history, rows from before a binding, or rows whose scores a job
//! has replaced. Windows take their scores for nulls, so a replay would count 0 declines throughout that
//! time. A row of the map can tell from its own score that it lies there. A reader from outside the map, such
//! as a point-in-time retrieval, needs a *horizon*: a window that reaches back to that time is missing.
//!
//! A later event without a score, such as one whose model was too slow, does not move the horizon. The live
//! window has taken that score for a null too.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::collections::BTreeMap;

use embergrid_types::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{partition::MapView, store::Record};

/// The times of the scored and the unscored events, for each score or decision column that windows read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ScoreSurvey(BTreeMap<usize, Times>);

/// Event times of one column, in milliseconds. A time that no row has given is at its extreme.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Times {
    first_scored: i64,
    first_unscored: i64,
    last_unscored: i64,
}

impl Times {
    const NONE: Times = Times { first_scored: i64::MAX, first_unscored: i64::MAX, last_unscored: i64::MIN };
}

impl ScoreSurvey {
    /// Adds a row with this event time.
    pub(super) fn add_row(&mut self, view: &MapView, record: &Record, Timestamp(time): Timestamp) {
        for &column in view.rolling.iter().flat_map(|plan| &plan.score_inputs) {
            if view.is_counted_score(record, column) {
                self.add(column, Times { first_scored: time, ..Times::NONE });
            } else {
                self.add(column, Times { first_unscored: time, last_unscored: time, ..Times::NONE });
            }
        }
    }

    /// Adds the rows of another survey of the same map.
    pub(super) fn merge(&mut self, other: ScoreSurvey) {
        for (column, times) in other.0 {
            self.add(column, times);
        }
    }

    fn add(&mut self, column: usize, added: Times) {
        let times = self.0.entry(column).or_insert(Times::NONE);
        times.first_scored = times.first_scored.min(added.first_scored);
        times.first_unscored = times.first_unscored.min(added.first_unscored);
        times.last_unscored = times.last_unscored.max(added.last_unscored);
    }

    /// The horizon of the features that read a column. `None` if its first event has a score, and for a
    /// column that holds no scores.
    pub(super) fn horizon(&self, column: usize) -> Option<Timestamp> {
        let Times { first_scored, first_unscored, last_unscored } = *self.0.get(&column)?;
        if first_scored < first_unscored {
            return None;
        }
        Some(Timestamp(last_unscored.min(first_scored)))
    }
}
