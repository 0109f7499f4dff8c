//! The order in which the letters of a source are sent again. It does no I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use embergrid_base::row::SortKey;
use embergrid_types::Key;

/// A letter that a retry has yet to send.
#[derive(Debug)]
pub(super) struct Due {
    pub(super) id: Key,
    pub(super) bytes: usize,
    /// Whether the map shows a later letter of its row already, as after a restart that has read both records
    /// again.
    pub(super) is_superseded: bool,
}

/// The effect that a letter has on one row.
#[derive(Debug)]
pub(crate) struct RowEffect {
    pub(crate) key: Key,
    /// The letter's place among events, if it may be one.
    pub(crate) event: Option<SortKey>,
    /// The columns that it updates; none if it puts or removes the whole row.
    pub(crate) columns: Vec<usize>,
    /// Whether the row is in the state in which it would leave it.
    pub(crate) is_present: bool,
}

/// Sorts letters, given in the order of their places, by event time. None overtakes an earlier letter of its
/// row.
pub(super) fn arrange(mut letters: Vec<(Due, Vec<RowEffect>)>) -> VecDeque<Due> {
    let mut present = BTreeSet::new();
    for (due, effects) in letters.iter_mut().rev() {
        let target = |effect: &RowEffect| (effect.key.clone(), effect.columns.clone());
        due.is_superseded = !effects.is_empty() && effects.iter().all(|one| present.contains(&target(one)));
        present.extend(effects.iter().filter(|effect| effect.is_present).map(target));
    }
    let mut latest = BTreeMap::<Key, Option<SortKey>>::new();
    let mut ranked = Vec::new();
    for (due, effects) in letters {
        let earlier = effects.iter().filter_map(|effect| latest.get(&effect.key));
        let rank = earlier.chain(effects.iter().map(|effect| &effect.event)).flatten().max().cloned();
        latest.extend(effects.into_iter().map(|effect| (effect.key, rank.clone())));
        ranked.push((rank, due));
    }
    ranked.sort_by(|a, b| a.0.cmp(&b.0));
    ranked.into_iter().map(|(_, due)| due).collect()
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
