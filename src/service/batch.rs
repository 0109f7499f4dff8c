//! Batch requests. A batch is not a transaction: each element succeeds or fails independently, and its result is at its index.

use std::{
    collections::{BTreeSet, VecDeque},
    mem,
    sync::Arc,
};

use super::{
    access::Caller,
    batch_results::ResultMemory,
    idempotency::IdempotencyKey,
    pipeline::{Bulk, BulkBuilder, BulkOperation, Done},
    query::complete_key,
    service::Service,
};
use embergrid_base::{
    row::{KeyLookup, LoadMode, LoadPlan, PastEvents, PastEventsCheck, RowRef, uncounted_warning},
    types::{Error, Key, Result},
};
use embergrid_client::wire::v1::op::Verb;
use embergrid_core::{
    catalog::Action,
    partition::{MapView, Outcome},
};
use embergrid_node::budget::Reservation;

/// A batch with more malformed elements is refused entirely: building an error costs more than storing a row.
const MAX_MALFORMED: usize = 1_000;
/// The most keys that are copied at a time to see whether they have rows.
const PROBED_KEYS: usize = 1_024;

/// A decoded element of a request. The inner error refuses this element, the outer one the whole batch.
pub type Element = Result<Result<(Key, Verb)>>;

/// A batch whose elements are yet to be added. It can be sent to the thread that decodes them.
pub struct BatchBuilder {
    batch: Batch,
    operations: BulkBuilder,
}

/// A batch that is being executed.
pub struct Batch {
    bulk: Bulk,
    /// The map as it describes the latest results; it may be newer than when the batch began.
    map: Arc<MapView>,
    /// The operations of the well-formed elements.
    operations: Vec<BulkOperation>,
    /// The others, and those whose rows were not found.
    refused: VecDeque<Refused>,
    /// Operations may be far longer than their request: null columns take space, and each has a copy of an update.
    memory: Reservation,
    result_memory: ResultMemory,
    /// The number of operations whose results were taken.
    answered: usize,
    /// Results that are computed but not yet returned.
    results: VecDeque<Result<Done>>,
    past: PastEvents,
    /// The columns that its writes have changed after a window read them.
    uncounted: BTreeSet<String>,
}

/// An element that is not executed.
struct Refused {
    /// The number of operations before it.
    after: usize,
    /// None if it is malformed.
    key: Option<Key>,
    error: Error,
}

/// The result of one element of a batch.
pub enum ElementResult<'a> {
    /// It was executed on the row with this key, which the map describes.
    Done(&'a MapView, &'a Key, Done),
    /// It has failed; a malformed element has no key.
    Failed(Option<Key>, Error),
}

impl Service {
    /// Begins a batch on the rows of one map. The caller's grants are checked for each element. A batch of puts has a plan.
    pub fn batch(
        &self,
        caller: &Caller,
        map: Arc<MapView>,
        idempotency_key: Option<IdempotencyKey>,
        plan: Option<LoadPlan>,
    ) -> BatchBuilder {
        let mode = plan.as_ref().map_or(LoadMode::Live, LoadPlan::mode);
        let operations = BulkBuilder::new(map.clone(), idempotency_key, plan);
        let batch = Batch {
            bulk: Bulk::new(self.clone(), caller.clone(), map.clone()),
            operations: Vec::new(),
            refused: VecDeque::new(),
            memory: self.request_memory(caller),
            result_memory: ResultMemory::new(self, caller),
            answered: 0,
            results: VecDeque::new(),
            past: PastEvents::new(map.load_target(), mode, self.grid().time_of_day()),
            uncounted: BTreeSet::new(),
            map,
        };
        BatchBuilder { batch, operations }
    }

    /// Refuses a batch of calls to an unknown processor, unless it may be a repeat: that gets its first answers, even if the
    /// processor is gone.
    pub fn check_processor(&self, processor: &str, idempotency_key: Option<IdempotencyKey>) -> Result<()> {
        if idempotency_key.is_none() {
            self.grid.catalog().processors().select(processor)?;
        }
        Ok(())
    }
}

