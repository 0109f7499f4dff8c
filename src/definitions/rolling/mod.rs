//! PURE: rolling features: aggregates over the earlier events of an entity (protocol rules 27 to 36).
//!
//! An *entity* is the subject of events, such as a card, and a feature is a value such as "the sum of this
//! card's payments in the last hour". Features are not computed from the stored rows, but from the entity's
//! *window state*, a compact summary of its events.
//!
//! A [`Plan`] is the compiled `[rolling]` section of a map. It turns a row into an [`Event`], and reads the
//! row's features from the window state. A [`Layout`] is the part of a plan that every replica needs: with
//! it, a replica *folds* (adds) an event into a window state without evaluating any expression.
//!
//! A window state has one *series* for each value that is aggregated; features over the same value share it.
//! Each kind of series keeps as little as its aggregates need. A *tile* is a summary of older events that are
//! close in time.
//!
//! - `numbers`, for count, sum, mean, min, max, stddev and `quantile`, keeps the newest events, and tiles of
//!   older ones.
//! - `decay`, for count, sum and mean with a half-life, keeps the same, with weighted sums in the tiles.
//! - `slope` keeps the same, with two numbers for each event and co-moments in the tiles.
//! - `set`, for distinct and unseen, keeps the last occurrences of each value's hash, or a sample of a large
//!   set.
//! - `values`, for first and last, keeps the values that a window can begin or end with.
//! - `recent`, for `sequence` and for any aggregate with `events = n`, keeps the events that a window can end
//!   with, and `n` before those.
//! - `ledger`, for count, sum, mean, stddev, distinct, unseen and last over labels, keeps the newest labels
//!   with their rows, and tiles from which a label can be taken back.
//!
//! Events and window states are packed bytes, which are read in place. Truncated bytes read as if the data
//! ended earlier.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

mod bound;
mod compile;
mod decay;
mod event;
mod features;
mod feedback;
mod horizon;
mod layout;
mod ledger;
mod numbers;
mod plan;
pub(crate) mod provenance;
mod quantile;
mod recent;
mod sequence;
mod set;
mod slope;
#[cfg(test)]
mod tests;
mod timeline;
mod values;
mod window_state;

pub use bound::MAX_WINDOW_STATE_BYTES;
pub use compile::with_features;
pub(crate) use compile::{feature_column, feature_inputs};
pub(crate) use event::LabelChange;
pub use event::{Event, Events, RowId};
pub use features::Features;
pub use horizon::Horizons;
pub use layout::Layout;
pub use plan::{Plan, Untimely};
pub use provenance::{EntityKind, Tag};
pub use window_state::WindowState;
