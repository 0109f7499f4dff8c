//! The phases of a primary, from its take-over to its hand-over. They determine what it may commit and serve.

use embergrid_types::Seq;

/// The phases of a primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// It commits the uncommitted entries that it has inherited, but not before the previous primary's lease
    /// has run out.
    TakingOver {
        /// The latest end of that lease.
        from_us: u64,
        /// The last inherited entry.
        upto: Seq,
    },
    /// All inherited entries are committed: it resolves requests and may be read.
    Serving,
    /// It hands its role to a backup.
    HandingOver(HandOver),
}

/// The phases of a hand-over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HandOver {
    /// Nothing more is appended. Nothing is proposed either, so the primary may still serve reads.
    Committing {
        /// When the attempt is given up.
        until_us: u64,
    },
    /// The lease is released, the hand-over is proposed, and its outcome is unknown.
    Proposed {
        /// The number of copies of the proposal that may still take effect.
        open: u32,
        /// When to propose again.
        again_us: u64,
    },
}

impl HandOver {
    /// When the next step is due.
    pub(crate) fn next_us(self) -> u64 {
        match self {
            HandOver::Committing { until_us } => until_us,
            HandOver::Proposed { again_us, .. } => again_us,
        }
    }
}
