//! Batch requests. A batch is not a transaction: each element succeeds or fails independently, and its result
//! is at its index.
//!
//! An adapter adds the decoded elements to a [`BatchBuilder`], and then takes their results from
//! [`Batch::next`], in order. The elements are executed a *window* (a limited run of them) at a time, so a
//! batch can stop when its response is full.
//!
//! The [pipeline](crate::pipeline) executes the elements, and [`results`] accounts for the memory of their
//! results.

mod results;

use std::{collections::VecDeque, mem, sync::Arc};

use embergrid_api::resource::decision::FALLBACK_SUFFIX;
use embergrid_base::{
    load::{Fault, Load, LoadInput, LoadPlan, LoadReport, PastEventsCheck, Receipt, RowOutcome},
    row::{Found, KeySearch, RowRef},
};
use embergrid_catalog::Action;
use embergrid_client::wire::v1::op::Verb;
use embergrid_core::partition::{MapView, Outcome};
use embergrid_definitions::expr;
use embergrid_node::budget::Reservation;
use embergrid_types::{Error, ErrorDetail, Key, Result};

use self::results::ResultMemory;
use crate::{
    access::Caller,
    pipeline::{Bulk, BulkBuilder, BulkOperation, Done, idempotency::IdempotencyKey},
    query::complete_key,
    service::Service,
};

/// A batch with more malformed elements is rejected entirely: building an error costs more than storing a
/// row.
const MAX_MALFORMED: usize = 1_000;
/// The most keys that are copied at a time to see whether they have rows.
const PROBED_KEYS: usize = 1_024;

/// A decoded element of a request.
pub type Element = std::result::Result<(Key, Verb), Fault>;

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
    /// The malformed elements, and those whose rows were not found.
    rejected: VecDeque<Rejected>,
    /// Operations may be far longer than their request: null columns take space, and each has a copy of an
    /// update.
    memory: Reservation,
    result_memory: ResultMemory,
    /// The number of operations whose results were taken.
    answered: usize,
    /// Results that are computed but not yet returned.
    results: VecDeque<Result<Done>>,
    /// The number of results that were returned, including those of rejected elements.
    returned: u64,
    /// The bookkeeping of a load, which checks and counts puts and patches. Of other writes it only collects
    /// the warnings.
    load: Load<Done>,
}

/// An element that is not executed.
struct Rejected {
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
    /// Begins a batch on the rows of one map. The caller's grants are checked for each element. A batch of
    /// puts or patches is a *load*, and has a `plan` that says how its rows are checked and ordered.
    pub fn batch(
        &self,
        caller: &Caller,
        map: Arc<MapView>,
        idempotency_key: Option<IdempotencyKey>,
        plan: Option<LoadPlan>,
    ) -> BatchBuilder {
        let operations = BulkBuilder::new(map.clone(), idempotency_key);
        let batch = Batch {
            bulk: Bulk::new(self.clone(), caller.clone(), map.clone()),
            operations: Vec::new(),
            rejected: VecDeque::new(),
            memory: self.request_memory(caller),
            result_memory: ResultMemory::new(self, caller),
            answered: 0,
            results: VecDeque::new(),
            returned: 0,
            load: Load::new(plan.unwrap_or_default(), LoadInput::Rows, fastrand::u64(..)),
            map,
        };
        BatchBuilder { batch, operations }
    }

    /// Rejects a batch of calls to an unknown processor, unless it may be a repeat: that gets its first
    /// answers, even if the processor is gone.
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
    /// If an element rejects the batch, too many are malformed, or they exceed the node's memory for
    /// requests.
    pub fn collect(self, elements: impl Iterator<Item = Element>) -> Result<Batch> {
        let BatchBuilder { mut batch, mut operations } = self;
        for (index, element) in elements.enumerate() {
            // The operation gets its identity for retries first, because `admit` may add the current time to
            // a row's labels, and that would differ in a retry.
            let fault =
                match element.and_then(|(key, verb)| batch.admit(operations.operation(index, key, verb))) {
                    Ok(operation) => {
                        batch.memory.take(operation.size())?;
                        batch.operations.push(operation);
                        continue;
                    }
                    Err(fault) => fault,
                };

            let reject_all = |error: Error| {
                error
                    .within(format_args!("nothing was done; at index {index}"))
                    .detail(ErrorDetail::Element(index))
            };
            let error = batch.load.reject(fault).map_err(reject_all)?;
            if batch.rejected.len() == MAX_MALFORMED {
                return Err(error.within(format_args!(
                    "nothing was done, because more than {MAX_MALFORMED} rows are malformed; at index {index}"
                )));
            }
            batch.rejected.push_back(Rejected { after: batch.operations.len(), key: None, error });
        }

        batch.bulk.set_len(batch.operations.len());

        // Only the events of a map with rolling features have an order in which they must be written.
        if batch.load.plan().order().is_some() {
            batch.load.queue(batch.operations.iter().map(|put| (&put.key, put.verb.row())));
        }
        Ok(batch)
    }
}