impl BatchBuilder {
    /// Adds all elements, and executes none.
    ///
    /// # Errors
    /// If an element refuses the batch, too many are malformed, or they exceed the node's memory for requests.
    pub fn collect(self, elements: impl Iterator<Item = Element>) -> Result<Batch> {
        let BatchBuilder { mut batch, mut operations } = self;
        for (index, element) in elements.enumerate() {
            let refuse_all = |error: Error| error.within(format_args!("nothing was done; at index {index}"));
            match element.map_err(refuse_all)? {
                Ok((key, verb)) => {
                    let operation = operations.operation(index, key, verb).map_err(refuse_all)?;
                    batch.memory.take(operation.size())?;
                    batch.operations.push(operation);
                }
                Err(error) if batch.refused.len() < MAX_MALFORMED => {
                    batch.refused.push_back(Refused { after: batch.operations.len(), key: None, error })
                }
                Err(error) => {
                    let place = format!(
                        "nothing was done, as more than {MAX_MALFORMED} rows are malformed; at index {index}"
                    );
                    return Err(error.within(place));
                }
            }
        }
        Ok(batch)
    }
}

impl Batch {
    /// Completes the keys that lack their affinity, with one scan for all. Elements without a row fail.
    pub async fn complete_keys(&mut self) -> Result<()> {
        let keys = self.operations.iter().map(|operation| &operation.key);
        let Some(mut found) = KeyLookup::new(keys) else { return Ok(()) };
        if self.map.map.schema_to_update()?.affinity().is_none() && self.are_keys_complete().await? {
            return Ok(());
        }
        self.bulk.service.find_keys(&self.bulk.caller, &self.map, &mut found).await?;
        let map = self.map.clone();
        self.map_keys(|key| complete_key(&found, &map, key).map_err(|error| map.explain_missing_row(error)));
        Ok(())
    }

