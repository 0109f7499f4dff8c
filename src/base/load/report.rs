//! The report that a bulk load returns to its user: how many rows had each outcome, with notes and warnings.
//!
//! Old rows may be loaded as *history*. They are stored without scores and without *context* (values read
//! from other partitions), and get both from a later *replay*. *Windows* are aggregates over the earlier
//! events of an entity, such as a card.

use embergrid_types::counted;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{LoadMode, LoadPlan};
use crate::row::enrichment::LABEL_WITHOUT_ROW;

// The texts of the notes. The first three follow a number of rows.
const MISSED: &str =
    "missed a read of their context: `__context` names the windows and lookups that are null";
const FALLBACKS: &str = "got the fallback decision: a rule failed, or read a missing value";
const EXISTED: &str =
    "existed: a stored event keeps its features, scores and decisions, and is not counted again";
const LEFT_OUT: &str = "a row was left out, so the rolling features of later rows do not count it, even if \
                        you load it afterwards";

/// The report of a load. `read` is the sum of `acknowledged`, `queued`, `absent`, `ambiguous`, `skipped`,
/// `failed` and `unsent`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LoadReport {
    /// The rows of the input, including malformed ones.
    pub read: u64,
    /// The rows that were stored, or the updates that were applied.
    pub acknowledged: u64,
    /// The updates that are queued until their rows have been recalled from the map's archive.
    pub queued: u64,
    /// The updates whose key no row has.
    pub absent: u64,
    /// The updates whose key lacks its affinity, and matches several rows.
    pub ambiguous: u64,
    /// The malformed or rejected rows of a load that skips errors, and the puts whose condition was not met.
    pub skipped: u64,
    /// The rows with any other error, such as a timeout.
    pub failed: u64,
    /// The rows that had no reply when the load was stopped.
    pub unsent: u64,
    /// The acknowledged rows that have all their scores.
    pub scored: u64,
    /// The acknowledged rows with a null score, unless a replay computes it.
    pub unscored: u64,
    /// The line or position of the first unscored row, and its reason.
    pub unscored_reason: Option<String>,
    /// The acknowledged rows that were too late to get rolling features.
    pub late: u64,
    /// The acknowledged rows that an event map had already.
    pub existed: u64,
    /// The acknowledged rows for which a section of the context could not be read.
    pub missed: u64,
    /// The acknowledged rows with a fallback decision. Only the rule shows that, so it needs a `rule_column`
    /// and the grant `read`.
    pub fallbacks: u64,
    /// Whether the rows were stored as history of a map with context: a backfill gives new ones their context
    /// and scores.
    pub needs_replay: bool,
    /// Whether the load has corrected values that windows have counted. Live windows keep the old values
    /// until a rebuild.
    pub needs_rebuild: bool,
    /// What the counts mean for the stored rows.
    pub notes: Vec<String>,
    /// Warnings about values and past events that windows have not counted.
    pub warnings: Vec<String>,
}

impl LoadReport {
    /// Whether to start the replay, which gives loaded history its context and scores. Replayed windows are
    /// final, so an incomplete load is not replayed: the windows would lack the remaining rows for good.
    pub fn is_ready_for_replay(&self) -> bool {
        self.needs_replay && self.failed + self.unsent == 0
    }

    /// Derives `unsent` and `notes` from the counts. `has_gaps` says whether a row was rejected for good.
    pub(super) fn conclude(mut self, map: &str, plan: &LoadPlan, has_gaps: bool) -> Self {
        let answered =
            self.acknowledged + self.queued + self.absent + self.ambiguous + self.skipped + self.failed;
        self.unsent = self.read.saturating_sub(answered);

        for (rows, what) in [(self.missed, MISSED), (self.fallbacks, FALLBACKS), (self.existed, EXISTED)] {
            if rows > 0 {
                self.notes.push(format!("{} {what}", counted(rows, "row")));
            }
        }
        if self.queued > 0 {
            self.notes.push(format!(
                "queued updates are applied when their rows are back from the archive: `embergrid map recall \
                 {map}` waits for that, and reports those whose events exist nowhere"
            ));
        }
        if has_gaps && self.acknowledged > 0 && plan.order().is_some() {
            self.notes.push(LEFT_OUT.into());
        }
        if self.absent > 0 && plan.has_labels && plan.mode() != LoadMode::Correction {
            self.notes.push(LABEL_WITHOUT_ROW.into());
        }
        self
    }
}
