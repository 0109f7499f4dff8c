//! Log replication, the side of backups and learners: they append the primary's entries and apply what is
//! committed.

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
    /// For an epoch from which nothing was received. Committed entries equal the primary's in any epoch.
    pub(crate) fn new(committed: Seq) -> Self {
        Follower { matched: committed, acked: committed, committed, is_ack_due: false, has_gap: true }
    }

    /// For the next epoch. The follower reports at once how far it is, since frames of this epoch may have
    /// arrived too early.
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
        let compared = match &body {
            Body::Compare { at } => Some(*at),
            _ => None,
        };
        let is_heartbeat = matches!(body, Body::Beacon { .. });
        if let (false, Body::Prepare { prev, .. }) = (state.is_verified, &body) {
            // The primary continues from all that this replica has acknowledged, before its restart too.
            state.is_verified = has(state, *prev);
            if !state.is_verified {
                env.tell_primary(Body::Lacks { seq: prev.seq }, effects);
            }
        }
        self.take(body, state);
        self.apply(env, state, None, effects);
        if is_heartbeat {
            state.persistence.note_committed(state.committed().seq);
        }
        if let Some(at) = compared {
            anti_entropy::answer(at, state, env, effects);
        }
    }

    /// Takes what a frame says about the log, without applying anything.
    fn take(&mut self, body: Body, state: &mut ReplicaState) {
        match body {
            Body::Prepare { prev, entries, committed } => self.append(prev, entries, committed, state),
            Body::Beacon { committed, .. } => self.note_committed(committed),
            Body::Compare { at } => self.note_committed(at.seq),
            _ => {}
        }
    }

    /// Appends entries, if the log has the position before them.
    fn append(&mut self, prev: Position, entries: Vec<Arc<Entry>>, committed: Seq, state: &mut ReplicaState) {
        if !has(state, prev) || !is_unbroken(prev.seq, &entries) {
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

    /// Appends one entry. An uncommitted entry of an earlier epoch at the same seq is truncated, with all
    /// after it.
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

    /// Appends the next entry from a link. Any beyond `matched` are of earlier epochs, and are truncated.
    #[inline]
    pub(crate) fn append_packed(&mut self, entry: PackedEntry, state: &mut ReplicaState) {
        self.matched = entry.position().seq;
        if state.tail.at(self.matched).is_some() {
            state.tail.truncate(self.matched);
            state.persistence.truncate(self.matched);
        }
        if state.persistence.is_logging() {
            state.persistence.append(entry.clone(), self.committed);
        }
        push_back(&mut state.tail.packed, entry);
    }

    /// Applies the entries up to one that a link's commit mark has passed. None if one of them is malformed.
    #[inline]
    pub(crate) fn apply_upto(
        &mut self,
        seq: Seq,
        env: &ReplicaEnv,
        state: &mut ReplicaState,
        effects: &mut Vec<Effect>,
    ) -> Option<()> {
        self.committed = self.committed.max(seq);
        if state.tail.last().is_some() {
            self.apply(env, state, None, effects);
        }
        while let Some(entry) = state.tail.packed.pop_front_if(|entry| entry.position().seq <= seq) {
            state.apply_packed(&entry)?;
            state.publish_and_trim(env, effects);
        }
        Some(())
    }

    /// The last entry that may be acknowledged (rule 37).
    pub(crate) fn logged(&self, state: &ReplicaState) -> Seq {
        if Mutant::AcknowledgesUnlogged.is_on() {
            self.matched
        } else {
            state.persistence.logged(self.matched)
        }
    }

    /// The primary has told its commit point outside of a frame with entries.
    fn note_committed(&mut self, committed: Seq) {
        self.committed = self.committed.max(committed);
        self.has_gap |= self.matched < committed;
    }

    /// Applies the entries that are committed and equal the primary's.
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

    /// Sends what is due to the primary, once a tick.
    pub(crate) fn flush(&mut self, env: &ReplicaEnv, state: &ReplicaState, effects: &mut Vec<Effect>) {
        let upto = self.logged(state);
        if self.is_ack_due && (upto == self.matched || upto > self.acked) {
            debug_assert!(upto <= state.end().seq, "an entry is acknowledged that the log lacks");
            (self.acked, self.is_ack_due) = (upto, upto < self.matched);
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

/// Whether the log has the entry at this position.
fn has(state: &ReplicaState, position: Position) -> bool {
    position.seq <= state.committed().seq || state.tail.position_at(position.seq) == Some(position)
}

/// A replica that is being filled: it receives a copy, and follows the log at the same time.
#[derive(Debug)]
pub(crate) struct Learner {
    pub(crate) follower: Follower,
    /// None until the primary begins the copy.
    receiver: Option<Receiver>,
    shipment: Shipment,
    /// The answer to a page of the log or to the last part, until the disk has it (rule 38).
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

    /// Takes the first part of a fill. A learner with a disk says first what it has, and the primary begins
    /// again.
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
            if !self.shipment.take((fill, number), (after, entries), &env.configuration, state) {
                return;
            }
            // Flow control: pages would pile up in memory before a disk that is full.
            let answer = Body::Filled { fill, number, verdict: Verdict::Taken };
            match self.withheld.replace(answer) {
                Some(_) => Verdict::Saving,
                None => return,
            }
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

    /// Sends what is due to the primary, once a tick.
    pub(crate) fn flush(&mut self, env: &ReplicaEnv, state: &ReplicaState, effects: &mut Vec<Effect>) {
        self.follower.flush(env, state, effects);
        if let Some(answer) = self.withheld.take_if(|_| !state.persistence.is_saving()) {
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
            Body::Fill { fill, number, part } => {
                if self.receiver.as_ref().is_none_or(|receiver| receiver.fill() < fill) {
                    return self.begin(fill, number, part, env, state, effects);
                }
                let Some(receiver) = self.receiver.as_mut().filter(|receiver| receiver.fill() == fill) else {
                    return;
                };
                if let Some(at) = Receiver::compared_at(&part) {
                    self.follower.committed = self.follower.committed.max(at);
                    self.follower.apply(env, state, Some(receiver), effects);
                }
                if let Some(mut verdict) = receiver.take(number, part, state) {
                    if verdict == Verdict::Taken
                        && receiver.is_complete()
                        && state.persistence.is_saving()
                        && !Mutant::AdmitsUnsaved.is_on()
                    {
                        self.withheld = Some(Body::Filled { fill, number, verdict });
                        verdict = Verdict::Saving;
                    }
                    env.tell_primary(Body::Filled { fill, number, verdict }, effects);
                }
            }
            // Without a copy there is nothing that entries could follow.
            body => {
                if self.receiver.is_some() {
                    self.follower.take(body, state);
                    self.follower.apply(env, state, self.receiver.as_mut(), effects);
                }
            }
        }
    }
}
