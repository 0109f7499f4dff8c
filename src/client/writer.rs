//! Writes with retries: each row is put until it is acknowledged or refused for good.
//!
//! A row whose score was late, or for which there was no room, was not stored: an application would put it again. Where the
//! cluster is slower than its input, batches shrink until their scores come in time.

use std::{
    collections::{HashSet, VecDeque},
    time::Duration,
};

use bytes::Bytes;

use super::{Map, Put};
use embergrid_base::types::{Backoff, Class, Error, Key, Result};

/// Rows are given up after so many batches in a row of which none was stored.
const MAX_STALLS: u32 = 20;
/// Delays before rows are put again.
const RETRY: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(250));

/// Writes rows into one map, in batches of adaptive size.
#[derive(Debug)]
pub struct RetryingWriter {
    map: Map,
    max_batch: usize,
    batch: usize,
}

impl RetryingWriter {
    /// A writer whose batches have at most `max_batch` rows.
    pub fn new(map: Map, max_batch: usize) -> Self {
        let max_batch = max_batch.max(1);
        RetryingWriter { map, max_batch, batch: max_batch }
    }

    /// Puts rows; their answers come in their order. Of two rows with one key the later is put after the earlier.
    pub async fn put(&mut self, rows: &[(Key, Bytes)]) -> Result<Vec<Result<Put>>> {
        let mut answers: Vec<Option<Result<Put>>> = rows.iter().map(|_| None).collect();
        let mut waiting: VecDeque<usize> = (0..rows.len()).collect();
        let (mut stalls, mut backoff) = (0, RETRY);
        while !waiting.is_empty() {
            let some = take(&mut waiting, rows, self.batch);
            let entries = some.iter().map(|at| (&rows[*at].0, rows[*at].1.clone()));
            let puts = self.map.put_all_raw(entries).await?;
            let asked = some.len();
            let mut late = Vec::new();
            for (at, put) in some.into_iter().zip(puts) {
                match put {
                    Err(refusal) if may_retry(&refusal) => late.push((at, refusal)),
                    answer => answers[at] = Some(answer),
                }
            }
            if late.is_empty() {
                (stalls, self.batch) = (0, self.max_batch.min(self.batch * 2));
                backoff.reset();
                continue;
            }
            if late.len() == asked {
                stalls += 1;
            } else {
                stalls = 0;
                backoff.reset();
            }
            self.batch = (self.batch / 2).max(1);
            if stalls > MAX_STALLS {
                late.into_iter().for_each(|(at, refusal)| answers[at] = Some(Err(refusal)));
                stalls = 0;
                continue;
            }
            late.into_iter().rev().for_each(|(at, _)| waiting.push_front(at));
            tokio::time::sleep(backoff.next_delay(fastrand::u64(..))).await;
        }
        let unanswered = || Err(Error::internal("a row was put and not answered"));
        Ok(answers.into_iter().map(|answer| answer.unwrap_or_else(unanswered)).collect())
    }
}

/// Whether to put the row again. For a partition that cannot serve, the client has waited long enough already.
fn may_retry(refusal: &Error) -> bool {
    matches!(refusal.class, Class::Deadline | Class::Overloaded)
}

/// Takes up to `most` rows from the front, no key twice: a row that is late must not overtake a later one of its key.
fn take(waiting: &mut VecDeque<usize>, rows: &[(Key, Bytes)], most: usize) -> Vec<usize> {
    let mut keys = HashSet::new();
    let mut some = Vec::new();
    while let Some(at) = waiting.front().copied().filter(|at| some.len() < most && keys.insert(&rows[*at].0))
    {
        waiting.pop_front();
        some.push(at);
    }
    some
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_of_one_key_do_not_go_together() {
        let rows: Vec<(Key, Bytes)> = [1, 2, 1, 3].map(|key| (Key::from(key), Bytes::new())).to_vec();
        let mut waiting: VecDeque<usize> = (0..rows.len()).collect();
        assert_eq!(take(&mut waiting, &rows, 9), [0, 1]);
        assert_eq!(take(&mut waiting, &rows, 1), [2]);
        assert_eq!(take(&mut waiting, &rows, 9), [3]);
        assert_eq!(take(&mut waiting, &rows, 9), [0; 0]);
    }
}
