//! The state of one partition in a worker.

use embergrid_definitions::expr::StepBudget;
use embergrid_types::{Error, JoinId, PartitionId, Seq};

use crate::{
    feed,
    feed::{Feed, Source},
    partition::{Core, Dormant},
};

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
    /// The feed is queued for a turn.
    is_published: bool,
    /// The last entry, committed or not, at the end of the previous tick.
    pub(super) flushed: Seq,
}

impl Replica {
    pub(super) fn new(join: JoinId, core: Core, is_durable: bool) -> Self {
        Replica { join, core, feed: Feed::new(is_durable), is_published: false, flushed: Seq(0) }
    }

    /// Returns true if the caller is to queue the feed for a turn: it has work, and is not queued yet.
    pub(super) fn publish(&mut self) -> bool {
        self.feed.has_work(self.core.log(), self.core.view())
            && !std::mem::replace(&mut self.is_published, true)
    }

    /// Tells subscribers what was committed.
    pub(super) fn serve_feed(&mut self, steps: &StepBudget, events: &mut Vec<feed::Effect>) {
        self.is_published = false;
        self.with_feed(steps, |feed, source| feed.advance(source, events));
    }

    /// Whether this is the primary, and has a valid lease.
    pub(super) fn is_leased(&self, now_us: u64) -> bool {
        self.core.is_serving() && self.core.reader().check(now_us).is_ok()
    }

    /// Hands an input to the feed. A subscription begins only at a primary with a valid lease: any other
    /// replica may be behind, and would report an overrun to a subscriber that resumes from a later position.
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
                self.feed.cancel(id);
                return events.push(feed::Effect::End { to: id, error });
            }
        }
        self.with_feed(steps, |feed, source| feed.handle(input, source, events));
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
