//! The effect of a record that `where` drops on the earlier version of its row: a state map removes that row,
//! and an event takes the record's labels.

use embergrid_catalog::DeleteEffect;
use embergrid_types::Result;

use super::{
    Decoded, Field, Fields, Input, Mapping, Metadata, Stream,
    origin::{Record, Role},
};

impl Mapping {
    /// Whether `where` has dropped a record for the values of its row. If it was for the event's fields, the
    /// record may be about another table; if for an absent field, a misspelt name would empty the map.
    pub(super) fn excludes(&self, metadata: &Metadata<'_>, fields: &dyn Fields) -> bool {
        let fails = |fields: &dyn Fields| {
            matches!(Record::new(self, metadata, fields).with_role(Role::Strict).passes(), Ok(false))
        };
        self.stream == Stream::Table || (fails(fields) && !fails(&EventFields(fields)))
    }

    /// The removal for a dropped record that is the new state of its `@key`. None unless that is also its key
    /// in the map: else the row may have come from another key.
    pub fn superseded(&self, metadata: &Metadata<'_>, fields: &dyn Fields) -> Option<Decoded> {
        if self.deletes != DeleteEffect::RemovesRow || !self.is_put() || !self.excludes(metadata, fields) {
            return None;
        }
        let key = self.read_key(metadata, |key| key.key()).ok()?;
        let removal = Record::new(self, metadata, fields).removal().ok()?;
        (removal.key.payload() == key.payload()).then_some(Decoded { is_filtered: true, ..removal })
    }

    /// The record that makes the labels of an event follow a row that `where` drops. It never creates a row.
    /// None in a state map, and if the row has no label or no valid key.
    pub fn labels_of_dropped(&self, metadata: &Metadata<'_>, fields: &dyn Fields) -> Result<Option<Decoded>> {
        if !self.puts_events || self.labels.is_empty() || !self.excludes(metadata, fields) {
            return Ok(None);
        }
        Record::new(self, metadata, fields).labels()
    }
}

/// The fields that describe a change and not its row, such as `__op` and `__table`.
struct EventFields<'a>(&'a dyn Fields);

impl Fields for EventFields<'_> {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        if input.name.starts_with("__") { self.0.get(input) } else { Ok(None) }
    }
}
