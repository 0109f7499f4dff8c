//! Log replication, the side of backups and learners.
//!
//! A [`Follower`] works like a follower in Raft. The primary sends entries together with the position before
//! them. The follower appends them if its log has that position, and reports a gap otherwise. It acknowledges
//! entries once its disk has them, if it has one, and applies them once the primary says that they are
//! committed.
//!
//! The end of the log may be left over from an earlier primary, and differ from the present one's. So the
//! follower tracks how far its log is known to *match*, and neither acknowledges nor applies anything beyond
//! that.
//!
//! Entries arrive in *frames*, the messages of this partition alone, or packed, over a *link* that many
//! partitions share. A link sends its own acknowledgements; those for frames are sent at the next flush.
//!
//! A [`Learner`] is a new replica. It receives a copy of the partition in parts, its *fill*, and at the same
//! time follows the log from the entry at which that copy began.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::sync::Arc;

use embergrid_base::mutant::Mutant;
use embergrid_types::{Epoch, Position, Seq};

use super::{
    anti_entropy,
    env::ReplicaEnv,
    fill::{Receiver, Shipment},
};
use crate::partition::{
    messages::{
        effect::{Effect, FillKind},
        frame::{Body, Verdict},
    },
    replica::{
        entry::Entry, log::is_unbroken, packed::PackedEntry, snapshot::Part, state::ReplicaState,
        tail::push_back,
    },
};

/// Follows the primary's log.
#[derive(Debug)]
pub(crate) struct Follower {
    /// The log equals the primary's up to this entry.
    matched: Seq,
    /// The primary's commit point, which may lie beyond the entries that are here.
    committed: Seq,
    /// The last entry that was acknowledged.
    acked: Seq,
    /// An acknowledgement of `matched` is due as soon as the log on disk has it.
    is_ack_due: bool,
    /// A report is due that entries after `matched` are missing.
    has_gap: bool,
}

impl Follower {
    /// A follower that has received nothing in this epoch. Its committed entries match, because those are the
    /// same in every epoch. It begins by reporting a gap, which makes the primary send what follows them.
    pub(crate) fn new(committed: Seq) -> Self {
        Follower { matched: committed, acked: committed, committed, is_ack_due: false, has_gap: true }
    }

    /// The follower for the next epoch. Under another primary, only its committed entries are known to match.
    ///
    /// It reports at once how far it is, because it may have dropped frames of the new epoch that arrived
    /// before the configuration.
    pub(crate) fn reconfigured(self, is_same_primary: bool, committed: Seq) -> Self {
        let is_valid = is_same_primary || Mutant::RemembersMatch.is_on();
        let matched = if is_valid { self.matched } else { committed };
        Follower { matched, acked: committed, committed: self.committed, is_ack_due: false, has_gap: true }
    }

    /// Handles a frame of the primary, as a backup does.
    pub(crate) fn handle(
        &mut self,
        body: Body,
        env: &ReplicaEnv,
        state: &mut ReplicaState,
        effects: &mut Vec<Effect>,
    ) {
        let compared_at = match &body {
            Body::Compare { at } => Some(*at),
            _ => None,
        };
        let is_heartbeat = matches!(body, Body::Beacon { .. });

        // A replica that has restarted from disk may have lost entries. The primary continues after all that
        // the replica has acknowledged, before its restart too, so the first entries show whether it has.
        if !state.is_verified
            && let Body::Prepare { prev, .. } = &body
        {
            state.is_verified = has_entry(state, *prev);
            if !state.is_verified {
                env.tell_primary(Body::Lacks { seq: prev.seq }, effects);
            }
        }

        self.take(body, state);
        self.apply(env, state, None, effects);

        // Both steps need the commit point that the frame has brought, so they come after the entries are
        // applied.
        if is_heartbeat {
            state.persistence.note_committed(state.committed().seq);
        }
        if let Some(position) = compared_at {
            anti_entropy::answer(position, state, env, effects);
        }
    }

