//! PURE: rolling features: aggregates over the earlier events of an entity (protocol rules 27 to 36).
//!
//! A [`Plan`] is the compiled `[rolling]` section of a map. It turns a row into an *event*, and reads the
//! row's features from the *window state* of its entity. A [`Layout`] is the part of a plan that every
//! replica needs: it folds an event into a window state, and evaluates no expression.
//!
//! A window state has one *series* for each value that is aggregated; features over the same value share it.
//! Each kind of series keeps as little as its aggregates need:
//!
//! | series | aggregates | keeps |
//! |---|---|---|
//! | `numbers` | count, sum, mean, min, max, stddev; `quantile` | the newest events, and tiles of older ones |
//! | `decay` | count, sum and mean with a half-life | the same, with weighted sums in the tiles |
//! | `set` | distinct, unseen | the last occurrences of each value's hash; a sample of a large set |
//! | `values` | first, last | the values that a window can begin or end with |
//! | `sequence` | sequence | the events that a window can end with, and `n` before those |
//! | `ledger` | count, sum, mean, stddev, distinct, unseen and last, over labels | the newest labels with their rows, and tiles from which a label can be taken back |
//!
//! Events and window states are packed bytes, read in place. Bytes that are cut short read as if they ended
//! earlier.

mod bound;
mod compile;
mod decay;
mod event;
mod features;
mod horizon;
mod layout;
mod ledger;
mod numbers;
pub(crate) mod origin;
mod plan;
mod quantile;
mod sequence;
mod set;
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
pub use origin::{EntityKind, Tag};
pub use plan::{Plan, Untimely};
pub use window_state::WindowState;
