//! Whether a record that `where` drops removes the earlier version of its row.

use super::{
    Mapping, Stream, Target,
    origin::{Record, Role},
};
use crate::{
    decode::{Field, Fields, Input, Metadata},
    source::Decoded,
};
use embergrid_base::types::Result;
use embergrid_core::partition::Successor;

impl Mapping {
    /// Whether `where` has dropped a record for the values of its row. If it was for the event's fields, the record may be about
    /// another table; if for an absent field, a misspelt name would empty the map.
    pub(super) fn excludes(&self, metadata: &Metadata<'_>, fields: &dyn Fields) -> bool {
        let fails = |fields: &dyn Fields| {
            matches!(Record::new(self, metadata, fields).with_role(Role::Strict).passes(), Ok(false))
        };
        self.stream == Stream::Table || (fails(fields) && !fails(&EventFields(fields)))
    }

    /// The removal for a dropped record that is the new state of its `@key`. None unless that is also its key in the map: else the
    /// row may have come from another key.
    pub(in crate::decode) fn superseded(
        &self,
        metadata: &Metadata<'_>,
        fields: &dyn Fields,
    ) -> Option<Decoded> {
        if matches!(self.target, Target::Update(..)) || !self.excludes(metadata, fields) {
            return None;
        }
        let key = self.read_key(metadata, |key| key.key()).ok()?;
        let removal = Record::new(self, metadata, fields).removal().ok()?;
        let own = Some(removal.key.clone()).filter(|own| own.payload() == key.payload())?;
        Some(Decoded { is_filtered: true, ..removal.withdrawn(Some(Successor::at(own))) })
    }
}

/// The fields that describe a change and not its row, such as `__op` and `__table`.
struct EventFields<'a>(&'a dyn Fields);

impl Fields for EventFields<'_> {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        if input.name.starts_with("__") { self.0.get(input) } else { Ok(None) }
    }
}
