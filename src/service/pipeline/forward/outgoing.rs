//! The sending end of forwarding: batches a client's operations for the nodes that lead their partitions, and
//! passes the replies on.
//!
//! Each operation in flight has a slot in a slab. It travels with its slot as its tag, by which the reply
//! finds the client's own tag again. Every operation gets exactly one answer: if a call fails or omits a
//! reply, the answer is [`Answer::Unanswered`].

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use embergrid_client::wire::{Elements, Packed, TAG, TraceParent, v1};
use embergrid_net::{Call, Raw};
use embergrid_node::{budget::Tenant, runtime::Grid};
use embergrid_types::{CallError, Class, Error, MapId, NodeId, Result, SessionId};
use slab::Slab;

use super::{BATCH_BYTES, ForwardedBatch};
use crate::{
    flow_control::throttle::in_flight_len,
    peers::CALL_TIMEOUT,
    pipeline::{
        answer::{Answer, AnswerSink},
        idempotency::KeyedWrite,
        operation::Operation,
    },
    service::Service,
    write_tracing::{ForwardSpans, WriteTracer},
};

/// The maximum number of concurrent calls to one node. Further operations join the next batch.
const CALLS_PER_NODE: usize = 4;
/// The protobuf field number of an operation's `deadline_ms`.
const DEADLINE: u32 = 5;
/// The protobuf field number of the replies in a frame.
const REPLIES: u32 = 2;

/// Sends operations to the nodes that lead their partitions, in batches.
///
/// Batches for one node are sent in order, but the node may execute a later one first. Request numbers make
/// that safe; a client that needs one write before another waits for its reply.
pub(in crate::pipeline) struct Forwarder {
    grid: Grid,
    tracer: Arc<WriteTracer>,
    session: SessionId,
    tenant: Tenant,
    needs_rows: bool,
    nodes: BTreeMap<NodeId, Outbox>,
    /// Operations without a reply, including those in queued batches.
    under_way: Slab<Forwarded>,
    /// The total size of the operations in flight.
    bytes: usize,
    /// Polled by the pipeline's own task, so they progress only while the client reads its replies.
    calls: Vec<Pin<Box<dyn Future<Output = Returned> + Send>>>,
    last_batch: u64,
    /// The number of writes that have been queued since all queues were last empty.
    new_writes: usize,
}

/// Batches for one node.
#[derive(Default)]
struct Outbox {
    waiting: VecDeque<UnsentBatch>,
    calls: usize,
}

/// A batch that has not been sent yet.
struct UnsentBatch {
    number: u64,
    is_bulk: bool,
    since_us: u64,
    ops: Packed<3>,
    keyed: Vec<(u32, KeyedWrite)>,
    traces: Vec<(u32, TraceParent)>,
    spans: ForwardSpans,
    written: BTreeSet<MapId>,
    slots: Vec<usize>,
}

/// An operation without a reply.
struct Forwarded {
    tag: u32,
    bytes: usize,
    batch: u64,
}

/// A batch whose call has ended.
struct Returned {
    node: NodeId,
    number: u64,
    slots: Vec<usize>,
    spans: ForwardSpans,
    replies: std::result::Result<Raw, CallError>,
}

impl UnsentBatch {
    fn new(number: u64, is_bulk: bool, since_us: u64) -> Self {
        UnsentBatch {
            number,
            is_bulk,
            since_us,
            ops: Packed::default(),
            keyed: Vec::new(),
            traces: Vec::new(),
            spans: ForwardSpans::default(),
            written: BTreeSet::new(),
            slots: Vec::new(),
        }
    }

    fn fits(&self, bytes: usize) -> bool {
        self.ops.is_empty() || self.ops.len() + bytes <= BATCH_BYTES
    }

