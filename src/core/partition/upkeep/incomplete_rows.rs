//! A new primary's search for *incomplete* rows: those that lack a score, or the reasons that explain one
//! (protocol rules 23 and 79).
//!
//! The queues of this work were lost with the previous primary, but the rows carry flags. The store counts
//! the flagged rows, so only the maps that have any are scanned. The primary serves meanwhile, and scans
//! about one shard in a tick. Rows that are written in the meantime enter the queues as usual.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use embergrid_base::mutant::Mutant;
use embergrid_types::{Key, MapId};

use super::scan_budget::ScanBudget;
use crate::{
    partition::{queues::incomplete_rows::IncompleteRows, write::WritePath},
    store::Record,
};

impl IncompleteRows {
    /// Scans as many shards as one tick allows, and queues the incomplete rows in them.
    pub(crate) fn scan(path: &mut WritePath<'_>) {
        let mut budget = ScanBudget::default();
        while !budget.is_spent()
            && let Some((map, shard)) = path.log.maintenance.incomplete_rows.0.pop()
        {
            // The store still has the rows of a map whose drop is not committed yet.
            if !path.view.maps.contains_key(&map) {
                continue;
            }

            let mut found = Vec::new();
            let visited = path.log.state.store.scan_shard(map, shard, |row| {
                if row.is_incomplete() {
                    found.push(row.clone());
                }
            });
            budget.spend(visited);

            // The scan sees committed rows only. An uncommitted entry may have replaced or removed one.
            for committed in found {
                if let Some(latest) = path.log.latest_by_key(map, committed.key()) {
                    enqueue(path, map, &latest);
                }
            }
        }
    }
}

/// Queues the latest version of a row for its missing reasons and scores.
fn enqueue(path: &mut WritePath<'_>, map: MapId, record: &Record) {
    let now_us = path.log.env.now.mono_us;
    let queues = &mut *path.log.maintenance;
    if !Mutant::ForgetsOwedReasons.is_on() {
        queues.reasons.note(map, None, Some(record), now_us);
    }

    // A row that is queued already is left alone, so that it keeps its requests in flight.
    let Ok(key) = Key::from_packed(record.key()) else { return };
    let row = (map, key);
    if record.unscored() && !queues.rescoring.contains(&row) && !Mutant::ForgetsDebts.is_on() {
        queues.rescoring.enqueue(row, record.row_version(), now_us);
    }
}
