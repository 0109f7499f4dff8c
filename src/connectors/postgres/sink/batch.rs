//! Runs a statement for many rows at once, and finds those that the server refuses.

use std::collections::HashMap;

use tokio_postgres::{Statement, types::ToSql};

use super::layout::Cells;
use crate::postgres::{
    error::{failed, rejection},
    session::Session,
};
use embergrid_base::types::{Error, Result};

/// Keeps the last `count` items of each key, in order.
pub(super) fn last_of_each_key<T>(items: Vec<T>, count: usize, key: impl Fn(&T) -> &[u8]) -> Vec<T> {
    let mut seen = HashMap::with_capacity(items.len());
    let mut is_last: Vec<_> = items
        .iter()
        .rev()
        .map(|item| *seen.entry(key(item)).and_modify(|later| *later += 1).or_insert(0) < count)
        .collect();
    drop(seen);
    items.into_iter().filter(|_| is_last.pop() == Some(true)).collect()
}

/// Runs a statement that takes an array for each of the first columns. Returns the index of each row that was refused, in order,
/// with the reason. They are found by bisection under savepoints, so the transaction goes on with all other rows.
pub(super) async fn execute(
    session: &Session,
    statement: &Statement,
    rows: &[Cells<'_>],
) -> Result<Vec<(usize, Error)>> {
    let mut refused = Vec::new();
    let mut ranges = Vec::from_iter((!rows.is_empty()).then_some(0..rows.len()));
    while let Some(range) = ranges.pop() {
        let column = |at: usize| rows[range.clone()].iter().map(|row| row[at]).collect::<Vec<_>>();
        let arrays: Vec<_> = (0..statement.params().len()).map(column).collect();
        let parameters: Vec<_> = arrays.iter().map(|array| array as &(dyn ToSql + Sync)).collect();
        session.run("SAVEPOINT batch").await?;
        let Err(error) = session.execute(statement, &parameters).await else {
            session.run("RELEASE batch").await?;
            continue;
        };
        let reason = rejection(&error).ok_or_else(|| failed(error))?;
        session.run("ROLLBACK TO batch; RELEASE batch").await?;
        if range.len() == 1 {
            refused.push((range.start, reason));
        } else {
            let middle = range.start.midpoint(range.end);
            ranges.extend([middle..range.end, range.start..middle]);
        }
    }
    Ok(refused)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_change_of_a_key_is_kept() {
        let kept =
            last_of_each_key(vec![("a", 1), ("b", 2), ("a", 3), ("c", 4)], 1, |(key, _)| key.as_bytes());
        assert_eq!(kept, [("b", 2), ("a", 3), ("c", 4)]);
    }
}