    fn push(&mut self, operation: Operation<'_>, slot: usize, now_us: u64) {
        self.slots.push(slot);
        if !operation.verb.is_read() {
            self.written.insert(operation.map);
        }

        // Fewer than 2^32 operations are in flight.
        let tag = slot as u32;
        if let Some(keyed) = operation.keyed {
            self.keyed.push((tag, *keyed));
        }

        let deadline_ms = self.deadline_ms(operation.deadline_ms, now_us);
        match operation.encoded {
            Some(encoded) if deadline_ms == operation.deadline_ms => {
                self.ops.push_with(encoded, &[(TAG, tag)])
            }
            Some(encoded) => self.ops.push_with(encoded, &[(TAG, tag), (DEADLINE, deadline_ms)]),
            None => self.ops.push(&v1::Op {
                cluster: None,
                idempotency_key: None,
                occurrence: 0,
                traceparent: None,
                tag,
                number: operation.number,
                map: operation.map.0,
                key: Bytes::copy_from_slice(operation.key.packed()),
                deadline_ms,
                verb: Some(operation.verb),
            }),
        }
    }

    /// Converts a deadline relative to now into one relative to the batch's creation.
    fn deadline_ms(&self, deadline_ms: u32, now_us: u64) -> u32 {
        let late_ms = now_us.saturating_sub(self.since_us) / 1_000;
        match deadline_ms {
            0 => 0,
            _ => u32::try_from(u64::from(deadline_ms) + late_ms).unwrap_or(u32::MAX),
        }
    }
}

impl Forwarder {
    pub(in crate::pipeline) fn new(
        service: &Service,
        session: SessionId,
        tenant: Tenant,
        needs_rows: bool,
    ) -> Self {
        Forwarder {
            grid: service.grid.clone(),
            tracer: service.tracer.clone(),
            session,
            tenant,
            needs_rows,
            nodes: BTreeMap::new(),
            under_way: Slab::new(),
            bytes: 0,
            calls: Vec::new(),
            last_batch: 0,
            new_writes: 0,
        }
    }

    /// The number of operations in flight.
    pub(in crate::pipeline) fn under_way(&self) -> usize {
        self.under_way.len()
    }

    /// The total size of the operations in flight, in bytes.
    pub(in crate::pipeline) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Queues an operation for another node.
    pub(in crate::pipeline) fn push(
        &mut self,
        node: NodeId,
        operation: Operation<'_>,
        is_bulk: bool,
        now_us: u64,
    ) {
        let tag = operation.tag;
        let bytes = operation.size();

        let outbox = self.nodes.entry(node).or_default();
        if outbox.waiting.back().is_none_or(|batch| !batch.fits(bytes) || batch.is_bulk != is_bulk) {
            self.last_batch += 1;
            outbox.waiting.push_back(UnsentBatch::new(self.last_batch, is_bulk, now_us));
        }
        let Some(batch) = outbox.waiting.back_mut() else { return };

        let slot = self.under_way.insert(Forwarded { tag, bytes, batch: batch.number });
        self.bytes += bytes;
        if !operation.verb.is_read() {
            self.new_writes += 1;
            if let Some(parent) = operation.trace {
                batch.traces.push((slot as u32, batch.spans.begin(&self.tracer, parent, now_us)));
            }
        }
        batch.push(operation, slot, now_us);
    }

    /// Sends queued batches, up to the limit of concurrent calls per node. Without a `timeout`, a call lasts
    /// long enough for its writes to get their scores.
    pub(in crate::pipeline) fn send(&mut self, acknowledged_below: u64, timeout: Option<Duration>) {
        // The receiver's throttle uses this number to decide whether this is a long batch.
        let writes = in_flight_len(self.under_way.len()).unwrap_or(self.new_writes);

        for (&node, outbox) in &mut self.nodes {
            while outbox.calls < CALLS_PER_NODE
                && let Some(UnsentBatch {
                    number,
                    is_bulk,
                    since_us,
                    ops,
                    keyed,
                    traces,
                    spans,
                    written,
                    slots,
                }) = outbox.waiting.pop_front()
            {
                outbox.calls += 1;
                let view = self.grid.view();
                let timeout =
                    timeout.unwrap_or_else(|| CALL_TIMEOUT + view.longest_wait(written.iter().copied()));
                let batch = ForwardedBatch {
                    session: self.session,
                    acknowledged_below,
                    tenant: self.tenant,
                    written,
                    writes,
                    is_bulk,
                    catalog: view.version,
                    waited_us: self.grid.mono_us().saturating_sub(since_us),
                    needs_rows: self.needs_rows,
                    ops: Raw(ops.into_bytes()),
                    keyed,
                    traces,
                };
                let call = send(self.grid.clone(), node, batch, timeout);
                self.calls.push(Box::pin(async move {
                    Returned { node, number, slots, spans, replies: call.await }
                }));
            }
        }

        if self.nodes.values().all(|outbox| outbox.waiting.is_empty()) {
            self.new_writes = 0;
        }
    }

