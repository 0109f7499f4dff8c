//! A label that follows the table of a source belongs to that source (protocol rule 97). The next change of
//! the table's row would silently undo the value of any other writer, so that writer is refused.

use embergrid_base::row::{Kind, RowRef, Scalar};
use embergrid_types::{Error, Result};

use super::{
    WritePath,
    operation::{Operation, Write},
    policy::Issuer,
};

impl WritePath<'_> {
    /// Refuses a write that changes a label of a source other than its own. The labels of `write` must be
    /// settled already, so that a repeated put, whose labels are outdated, changes none.
    pub(super) fn check_owned_labels(&self, op: &Operation, write: &Write) -> Result<()> {
        let Some(owned) = self.view.owned_labels.get(&op.request.map) else { return Ok(()) };
        let (Some(old), Some(schema)) = (&write.old, write.map.map.schema()) else { return Ok(()) };

        // A dry run stores nothing, and an administrator may correct anything.
        if !op.policy.stores || op.policy.corrects {
            return Ok(());
        }

        let own_labels: &[usize] = match op.issuer {
            Issuer::Source(index) => &self.table.ingestion.record(op, index).1.labels,
            Issuer::Client | Issuer::Job(_) => &[],
        };
        let old = RowRef::trusted(schema, old.value())?;
        let new = RowRef::trusted(schema, &write.value)?;
        let mut foreign = owned.iter().filter(|label| !own_labels.contains(&label.column));
        let Some(label) = foreign.find(|label| changes_label(old, new, label.column)) else { return Ok(()) };

        let name = &schema.columns()[label.column].name;
        let message =
            format!("the label `{name}` belongs to the source `{}`, and follows its table", label.source);

        // A source would retry a conflict for ever. An invalid record becomes a dead letter.
        let error =
            if op.issuer == Issuer::Client { Error::conflict(message) } else { Error::invalid(message) };
        Err(error.hint(format!(
            "change it in the table, or write a label of your own; with `columns.{name} = \"NULL\"` the source leaves it to other writers"
        )))
    }
}

/// Whether a label differs between two rows. For a `bool`, false and null mean the same.
fn changes_label(old: RowRef<'_>, new: RowRef<'_>, column: usize) -> bool {
    if old.schema().columns()[column].kind == Kind::Bool {
        return (old.value(column) == Scalar::Bool(true)) != (new.value(column) == Scalar::Bool(true));
    }
    old.differs(&new, column)
}
