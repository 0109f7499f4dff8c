//! Serves the subscribers of a worker's partitions in turn.

use embergrid_base::types::{Now, PartitionId};

use super::{
    Effect, Primaries, Worker,
    durable::{LogRead, LogReader},
    machine::primary_of,
    unit::{Replica, Unit},
};
use crate::{expr::StepBudget, feed};

impl Worker {
    /// Tells subscribers what was committed in this tick, as far as its step budget goes.
    pub fn serve_feeds(&mut self, effects: &mut Vec<Effect>) {
        while !self.feed_steps.is_exhausted()
            && let Some(unit) = self.published.pop_front()
        {
            if let Some(replica) = &mut self.units[unit].replica {
                replica.serve_feed(&self.feed_steps, &mut self.events);
            }
            self.pass_events(unit, effects);
        }
        self.feed_steps = StepBudget::new(self.setup.feed_steps);
        self.has_feeds_left = !self.published.is_empty();
    }

    /// Whether the last tick was too short to tell subscribers everything. The next one may come at once, after others had their
    /// turn.
    pub fn has_feeds_left(&self) -> bool {
        self.has_feeds_left
    }

    pub(super) fn handle_feed(
        &mut self,
        now: Now,
        partition: PartitionId,
        input: feed::Input,
        effects: &mut Vec<Effect>,
    ) {
        let elsewhere = || Primaries::elsewhere(partition, primary_of(&self.placement, partition));
        let Some(unit) = self.unit(partition) else { return };
        // If other feeds are waiting for their turn, this one queues behind them.
        let none = StepBudget::new(0);
        let steps = if self.has_feeds_left { &none } else { &self.feed_steps };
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

    pub(super) fn bookmark(&mut self, now: Now, effects: &mut Vec<Effect>) {
        for unit in 0..self.units.len() {
            let partition = self.units[unit].partition;
            if self.units[unit].replica.as_ref().is_some_and(Replica::has_subscribers) {
                self.handle_feed(now, partition, feed::Input::Bookmark, effects);
            }
        }
    }

    /// Ends the subscriptions to a partition that is led here no longer.
    pub(super) fn close_feed(&mut self, unit: usize, effects: &mut Vec<Effect>) {
        let elsewhere = self.elsewhere(self.units[unit].partition);
        if let Some(replica) = self.units[unit].replica.as_mut().filter(|replica| replica.has_subscribers()) {
            replica.close_feed(&elsewhere, &mut self.events);
            self.pass_events(unit, effects);
        }
    }

    fn pass_events(&mut self, unit: usize, effects: &mut Vec<Effect>) {
        let Unit { partition, replica, .. } = &mut self.units[unit];
        effects.extend(self.events.drain(..).map(|event| Effect::Feed(*partition, event)));
        for (id, range) in replica.iter_mut().flat_map(|replica| replica.feed.take_reads()) {
            effects.push(Effect::ReadLog(LogRead {
                partition: *partition,
                range,
                reader: LogReader::Subscriber(id),
            }));
        }
        if replica.as_mut().is_some_and(Replica::publish_rest) {
            self.published.push_back(unit);
        }
    }
}