    /// Delivers the replies from other nodes. If there are none, the next one wakes the task.
    pub(in crate::pipeline) fn poll_answers(
        &mut self,
        cx: &mut Context<'_>,
        answers: &mut impl AnswerSink,
    ) -> Poll<()> {
        let mut returned = Vec::new();
        self.calls.retain_mut(|call| match call.as_mut().poll(cx) {
            Poll::Ready(batch) => {
                returned.push(batch);
                false
            }
            Poll::Pending => true,
        });
        if returned.is_empty() {
            return Poll::Pending;
        }

        for batch in returned {
            self.finish(batch, answers);
        }
        Poll::Ready(())
    }

    /// Answers every operation of a batch.
    fn finish(&mut self, batch: Returned, answers: &mut impl AnswerSink) {
        let Returned { node, number, slots, spans, replies } = batch;
        if let Some(outbox) = self.nodes.get_mut(&node) {
            outbox.calls = outbox.calls.saturating_sub(1);
        }

        let failure = match &replies {
            Ok(_) => None,
            Err(CallError::NotDone(error) | CallError::Unknown(error)) => Some(error.class),
        };
        spans.end(&self.tracer, &self.grid, node, failure);

        let passed_on =
            replies.and_then(|replies| self.pass_on(number, replies, answers).map_err(CallError::Unknown));
        let explain = |error| self.grid.note_lost_majority(unanswered(node, error));
        let error = match passed_on {
            Ok(()) => {
                CallError::Unknown(Error::internal(format!("node {node} did not reply to every operation")))
            }
            Err(CallError::NotDone(error)) => CallError::NotDone(explain(error)),
            Err(CallError::Unknown(error)) => CallError::Unknown(explain(error)),
        };

        // Fail the operations that are still in flight. After a complete reply there are none.
        for slot in slots {
            if let Some(forwarded) = self.remove(slot, number) {
                self.grid.metrics().forward_failed();
                answers.push(forwarded.tag, Answer::Unanswered(error.clone()));
            }
        }
    }

    /// Passes each reply of a batch to `answers`, under the client's own tag.
    fn pass_on(&mut self, batch: u64, Raw(replies): Raw, answers: &mut impl AnswerSink) -> Result<()> {
        let malformed = || Error::internal("its reply is malformed");
        let mut replies = Elements::read(replies, REPLIES).ok_or_else(malformed)?;
        let newest = self.grid.newest_view();
        while let Some(reply) = replies.read_next() {
            let slot = reply.tag().map_err(|_| malformed())?;
            if let Some(forwarded) = self.remove(slot as usize, batch) {
                answers.push(forwarded.tag, Answer::Forwarded(reply, &newest));
            }
        }
        Ok(())
    }

    /// Removes an operation if it belongs to the batch. Its slot may have been reused since.
    fn remove(&mut self, slot: usize, batch: u64) -> Option<Forwarded> {
        if self.under_way.get(slot)?.batch != batch {
            return None;
        }
        let forwarded = self.under_way.try_remove(slot)?;
        self.bytes -= forwarded.bytes;
        Some(forwarded)
    }
}

