//! Runs a statement for many rows at once, and finds those that the server refuses.

use std::collections::HashMap;

use embergrid_types::{Error, Result};
use tokio_postgres::{Row, types::ToSql};

use super::{cell::Cell, layout::Cells, statement::Statement};
use crate::postgres::{
    error::{failed, rejection},
    session::Session,
};

/// After so many refused rows in succession, rows are tried singly. Bisection would take two statements for
/// each.
const LONG_STREAK: usize = 3;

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

/// Runs a statement. Returns the index of each row that was refused, in order, with the reason. They are
/// found by bisection under savepoints, so the transaction goes on with all other rows.
pub(super) async fn execute(
    session: &Session,
    statement: &Statement,
    rows: &[Cells<'_>],
) -> Result<Vec<(usize, Error)>> {
    query(session, statement, rows, &mut Vec::new()).await
}

/// Like [`execute`], and adds the rows that the statement returns to `results`.
pub(super) async fn query(
    session: &Session,
    statement: &Statement,
    rows: &[Cells<'_>],
    results: &mut Vec<Row>,
) -> Result<Vec<(usize, Error)>> {
    let mut refused = Vec::new();
    let mut sent = Vec::with_capacity(rows.len());
    for (at, row) in rows.iter().enumerate() {
        match statement.refusal(row) {
            Some(reason) => refused.push((at, reason)),
            None => sent.push(at),
        }
    }
    if sent.is_empty() {
        return Ok(refused);
    }
    session.run("SAVEPOINT batch").await?;
    let mut parts = vec![&sent[..]];
    let mut streak = 0;
    while let Some(part) = parts.pop() {
        if streak >= LONG_STREAK && part.len() > 1 {
            parts.extend([&part[1..], &part[..1]]);
            continue;
        }
        let column = |at: usize| part.iter().map(|row| rows[*row][at]).collect::<Vec<_>>();
        let arrays: Vec<_> = (0..statement.parameters.len()).map(column).collect();
        let Err(error) = run(session, "", statement, &arrays).await.map(|rows| results.extend(rows)) else {
            session
                .run(if parts.is_empty() { "RELEASE batch" } else { "RELEASE batch; SAVEPOINT batch" })
                .await?;
            streak = 0;
            continue;
        };
        let reason = rejection(&error).ok_or_else(|| failed(error))?;
        match part.split_at(part.len() / 2) {
            ([], [only]) => {
                refused.push((*only, reason));
                streak += 1;
            }
            (first, second) => parts.extend([second, first]),
        }
        session
            .run(if parts.is_empty() { "ROLLBACK TO batch; RELEASE batch" } else { "ROLLBACK TO batch" })
            .await?;
    }
    refused.sort_by_key(|(at, _)| *at);
    Ok(refused)
}

/// Plans a statement without running it, which checks privileges and the unique index.
pub(super) async fn explain(session: &Session, statement: &Statement) -> Result<()> {
    run(session, "EXPLAIN ", statement, &vec![Vec::new(); statement.parameters.len()])
        .await
        .map(drop)
        .map_err(failed)
}

async fn run(
    session: &Session,
    prefix: &str,
    statement: &Statement,
    arrays: &[Vec<Cell<'_>>],
) -> std::result::Result<Vec<Row>, tokio_postgres::Error> {
    let parameters: Vec<_> =
        arrays.iter().map(|array| array as &(dyn ToSql + Sync)).zip(statement.parameters.clone()).collect();
    let mut rows = Vec::new();
    for step in &statement.steps {
        rows = session.query_typed(&format!("{prefix}{step}"), &parameters).await?;
    }
    Ok(rows)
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
