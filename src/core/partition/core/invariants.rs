//! Assertions of the invariants of one replica, as the module heads of [`partition`](crate::partition) and of
//! its replication state them.
//!
//! The simulator and the unit tests check them after every input; other builds skip them. Invariants that
//! span several replicas are left to the simulator's oracles.

use embergrid_base::mutant::checks_whole_state;

use super::{Core, role::RoleKind};
use crate::partition::{primary::Primary, replication::phase::Phase};

impl Core {
    /// Runs one step of the state machine. In tests and in the simulator, it then asserts the invariants.
    #[inline(always)]
    pub(crate) fn checked(&mut self, step: impl FnOnce(&mut Self)) {
        if !(cfg!(test) || checks_whole_state()) {
            return step(self);
        }

        let role = self.role_kind();
        let committed = self.position();
        let checksum = self.checksum();
        step(self);

        // Committed state changes only by further commits. A learner, a replica that is being added, is
        // exempt, because it replaces its state by a copy of the primary's.
        if role != RoleKind::Learner {
            assert!(self.position().seq >= committed.seq, "a committed entry was dropped");
            assert!(
                self.position() != committed || self.checksum() == checksum,
                "the store has changed without a commit"
            );
        }

        // The uncommitted entries follow the committed ones without a gap.
        let unpacked_seqs = self.state.tail.iter().map(|entry| entry.position.seq.0);
        let packed_seqs = self.state.tail.packed.iter().map(|entry| entry.position().seq.0);
        let expected_seqs = self.position().seq.0 + 1..=self.end().seq.0;
        assert!(unpacked_seqs.chain(packed_seqs).eq(expected_seqs), "the log has a gap");

        match self.primary() {
            Some(mut primary) => primary.assert_invariants(),
            None => assert!(!self.state.store.leased(self.env.now.mono_us), "only a primary can be read"),
        }
    }
}

impl Primary<'_> {
    fn assert_invariants(&mut self) {
        let head = &self.primary.head;
        let now_us = self.env.now.mono_us;
        assert_eq!(self.env.configuration.primary, self.env.me, "a primary has outlived its role");
        assert_eq!(head.seq, self.state.end().seq, "the head is not at the end of the log");
        assert_eq!(
            head.uncommitted.len(),
            self.state.tail.iter().count(),
            "an uncommitted entry is not tracked"
        );

        match self.primary.phase {
            Phase::TakingOver { upto, .. } => {
                assert!(!self.state.store.leased(now_us), "a primary can be read before it serves");
                assert_eq!(head.seq, upto, "a primary has appended before it serves");
            }
            Phase::Serving | Phase::HandingOver(_) => {
                assert!(self.state.is_verified, "an unverified copy serves")
            }
        }

        self.write_path().assert_invariants();
    }
}
