//! The order of a batch's rows in the windows of other entities.
//!
//! Rows of one batch may go to different partitions, yet read the same *window state*, the summary of an
//! entity's events, such as those of one merchant. Each row carries its rank among them, so that it counts
//! the rows before it (protocol rule 93).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use serde::{Deserialize, Serialize};

/// Identifies the window state of one entity in one section. A map numbers the reads that its writes make
/// from other partitions, and each is a *section*. Entities whose hashes collide share a partition and one
/// sequence of ranks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct WindowKey {
    /// The number of the section.
    pub section: u8,
    /// The [placement hash](crate::Key::placement_hash) of the entity.
    pub entity: u64,
}

impl WindowKey {
    /// The window state that a section keeps under this key.
    pub fn of(section: u8, entity: &crate::Key) -> Self {
        WindowKey { section, entity: entity.placement_hash() }
    }
}

/// The place of a row among those of its batch that read one window state, or count in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BatchRank {
    /// The window state.
    pub window: WindowKey,
    /// A random number that identifies the batch.
    pub batch: u64,
    /// The number of such rows before this one.
    pub rank: u8,
}
