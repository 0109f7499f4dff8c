//! The entries that a feed has unpacked in one turn. Its subscribers share them, and with them the rows of their events.

use std::{
    collections::{BTreeMap, btree_map},
    sync::Arc,
};

use embergrid_base::types::Seq;

use crate::partition::{Entry, Log};

/// The log and the turn's step budget bound their number.
#[derive(Debug, Default)]
pub(super) struct Unpacked(BTreeMap<Seq, Arc<Entry>>);

impl Unpacked {
    /// The entry at `seq`, if the log has it.
    pub(super) fn get(&mut self, log: &Log, seq: Seq) -> Option<&Entry> {
        Some(match self.0.entry(seq) {
            btree_map::Entry::Occupied(known) => known.into_mut(),
            btree_map::Entry::Vacant(slot) => slot.insert(log.get(seq)?),
        })
    }
}
