//! Bisects a batch of rows on which a model has failed, to find the rows that are at fault.

use std::ops::Range;

use embergrid_types::{Error, Result};

/// Returns a result for each of `rows`, on which `run` has failed with `error`, by running each half
/// recursively. So a bad row does not fail its neighbours, and a batch that exceeds the model's limits
/// succeeds in parts.
pub(super) fn in_halves<T>(
    error: Error,
    rows: Range<usize>,
    run: &impl Fn(Range<usize>) -> Result<Vec<T>>,
) -> Vec<Result<T>> {
    if rows.len() < 2 {
        return rows.map(|_| Err(error.clone())).collect();
    }

    let middle = rows.start + rows.len() / 2;
    let half = |rows: Range<usize>| match run(rows.clone()) {
        Ok(given) => given.into_iter().map(Ok).collect(),
        Err(error) => in_halves(error, rows, run),
    };
    let mut given = half(rows.start..middle);
    given.extend(half(middle..rows.end));
    given
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn only_the_row_that_fails_has_no_result() {
        let runs = Cell::new(0);
        let run = |rows: Range<usize>| -> Result<Vec<usize>> {
            runs.set(runs.get() + 1);
            if rows.len() > 4 || rows.contains(&9) { Err(Error::invalid("no")) } else { Ok(rows.collect()) }
        };
        let given = in_halves(Error::invalid("too many"), 0..16, &run);
        assert!((0..16).all(|row| if row == 9 { given[row].is_err() } else { given[row] == Ok(row) }));
        // The runs: 0..8, 0..4, 4..8, 8..16, 8..12, 8..10, 8..9, 9..10, 10..12, 12..16.
        assert_eq!(runs.get(), 10);
    }
}
