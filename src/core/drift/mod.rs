//! PURE: data drift, the distance between the rows that a model scores and its reference data.
//!
//! A model degrades silently when its inputs stop resembling its training data. A *reference*
//! records the expected distributions, and this module measures how far recent writes have moved from them.
//!
//! A [`Reference`] has a histogram for each feature and each output of a model version. A [`DriftBaseline`]
//! selects those of one binding, which ties the model to a map, and counts other rows in the same bins. The
//! counts are a [`DriftSummary`]. Summaries add up, over the hours that a node keeps ([`Windows`]) and over
//! the nodes.
//!
//! The outcomes and rules of decisions, and labels, need no model and no sample. Each is monitored as a
//! *share* of all rows: a [`SharePlan`] counts and compares them, and [`ShareWindows`] keeps them.

mod background;
mod baseline;
mod bins;
mod edges;
mod fold_change;
mod raking;
mod reference;
mod reservoir;
mod shares;
mod statistics;
mod summary;
mod windows;

pub use background::Background;
pub use baseline::DriftBaseline;
pub use reference::{MIN_ROWS, Reference};
pub use reservoir::Reservoir;
pub use shares::{SharePlan, ShareTraffic, ShareWindows, StoredShares, label_of, label_shares};
pub use summary::{DriftSummary, NullCounts};
pub use windows::{DriftTraffic, Windows};
