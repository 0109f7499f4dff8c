//! Gives turns to the rows of a batch that share a window state of another entity (protocol rule 93).

use crate::types::{Turn, WindowKey};

/// The maximum number of rows in a batch with turns: one for each rank. A window state stays exact if so many events overtake each other.
pub const ORDERED_ROWS: usize = 1 << u8::BITS;

/// The turns of each row, given the window states that each reads or counts in. A row that shares none gets no turn, and neither
/// do those beyond [`ORDERED_ROWS`]. `batch` must be random.
pub fn assign_turns(batch: u64, rows: &[Vec<WindowKey>]) -> Vec<Vec<Turn>> {
    let mut uses = Vec::new();
    for (row, windows) in rows.iter().enumerate().take(ORDERED_ROWS) {
        uses.extend(windows.iter().map(|window| (*window, row)));
    }
    uses.sort_unstable();
    uses.dedup();
    let mut turns = vec![Vec::new(); rows.len()];
    for shared in uses.chunk_by(|(one, _), (other, _)| one == other).filter(|uses| uses.len() > 1) {
        for (rank, &(window, row)) in (0..=u8::MAX).zip(shared) {
            turns[row].push(Turn { window, batch, rank });
        }
    }
    turns
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_gets_one_turn_for_each_window_state_that_it_shares() {
        let rows = [[1, 2], [3, 3], [2, 4], [2, 2], [4, 5]];
        let rows = rows.map(|entities| entities.map(|entity| WindowKey { section: 0, entity }).to_vec());
        let shown =
            |turns: &Vec<Turn>| Vec::from_iter(turns.iter().map(|turn| (turn.window.entity, turn.rank)));
        assert_eq!(
            Vec::from_iter(assign_turns(7, &rows).iter().map(shown)),
            [vec![(2, 0)], vec![], vec![(2, 1), (4, 0)], vec![(2, 2)], vec![(4, 1)]]
        );
    }
}
