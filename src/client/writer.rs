//! Writes with retries: each row is put until it is acknowledged or fails permanently.
//!
//! A row that missed its scoring deadline or was refused as `overloaded` was not stored, so it is safe to retry. If the cluster
//! is slower than the input, batches shrink until they meet the deadline.

use std::time::Duration;

use bytes::Bytes;

use super::{Map, Put, unique::unique_id};
use crate::wire::v1::{self, op::Verb};
use embergrid_base::{
    row::{LoadMode, Patch, SortKey, event_order},
    session::{Attempt, BulkWrite, Sequencer},
    types::{Backoff, Class, Error, Key, Result},
};

/// Retries stop after this many consecutive batches without progress.
const MAX_STALLS: u32 = 20;
/// All pending rows fail after this many such batches that were `overloaded`. Each has already waited for the session's timeout.
const MAX_OVERLOADS: u32 = 3;
/// The backoff between retries.
const RETRY: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(250));

/// Writes rows into one map, in batches of adaptive size.
///
/// In a map with rolling features, each entity keeps the order of its events through retries and failovers. Once an event is
/// given up for a [transient](Error::is_transient) error, this writer refuses the later ones of its entity, so that they can all
/// be written again in order.
#[derive(Debug)]
pub struct RetryingWriter {
    map: Map,
    mode: v1::PutMode,
    pace: Pace,
    sequencer: Sequencer,
}

/// The adaptive batch size, and the limit of retries.
#[derive(Debug)]
struct Pace {
    max_batch: usize,
    batch: usize,
    max_stalls: u32,
}

impl RetryingWriter {
    /// A writer whose batches have at most `max_batch` rows.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(customers: embergrid_client::Map) -> embergrid_client::Result<()> {
    /// use embergrid_client::{Key, RetryingWriter};
    /// use serde_json::json;
    ///
    /// let rows = [(Key::from(17_i64), customers.pack(&json!({ "tenure_months": 3 }))?)];
    /// let mut writer = RetryingWriter::new(customers, 1_024);
    /// for put in writer.put(&rows).await? {
    ///     println!("{:?}", put?.score("churn"));
    /// }
    /// # Ok(()) }
    /// ```
    pub fn new(map: Map, max_batch: usize) -> Self {
        let (max_batch, sequencer) = (max_batch.max(1), Sequencer::new(unique_id()));
        let pace = Pace { max_batch, batch: max_batch, max_stalls: MAX_STALLS };
        RetryingWriter { map, mode: v1::PutMode::Always, pace, sequencer }
    }

    /// Writes rows as history, or live, which is the default. The writer checks no rows: pass them through a
    /// [`LoadPlan`](crate::LoadPlan) first.
    #[must_use]
    pub fn with_mode(self, mode: LoadMode) -> Self {
        RetryingWriter { mode: put_mode(mode), ..self }
    }

    /// Disables retries beyond those of the session.
    pub(super) fn without_retries(self) -> Self {
        RetryingWriter { pace: Pace { max_stalls: 0, ..self.pace }, ..self }
    }

    /// Puts rows; their answers come in their order. Of two rows with one key the later is put after the earlier. The rows of a
    /// map with rolling features are put by event time, then key.
    pub async fn put(&mut self, rows: &[(Key, Bytes)]) -> Result<Vec<Result<Put>>> {
        self.put_by(rows, event_order).await
    }

    /// As [`put`](Self::put), but does not sort: for the parts of a longer sequence.
    pub async fn put_in_order(&mut self, rows: &[(Key, Bytes)]) -> Result<Vec<Result<Put>>> {
        self.put_by(rows, |rows| (0..rows.len()).collect()).await
    }

