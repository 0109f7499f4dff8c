//! Entry processors: an operation holds its key's lock while its processor runs (protocol rule 82).

use std::sync::Arc;

use embergrid_base::{mutant::Mutant, types::Result};
use smallvec::smallvec;

use super::{
    key_locks::{MapKeyHash, OpId},
    operation::Operation,
    operations::{Completion, Operations, WaitingOperation},
    requests::Requests,
};
use crate::{
    catalog::{Invocation, ProcessorVersion},
    partition::{
        Effect, MapView, ProcessorOutput, ProcessorTask, primary::entities::committed,
        replica::histories::entity_of, scores::requests::Requester,
    },
    store::Record,
};

/// A call whose processor and row have been found.
pub(crate) struct ResolvedCall {
    pub(crate) processor: Arc<ProcessorVersion>,
    pub(crate) invocation: Arc<Invocation>,
    pub(crate) map: Arc<MapView>,
    pub(crate) row: Option<Record>,
}

impl Requests<'_> {
    /// Requests the run of a processor, and parks its operation.
    pub(crate) fn invoke(
        &mut self,
        op: Operation,
        held: Option<OpId>,
        call: ResolvedCall,
        effects: &mut Vec<Effect>,
    ) {
        let Operations { log, table } = &mut self.scoring.operations;
        let (id, request) = (held.unwrap_or_else(|| table.new_id()), &*op.request);
        if held.is_none() && !Mutant::InvokesWithoutLock.is_on() {
            table.locks.acquire(id, smallvec![MapKeyHash::of(request.map, op.hash)]);
        }
        let ResolvedCall { processor, invocation, map, row } = call;
        let entity = map.rolling.as_ref().and_then(|_| entity_of(&request.key).ok());
        let deadline_us = request.deadline_us;
        effects.push(Effect::Invoke(Box::new(ProcessorTask {
            ticket: log.score_requests.issue(Requester::Invocation(id)),
            processor,
            invocation,
            map,
            key: request.key.clone(),
            row,
            now: log.partition_time(),
            deadline_us,
            history: entity.and_then(|entity| committed(&log.state.store, request.map, entity.packed())),
            ready_series: log.head.definitions.get(&request.map).map_or(0, |definition| definition.ready),
        })));
        self.scoring.operations.park(id, WaitingOperation { op, deadline_us, scoring: None });
    }

    /// Goes on with the operation of a processor that has ended, unless its deadline has passed. The deadline of its scores starts now.
    pub(crate) fn handle_output(
        &mut self,
        id: OpId,
        result: Result<ProcessorOutput>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(WaitingOperation { op, .. }) = self.scoring.operations.unpark(id) else { return };
        let admitted_us = self.scoring.operations.log.context.now.mono_us;
        match result {
            Ok(output) => {
                self.start(Operation { output: Some(Box::new(output)), admitted_us, ..op }, Some(id), effects)
            }
            Err(error) => self.scoring.operations.complete(op, Some(id), Completion::refusal(error), effects),
        }
    }
}
