//! The messages between workers. Replication travels in order, on channels that stall and break. Frames are
//! lost and repeated all the same, and fills keep no order. In the worst weather nothing does.

use embergrid_core::{
    partition::{Body, Core, Frame, Part},
    worker::{Input, LinkSummary, PeerMessage, Traffic},
};
use embergrid_types::Position;

use super::World;
use crate::cluster::{
    channel::{ChannelId, Packet},
    events::{Arrival, Event, Inner},
    network::Weather,
};

impl World {
    pub(super) fn send_to_peer(&mut self, id: ChannelId, traffic: Traffic, message: PeerMessage) {
        if id.from == id.to {
            // Between the partitions of one node: through its mailboxes, so never lost.
            let delay_us = self.dice.below(200);
            return self.within_after(id.to, delay_us, Inner::Post(Input::Peer(id.from, message).into()));
        }
        let weather = self.network.weather;
        let packet = Packet::encode(&message);
        self.trace.add(&packet);
        if weather != Weather::default() || self.network.blocks(id) {
            self.oracles.links.disturb(id, self.now_us + weather.slow_us);
        }
        let is_lossy = weather.is_unordered || !matches!(message, PeerMessage::Link(_));
        if is_lossy && self.network.arrives_twice(&mut self.dice) {
            self.send_unordered(id, packet.clone());
        }
        if weather.is_unordered || traffic == Traffic::Fill {
            self.send_unordered(id, packet);
        } else if !(is_lossy && self.dice.percent(weather.lost)) {
            self.send_ordered(id, packet);
        }
    }

    fn send_unordered(&mut self, id: ChannelId, packet: Packet) {
        if !self.network.blocks(id)
            && let Some(delay_us) = self.network.delay_us(&mut self.dice, id.from.into(), id.to.into())
        {
            self.after(delay_us, Event::Arrives(id.to, Arrival::Unordered(id, packet)));
        }
    }

    fn send_ordered(&mut self, id: ChannelId, packet: Packet) {
        let delay_us = self.network.transit_us(&mut self.dice);
        let channel = self.channels.entry(id).or_default();
        channel.in_flight.push_back((self.now_us + delay_us, packet));
        channel.is_stalled |= self.network.blocks(id);
        if !channel.is_stalled {
            self.after(delay_us, Event::Arrives(id.to, Arrival::Ordered(id)));
        }
    }

    /// Each stalled channel that is free again either goes on, or has broken: its next connection lacks what
    /// was in flight.
    pub(super) fn resume_channels(&mut self) {
        let mut resumed = Vec::new();
        for (id, channel) in &mut self.channels {
            if !channel.is_stalled || self.network.blocks(*id) {
                continue;
            }
            channel.is_stalled = false;
            self.oracles.links.disturb(*id, self.now_us);
            if self.dice.percent(50) {
                channel.in_flight.clear();
            }
            resumed.extend(
                channel.in_flight.iter().map(|(due_us, _)| *due_us).max().map(|due_us| (*id, due_us)),
            );
        }
        for (id, due_us) in resumed {
            self.seen.resumed_channels += 1;
            self.after(due_us.saturating_sub(self.now_us), Event::Arrives(id.to, Arrival::Ordered(id)));
        }
    }

    /// Delivers the messages of a channel that are due.
    pub(super) fn receive_ordered(&mut self, id: ChannelId) {
        while let Some(channel) = self.channels.get_mut(&id).filter(|channel| !channel.is_stalled)
            && let Some((_, packet)) = channel.in_flight.pop_front_if(|(due_us, _)| *due_us <= self.now_us)
        {
            self.receive(id, &packet);
        }
    }

    /// Delivers a message to whichever process runs on its node.
    pub(super) fn receive(&mut self, id: ChannelId, packet: &Packet) {
        let Some(workers) = self.machine(id.to).process.as_ref().map(|process| process.setup.workers) else {
            return;
        };
        let message = packet.decode();
        self.oracles.links.note_message(id, &message, self.now_us);
        match &message {
            PeerMessage::Frames(_, frames) => frames.iter().for_each(|frame| self.count_frame(id, frame)),
            PeerMessage::Link(link) => self.count_link(id, workers, link.summary()),
            PeerMessage::Exchanges(_) => {}
        }
        self.machine(id.to).process.as_mut().unwrap().post(Input::Peer(id.from, message));
    }

    /// Whether a commit mark beyond `at` may wait in the mailbox of a frame's receiver, ahead of that frame.
    fn may_have_later_mark(&mut self, id: ChannelId, frame: &Frame, at: Position) -> bool {
        let has_mail = self.machine(id.to).process.as_ref().is_some_and(|process| process.has_mail());
        let sender = self.machine(id.from).process.as_ref().and_then(|process| process.core(frame.partition));
        has_mail && sender.is_some_and(|primary| primary.position() > at)
    }

    fn count_frame(&mut self, id: ChannelId, frame: &Frame) {
        let core = self.machine(id.to).process.as_ref().and_then(|process| process.core(frame.partition));
        let committed = core.map(Core::position);
        let end = core.map(Core::end);
        match &frame.body {
            Body::Prepare { entries, .. } => {
                let new = entries.iter().filter(|entry| end.is_some_and(|end| end < entry.position));
                self.seen.entries_by_frame += new.count() as u64;
            }
            Body::Compare { at } if committed > Some(*at) || self.may_have_later_mark(id, frame, *at) => {
                self.oracles.links.note_overtaken(id, frame.partition, self.now_us)
            }
            Body::Fill { part: Part::Resume { .. }, .. } => self.seen.caught_up += 1,
            _ => {}
        }
    }

    /// Counts a message for a node with so many workers.
    fn count_link(&mut self, id: ChannelId, workers: usize, summary: LinkSummary) {
        self.seen.link_detaches += summary.detached as u64;
        self.seen.link_rejections += summary.rejected as u64;
        self.seen.link_gaps += u64::from(summary.is_broken);
        for partition in summary.entries {
            let last =
                self.channels.entry(id).or_default().last_partition.replace(partition).unwrap_or(partition);
            let is_same_link = usize::from(last.0) % workers == usize::from(partition.0) % workers;
            self.seen.entries_by_link += 1;
            self.seen.entries_on_shared_link += u64::from(last != partition && is_same_link);
            self.seen.entries_on_uneven_link += u64::from(workers != id.workers);
        }
    }
}
