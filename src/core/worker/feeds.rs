//! Serves the subscribers of a worker's partitions, without delaying its writes.
//!
//! Each replica has a *feed*, which turns its committed entries into events for its subscribers. This file
//! schedules the feeds of one worker, and sends their heartbeats.
//!
//! Feeds run on the thread that commits writes, so their work is metered in *steps* of about a nanosecond.
//! Each tick of the worker has two budgets: one for the inputs of subscribers, and one for sending events.
//! Whatever exceeds them waits for the next tick, after the writes that have arrived meanwhile. After a
//! failover, for example, thousands of subscribers reopen their partitions at the same time.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use embergrid_definitions::expr::StepBudget;
use embergrid_types::{Now, PartitionId};

use super::{
    Effect, Primaries, Worker,
    durable::{LogRead, LogReader},
    machine::primary_of,
    unit::Unit,
};
use crate::{
    feed,
    feed::{Delivery, Heartbeat, PartitionSet, SubscriberId},
};

/// The cost in steps of opening or closing a subscription in one partition.
const OPEN_STEPS: u64 = 500;
/// The cost in steps of any other input.
const INPUT_STEPS: u64 = 100;

/// An input that concerns a worker's feeds.
pub(super) enum FeedInput {
    /// An input for the feed of one partition.
    Feed(PartitionId, feed::Input),
    /// The end of a subscription in all partitions.
    Unsubscribe(SubscriberId),
}

/// The schedule of a worker's feeds.
pub(super) struct Feeds {
    /// The inputs that have exceeded the budget of their tick, in order.
    inputs: VecDeque<FeedInput>,
    /// The remaining budget for inputs in this tick.
    input_steps: StepBudget,
    /// The *units* (indices of this worker's partitions) whose feeds have work, in the order in which they
    /// will be served.
    pub(super) published: VecDeque<usize>,
    /// The partitions of each subscriber. They include those whose opening waits in `inputs`: if heartbeats
    /// left these out, the subscribers of a busy worker would open them again and again.
    partitions: BTreeMap<SubscriberId, PartitionSet>,
}

impl Feeds {
    pub(super) fn new(steps: u64) -> Self {
        Feeds {
            inputs: VecDeque::new(),
            input_steps: StepBudget::new(steps),
            published: VecDeque::new(),
            partitions: BTreeMap::new(),
        }
    }

    /// Records the partition that an input opens, if it opens one.
    fn note_opening(&mut self, input: &FeedInput) {
        if let FeedInput::Feed(partition, feed::Input::Subscribe { id, .. }) = input {
            self.partitions.entry(*id).or_default().insert(*partition);
        }
    }
}

impl Worker {
    /// Handles the inputs of subscribers that had to wait, and tells subscribers what was committed, as far
    /// as the budgets go.
    pub fn serve_feeds(&mut self, now: Now, effects: &mut Vec<Effect>) {
        while !self.feeds.input_steps.is_exhausted()
            && let Some(input) = self.feeds.inputs.pop_front()
        {
            self.handle_feed_input(now, input, effects);
        }
        self.feeds.input_steps = StepBudget::new(self.setup.feed_steps);

        // A feed that still has work afterwards is queued again by `pass_events`, behind the others.
        let steps = StepBudget::new(self.setup.feed_steps);
        while !steps.is_exhausted()
            && let Some(unit) = self.feeds.published.pop_front()
        {
            if let Some(replica) = &mut self.units[unit].replica {
                replica.serve_feed(&steps, &mut self.events);
            }
            self.pass_events(unit, effects);
        }
    }

    /// Whether the last tick was too short for the work of the feeds. The caller should then run another one
    /// soon, but let other tasks of its thread run first.
    pub fn has_feeds_left(&self) -> bool {
        !self.feeds.inputs.is_empty() || !self.feeds.published.is_empty()
    }

    /// Handles an input now if the budget allows, and otherwise queues it.
    pub(super) fn take_feed_input(&mut self, now: Now, input: FeedInput, effects: &mut Vec<Effect>) {
        // An input must not overtake those that are queued.
        if self.feeds.inputs.is_empty() && !self.feeds.input_steps.is_exhausted() {
            self.handle_feed_input(now, input, effects);
        } else {
            self.feeds.note_opening(&input);
            self.feeds.inputs.push_back(input);
        }
    }

