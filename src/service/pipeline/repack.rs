//! Puts whose map gains a column while their request is in progress.

use embergrid_base::row::{RowRef, added_since, outdated_row, with_scores, written_under};
use embergrid_client::wire::v1::{PutOp, op::Verb};
use embergrid_core::partition::{MapView, View};
use embergrid_types::Result;

use super::{AnswerSink, Batch, Operation};

impl<S: AnswerSink> Batch<'_, S> {
    /// Adds an operation of a request that began under `opened`. Columns that were added since are missing,
    /// as in the rows that it has stored before.
    pub(super) fn push_repacked(&mut self, mut operation: Operation<'_>, opened: &MapView) {
        let pipeline = &mut *self.pipeline;
        if let Verb::Put(put) = &mut operation.verb
            && let Err(error) = repack(put, opened, &pipeline.view)
        {
            let counted_as = (operation.map, operation.kind());
            return pipeline.local.refuse(operation.tag, counted_as, error, &mut pipeline.answers);
        }
        self.push(operation);
    }
}

/// # Errors
/// `outdated` if the row was so from the start, or a model or a rule would read a null in a new column.
fn repack(put: &mut PutOp, opened: &MapView, view: &View) -> Result<()> {
    if let Some(map) = view.maps.get(&opened.map.id)
        && let Some((schema, first)) = map.map.schema().zip(opened.map.schema())
        && let Some(older) = written_under(&put.value).filter(|id| *id < schema.id())
        && added_since(schema, older).next().is_some()
    {
        RowRef::new(schema, &put.value)?;
        let columns = schema.columns();
        let inputs = &map.model_inputs;
        let is_needed = |at: &usize| columns[*at].since() <= first.id() || inputs.contains(at);
        if let Some(at) = added_since(schema, older).find(is_needed) {
            return Err(outdated_row(&columns[at]));
        }
        put.value = with_scores(schema, &put.value, &[])?.into();
    }
    Ok(())
}