    /// Whether each key without an affinity matches a row exactly. It reads before anything is written, so that the updates of a
    /// row keep their order.
    async fn are_keys_complete(&mut self) -> Result<bool> {
        for operations in self.operations.chunks(PROBED_KEYS) {
            let incomplete = operations.iter().filter(|operation| operation.key.affinity().is_none());
            let reads: Vec<_> =
                incomplete.map(|operation| BulkOperation::get(operation.key.clone())).collect();
            let mut answered = 0;
            while answered < reads.len() {
                let results = self.bulk.execute_window(&reads[answered..]).await;
                answered += results.len();
                let rows: Vec<_> = results.into_iter().map(|result| result?.read()).collect::<Result<_>>()?;
                if rows.iter().any(Option::is_none) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Replaces the key of each operation, or refuses the operation.
    fn map_keys(&mut self, replace: impl Fn(&Key) -> Result<Key>) {
        let mut earlier = mem::take(&mut self.refused);
        for (index, mut operation) in mem::take(&mut self.operations).into_iter().enumerate() {
            let after = self.operations.len();
            while let Some(refused) = earlier.pop_front_if(|refused| refused.after == index) {
                self.refused.push_back(Refused { after, ..refused });
            }
            match replace(&operation.key) {
                Ok(key) => {
                    operation.key = key;
                    self.operations.push(operation);
                }
                Err(error) => self.refused.push_back(Refused { after, key: Some(operation.key), error }),
            }
        }
        let after = self.operations.len();
        self.refused.extend(earlier.into_iter().map(|refused| Refused { after, ..refused }));
    }

    /// If the map has rolling features, executes all puts now, in the order of their events, and returns their outcomes.
    /// [`next`](Self::next) still gives the result of each element.
    pub async fn execute_events(&mut self) -> Result<Option<impl Iterator<Item = &Outcome>>> {
        let Some(order) = self.bulk.event_order() else { return Ok(None) };
        let (operations, results) = self.bulk.execute_events(order, mem::take(&mut self.operations)).await?;
        (self.operations, self.results) = (operations, results.into());
        self.map = self.bulk.service.latest(&self.map);
        Ok(Some(self.results.iter().filter_map(|result| match result {
            Ok(Done::Written(outcome)) => Some(outcome),
            _ => None,
        })))
    }

    /// The result of the next element; none after the last. Elements are executed a window at a time.
    ///
    /// Once the response is full, `reached_limit` names its limit. Then only writes that have already been executed get their
    /// results, and the other elements fail as `overloaded`. So they do if the node lacks the memory for their results.
    pub async fn next(&mut self, reached_limit: Option<&str>) -> Option<ElementResult<'_>> {
        if let Some(refused) = self.refused.pop_front_if(|refused| refused.after == self.answered) {
            return Some(ElementResult::Failed(refused.key, refused.error));
        }
        let rest @ [operation, ..] = &self.operations[self.answered..] else { return None };
        self.answered += 1;
        if self.results.is_empty() && reached_limit.is_none() {
            let window = match self.result_memory.admit(&operation.verb, rest.len().min(Bulk::WINDOW)) {
                Ok(most) => &rest[..most],
                Err(error) => return Some(ElementResult::Failed(Some(operation.key.clone()), error)),
            };
            self.results = self.bulk.execute_window(window).await.into();
            self.map = self.bulk.service.latest(&self.map);
        }
        let result =
            self.results.pop_front().filter(|_| reached_limit.is_none() || !operation.verb.is_read());
        let mut result = result.unwrap_or_else(|| Err(not_run(reached_limit.unwrap_or_default())));
        if let Ok(Done::Read(Some(record))) = &result
            && let Err(error) = self.bulk.service.check_answer(&self.bulk.caller, record.size())
        {
            result = Err(error);
        }
        Some(match result {
            Ok(done) => {
                self.result_memory.count(&operation.verb, &done);
                if let Done::Written(outcome) = &done
                    && outcome.applied
                {
                    let is_created = matches!(operation.verb, Verb::Put(_)) && !outcome.overwrote;
                    self.past.record(&operation.key, operation.value(), is_created);
                    self.uncounted.extend(outcome.uncounted().iter().cloned());
                }
                ElementResult::Done(&self.map, &operation.key, done)
            }
            Err(error) => ElementResult::Failed(Some(operation.key.clone()), error),
        })
    }

    /// After the last result: the warnings about values and events that windows have not counted.
    pub async fn warnings(&mut self) -> Vec<String> {
        let past_events = self.past_events_warning().await;
        self.uncounted.iter().map(|column| uncounted_warning(column)).chain(past_events).collect()
    }

    /// A warning if rows that were served may lack the events or labels of this batch.
    async fn past_events_warning(&mut self) -> Option<String> {
        let past = mem::take(&mut self.past);
        let check = past.check().filter(|_| self.bulk.caller.may(Action::Read(&self.map.map.name)))?;
        let found = self.may_have_windows(check).await;
        past.warning(&self.map.map.name, found)
    }

    /// Whether a replay is under way, or the check finds a row. In this order, a replay that ends meanwhile is not missed.
    async fn may_have_windows(&mut self, check: PastEventsCheck<'_>) -> Result<bool> {
        if self.bulk.service.is_replaying(&self.map) {
            return Ok(true);
        }
        match check {
            PastEventsCheck::Rows([first, last]) => {
                Ok(self.has_windows(first).await? || self.has_windows(last).await?)
            }
            PastEventsCheck::Scan(condition) => {
                self.bulk.service.has_match(&self.bulk.caller, self.map.clone(), condition).await
            }
        }
    }

    async fn has_windows(&mut self, key: &Key) -> Result<bool> {
        let read = self.bulk.execute_window(&[BulkOperation::get(key.clone())]).await.into_iter().next();
        let Some(record) = read.map_or(Ok(None), |done| done?.read())? else { return Ok(false) };
        let map = self.bulk.service.latest(&self.map);
        Ok(PastEvents::has_windows(RowRef::trusted(map.map.schema_to_update()?, record.value())?))
    }

    /// Releases the memory of the results so far, which a streamed response has passed on.
    pub fn release_results(&mut self) {
        self.result_memory.clear();
    }
}

fn not_run(limit: &str) -> Error {
    Error::overloaded(format!("not run: the response has reached {limit}"))
        .hint("send the remaining elements in another request")
}
