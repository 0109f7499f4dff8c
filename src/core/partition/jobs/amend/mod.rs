//! The backfill of context and computed columns: the seed and the replay (protocol rule 67).
//!
//! Both run outside of the partition's thread, over rows that were read after an [`AmendStep::Barrier`], and produce
//! [`Amendment`]s for the primary:
//!
//! 1. The [`Seed`] sends the events of older rows to the live window states of added features, and fills added computed columns. A
//!    partition takes the steps `Barrier`, `Rows` as often as needed, `Barrier` and `Delivered`.
//! 2. The [`WindowReplay`] folds the events of all partitions in time order into window states of its own, and gives rows the values
//!    that one live writer would have read. [`ReplayResults`] adds static lookups, and turns the values into `Rows`.
//!
//! Every step is idempotent, so an interrupted job starts over.

mod completion;
mod events;
mod replay;
mod results;
mod seed;
mod streams;

use embergrid_base::types::{Error, Key, Result, RowVersion, Timestamp};

use crate::{
    catalog::JobTally,
    enrich::{Incident, SectionEvent},
    partition::MapView,
    store::Record,
};

pub use self::{
    events::{EventPage, EventQuery},
    replay::{ReplayStatus, WindowReplay},
    results::ReplayResults,
    seed::Seed,
};

/// The most rows of one step, and the bytes at which it is full.
const STEP_ROWS: usize = 256;
const STEP_BYTES: usize = 256 << 10;

/// A request to the primary. The job repeats it until the reply says `applied`.
#[derive(Clone, Debug)]
pub enum AmendStep {
    /// Applied once all writes that were prepared under an older definition of the map are committed. The version in the reply is
    /// the seq of the last entry.
    Barrier,
    /// Applied unless a write holds the key of one of the rows. The reply waits for the delivery of their events, which is the
    /// back-pressure on a seed.
    Rows(Vec<Amendment>),
    /// Applied once the map's events up to the version of a barrier are delivered.
    Delivered(RowVersion),
}

/// A change that a job has computed for a row. The primary stores it if the row is unchanged, and else computes it again.
#[derive(Clone, Debug)]
pub struct Amendment {
    origin: Origin,
    pub(crate) before: Record,
    pub(crate) after: Record,
    /// The events that commit with it.
    pub(crate) events: Vec<SectionEvent>,
    /// The expressions that have failed on the row.
    pub(crate) incidents: Vec<Incident>,
}

#[derive(Clone, Copy, Debug)]
enum Origin {
    Seed,
    Replay(ReplayMode),
}

/// The values that a replay may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplayMode {
    /// Those that a row lacks because it is pending, or older than a feature.
    Fill,
    /// Also all windows that were served or missed, those of the row's own entity included.
    Recompute,
}

impl Amendment {
    /// This amendment, applied to a later state of the row; none if that state needs none, or is another event.
    pub(crate) fn rebase(
        &self,
        view: &MapView,
        latest: &Record,
        now: Timestamp,
    ) -> Result<Option<Amendment>> {
        match self.origin {
            Origin::Seed => seed::amend(view, latest, now),
            Origin::Replay(mode) if completion::is_same_event(view, &self.before, latest)? => {
                completion::amend(view, mode, latest, self.after.value())
            }
            Origin::Replay(_) => Ok(None),
        }
    }

    /// None if it has no effect.
    fn if_effective(self) -> Option<Self> {
        (self.after != self.before || !self.events.is_empty() || !self.incidents.is_empty()).then_some(self)
    }

    /// About how many bytes it adds to an entry.
    fn size(&self) -> usize {
        let events = self.events.iter().map(|event| event.entity.packed().len() + event.event.len());
        self.after.size() + events.sum::<usize>()
    }
}

/// The results of the rows of one partition.
#[derive(Debug, Default)]
pub struct RowCounts {
    /// Their numbers.
    pub tally: JobTally,
    /// The error of the first row that was skipped because a write of it would have been refused.
    pub refusal: Option<Error>,
}

impl RowCounts {
    /// Counts a row as done or refused.
    fn count(&mut self, row: &Record, amended: Result<Option<Amendment>>) -> Option<Amendment> {
        match &amended {
            Ok(_) => self.tally.done += 1,
            Err(_) => self.tally.refused += 1,
        }
        amended.unwrap_or_else(|error| {
            self.refusal.get_or_insert_with(|| match Key::from_packed(row.key()) {
                Ok(key) => error.within(format_args!("row {key}")),
                Err(_) => error,
            });
            None
        })
    }
}
