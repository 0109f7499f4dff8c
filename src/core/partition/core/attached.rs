//! A replica whose partition is attached to a link (protocol rules 86 to 89).
//!
//! Each call changes the replica as the corresponding frame would. So frames can take over at any moment.

use embergrid_base::mutant::Mutant;
use embergrid_catalog::Configuration;
use embergrid_types::{Epoch, Generation, JoinId, NodeId, Now, Position, Seq};
use serde::{Deserialize, Serialize};

use super::{Core, role::Role};
use crate::partition::{
    messages::effect::Effect,
    replica::{entry::Entry, packed::PackedEntry, tail::Tail},
};

/// The start of a partition's entries on a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attachment {
    generation: Generation,
    epoch: Epoch,
    primary: JoinId,
    backup: JoinId,
    /// The last entry that was sent in a frame.
    pub(crate) after: Seq,
}

/// The primary's side.
impl Core {
    /// Attaches the next backup that is ready, on a node for which `find_link` has a link.
    pub(crate) fn attach_next<L>(
        &mut self,
        find_link: impl Fn(NodeId) -> Option<L>,
    ) -> Option<(L, Attachment)> {
        let this = self.primary().filter(|this| this.is_serving())?;
        let Configuration { generation, epoch, primary, successor: None, .. } = *this.env.configuration
        else {
            return None;
        };
        let committed = this.state.committed().seq;
        let now_us = this.env.now.mono_us;
        this.primary.peers.all.iter_mut().filter(|peer| peer.may_attach(committed, now_us)).find_map(|peer| {
            let link = find_link(peer.replica.node)?;
            let attachment =
                Attachment { generation, epoch, primary, backup: peer.replica.join, after: peer.sent };
            peer.attach().then_some((link, attachment))
        })
    }

    /// Returns the backup on a node to frames, from the next flush on.
    pub(crate) fn detach(&mut self, node: NodeId) {
        if let Some(this) = self.primary()
            && let Some(peer) = this.primary.peers.attached(node)
        {
            peer.detach(this.env.now.mono_us, &this.env.timing);
            // The echo of the last stamp no longer counts.
            this.primary.peers.heartbeat_at_us = 0;
        }
    }

    /// Hands out the new entries for each attached backup, as long as `send` returns true.
    #[inline]
    pub(crate) fn stream(&mut self, now: Now, mut send: impl FnMut(NodeId, &Entry) -> bool) {
        let Some(this) = self.primary() else { return };
        for peer in this.primary.peers.all.iter_mut().filter(|peer| peer.is_attached()) {
            while let Some(entry) = this.state.tail.at(Seq(peer.sent.0 + 1))
                && send(peer.replica.node, entry)
            {
                peer.note_sent(entry.position.seq, now.mono_us, &this.env.timing);
            }
        }
    }

    /// The backup on a node has the entries up to `seq`.
    pub(crate) fn acknowledge(&mut self, now: Now, node: NodeId, seq: Seq, effects: &mut Vec<Effect>) {
        self.env.now = now;
        self.checked(|core| {
            if let Some(mut this) = core.primary()
                && let Some(peer) = this.primary.peers.attached(node)
            {
                peer.acknowledge(seq, now.mono_us);
                this.log().advance(effects);
            }
        });
    }

    /// The link to a node sends a stamp.
    pub(crate) fn note_stamp(&mut self, now: Now, node: NodeId, effects: &mut Vec<Effect>) {
        self.env.now = now;
        self.log_commit_point();
        if let Some(mut this) = self.primary()
            && let Some(peer) = this.primary.peers.attached(node)
        {
            peer.note_heartbeat(now.mono_us);
            if !Mutant::ComparesOnlyDetached.is_on() {
                this.anti_entropy().compare(effects);
            }
        }
    }

    /// The backup on a node has echoed the stamp that was sent at `sent_us`.
    pub(crate) fn renew_lease(&mut self, now: Now, node: NodeId, sent_us: u64) {
        self.env.now = now;
        if let Some(mut this) = self.primary()
            && let Some(peer) = this.primary.peers.attached(node)
        {
            peer.grant(sent_us, now.mono_us, &this.env.timing);
            this.lease().renew();
        }
    }
}

/// The backup's side. Where a call returns false, the partition has to be refused.
impl Core {
    pub(crate) fn accepts(&self, attachment: Attachment) -> bool {
        let Configuration { generation, epoch, primary, .. } = *self.env.configuration;
        attachment == Attachment { generation, epoch, primary, backup: self.env.me, ..attachment }
            && self.state.is_verified
            && matches!(&self.role, Role::Backup(follower) if follower.matches(attachment.after))
    }

    /// Appends an entry, if it is the next one of this epoch.
    #[inline]
    pub(crate) fn append_packed(&mut self, entry: PackedEntry) -> bool {
        let Role::Backup(follower) = &mut self.role else { return false };
        let Position { generation, epoch, seq } = entry.position();
        let present = &self.env.configuration;
        let follows = (generation, epoch) == (present.generation, present.epoch)
            && follower.matches(Seq(seq.0.wrapping_sub(1)));
        if follows {
            follower.append_packed(entry, &mut self.state);
        }
        follows
    }

    /// Whether the entry at `seq` may be acknowledged.
    pub(crate) fn has_logged(&self, seq: Seq) -> bool {
        matches!(&self.role, Role::Backup(follower) if follower.logged(&self.state) >= seq)
    }

    /// Applies the entries up to `seq`, which are committed.
    pub(crate) fn apply_upto(&mut self, seq: Seq, effects: &mut Vec<Effect>) {
        self.checked(|core| {
            if let Role::Backup(follower) = &mut core.role
                && follower.apply_upto(seq, &core.env, &mut core.state, effects).is_none()
            {
                core.stop_following();
            }
        });
    }

    /// Grants the primary a lease, for a stamp that arrives now.
    pub(crate) fn grant_lease(&mut self, now: Now) -> bool {
        self.env.now = now;
        if !Mutant::ForgetsLinkGrant.is_on() {
            self.env.grant();
        }
        self.log_commit_point();
        matches!(self.role, Role::Backup(_))
    }

    /// Unpacks the entries that a link has brought: frames and changes of role work on whole entries.
    pub(crate) fn unpack_tail(&mut self) {
        if self.state.tail.packed.is_empty() {
            return;
        }
        let end = self.end();
        let entries = self.state.uncommitted();
        self.state.tail = Tail::default();
        entries.into_iter().for_each(|entry| self.state.tail.push(entry));
        if self.end() != end {
            self.stop_following();
        }
    }

    /// An acknowledged entry is malformed. The replica acknowledges nothing more, and so is removed and
    /// copied again (rule 3).
    #[cold]
    fn stop_following(&mut self) {
        self.state.tail.packed.clear();
        self.state.persistence.discard();
        self.role = Role::Outside;
    }

    fn log_commit_point(&mut self) {
        if !Mutant::LogsCommitsOnlyDetached.is_on() {
            self.state.persistence.note_committed(self.position().seq);
        }
    }
}