    fn handle_feed_input(&mut self, now: Now, input: FeedInput, effects: &mut Vec<Effect>) {
        self.feeds.note_opening(&input);

        match input {
            FeedInput::Feed(partition, input) => self.handle_feed(now, partition, input, effects),
            FeedInput::Unsubscribe(id) => {
                let partitions = self.feeds.partitions.remove(&id).unwrap_or_default();
                for partition in partitions.iter() {
                    self.feeds.input_steps.spend(OPEN_STEPS);
                    if let Some(unit) = self.unit(partition)
                        && let Some(replica) = &mut self.units[unit].replica
                    {
                        replica.feed.cancel(id);
                    }
                }
            }
        }
    }

    /// Passes an input to the feed of a partition. Without a replica, a new subscriber is redirected to the
    /// primary.
    fn handle_feed(
        &mut self,
        now: Now,
        partition: PartitionId,
        input: feed::Input,
        effects: &mut Vec<Effect>,
    ) {
        let steps = &self.feeds.input_steps;
        steps.spend(if matches!(input, feed::Input::Subscribe { .. }) { OPEN_STEPS } else { INPUT_STEPS });

        let elsewhere = || Primaries::elsewhere(partition, primary_of(&self.placement, partition));
        let Some(unit) = self.unit(partition) else { return };
        match (&mut self.units[unit].replica, input) {
            (Some(replica), input) => {
                replica.handle_feed(input, now.mono_us, elsewhere, steps, &mut self.events);
            }
            (None, feed::Input::Subscribe { id, .. }) => {
                self.events.push(feed::Effect::End { to: id, error: elsewhere() });
            }
            (None, _) => {}
        }
        self.pass_events(unit, effects);
    }

    /// Sends one heartbeat to each subscriber. It names the partitions that serve the subscriber, and has a
    /// *bookmark*, a new position, for those that have advanced.
    ///
    /// All subscribers share one list of bookmarks, so the work does not depend on the number of partitions
    /// in which a subscriber waits for events.
    pub(super) fn send_heartbeats(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let mut leased = PartitionSet::default();
        let mut bookmarks = Vec::new();
        let mut behind: BTreeMap<SubscriberId, PartitionSet> = BTreeMap::new();

        for unit in 0..self.units.len() {
            let Unit { partition, replica, .. } = &mut self.units[unit];
            let Some(replica) = replica else { continue };

            // A primary without a lease may have been replaced. Its silence makes the subscribers look for
            // its successor.
            if !replica.is_leased(now.mono_us) {
                continue;
            }
            leased.insert(*partition);

            let progress = replica.feed.heartbeat(&mut self.events);
            if let Some(position) = progress.bookmark {
                bookmarks.push((*partition, position));
            }
            for id in progress.behind {
                behind.entry(id).or_default().insert(*partition);
            }
            self.pass_events(unit, effects);
        }

        let bookmarks: Arc<[_]> = bookmarks.into();
        for (id, partitions) in &self.feeds.partitions {
            let served = partitions.intersection(&leased);
            if !served.is_empty() {
                let behind = behind.remove(id).unwrap_or_default();
                let heartbeat = Heartbeat { served, behind, bookmarks: bookmarks.clone() };
                effects.push(Effect::Feed(*id, Delivery::Heartbeat(heartbeat)));
            }
        }
    }

    /// Ends the subscriptions to a partition whose primary is no longer here.
    pub(super) fn close_feed(&mut self, unit: usize, effects: &mut Vec<Effect>) {
        let elsewhere = self.elsewhere(self.units[unit].partition);
        if let Some(replica) = &mut self.units[unit].replica {
            replica.feed.close(&elsewhere, &mut self.events);
            self.pass_events(unit, effects);
        }
    }

    /// Passes on the output of a unit's feed, and queues the feed if it has more work.
    fn pass_events(&mut self, unit: usize, effects: &mut Vec<Effect>) {
        let Unit { partition, replica, .. } = &mut self.units[unit];
        let partition = *partition;

        for event in self.events.drain(..) {
            match event {
                feed::Effect::Deliver { to, message } => {
                    effects.push(Effect::Feed(to, Delivery::Message(partition, message)));
                }
                feed::Effect::End { to, error } => {
                    if let Some(partitions) = self.feeds.partitions.get_mut(&to) {
                        partitions.remove(partition);
                    }
                    effects.push(Effect::Feed(to, Delivery::End(partition, error)));
                }
            }
        }

        let Some(replica) = replica else { return };
        if let Some(range) = replica.feed.take_read() {
            effects.push(Effect::ReadLog(LogRead { partition, range, reader: LogReader::Feed }));
        }
        // `publish` is true if the feed has work, and is not queued yet.
        if replica.publish() {
            self.feeds.published.push_back(unit);
        }
    }
}
