//! The state of one partition in a worker.

use crate::{
    expr::StepBudget,
    feed::{self, Feed, Source},
    partition::{Core, Dormant},
};
use embergrid_base::types::{Error, JoinId, PartitionId, Seq};

/// One partition, and this node's replica of it, if it holds one.
pub(super) struct Unit {
    pub(super) partition: PartitionId,
    pub(super) replica: Option<Replica>,
    /// The copy that the node keeps without a replica.
    pub(super) dormant: Option<Box<Dormant>>,
    /// The disk may have something of the partition.
    pub(super) is_on_disk: bool,
    /// Its core took an input in this tick.
    pub(super) is_touched: bool,
}

/// A replica and its subscribers.
pub(super) struct Replica {
    pub(super) join: JoinId,
    pub(super) core: Core,
    pub(super) feed: Feed,
    /// Entries were committed that the feed has not seen.
    is_published: bool,
    /// The last committed entry when the feed was last told of one.
    noted: Seq,
    /// The last entry, committed or not, at the end of the previous tick.
    pub(super) flushed: Seq,
}

impl Replica {
    pub(super) fn new(join: JoinId, core: Core, is_durable: bool) -> Self {
        Replica {
            join,
            core,
            feed: Feed::new(is_durable),
            is_published: false,
            noted: Seq(0),
            flushed: Seq(0),
        }
    }

    /// True if entries were committed that the feed is to be served for, and it was not to be served before.
    pub(super) fn publish_commits(&mut self) -> bool {
        let committed = self.core.position().seq;
        !self.feed.is_idle() && std::mem::replace(&mut self.noted, committed) != committed && self.publish()
    }

    fn publish(&mut self) -> bool {
        !self.feed.is_idle() && !std::mem::replace(&mut self.is_published, true)
    }

    /// The feed had a turn; true if that was too short, and the feed is not to be served again already.
    pub(super) fn publish_rest(&mut self) -> bool {
        self.feed.is_interrupted() && self.publish()
    }

    /// Tells subscribers what was committed.
    pub(super) fn serve_feed(&mut self, steps: &StepBudget, events: &mut Vec<feed::Effect>) {
        self.is_published = false;
        self.with_feed(steps, |feed, source| feed.advance(source, events));
    }

    /// Hands a subscription to the feed. A subscription begins only at a primary with a valid lease: any other replica
    /// may be behind, and would report an overrun to a subscriber that resumes from a later position.
    pub(super) fn handle_feed(
        &mut self,
        input: feed::Input,
        now_us: u64,
        elsewhere: impl FnOnce() -> Error,
        steps: &StepBudget,
        events: &mut Vec<feed::Effect>,
    ) {
        if let feed::Input::Subscribe { id, .. } = input {
            let refusal = match self.core.is_serving() {
                true => self.core.reader().check(now_us).err().map(Error::from),
                false => Some(elsewhere()),
            };
            if let Some(error) = refusal {
                return events.push(feed::Effect::End { to: id, error });
            }
        }
        self.with_feed(steps, |feed, source| feed.handle(input, source, events));
    }

    /// Ends all subscriptions: events come from the primary alone.
    pub(super) fn close_feed(&mut self, elsewhere: &Error, events: &mut Vec<feed::Effect>) {
        self.feed.close(elsewhere, events);
    }

    pub(super) fn has_subscribers(&self) -> bool {
        !self.feed.is_idle()
    }

    fn with_feed(&mut self, steps: &StepBudget, act: impl FnOnce(&mut Feed, &Source<'_>)) {
        let reader = self.core.reader();
        let source = Source { log: self.core.log(), reader: &reader, view: self.core.view(), steps };
        act(&mut self.feed, &source);
    }
}

impl Unit {
    pub(super) fn empty(partition: PartitionId) -> Self {
        Unit { partition, replica: None, dormant: None, is_on_disk: false, is_touched: false }
    }
}

/// The index of a partition among the units of one of so many workers; none for another worker's.
#[inline]
pub(super) fn unit_in(units: &[Unit], workers: usize, partition: PartitionId) -> Option<usize> {
    let unit = usize::from(partition.0) / workers;
    (units.get(unit)?.partition == partition).then_some(unit)
}

/// The replica of a partition among those units.
#[inline]
pub(super) fn core_in(units: &[Unit], workers: usize, partition: PartitionId) -> Option<&Core> {
    Some(&units[unit_in(units, workers, partition)?].replica.as_ref()?.core)
}