/// Sends a batch and returns the encoded replies. Only a batch that was never sent is known not to have been
/// executed.
async fn send(
    grid: Grid,
    node: NodeId,
    batch: ForwardedBatch,
    timeout: Duration,
) -> std::result::Result<Raw, CallError> {
    // A call to a node that is down would be abandoned right after sending, with an unknown outcome.
    if !grid.catalog().is_up(node) || !grid.net().is_some_and(|net| net.reaches(node, ForwardedBatch::LANE)) {
        return Err(CallError::NotDone(Error::unavailable("the node is not connected")));
    }

    let since_us = grid.mono_us();
    let answer = grid.call_node(node, &batch, timeout).await.map_err(CallError::Unknown)?;

    // The rows in the replies may have a schema that this node does not know yet. Wait until it does.
    if let Some(newer) = answer.catalog.filter(|newer| newer.is_needed_beside(&grid.newest_view())) {
        let left = timeout.saturating_sub(Duration::from_micros(grid.mono_us().saturating_sub(since_us)));
        let behind =
            |_| Err(Error::unavailable("this node has not received the catalog that describes the reply"));
        tokio::time::timeout(left, grid.adopt(newer.version))
            .await
            .unwrap_or_else(behind)
            .map_err(CallError::Unknown)?;
    }
    Ok(answer.replies)
}

/// Makes a forwarding error transient. That is safe because a session retries with the same request numbers.
fn unanswered(node: NodeId, error: Error) -> Error {
    Error { class: Class::Unavailable, ..error.within(format_args!("forwarded to node {node}")) }
}

#[cfg(test)]
mod tests {
    use embergrid_types::Key;

    use super::*;

    fn operation(tag: u32, deadline_ms: u32) -> Operation<'static> {
        let verb = v1::op::Verb::Get(v1::GetOp::default());
        Operation {
            tag,
            number: 0,
            keyed: None,
            map: MapId(5),
            key: Key::from(1),
            deadline_ms,
            verb,
            trace: None,
            has_final_key: false,
            encoded: None,
        }
    }

    /// Decodes the operations of a batch, as the receiving node does.
    fn decoded(batch: UnsentBatch) -> Vec<v1::Op> {
        let mut elements = Elements::read(batch.ops.into_bytes(), 3).unwrap();
        let mut ops = Vec::new();
        while let Some(element) = elements.read_next() {
            ops.push(element.decode().unwrap());
        }
        ops
    }

    #[test]
    fn operations_leave_under_their_slots_and_deadlines_count_from_the_start_of_the_batch() {
        let cases = [(0, 1_000_000), (50, 1_000_000), (50, 1_030_500), (0, 1_030_500)];
        let mut built = UnsentBatch::new(1, false, 1_000_000);
        let mut received = UnsentBatch::new(1, false, 1_000_000);
        for (slot, (deadline_ms, now_us)) in cases.into_iter().enumerate() {
            built.push(operation(77, deadline_ms), slot + 10, now_us);
            let mut packed = Packed::<3>::default();
            packed.push(&v1::Op { tag: 77, map: 5, deadline_ms, ..Default::default() });
            let mut elements = packed.elements();
            let encoded = elements.read_next();
            received.push(Operation { encoded, ..operation(77, deadline_ms) }, slot + 10, now_us);
        }
        for batch in [built, received] {
            assert_eq!(batch.slots, [10, 11, 12, 13]);
            let seen: Vec<_> = decoded(batch).iter().map(|op| (op.tag, op.deadline_ms, op.map)).collect();
            assert_eq!(seen, [(10, 0, 5), (11, 50, 5), (12, 80, 5), (13, 0, 5)]);
        }
    }

    #[test]
    fn an_unanswered_operation_may_be_retried_and_names_the_node() {
        let error = unanswered(NodeId(7), Error::deadline("it did not answer").hint("wait"));
        assert_eq!(
            error,
            Error::unavailable("forwarded to node 0000000000000007: it did not answer").hint("wait")
        );
    }
}
