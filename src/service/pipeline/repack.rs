//! Puts whose map gains a column while their request is in progress.

use embergrid_base::{
    row::{RowRef, added_since, outdated_row, with_scores, written_under},
    types::Result,
};
use embergrid_client::wire::v1::{PutOp, op::Verb};
use embergrid_core::partition::{MapView, View};

/// The verb for an attempt under `view`, of a request that began under `opened`. Columns that were added in between are null, as
/// if the request had arrived now and left them out.
///
/// # Errors
/// `invalid` if the row was outdated from the start, or a model or a rule would read such a null.
pub(super) fn repack(verb: &Verb, opened: &MapView, view: &View) -> Result<Verb> {
    let Verb::Put(put) = verb else { return Ok(verb.clone()) };
    if let Some(map) = view.maps.get(&opened.map.id)
        && let Some((schema, first)) = map.map.schema().zip(opened.map.schema())
        && let Some(older) = written_under(&put.value).filter(|id| *id < schema.id())
        && added_since(schema, older).next().is_some()
    {
        RowRef::new(schema, &put.value)?;
        let (columns, inputs) = (schema.columns(), map.model_inputs());
        let is_needed = |at: &usize| columns[*at].since() <= first.id() || inputs.contains(at);
        return match added_since(schema, older).find(is_needed) {
            Some(at) => Err(outdated_row(&columns[at])),
            None => {
                Ok(Verb::Put(PutOp { value: with_scores(schema, &put.value, &[])?.into(), ..put.clone() }))
            }
        };
    }
    Ok(verb.clone())
}
