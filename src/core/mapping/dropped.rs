//! The effect on a stored row of a later record that the source connector's filter, `where`, drops.
//!
//! Under `where = "status = 'open'"`, an order that is closed upstream arrives as a record that the filter
//! drops, while the map still has the open order. A state map, which mirrors the upstream table, must then
//! remove the row. An event map keeps it, but takes the record's labels: the columns that may change after
//! the event, such as `is_fraud`.

use embergrid_catalog::DeleteEffect;
use embergrid_types::Result;

use super::{
    Decoded, Field, Fields, Input, Mapping, Metadata, Stream,
    extractor::{Record, Role},
};

impl Mapping {
    /// Given a record that `where` has dropped, returns whether the values of its row are the reason. Only
    /// then may the record change the stored row.
    pub(super) fn excludes(&self, metadata: &Metadata<'_>, fields: &dyn Fields) -> bool {
        // The records are all from one table, whose columns were checked against the mapping.
        if self.stream == Stream::Table {
            return true;
        }

        // In the strict role, an absent field does not make `where` false. Otherwise a misspelt name would
        // empty the map.
        let fails = |fields: &dyn Fields| {
            let record = Record::new(self, metadata, fields).with_role(Role::Strict);
            matches!(record.passes(), Ok(false))
        };

        // A record that fails even without the fields of its row, as it may under `__table = 'orders'`, may
        // be about another table.
        fails(fields) && !fails(&EventFields(fields))
    }

    /// The removal of the row that a dropped record supersedes. This is for streams in which each record is
    /// the new state of its Kafka key (`@key`), such as a compacted topic. `None` if the stored row is to
    /// stay.
    pub fn superseded(&self, metadata: &Metadata<'_>, fields: &dyn Fields) -> Option<Decoded> {
        if self.deletes != DeleteEffect::RemovesRow || !self.is_put() || !self.excludes(metadata, fields) {
            return None;
        }

        // If the record's `@key` is not also its key in the map, the stored row may have come from a record
        // with another `@key`, which this one does not supersede.
        let record_key = self.read_key(metadata, |key| key.key()).ok()?;
        let removal = Record::new(self, metadata, fields).removal().ok()?;
        if removal.key.payload() != record_key.payload() {
            return None;
        }

        Some(Decoded { is_filtered: true, ..removal })
    }

    /// The write that copies the labels of a dropped record to its stored event. It never creates a row.
    /// `None` in a state map, and if the record has no label or no valid key.
    pub fn labels_of_dropped(&self, metadata: &Metadata<'_>, fields: &dyn Fields) -> Result<Option<Decoded>> {
        if !self.puts_events || self.labels.is_empty() || !self.excludes(metadata, fields) {
            return Ok(None);
        }
        Record::new(self, metadata, fields).labels()
    }
}

/// A view of a record with only the fields that describe the change and not its row, such as Debezium's
/// `__op` and `__table`.
struct EventFields<'a>(&'a dyn Fields);

impl Fields for EventFields<'_> {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        if input.name.starts_with("__") { self.0.get(input) } else { Ok(None) }
    }
}
