//! Runs whose source reads the simulated [`Upstream`]: when its table changes, and when the features of its
//! map get copies.

use embergrid_core::mapping::Mapping;
use embergrid_types::PartitionId;

use crate::{
    cluster::{
        clock,
        events::Event,
        oracle::Verdict,
        upstream::Upstream,
        world::{PARTITIONS, World},
    },
    orders::{self, COPIES, Protocol, Setup},
    readings::SOURCE,
};

/// The pause of a single writer after its transaction has taken effect. Any two wall clocks differ by less
/// than this, so all nodes agree on the order of its transactions.
const PAUSE_US: u64 = 110_000;
/// How often a single writer looks whether its transaction has taken effect.
const POLL_US: u64 = 10_000;

impl World {
    /// See [`Setup::has_one_writer`].
    pub(in crate::cluster) fn has_one_writer(&self) -> bool {
        self.connectors.setup.is_some_and(|setup| setup.has_one_writer)
    }

    /// Changes the table, repeats its last transactions, or resyncs it.
    pub(super) fn change_upstream(&mut self, setup: Setup) {
        if setup.has_one_writer && !self.has_upstream_settled() {
            return self.after(POLL_US, Event::Produce);
        }

        let mut upstream = self.connectors.upstream.take().unwrap_or_else(|| self.new_upstream(setup));
        let now = clock::elapsed(self.now_us);

        // A single writer has few turns, so it does more in each.
        let (resync_percent, merchant_percent) = if setup.has_one_writer { (4, 90) } else { (1, 12) };
        let records = if self.dice.percent(resync_percent) {
            self.seen.resyncs += 1;
            upstream.resync(&mut self.dice, now)
        } else if setup.protocol == Protocol::Debezium && self.dice.percent(10) {
            self.seen.redeliveries += 1;
            upstream.repeat(if setup.has_one_writer { 1 } else { self.dice.between(1, 8) as usize })
        } else {
            upstream.commit(&mut self.dice, merchant_percent, now)
        };
        for decoded in records {
            self.connectors.topic.push(decoded, self.now_us);
        }
        self.connectors.upstream = Some(upstream);
        self.connectors.settled_us = None;

        let pause_us = self.dice.between(self.plan.pause_us / 2, self.plan.pause_us * 3);
        self.after(pause_us, Event::Produce);
    }

    fn new_upstream(&self, setup: Setup) -> Upstream {
        let source = &self.control.latest().sources()[SOURCE];
        let map = &self.view.maps[&source.connector.map];
        Upstream::new(setup, Mapping::new(&source.spec, map, &Default::default()).unwrap())
    }

    /// Whether all records have been applied for [`PAUSE_US`], and their events are delivered.
    fn has_upstream_settled(&mut self) -> bool {
        if self.connectors.settled_us.is_none() {
            let source = &self.control.latest().sources()[SOURCE];
            let is_applied = |partition| self.oracles.has_applied(&self.connectors.topic, source, partition);
            if (0..PARTITIONS).map(PartitionId).all(is_applied) {
                self.connectors.settled_us = Some(self.now_us);
            }
        }
        self.connectors.settled_us.is_some_and(|since_us| since_us + PAUSE_US <= self.now_us)
            && self.oracles.outbox_events() == 0
    }

    /// Gives each feature another copy, unless it has all. Returns what has happened.
    pub(in crate::cluster) fn add_copy(&mut self) -> Option<String> {
        let map = self.control.latest().map(orders::MAP).ok()?;
        let copies = orders::copies(map) + 1;
        if copies > COPIES {
            return None;
        }
        self.order(orders::define(self.connectors.setup?, copies));
        Some(format!("the features of the orders get their copy {copies}"))
    }

    /// Whether the features of the orders still lack a copy.
    pub(in crate::cluster::world) fn lacks_copies(&self) -> bool {
        self.control.latest().map(orders::MAP).is_ok_and(|map| orders::copies(map) < COPIES)
    }

    /// The source has caught up, and all backfills are done.
    pub(super) fn check_upstream(&mut self) -> Verdict {
        let (Some(setup), Some(upstream)) = (self.connectors.setup, &self.connectors.upstream) else {
            return Ok(());
        };
        self.oracles.check_upstream(&self.view, setup, &upstream.events, &mut self.seen)
    }
}
