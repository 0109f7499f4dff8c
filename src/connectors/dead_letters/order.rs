//! Decides the order in which a retry sends the dead letters of a source, the records that it had given up.
//!
//! Two orders matter. Events should arrive by their time, because the rolling features of an event (such as a
//! card's payments in the last hour) count only the events that arrived before it. But the letters that
//! change one row must keep the order in which they were read, or an older change would overwrite a newer
//! one. So a letter is sorted by its own event time or by that of an earlier letter of its row, whichever is
//! later. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use embergrid_base::row::SortKey;
use embergrid_types::Key;

/// A letter that a retry has yet to send.
#[derive(Debug)]
pub(super) struct Due {
    /// The letter's key in the map of dead letters.
    pub(super) id: Key,
    pub(super) bytes: usize,
    /// Whether the connector's map already reflects a later letter of the same row. That happens when a
    /// restarted source has read both records again.
    pub(super) is_superseded: bool,
}

/// The effect that a letter has on one row.
#[derive(Debug)]
pub(crate) struct RowEffect {
    pub(crate) key: Key,
    /// The letter's position in the order of events, if it may be an event.
    pub(crate) event: Option<SortKey>,
    /// The columns that the letter updates. Empty if it puts or removes the whole row.
    pub(crate) columns: Vec<usize>,
    /// Whether the row is already in the state in which the letter would leave it.
    pub(crate) is_present: bool,
}

/// Sorts letters by event time, such that none overtakes an earlier letter of its row. They must be given in
/// the order in which their records were read.
pub(super) fn arrange(mut letters: Vec<(Due, Vec<RowEffect>)>) -> VecDeque<Due> {
    mark_superseded(&mut letters);

    // A letter's rank is the latest among its own events and the ranks of the earlier letters of its rows.
    let mut rank_of_row = BTreeMap::<Key, Option<SortKey>>::new();
    let mut ranked = Vec::new();
    for (due, effects) in letters {
        let earlier_ranks = effects.iter().filter_map(|effect| rank_of_row.get(&effect.key));
        let own_events = effects.iter().map(|effect| &effect.event);
        let rank = earlier_ranks.chain(own_events).flatten().max().cloned();
        for effect in effects {
            rank_of_row.insert(effect.key, rank.clone());
        }
        ranked.push((rank, due));
    }

    // The sort is stable, so letters of equal rank keep their order.
    ranked.sort_by(|a, b| a.0.cmp(&b.0));
    ranked.into_iter().map(|(_, due)| due).collect()
}

/// Marks a letter as superseded if, for each of its effects, the map already shows a later letter's effect on
/// the same row and columns.
fn mark_superseded(letters: &mut [(Due, Vec<RowEffect>)]) {
    let target = |effect: &RowEffect| (effect.key.clone(), effect.columns.clone());
    let mut present = BTreeSet::new();
    for (due, effects) in letters.iter_mut().rev() {
        due.is_superseded =
            !effects.is_empty() && effects.iter().all(|effect| present.contains(&target(effect)));
        present.extend(effects.iter().filter(|effect| effect.is_present).map(target));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn effect(row: i64, time: Option<i64>) -> RowEffect {
        let event = time.map(|time_us| SortKey { time_us, key: Key::from(row) });
        RowEffect { key: Key::from(row), event, columns: Vec::new(), is_present: false }
    }

    /// The size of each letter is its index.
    fn arranged<const N: usize>(effects: [RowEffect; N]) -> VecDeque<Due> {
        let due = |bytes: usize| Due { id: Key::from(bytes as i64), bytes, is_superseded: false };
        arrange(effects.into_iter().enumerate().map(|(at, one)| (due(at), vec![one])).collect())
    }

    #[test]
    fn events_go_by_time_and_the_letters_of_a_row_by_place() {
        let letters = [(1, Some(30)), (1, None), (1, Some(5)), (2, Some(40)), (3, Some(10))];
        let order = arranged(letters.map(|(row, time)| effect(row, time)));
        assert_eq!(Vec::from_iter(order.iter().map(|due| due.bytes)), [4, 0, 1, 2, 3]);
    }

    #[test]
    fn a_present_letter_supersedes_the_earlier_ones_of_its_row_and_columns() {
        let update =
            |row, column, is_present| RowEffect { columns: vec![column], is_present, ..effect(row, None) };
        let order = arranged([
            update(1, 0, false),
            update(1, 1, false),
            update(2, 0, false),
            update(1, 0, true),
            update(1, 0, false),
        ]);
        assert_eq!(
            Vec::from_iter(order.iter().map(|due| due.is_superseded)),
            [true, false, false, false, false]
        );
    }
}