impl Batch {
    /// Checks a put or a patch against the load's plan. A put gets the row that the load returns, if that has
    /// added times to it.
    fn admit(&mut self, mut operation: BulkOperation) -> std::result::Result<BulkOperation, Fault> {
        if matches!(operation.verb, Verb::Put(_) | Verb::Patch(_))
            && let Some(dated) = self.load.admit(&operation.key, operation.verb.row())?
            && let Verb::Put(put) = &mut operation.verb
        {
            put.value = dated.into();
        }
        Ok(operation)
    }

    /// Completes the keys that lack their affinity (the part that decides the partition), with one scan for
    /// all. Elements without a row fail.
    pub async fn complete_keys(&mut self) -> Result<()> {
        let keys = self.operations.iter().map(|operation| &operation.key);
        let Some(mut found) = KeySearch::new(keys) else { return Ok(()) };

        let may_be_complete = self.map.map.schema_to_update()?.affinity().is_none();
        if may_be_complete && self.are_keys_complete().await? {
            return Ok(());
        }
        self.bulk.service.find_keys(&self.bulk.caller, &self.map, &mut found).await?;
        self.replace_keys(&found, may_be_complete);
        Ok(())
    }

    /// Whether each key without an affinity matches a row exactly. It reads before anything is written, so
    /// that the updates of a row keep their order.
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

    /// Replaces the key of each operation, or rejects the operation.
    fn replace_keys(&mut self, found: &KeySearch, may_be_complete: bool) {
        let mut earlier = mem::take(&mut self.rejected);
        for (index, mut operation) in mem::take(&mut self.operations).into_iter().enumerate() {
            let after = self.operations.len();
            while let Some(rejected) = earlier.pop_front_if(|rejected| rejected.after == index) {
                self.rejected.push_back(Rejected { after, ..rejected });
            }
            match complete_key(found, &self.map, &operation.key) {
                Ok(key) => {
                    operation.key = key;
                    self.operations.push(operation);
                }
                Err(error) => {
                    let is_absent = found.find(&operation.key) == Found::Absent;
                    if is_absent && may_be_complete {
                        // Its partition gives the same answer, and records it for a repeat with an
                        // idempotency key.
                        self.operations.push(operation);
                        continue;
                    }
                    self.load.record(Ok(if is_absent { RowOutcome::Absent } else { RowOutcome::Ambiguous }));
                    let error = self.map.explain_missing_row(error);
                    self.rejected.push_back(Rejected { after, key: Some(operation.key), error });
                }
            }
        }

        let after = self.operations.len();
        self.rejected.extend(earlier.into_iter().map(|rejected| Rejected { after, ..rejected }));
    }

    /// The result of the next element; none after the last. Elements are executed a window at a time, except
    /// for ordered events, which are executed all at once.
    ///
    /// Once the response is full, `reached_limit` names its limit. Then only writes that have already been
    /// executed get their results, and the other elements fail as `overloaded`. They also fail in that way if
    /// the node lacks the memory for their results.
    pub async fn next(&mut self, reached_limit: Option<&str>) -> Option<ElementResult<'_>> {
        let position = self.returned;
        self.returned += 1;
        if let Some(rejected) = self.rejected.pop_front_if(|rejected| rejected.after == self.answered) {
            return Some(ElementResult::Failed(rejected.key, rejected.error));
        }

        let rest @ [operation, ..] = &self.operations[self.answered..] else { return None };
        self.answered += 1;

        if self.results.is_empty() && reached_limit.is_none() {
            let window = match self.result_memory.admit(&operation.verb, rest.len().min(Bulk::WINDOW)) {
                Ok(most) => &rest[..most],
                Err(error) => return Some(ElementResult::Failed(Some(operation.key.clone()), error)),
            };
            self.results = VecDeque::from(match self.load.plan().order() {
                Some(_) => self.bulk.execute_events(&mut self.load, rest).await,
                None => self.bulk.execute_window(window).await,
            });
            self.map = self.bulk.service.latest(&self.map);
        }

