//! The stage `Process`: an operation holds its key's lock while its entry processor runs (protocol rule 82).

use std::sync::Arc;

use embergrid_catalog::{Invocation, ProcessorVersion};
use embergrid_types::Result;

use super::{Next, Stage, WritePath, operation::Operation, wake::Wake};
use crate::{
    partition::{
        commit::entities::committed,
        messages::{
            effect::Effect,
            invocation::{ProcessorOutput, ProcessorTask},
        },
        replica::window_states::entity_of,
        request::OpId,
        scores::requests::Requester,
        view::MapView,
    },
    store::Record,
};

/// A call whose processor and row have been found.
#[derive(Debug)]
pub(super) struct ProcessorCall {
    pub(super) processor: Arc<ProcessorVersion>,
    pub(super) invocation: Arc<Invocation>,
    pub(super) map: Arc<MapView>,
    pub(super) row: Option<Record>,
}

impl WritePath<'_> {
    /// Requests the run of the processor.
    pub(super) fn process(
        &mut self,
        op: &Operation,
        call: Box<ProcessorCall>,
        effects: &mut Vec<Effect>,
    ) -> Next {
        let log = &mut self.log;
        let request = &*op.request;
        let entity = call.map.rolling.as_ref().and_then(|_| entity_of(&request.key).ok());
        effects.push(Effect::Invoke(Box::new(ProcessorTask {
            ticket: log.score_requests.issue(Requester::Invocation(self.table.id_for(op))),
            processor: call.processor.clone(),
            invocation: call.invocation.clone(),
            map: call.map.clone(),
            key: request.key.clone(),
            row: call.row.clone(),
            now: log.partition_time(),
            deadline_us: request.deadline_us,
            window_state: entity.and_then(|entity| committed(&log.state.store, request.map, entity.packed())),
            ready_series: log.head.ready_series(request.map),
        })));
        Next::Wait { stage: Stage::Process(call), until_us: request.deadline_us }
    }

    /// Takes the result of a processor.
    pub(crate) fn handle_output(
        &mut self,
        id: OpId,
        result: Result<ProcessorOutput>,
        effects: &mut Vec<Effect>,
    ) {
        let wake = match result {
            Ok(output) => Wake::Output(Box::new(output)),
            Err(error) => Wake::Failed(Box::new(error)),
        };
        self.wake(id, wake, effects);
    }
}