    /// Takes the entries and the commit point from a frame, without applying anything.
    fn take(&mut self, body: Body, state: &mut ReplicaState) {
        match body {
            Body::Prepare { prev, entries, committed } => self.append(prev, entries, committed, state),
            Body::Beacon { committed, .. } => self.note_committed(committed),
            Body::Compare { at } => self.note_committed(at.seq),
            _ => {}
        }
    }

    /// Appends entries if they continue the log at `prev`. Otherwise it notes a gap.
    fn append(&mut self, prev: Position, entries: Vec<Arc<Entry>>, committed: Seq, state: &mut ReplicaState) {
        if !has_entry(state, prev) || !is_unbroken(prev.seq, &entries) {
            self.has_gap = true;
            return;
        }

        let upto = entries.last().map_or(prev.seq, |last| last.position.seq);
        for entry in entries {
            self.append_one(Arc::unwrap_or_clone(entry), committed, state);
        }

        self.matched = self.matched.max(upto);
        self.committed = self.committed.max(committed);
        self.is_ack_due = true;
    }

    /// Appends one entry, unless the log has it already, as after a retransmission.
    fn append_one(&self, entry: Entry, committed: Seq, state: &mut ReplicaState) {
        let Position { seq, .. } = entry.position;
        if seq <= state.committed().seq {
            debug_assert!(
                state.log.position_at(seq).is_none_or(|held| held == entry.position),
                "a committed entry was replaced: {} instead of {:?}",
                entry.position,
                state.log.position_at(seq)
            );
            return;
        }

        match state.tail.position_at(seq) {
            Some(held) if held == entry.position || Mutant::KeepsOwnEntries.is_on() => return,
            // An earlier primary has left another entry here, which never committed. It is dropped, with all
            // after it.
            Some(held) => {
                debug_assert_ne!(held.epoch, entry.position.epoch, "an entry was replaced within its epoch");
                debug_assert!(
                    seq > self.matched,
                    "an entry that was acknowledged in this epoch was replaced"
                );
                state.tail.truncate(seq);
                state.persistence.truncate(seq);
            }
            None => {}
        }

        state.persistence.append(&entry, committed);
        state.tail.push(entry);
    }

    /// Whether the log is known to equal the primary's up to this entry, and no further.
    pub(crate) fn matches(&self, seq: Seq) -> bool {
        self.matched == seq
    }

    /// Appends the entry after `matched`, which a link has brought.
    #[inline]
    pub(crate) fn append_packed(&mut self, entry: PackedEntry, state: &mut ReplicaState) {
        self.matched = entry.position().seq;

        // An entry that is already at this seq is left over from an earlier epoch.
        if state.tail.at(self.matched).is_some() {
            state.tail.truncate(self.matched);
            state.persistence.truncate(self.matched);
        }

        if state.persistence.is_logging() {
            state.persistence.append(entry.clone(), self.committed);
        }
        push_back(&mut state.tail.packed, entry);
    }

    /// Applies the entries up to `seq`, which a link has reported as committed. Returns `None` if one of them
    /// is malformed.
    #[inline]
    pub(crate) fn apply_upto(
        &mut self,
        seq: Seq,
        env: &ReplicaEnv,
        state: &mut ReplicaState,
        effects: &mut Vec<Effect>,
    ) -> Option<()> {
        self.committed = self.committed.max(seq);

        // Unpacked entries, such as those from frames, precede the packed ones.
        if state.tail.last().is_some() {
            self.apply(env, state, None, effects);
        }
        while let Some(entry) = state.tail.packed.pop_front_if(|entry| entry.position().seq <= seq) {
            state.apply_packed(&entry)?;
            state.publish_and_trim(env, effects);
        }
        Some(())
    }

    /// The last entry that may be acknowledged: it matches, and the log on disk has it, if there is one (rule
    /// 37).
    pub(crate) fn logged(&self, state: &ReplicaState) -> Seq {
        if Mutant::AcknowledgesUnlogged.is_on() {
            self.matched
        } else {
            state.persistence.logged(self.matched)
        }
    }

