//! The progress and the source of a subscription in one partition.

use embergrid_base::types::{NodeId, Position};
use embergrid_core::feed::Start;

/// The feed that a part is read from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// This node's feed.
    Here,
    /// Another node's feed.
    There(NodeId),
}

/// One partition of a subscription.
#[derive(Debug)]
pub(super) struct Part {
    progress: Progress,
    source: Option<Source>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    /// There is no position to resume from yet. The part opens with this start.
    Beginning(Start),
    /// Some rows of a snapshot were delivered, but not all.
    Filling,
    /// All changes up to the token's position were delivered.
    Following,
}

impl Part {
    pub(super) fn new(start: Start) -> Self {
        let progress = match start {
            Start::After(_) => Progress::Following,
            Start::Snapshot | Start::Now => Progress::Beginning(start),
        };
        Part { progress, source: None }
    }

    /// The start with which to open the part, given the token's `position`.
    pub(super) fn start(&self, position: Position) -> Start {
        match self.progress {
            Progress::Beginning(start) => start,
            Progress::Filling => Start::Snapshot,
            Progress::Following => Start::After(position),
        }
    }

    pub(super) fn source(&self) -> Option<Source> {
        self.source
    }

    pub(super) fn opened(&mut self, source: Source) {
        self.source = Some(source);
    }

    /// Records that the source has ended. Returns true if delivered snapshot rows will be delivered again.
    pub(super) fn ended(&mut self) -> bool {
        self.source = None;
        let restarts = self.progress == Progress::Filling;
        if restarts {
            self.progress = Progress::Beginning(Start::Snapshot);
        }
        restarts
    }

    /// Records that rows of a snapshot were delivered.
    pub(super) fn has_given(&mut self) {
        self.progress = Progress::Filling;
    }

    /// Records that there is a position to resume from.
    pub(super) fn filled(&mut self) {
        self.progress = Progress::Following;
    }

    /// Restarts the part with a snapshot.
    pub(super) fn overrun(&mut self) {
        self.progress = Progress::Beginning(Start::Snapshot);
    }

    pub(super) fn is_filled(&self) -> bool {
        self.progress == Progress::Following
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: Source = Source::There(NodeId(7));

    #[test]
    fn a_part_that_follows_goes_on_after_its_position() {
        let mut part = Part::new(Start::Snapshot);
        assert_eq!(part.start(Position::default()), Start::Snapshot);
        part.opened(NODE);
        part.has_given();
        part.filled();
        assert!(part.is_filled());
        assert!(!part.ended(), "nothing is given again");
        assert_eq!(part.source(), None);
        assert_eq!(part.start(Position::default()), Start::After(Position::default()));
    }

    #[test]
    fn a_snapshot_that_was_interrupted_reports_one_restart() {
        let mut part = Part::new(Start::Snapshot);
        part.opened(NODE);
        part.has_given();
        assert!(part.ended());
        part.opened(NODE);
        assert!(!part.ended(), "no row was given since");
        assert_eq!(part.start(Position::default()), Start::Snapshot);
    }

    #[test]
    fn a_part_that_missed_changes_gets_a_snapshot() {
        let mut part = Part::new(Start::After(Position::default()));
        part.overrun();
        assert!(!part.is_filled());
        assert_eq!(part.start(Position::default()), Start::Snapshot);
    }
}