        // Once the response is full, the result of a read is dropped. That of an executed write must be
        // reported.
        let is_dropped = reached_limit.is_some() && operation.verb.is_read();
        let executed = self.results.pop_front();
        let result = if is_dropped { None } else { executed };
        let mut result = result.unwrap_or_else(|| Err(not_run(reached_limit.unwrap_or_default())));
        if let Ok(Done::Read(Some(record))) = &result
            && let Err(error) = self.bulk.service.check_answer(&self.bulk.caller, record.size())
        {
            result = Err(error);
        }

        match &result {
            Ok(Done::Read(_)) => {}
            Ok(Done::Written(outcome)) => {
                self.load.record(Ok(row_outcome(&self.map, position, operation, outcome)))
            }
            Err(error) => self.load.record(Err(error)),
        }
        Some(match result {
            Ok(done) => {
                self.result_memory.count(&operation.verb, &done);
                ElementResult::Done(&self.map, &operation.key, done)
            }
            Err(error) => ElementResult::Failed(Some(operation.key.clone()), error),
        })
    }

    /// The report, after the last result. Of a batch without a plan, only the warnings apply.
    pub async fn report(&mut self) -> LoadReport {
        let found = self.may_have_windows().await;
        self.load.report(&self.map.map.name, found)
    }

    /// Whether the map may already have rows whose time windows were computed, and so lack the past events of
    /// this load. (These are the windows of rolling features, not those of a batch.) That is so if a replay
    /// (the backfill's pass over the rows) is under way, or the load's check finds such a row. The replay is
    /// tested first, so that one which ends meanwhile is not missed.
    async fn may_have_windows(&mut self) -> Result<bool> {
        let Batch { bulk, map, load, .. } = self;
        let Some(check) = load.past_events_check() else { return Ok(false) };
        if !bulk.caller.may(Action::Read(&map.map.name)) {
            return Ok(false);
        }
        if bulk.service.grid.catalog().is_replaying(map.map.id) {
            return Ok(true);
        }

        Ok(match check {
            PastEventsCheck::Rows([first, last]) => {
                has_windows(bulk, map, first).await? || has_windows(bulk, map, last).await?
            }
            PastEventsCheck::Scan(condition, parameters) => {
                let condition = expr::bind(&condition, &parameters)?.into_owned();
                bulk.service.has_match(&bulk.caller, map.clone(), condition).await?
            }
        })
    }

    /// Releases the memory of the results so far, which a streamed response has passed on.
    pub fn release_results(&mut self) {
        self.result_memory.clear();
    }
}

/// Whether the row with this key exists, and has had its time windows computed.
async fn has_windows(bulk: &mut Bulk, map: &Arc<MapView>, key: &Key) -> Result<bool> {
    let read = bulk.execute_window(&[BulkOperation::get(key.clone())]).await.into_iter().next();
    let Some(record) = read.map_or(Ok(None), |done| done?.read())? else { return Ok(false) };
    let map = bulk.service.latest(map);
    Ok(PastEventsCheck::has_windows(RowRef::trusted(map.map.schema_to_update()?, record.value())?))
}

fn row_outcome<'a>(
    map: &'a MapView,
    position: u64,
    operation: &'a BulkOperation,
    outcome: &'a Outcome,
) -> RowOutcome<Receipt<'a>> {
    if outcome.queued {
        return RowOutcome::Queued;
    }
    if !outcome.applied {
        return RowOutcome::Absent;
    }
    let record = outcome.record.as_ref();
    let mut decisions = record.into_iter().flat_map(|record| map.decisions(record));
    RowOutcome::Applied(Receipt {
        position,
        row: (&operation.key, operation.verb.row()),
        has_scores: record.is_some_and(|record| record.lineage().len() > 0),
        unscored: record.and_then(|record| Some(map.unscored(record).next()?.cause.reason())),
        too_late: outcome.too_late,
        overwrote: outcome.overwrote,
        unordered: outcome.unordered,
        missed: map.missed_read(outcome),
        has_fallback: decisions.any(|(_, value)| value.ends_with(FALLBACK_SUFFIX)),
        uncounted: outcome.uncounted(),
        ignored: outcome.ignored(),
    })
}

fn not_run(limit: &str) -> Error {
    Error::overloaded(format!("not run: the response has reached {limit}"))
        .hint("send the remaining elements in another request")
}
