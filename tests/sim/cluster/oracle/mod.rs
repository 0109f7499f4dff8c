//! What must hold, each promise in a file of its own. They see what leaves the replicas and what reaches the
//! clients, and nothing of how it is done.

pub(crate) mod acknowledged;
pub(crate) mod alterations;
pub(crate) mod archive;
mod backups;
pub(crate) mod balance;
mod chain;
mod context;
pub(crate) mod copies;
mod cutover;
pub(crate) mod debts;
mod decisions;
mod effects;
pub(crate) mod erasures;
pub(crate) mod errors;
pub(crate) mod expiry;
pub(crate) mod feeds;
pub(crate) mod heirs;
mod history;
mod latest;
pub(crate) mod leases;
pub(crate) mod links;
pub(crate) mod lists;
pub(crate) mod losses;
pub(crate) mod moves;
pub(crate) mod once;
mod processors;
pub(crate) mod purges;
pub(crate) mod reads;
mod reasons;
pub(crate) mod recoveries;
pub(crate) mod replicas;
pub(crate) mod restarts;
mod rolling;
pub(crate) mod rollouts;
pub(crate) mod scores;
pub(crate) mod silence;
pub(crate) mod sinks;
pub(crate) mod sources;
pub(crate) mod steps;
mod stored_events;
pub(crate) mod time;
pub(crate) mod upstream;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use embergrid_base::topology::partition_of;
use embergrid_core::partition::{Entry, Request, View};
use embergrid_types::{CatalogVersion, Generation, Key, MapId, PartitionId, RequestId, Timestamp};
pub(crate) use history::{History, Timeline};

use super::target::Item;
use crate::linear;

pub(crate) type Verdict = Result<(), String>;

pub(crate) fn ensure(holds: bool, otherwise: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err(otherwise()) }
}

/// All oracles of a run.
pub(crate) struct Oracles {
    partitions: Vec<History>,
    requests: BTreeMap<RequestId, Request>,
    /// When each request was first sent.
    pub(crate) sent: BTreeMap<RequestId, Timestamp>,
    views: BTreeMap<CatalogVersion, Arc<View>>,
    pub(crate) linear: linear::History,
    pub(crate) once: once::Sums,
    pub(crate) tallies: once::Sums,
    pub(crate) acknowledged: acknowledged::Members,
    pub(crate) links: links::Links,
    pub(crate) lists: lists::Lists,
    pub(crate) key_rotation: KeyRotation,
    pub(crate) erasures: erasures::Ledger,
    pub(crate) recoveries: recoveries::Recoveries,
    pub(crate) context: Option<context::Ledger>,
    /// By sink and partition.
    pub(crate) mirrors: BTreeMap<(usize, PartitionId), sinks::Mirror>,
    /// The partitions that were sent a batch by a reader from before their present generation.
    pub(crate) outlived: BTreeSet<PartitionId>,
}

impl Oracles {
    pub(crate) fn new(partitions: u16) -> Self {
        Oracles {
            partitions: (0..partitions).map(|_| History::default()).collect(),
            requests: BTreeMap::new(),
            sent: BTreeMap::new(),
            views: BTreeMap::new(),
            linear: linear::History::default(),
            once: once::Sums::default(),
            tallies: once::Sums::default(),
            acknowledged: acknowledged::Members::default(),
            links: links::Links::default(),
            lists: lists::Lists::default(),
            key_rotation: KeyRotation::default(),
            erasures: erasures::Ledger::default(),
            recoveries: recoveries::Recoveries::default(),
            context: None,
            mirrors: BTreeMap::new(),
            outlived: BTreeSet::new(),
        }
    }

    pub(crate) fn of(&self, partition: PartitionId) -> &History {
        &self.partitions[usize::from(partition.0)]
    }

    pub(crate) fn timeline_mut(&mut self, partition: PartitionId, generation: Generation) -> &mut Timeline {
        self.partitions[usize::from(partition.0)].timelines.entry(generation).or_default()
    }

    pub(crate) fn partition_of(&self, key: &Key) -> PartitionId {
        partition_of(key, self.partitions.len() as u16)
    }

    /// A catalog as it was compiled for the partitions.
    pub(crate) fn compiled(&mut self, view: &Arc<View>) {
        self.views.insert(view.version, view.clone());
        self.define_context(view);
    }

    pub(crate) fn asked(&mut self, request: &Request, now: Timestamp) {
        if let Some(id) = request.id {
            self.requests.insert(id, request.clone());
            self.sent.entry(id).or_insert(now);
        }
    }

    /// A replica has committed an entry.
    pub(crate) fn published(&mut self, partition: PartitionId, entry: &Arc<Entry>) -> Verdict {
        let Oracles { partitions, requests, views, .. } = self;
        let said = partitions[usize::from(partition.0)].published(entry, requests, views);
        said.map_err(|broken| format!("partition {partition}: {broken}"))
    }

    /// The target of a sink has committed an item.
    pub(crate) fn delivered(
        &mut self,
        sink: usize,
        partition: PartitionId,
        item: &Item,
        map: MapId,
    ) -> Verdict {
        let mirror = self.mirrors.entry((sink, partition)).or_default();
        mirror.take(item, &self.partitions[usize::from(partition.0)], map)
    }

    /// Whether nothing was waived of the partition that holds the key.
    pub(crate) fn holds(&self, key: &Key) -> bool {
        !self.of(self.partition_of(key)).is_waived()
    }

    /// Every key whose partition was never lost is linearizable.
    pub(crate) fn check_order(&self) -> Verdict {
        self.linear.check(|key| Key::from_packed(key).is_ok_and(|key| self.holds(&key)))
    }
}

/// Keys that are used for a while, and then give way to the next.
#[derive(Default)]
pub(crate) struct KeyRotation(BTreeMap<u64, u64>);

impl KeyRotation {
    /// The present key of a slot, which is used once more.
    pub(crate) fn key(&mut self, slot: u64, ops: u64) -> i64 {
        self.rotation(slot, ops).0
    }

    /// The same, with the number of this use of the key.
    pub(crate) fn rotation(&mut self, slot: u64, ops: u64) -> (i64, u32) {
        let used = self.0.entry(slot).or_default();
        *used += 1;
        ((slot * 1_000_000 + *used / ops) as i64, (*used % ops) as u32)
    }
}
