//! Protects the labels that belong to a source (protocol rule 97).
//!
//! A *label* is a column whose value becomes known later, such as `is_fraud`. If a source connector copies it
//! from a table, the label belongs to that source. The next change of the table's row would silently undo the
//! value of any other writer, so the stage `Prepare` rejects such a writer.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_base::row::{Kind, Patch, RowRef, Scalar, Schema};
use embergrid_types::{Error, Result};

use super::{
    WritePath,
    operation::{Operation, Write},
    policy::Issuer,
};
use crate::partition::view::{MapView, sources::OwnedLabel};

impl WritePath<'_> {
    /// Rejects a write that changes a label which belongs to a source, unless it comes from that source.
    ///
    /// The labels of `write` must be merged with the stored ones already. Otherwise a repeated put, which
    /// still has the labels of its first attempt, would seem to change them.
    pub(super) fn check_owned_labels(&self, op: &Operation, write: &Write) -> Result<()> {
        let Some(owned) = self.view.owned_labels.get(&op.request.map) else { return Ok(()) };
        let Some(old) = &write.old else { return Ok(()) };
        let Some(schema) = write.map.map.schema() else { return Ok(()) };

        let old = RowRef::trusted(schema, old.value())?;
        let new = RowRef::trusted(schema, &write.value)?;
        self.check_owners(op, owned, schema, |column| changes_label(old, new, column))
    }

    /// The same check for a patch that is to be queued. Its row is not known, so it must not set such a
    /// label at all.
    pub(super) fn check_owned_labels_of_patch(
        &self,
        op: &Operation,
        view: &MapView,
        patch: &Patch,
    ) -> Result<()> {
        let Some(owned) = self.view.owned_labels.get(&op.request.map) else { return Ok(()) };
        let schema = view.map.schema_to_update()?;
        self.check_owners(op, owned, schema, |column| patch.assigns(schema, column))
    }

    /// Rejects an operation if it `changes` the column of one of the `owned` labels that is not its own.
    fn check_owners(
        &self,
        op: &Operation,
        owned: &[OwnedLabel],
        schema: &Schema,
        changes: impl Fn(usize) -> bool,
    ) -> Result<()> {
        // A dry run stores nothing, and an administrator may correct anything.
        if !op.policy.stores || op.policy.corrects {
            return Ok(());
        }

        let own_labels: &[usize] = match op.issuer {
            Issuer::Source(index) => {
                let (_, rules) = self.table.ingestion.record(op, index);
                &rules.labels
            }
            Issuer::Client | Issuer::Job(_) => &[],
            // The label was checked when it was queued.
            Issuer::Recall => return Ok(()),
        };
        let mut foreign = owned.iter().filter(|label| !own_labels.contains(&label.column));
        let Some(label) = foreign.find(|label| changes(label.column)) else { return Ok(()) };

        let name = &schema.columns()[label.column].name;
        let message =
            format!("the label `{name}` belongs to the source `{}`, and follows its table", label.source);

        // A source would retry a conflict for ever, but gives an invalid record up as a dead letter.
        let error =
            if op.issuer == Issuer::Client { Error::conflict(message) } else { Error::invalid(message) };
        Err(error.hint(format!(
            "change it in the table, or write a label of your own; with `columns.{name} = \"NULL\"` the \
             source leaves it to other writers"
        )))
    }
}

/// Whether a label differs between two rows. For a `bool`, false and null mean the same.
fn changes_label(old: RowRef<'_>, new: RowRef<'_>, column: usize) -> bool {
    if old.schema().columns()[column].kind == Kind::Bool {
        let was_true = old.value(column) == Scalar::Bool(true);
        let is_true = new.value(column) == Scalar::Bool(true);
        return was_true != is_true;
    }
    old.differs(&new, column)
}
