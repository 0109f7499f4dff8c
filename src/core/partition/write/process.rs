//! The stage `Process`: an operation holds its key's lock while its entry processor runs (protocol rule 82).
//!
//! An *entry processor* is a user's WebAssembly module that reads and changes one row. The core does not run
//! it: it emits [`Effect::Invoke`] with all that the module may read, and parks the operation. The output
//! comes back through [`WritePath::handle_output`], and the operation is then resolved again, as a put, an
//! update or a removal.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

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

        // The processor may read the rolling features of the row's entity, so it gets the summary of that
        // entity's events.
        let mut window_state = None;
        if call.map.rolling.is_some()
            && let Ok(entity) = entity_of(&request.key)
        {
            window_state = committed(&log.state.store, request.map, entity.packed());
        }

        let ticket = log.score_requests.issue(Requester::Invocation(self.table.id_for(op)));
        effects.push(Effect::Invoke(Box::new(ProcessorTask {
            ticket,
            processor: call.processor.clone(),
            invocation: call.invocation.clone(),
            map: call.map.clone(),
            key: request.key.clone(),
            row: call.row.clone(),
            now: log.partition_time(),
            deadline_us: request.deadline_us,
            window_state,
            ready_series: log.head.ready_series(request.map),
        })));
        Next::Wait { stage: Stage::Process(call), until_us: request.deadline_us }
    }

    /// Resumes the operation `id` with the result of its processor.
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