    /// Takes a commit point that has come without entries. If it lies beyond the matching entries, some are
    /// missing.
    fn note_committed(&mut self, committed: Seq) {
        self.committed = self.committed.max(committed);
        if self.matched < committed {
            self.has_gap = true;
        }
    }

    /// Applies the unpacked entries that are committed and match. A learner passes the `receiver` of its
    /// copy, which has to know the rows that they remove.
    fn apply(
        &self,
        env: &ReplicaEnv,
        state: &mut ReplicaState,
        mut receiver: Option<&mut Receiver>,
        effects: &mut Vec<Effect>,
    ) {
        while let Some(mut entry) = state.tail.pop(self.commit_point()) {
            state.apply(&mut entry, None);
            if let Some(receiver) = &mut receiver {
                receiver.note(&entry);
            }
            state.publish_and_trim(env, effects);
        }
    }

    fn commit_point(&self) -> Seq {
        if Mutant::AppliesPrepared.is_on() {
            return self.matched;
        }
        self.committed.min(self.matched)
    }

    /// Sends the acknowledgement and the report of a gap, if they are due. One call covers all frames since
    /// the last one.
    pub(crate) fn flush(&mut self, env: &ReplicaEnv, state: &ReplicaState, effects: &mut Vec<Effect>) {
        // While the disk lags behind, only its progress is acknowledged. Once it has caught up, even an
        // acknowledgement without news is sent, because the primary may be probing or may have missed the
        // last one.
        let upto = self.logged(state);
        if self.is_ack_due && (upto == self.matched || upto > self.acked) {
            debug_assert!(upto <= state.end().seq, "an entry is acknowledged that the log lacks");
            self.acked = upto;
            self.is_ack_due = upto < self.matched;
            env.tell_primary(Body::Prepared { upto }, effects);
        }

        if std::mem::take(&mut self.has_gap) {
            env.tell_primary(Body::Behind { has: self.matched }, effects);
        }
    }

    pub(crate) fn has_to_flush(&self) -> bool {
        self.is_ack_due || self.has_gap
    }
}

/// Whether the log has the entry at this position. Committed entries are the same on all replicas, so their
/// seq is enough.
fn has_entry(state: &ReplicaState, position: Position) -> bool {
    position.seq <= state.committed().seq || state.tail.position_at(position.seq) == Some(position)
}

/// A replica that is being filled: it receives a copy, and follows the log at the same time.
#[derive(Debug)]
pub(crate) struct Learner {
    pub(crate) follower: Follower,
    /// The receiver of the copy. `None` until the primary begins it.
    receiver: Option<Receiver>,
    /// The progress of the older log that a learner with a disk gets before the copy.
    shipment: Shipment,
    /// The answer to a page of that log or to the last part, which is held back until the disk has it (rule
    /// 38).
    withheld: Option<Body>,
}

impl Learner {
    pub(crate) fn new() -> Self {
        Learner {
            follower: Follower::new(Seq(0)),
            receiver: None,
            shipment: Shipment::default(),
            withheld: None,
        }
    }

    /// Whether it has everything that a backup has.
    pub(crate) fn is_complete(&self) -> bool {
        let is_complete = |receiver: &Receiver| receiver.is_complete() || Mutant::AdmitsUnfilled.is_on();
        self.receiver.as_ref().is_some_and(is_complete)
    }

