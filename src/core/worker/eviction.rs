//! Eviction: caches pay for the writes to a full node.
//!
//! A worker keeps a balance in bytes for each full node. Bytes that its primaries commit to the node are
//! debited, and bytes that they evict from it, or trim from outboxes, are credited. At the end of a tick they
//! evict in turn, until every balance is positive. So a write is paid for by any cache in any partition of
//! its worker, and is refused only while there is a debt.
//!
//! While a node stays full, every worker also evicts a little in the background. That makes up for
//! fragmentation, and frees memory for the writes of other workers and for jobs, which do not begin on a full
//! node.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_base::row::schema_file::WhenFull;
use embergrid_catalog::Configuration;
use embergrid_types::{NodeId, Now, Seq};

use super::{Effect, Worker};
use crate::partition::{Core, Eviction};

/// Rows that are evicted in one tick, about, so that a tick stays short.
pub(super) const EVICTED_PER_TICK: usize = 16_384;
/// About what a row takes beside its bytes: its slot in the table, and the allocator's rounding.
const ROW_OVERHEAD: i64 = 32;
/// The pause between two background evictions.
const BACKGROUND_PAUSE_US: u64 = 1_000_000;
/// Each frees this part of the bytes of the worker's rows.
const BACKGROUND_PART: u64 = 128;

/// The balances of the full nodes.
#[derive(Debug, Default)]
pub(super) struct Balances {
    bytes: BTreeMap<NodeId, i64>,
    /// By unit, its first entry that was debited in this tick.
    debited_from: BTreeMap<usize, Seq>,
    /// The unit that evicts next.
    turn: usize,
    /// A debt is left that the next tick may pay.
    is_due: bool,
    /// The next background eviction; none unless a node is full and there are caches.
    background_us: Option<u64>,
}

impl Balances {
    /// These nodes are full from now on. The balance of any other is forgotten.
    pub(super) fn keep(&mut self, nodes: &BTreeSet<NodeId>) {
        self.bytes = nodes.iter().map(|node| (*node, self.bytes.get(node).copied().unwrap_or(0))).collect();
    }

    /// When the worker has to evict without a write.
    pub(super) fn next_deadline(&self) -> Option<u64> {
        if self.is_due { Some(0) } else { self.background_us }
    }

    /// Debits a background eviction to the nodes without a debt, if it is time for one.
    fn debit_background(&mut self, now_us: u64, row_bytes: u64) {
        let due_us = self.background_us.get_or_insert(now_us + BACKGROUND_PAUSE_US);
        if *due_us <= now_us {
            *due_us = now_us + BACKGROUND_PAUSE_US;
            for balance in self.bytes.values_mut().filter(|balance| **balance > 0) {
                *balance -= (row_bytes / BACKGROUND_PART) as i64;
            }
        }
    }

    /// Whether no node is full.
    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// The full nodes, each with the policy for writes that add bytes to it.
    pub(super) fn policies(&self) -> impl Iterator<Item = (NodeId, WhenFull)> {
        let policy = |bytes: i64| if bytes > 0 { WhenFull::Evict } else { WhenFull::Refuse };
        self.bytes.iter().map(move |(node, bytes)| (*node, policy(*bytes)))
    }

    /// Debits an entry that a unit has committed, by what it adds and no more. The system gets freed memory
    /// back only after seconds, so the node may seem full for that long, and a surcharge would let fast
    /// writes drain the caches meanwhile.
    pub(super) fn debit(&mut self, unit: usize, core: &Core, seq: Seq, added: usize) {
        if added > 0 {
            self.add(core.configuration(), -(added as i64 + ROW_OVERHEAD));
            self.debited_from.entry(unit).or_insert(seq);
        }
    }

    /// Credits the events that an entry trims: they were debited with their rows, but stay only until they
    /// are delivered.
    pub(super) fn credit_trim(&mut self, core: &Core, trimmed: usize) {
        self.add(core.configuration(), trimmed as i64);
    }

    fn add(&mut self, configuration: &Configuration, bytes: i64) {
        for replica in &configuration.in_sync {
            if let Some(balance) = self.bytes.get_mut(&replica.node) {
                *balance = balance.saturating_add(bytes);
            }
        }
    }

    /// The bytes that make the balances of a partition's nodes positive; none if they are.
    fn owed_by(&self, configuration: &Configuration) -> Option<u64> {
        let lowest =
            configuration.in_sync.iter().filter_map(|replica| self.bytes.get(&replica.node)).min()?;
        (*lowest <= 0).then(|| lowest.unsigned_abs() + 1)
    }

    fn has_debt(&self) -> bool {
        self.bytes.values().any(|bytes| *bytes <= 0)
    }
}

impl Worker {
    /// Lets the primaries evict in turn, until the debts are paid or a whole round has freed nothing.
    pub(super) fn pay_debts(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let mut rows = 0;
        let mut in_vain = 0;
        let has_caches = !self.view.caches.is_empty();
        match has_caches && !self.balances.is_empty() {
            true => self.balances.debit_background(now.mono_us, self.rows.total()),
            false => self.balances.background_us = None,
        }
        while has_caches && self.balances.has_debt() && in_vain < self.units.len() && rows < EVICTED_PER_TICK
        {
            let unit = self.balances.turn;
            self.balances.turn = (unit + 1) % self.units.len();
            let evicted = self.evict(now, unit, effects);
            rows += evicted;
            in_vain = if evicted == 0 { in_vain + 1 } else { 0 };
        }
        let has_spared = !std::mem::take(&mut self.balances.debited_from).is_empty();
        self.balances.is_due = has_caches && self.balances.has_debt() && (has_spared || rows > 0);
    }

    /// One turn of a unit; returns the number of rows that it has evicted.
    fn evict(&mut self, now: Now, unit: usize, effects: &mut Vec<Effect>) -> usize {
        let Some(replica) = &mut self.units[unit].replica else { return 0 };
        let core = &mut replica.core;
        let Some(bytes) = self.balances.owed_by(core.configuration()) else { return 0 };
        let uncommitted = Seq(core.position().seq.0 + 1);
        let spares_from = self.balances.debited_from.get(&unit).copied().unwrap_or(uncommitted);
        let evicted = core.evict(now, Eviction { map: None, bytes, spares_from }, &mut self.from_core);
        if evicted.rows > 0 {
            self.balances
                .add(core.configuration(), evicted.bytes as i64 + evicted.rows as i64 * ROW_OVERHEAD);
            self.touch(unit);
            self.perform(unit, effects);
        }
        evicted.rows
    }
}
