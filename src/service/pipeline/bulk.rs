//! Bulk execution: many operations from one request, answered in order and retried like [single](super::single) ones.

use std::{collections::HashSet, future::poll_fn, sync::Arc};

use tokio::{task::yield_now, time::sleep};

use super::{
    Answer, AnswerSink, Operation, Pipeline,
    single::{Done, Failure, RETRY_FOR, SingleAnswer, unexpected, unknown_outcome},
};
use crate::{access::Caller, service::Service};
use embergrid_base::{
    session::{Attempt, BulkWrite, Sequencer},
    types::{Class, Error, Key, Result, SessionId},
};
use embergrid_client::wire::v1::op::Verb;
use embergrid_core::partition::MapView;
use embergrid_node::runtime::RetryBudget;

/// The maximum number of operations in flight. The task yields to other requests between windows.
const WINDOW: usize = 64;

/// Executes operations on the rows of one map, window by window. Those on equal keys take effect in their order.
pub struct Bulk {
    service: Arc<Service>,
    caller: Caller,
    map: Arc<MapView>,
    /// The retry budget, shared by all windows from a failure until a retry succeeds. So a partition that is
    /// down delays the request only once.
    retries: Option<RetryBudget>,
}

impl Bulk {
    /// Prepares to execute operations for `caller`, whose grants are checked for each of them.
    pub fn new(service: Arc<Service>, caller: Caller, map: Arc<MapView>) -> Self {
        Bulk { service, caller, map, retries: None }
    }

    /// Executes puts on a map with rolling features, in the sequence of indices in `order`. Retries preserve
    /// the order within each entity. Returns a result for each put. The keys must include their affinities.
    pub async fn execute_events(
        &mut self,
        keys: Vec<Key>,
        order: Vec<usize>,
        operations: &[(Key, Verb)],
    ) -> Vec<Result<Done>> {
        let mut sequencer = Sequencer::new(fastrand::u64(..));
        let mut write = BulkWrite::new(keys.clone(), order, Some(&mut sequencer));
        while let Some(batch) = write.next_batch(WINDOW) {
            let chained = |Attempt { row, precedence }: &Attempt| {
                let verb = match operations[*row].1.clone() {
                    Verb::Put(put) => Verb::Put(put.with_precedence(*precedence)),
                    other => other,
                };
                (keys[*row].clone(), verb)
            };
            let window: Vec<_> = batch.iter().map(chained).collect();
            for (attempt, result) in batch.into_iter().zip(self.execute_window(&window).await) {
                write.answer(attempt, result);
            }
        }
        write.finish()
    }

    /// Executes a prefix of the operations, at least one unless there are none, and returns their results.
    pub async fn execute_window(&mut self, operations: &[(Key, Verb)]) -> Vec<Result<Done>> {
        yield_now().await;
        let window = &operations[..window_len(operations)];
        let Service { grid, limits, .. } = &*self.service;
        let answers = window.iter().map(|(key, verb)| SingleAnswer::new(&self.map, key, verb)).collect();
        let mut pipeline = Pipeline::open(grid.clone(), *limits, SessionId::default(), &self.caller, answers);
        let mut failure = attempt(&mut pipeline, &self.map, window).await;
        while let Some(error) = failure {
            let now_us = grid.mono_us();
            let retries =
                self.retries.get_or_insert(RetryBudget::until(now_us + RETRY_FOR.as_micros() as u64));
            let Ok(pause) = retries.next_pause(error, now_us, fastrand::u64(..)) else { break };
            sleep(pause).await;
            pipeline.refresh();
            failure = attempt(&mut pipeline, &self.map, window).await;
            if failure.is_none() {
                self.retries = None;
            }
        }
        pipeline.answers().drain(..).map(conclude).collect()
    }
}

/// The length of the next window. It ends before a repeated key, because a retry or another node might
/// reorder the two operations.
fn window_len(operations: &[(Key, Verb)]) -> usize {
    let mut keys = HashSet::with_capacity(WINDOW);
    operations.iter().take(WINDOW).take_while(|(key, _)| keys.insert(key.packed())).count()
}

/// Executes the operations that have no final answer. Returns the error of one that may be retried.
async fn attempt(
    pipeline: &mut Pipeline<Vec<SingleAnswer<'_>>>,
    map: &MapView,
    window: &[(Key, Verb)],
) -> Option<Error> {
    let mut batch = pipeline.begin();
    for (tag, (key, verb)) in (0..).zip(window) {
        if matches!(batch.pipeline.answers[tag as usize].result, None | Some(Err(Failure::Transient(_)))) {
            let (map, key, verb) = (map.map.id, key.clone(), verb.clone());
            batch.push(Operation { tag, number: 0, map, key, deadline_ms: 0, verb, encoded: None });
        }
    }
    batch.submit();
    while pipeline.under_way() > 0 {
        poll_fn(|cx| pipeline.poll_answers(cx)).await;
    }
    pipeline.answers.iter().find_map(|answer| match &answer.result {
        Some(Err(Failure::Transient(error))) => Some(error.clone()),
        _ => None,
    })
}

fn conclude(answer: SingleAnswer<'_>) -> Result<Done> {
    answer.result.ok_or_else(unexpected)?.map_err(|failure| match failure {
        Failure::Transient(error) => Error { class: Class::Unavailable, ..error }.hint("retry in a moment"),
        Failure::Unknown(error) => unknown_outcome(Class::Unavailable, error),
        Failure::Final(error) => error,
    })
}

/// The tag of an operation is its index.
impl AnswerSink for Vec<SingleAnswer<'_>> {
    fn push(&mut self, tag: u32, answer: Answer<'_>) {
        if let Some(slot) = self.get_mut(tag as usize) {
            slot.push(tag, answer);
        }
    }

    fn bytes(&self) -> usize {
        0
    }

    fn needs_rows(&self) -> bool {
        true
    }
}