    /// Handles a part of a fill whose copy has not begun here, and gives up any earlier fill.
    ///
    /// A learner with a disk does not take the very first part. It answers with the state that it has kept,
    /// or asks for the older log, and the primary starts the fill accordingly.
    fn begin(
        &mut self,
        fill: Epoch,
        number: u32,
        part: Part,
        env: &ReplicaEnv,
        state: &mut ReplicaState,
        effects: &mut Vec<Effect>,
    ) {
        *self = Learner { shipment: self.shipment, withheld: self.withheld.take(), ..Learner::new() };

        let verdict = if number == 0 && state.persistence.is_consistent() {
            Verdict::Has(state.committed())
        } else if number == 0 && state.persistence.has_disk() {
            Verdict::WantsLog
        } else if let Part::Shipped { after, entries } = part {
            let is_well_formed = self.shipment.take(fill, number, after, entries, &env.configuration, state);
            if !is_well_formed {
                return;
            }

            // Flow control: the page is answered only when the disk has it. Otherwise pages would pile up in
            // memory in front of a full disk. If the primary repeats the page meanwhile, it learns that the
            // learner is alive.
            let answer = Body::Filled { fill, number, verdict: Verdict::Taken };
            let was_waiting = self.withheld.replace(answer).is_some();
            if !was_waiting {
                return;
            }
            Verdict::Saving
        } else {
            let kind = if matches!(part, Part::Resume { .. }) { FillKind::CatchUp } else { FillKind::Copy };
            let Some(receiver) = Receiver::begin(fill, number, part, state, &env.limits) else { return };
            self.receiver = Some(receiver);
            effects.push(Effect::Fill(kind));
            Verdict::Taken
        };

        self.follower = Follower { has_gap: false, ..Follower::new(state.committed().seq) };
        env.tell_primary(Body::Filled { fill, number, verdict }, effects);
    }

    /// Sends what the follower has due, and the withheld answer once the disk is done.
    pub(crate) fn flush(&mut self, env: &ReplicaEnv, state: &ReplicaState, effects: &mut Vec<Effect>) {
        self.follower.flush(env, state, effects);
        if !state.persistence.is_saving()
            && let Some(answer) = self.withheld.take()
        {
            env.tell_primary(answer, effects);
        }
    }

    pub(crate) fn has_to_flush(&self) -> bool {
        self.follower.has_to_flush() || self.withheld.is_some()
    }

    /// Handles a frame of the primary.
    pub(crate) fn handle(
        &mut self,
        body: Body,
        env: &ReplicaEnv,
        state: &mut ReplicaState,
        effects: &mut Vec<Effect>,
    ) {
        match body {
            Body::Fill { fill, number, part } => self.handle_part(fill, number, part, env, state, effects),
            // Until the copy has begun, there is no state that entries could follow.
            _ if self.receiver.is_none() => {}
            body => {
                self.follower.take(body, state);
                self.follower.apply(env, state, self.receiver.as_mut(), effects);
            }
        }
    }

    /// Handles and answers the part `number` of the fill that began in the epoch `fill`.
    fn handle_part(
        &mut self,
        fill: Epoch,
        number: u32,
        part: Part,
        env: &ReplicaEnv,
        state: &mut ReplicaState,
        effects: &mut Vec<Effect>,
    ) {
        // A new primary starts a new fill, which replaces the present one. Parts of an earlier fill are
        // ignored.
        let receiver = match &mut self.receiver {
            Some(receiver) if receiver.fill() == fill => receiver,
            Some(receiver) if receiver.fill() > fill => return,
            _ => return self.begin(fill, number, part, env, state, effects),
        };

        // The final checksum is as of a committed entry, so the learner first applies the log up to there.
        if let Some(seq) = Receiver::compared_at(&part) {
            self.follower.committed = self.follower.committed.max(seq);
            self.follower.apply(env, state, Some(receiver), effects);
        }
        let Some(mut verdict) = receiver.take(number, part, state) else { return };

        // The answer to the last part lets the learner into the in-sync set, so it waits until the copy is on
        // disk (rule 38).
        let is_last_part = verdict == Verdict::Taken && receiver.is_complete();
        if is_last_part && state.persistence.is_saving() && !Mutant::AdmitsUnsaved.is_on() {
            self.withheld = Some(Body::Filled { fill, number, verdict });
            verdict = Verdict::Saving;
        }
        env.tell_primary(Body::Filled { fill, number, verdict }, effects);
    }
}