    async fn put_by(
        &mut self,
        rows: &[(Key, Bytes)],
        sort: fn(&[SortKey]) -> Vec<usize>,
    ) -> Result<Vec<Result<Put>>> {
        let write = match &self.map.description().event_order {
            Some(order) => {
                let events: Vec<_> = rows.iter().map(|(key, row)| order.sort_key(key, row)).collect();
                let order = sort(&events);
                BulkWrite::new(
                    events.into_iter().map(|event| event.key).collect(),
                    order,
                    Some(&mut self.sequencer),
                )
            }
            None => in_given_order(rows),
        };
        let mode = self.mode;
        self.pace
            .send(&self.map, write, rows, move |value: &Bytes, attempt: &Attempt| put(value, mode, attempt))
            .await
    }

    /// Detects an outage: returns the first error if every row of a call failed with a transient one. Callers should stop then,
    /// because each further call would wait for its whole timeout.
    pub fn outage(answers: &[Result<Put>]) -> Option<Error> {
        let error = answers.first()?.as_ref().err()?;
        answers.iter().all(|answer| answer.as_ref().is_err_and(Error::is_transient)).then(|| error.clone())
    }

    /// Applies patches; their answers come in their order. Of two with one key the later is applied after the earlier.
    pub(super) async fn patch(&mut self, patches: &[(Key, Patch)]) -> Result<Vec<Result<Put>>> {
        self.pace
            .send(&self.map, in_given_order(patches), patches, |patch: &Patch, _: &Attempt| {
                patch.clone().into()
            })
            .await
    }
}

impl Pace {
    /// Sends the rows of a bulk write until each has its answer.
    async fn send<T>(
        &mut self,
        map: &Map,
        mut write: BulkWrite<'_, Put>,
        rows: &[(Key, T)],
        verb: impl Fn(&T, &Attempt) -> Verb,
    ) -> Result<Vec<Result<Put>>> {
        let (mut stalls, mut overloads, mut backoff) = (0, 0, RETRY);
        while let Some(batch) = write.next_batch(self.batch) {
            let ops = map.encode(
                batch.iter().map(|attempt| (&rows[attempt.row].0, verb(&rows[attempt.row].1, attempt))),
            )?;
            let puts = map.put_batch(ops).await;
            let (sent, mut answered, mut retried) = (batch.len(), 0, None);
            for (attempt, put) in batch.into_iter().zip(puts) {
                match put {
                    Err(refusal) if may_retry(&refusal) && stalls < self.max_stalls => {
                        retried = retried.or(Some(refusal))
                    }
                    answer => answered += usize::from(write.answer(attempt, answer)),
                }
            }
            self.batch =
                if answered == sent { self.batch * 2 } else { self.batch / 2 }.clamp(1, self.max_batch);
            (stalls, backoff) = if answered == 0 { (stalls + 1, backoff) } else { (0, RETRY) };
            let overload =
                retried.as_ref().filter(|refusal| answered == 0 && refusal.class == Class::Overloaded);
            overloads = if overload.is_some() { overloads + 1 } else { 0 };
            if let Some(refusal) = overload.filter(|_| overloads == MAX_OVERLOADS) {
                write.give_up(refusal);
            } else if retried.is_some() {
                tokio::time::sleep(backoff.next_delay(fastrand::u64(..))).await;
            }
        }
        Ok(write.finish())
    }
}

fn in_given_order<T>(rows: &[(Key, T)]) -> BulkWrite<'static, Put> {
    BulkWrite::new(rows.iter().map(|(key, _)| key.clone()).collect(), (0..rows.len()).collect(), None)
}

pub(super) fn put_mode(mode: LoadMode) -> v1::PutMode {
    match mode {
        LoadMode::Auto | LoadMode::Live => v1::PutMode::Always,
        LoadMode::History => v1::PutMode::History,
    }
}

fn put(value: &Bytes, mode: v1::PutMode, attempt: &Attempt) -> Verb {
    let put = v1::PutOp { value: value.clone(), mode: mode.into(), ..Default::default() };
    Verb::Put(put.with_precedence(attempt.precedence))
}

/// Whether to retry the row. `unavailable` is not retried: the session has already done so until its timeout.
fn may_retry(refusal: &Error) -> bool {
    matches!(refusal.class, Class::Deadline | Class::Overloaded)
}
