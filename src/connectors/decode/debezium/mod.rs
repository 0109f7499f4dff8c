//! Debezium's change events, as they are or flattened by its transformation `ExtractNewRecordState`.
//!
//! | module | subject |
//! |---|---|
//! | `event` | finds the operation and the rows in either shape |
//! | `image` | the fields of a row before or after a change |
//! | `deleted` | tells the real values of a deleted row from dummies |

mod deleted;
mod event;
mod image;
#[cfg(test)]
mod tests;

use embergrid_api::resource::source::WriteMode;
use embergrid_base::row::Scalar;
use embergrid_catalog::DeleteEffect;
use embergrid_core::partition::RecordOp;
use embergrid_types::{Error, Result};

use self::{
    deleted::Deleted,
    event::{Event, Op},
    image::Image,
};
use super::{Change, Field, Mapping, Metadata, Old, Writes, tree::Datum};
use crate::definition::SourceDefinition;

/// The field by which a flattened record says that its row was deleted.
pub(super) const DELETED: &str = "__deleted";
const ENVELOPE_HINT: &str =
    "the record is a change from Debezium: add `envelope = \"debezium\"` to the source";

/// Turns the change events of one source into writes.
pub(super) struct Debezium {
    /// Whether the source puts rows, and does not only set columns.
    owns_rows: bool,
}

impl Debezium {
    pub(super) fn new(source: &SourceDefinition) -> Self {
        Debezium { owns_rows: source.entry.spec.write == WriteMode::Put }
    }

    /// The writes that make the map follow the event in a record's value.
    pub(super) fn writes(
        &self,
        mapping: &Mapping,
        metadata: &Metadata<'_>,
        value: &Datum<'_>,
    ) -> Result<Writes> {
        let event = Event::of(metadata, value)?;
        let [before, after] =
            [event.before, event.after].map(|row| row.map(|row| Image::new(mapping, &event, row)));
        let change = |change: Change<'_>| mapping.change(metadata, change);
        let mut writes = match (event.op, &before, &after) {
            (Op::Truncate, ..) if mapping.deletes == DeleteEffect::RemovesRow => {
                return Err(Error::invalid("the table was truncated, and the map still has its rows")
                    .hint("remove the earlier rows from the map; at the origin, prefer DELETE to TRUNCATE"));
            }
            (Op::Truncate, ..) => {
                mapping.count_ignored();
                Writes::NONE
            }
            (Op::Message, ..) => Writes::NONE,
            // A file has the tombstone after a delete as a line without its key.
            (Op::Tombstone, ..) if metadata.key.is_none() => Writes::NONE,
            (Op::Delete, Some(image), _) => change(Change::Delete(Deleted::new(metadata, image).old())),
            (Op::Delete | Op::Tombstone, ..) => with_delete_hint(change(Change::Delete(Old::Unknown))),
            (_, _, None) => {
                return Err(Error::invalid("the change has no row in `after`")
                    .hint("for MongoDB, add Debezium's transformation `ExtractNewDocumentState`"));
            }
            (Op::Insert, _, Some(new)) => change(Change::Insert(new)),
            (Op::Read, _, Some(new)) => mapping.snapshot_row(metadata, new),
            (Op::Update, Some(old), Some(new)) if old.width() >= new.width() => {
                change(Change::Update { old: Old::Row(old), new })
            }
            (Op::Update, _, Some(new)) => update_without_before(mapping, metadata, new),
            // The row had another primary key, so it is no new event.
            (Op::NewKey, _, Some(new)) => change(Change::Update { old: Old::Unknown, new }),
            (Op::Upsert, ..) if self.owns_rows && mapping.events_outlive_rows => {
                return Err(Error::invalid("the record has no `__op`, so an update of an expired row would count as a new event")
                    .hint("set `add.fields=op` in Debezium's transformation; a table with only inserts needs no `envelope`"));
            }
            (Op::Upsert, _, Some(new)) => match change(Change::Insert(new)) {
                // An earlier version of the row may have passed `where`.
                Writes { write: Some(Ok(None)), .. } => change(Change::Update { old: Old::Unknown, new }),
                writes => writes,
            },
        };

        let removal = writes.removal.as_mut().and_then(|removal| removal.as_mut().ok());
        let written = writes.write.as_mut().and_then(|write| write.as_mut().ok()?.as_mut());
        for decoded in removal.into_iter().chain(written) {
            decoded.position = event.position();
            decoded.changed_at = event.time().or(decoded.changed_at);
        }
        Ok(writes)
    }
}

/// Debezium reports a new primary key as a delete and an insert, so only other columns can move the row
/// unnoticed.
fn update_without_before(mapping: &Mapping, metadata: &Metadata<'_>, new: &Image<'_>) -> Writes {
    let mut writes = mapping.change(metadata, Change::Update { old: Old::Unknown, new });
    if let Some(Ok(Some(written))) = &mut writes.write
        && let RecordOp::Replace(replacement) = &mut written.op
    {
        replacement.may_have_moved = mapping.key_inputs().any(|input| new.is_outside_key(metadata, input));
    }
    writes
}

fn with_delete_hint(writes: Writes) -> Writes {
    let hint = "the delete has only the record's key: add the map's key and affinity to Debezium's `message.key.columns`, or flatten with `delete.tombstone.handling.mode=rewrite`";
    Writes { removal: writes.removal.map(|removal| removal.map_err(|error| error.hint(hint))), ..writes }
}

/// For a source without `envelope`: adds that remedy to the error for a record, if the record is a change
/// event.
pub(super) fn explain(error: Error, value: &Datum<'_>) -> Error {
    if event::is_envelope(value) { error.hint(ENVELOPE_HINT) } else { error }
}

/// Whether a source without `envelope` would put a flattened delete, with its dummy values, as a row.
pub(super) fn overlooks_deletes(mapping: &Mapping) -> bool {
    !mapping.is_plain()
        && !mapping.inputs().iter().any(|input| matches!(input.name.as_str(), DELETED | "__op"))
}

/// Fails if the field [`DELETED`] is true, for a source that [overlooks deletes](overlooks_deletes).
pub(super) fn refuse_delete(deleted: &Field<'_>) -> Result<()> {
    if is_true(deleted) {
        Err(Error::invalid("the record is a delete, not a row").hint(ENVELOPE_HINT))
    } else {
        Ok(())
    }
}

fn is_true(field: &Field<'_>) -> bool {
    matches!(field.as_scalar(), Some(Scalar::Bool(true) | Scalar::Str("true")))
}
