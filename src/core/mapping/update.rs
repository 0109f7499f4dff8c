//! The writes that follow an update at the origin (protocol rule 97).

use embergrid_catalog::DeleteEffect;
use embergrid_types::Result;

use super::{Decoded, Fields, Mapping, Metadata, Old, Part, Writes, change::KeyFields, origin::Record};
use crate::partition::ReplacementKind;

impl Mapping {
    pub(super) fn update(&self, metadata: &Metadata<'_>, old: Old<'_>, new: &dyn Fields) -> Writes {
        // With `@id` in the key, each change is a row of its own.
        let has_stable_key = self.key.operands().iter().all(|operand| operand.part() != Part::Id);
        let only_sets_columns = !self.is_put() && self.deletes != DeleteEffect::TakesLabelsBack;
        if !has_stable_key || only_sets_columns {
            return Writes::of_write(self.write(metadata, new));
        }

        let key = KeyFields(metadata);
        let before = match old {
            Old::Unknown => Record::partial(self, metadata, &key),
            Old::Key(key) => Record::partial(self, metadata, key),
            Old::Row(row) => Record::new(self, metadata, row),
        };
        let had_passed = before.passes().ok();
        if self.puts_events {
            return Writes::of_write(self.update_event(metadata, had_passed, new));
        }

        // An old row that has failed `where`, or has no valid key, never was in the map.
        let old_row = match old {
            Old::Key(_) | Old::Row(_) if had_passed != Some(false) => before.removal().ok(),
            _ => None,
        };
        self.update_state(metadata, had_passed, old_row, new)
    }

    /// The write for an event map. `had_passed` says whether the old row has passed `where`, if that is
    /// known.
    fn update_event(
        &self,
        metadata: &Metadata<'_>,
        had_passed: Option<bool>,
        new: &dyn Fields,
    ) -> Result<Option<Decoded>> {
        let Some(mut written) = self.write(metadata, new)? else {
            return self.labels_of_dropped(metadata, new);
        };

        if had_passed != Some(false) {
            written.op.mark_as(ReplacementKind::Update);
        } else if written.op.replacement_kind().is_some() {
            // The row enters `where`, but leaves out a large value. Without a stored row it must be refused,
            // and not skipped.
            written.op.mark_as(ReplacementKind::Upsert);
        }
        Ok(Some(written))
    }

    /// The writes that mirror an update: in the rows of a state map, or in the labels that an updating source
    /// sets. `old_row` is the removal of the old row, if its key is known.
    fn update_state(
        &self,
        metadata: &Metadata<'_>,
        had_passed: Option<bool>,
        old_row: Option<Decoded>,
        new: &dyn Fields,
    ) -> Writes {
        let new_row = || Record::new(self, metadata, new).removal().ok();
        let Some(mut write) = self.write(metadata, new).transpose() else {
            // Without its old row, an updating source cannot tell whether the labels are from this row of its
            // table.
            let leaves = had_passed
                .unwrap_or_else(|| self.deletes == DeleteEffect::RemovesRow && self.excludes(metadata, new));
            if !leaves {
                return Writes::of_write(Ok(None));
            }
            let removal = old_row.or_else(new_row).map(|removal| Decoded { is_filtered: true, ..removal });
            return Writes::of_removal(Ok(removal));
        };

        if let Ok(written) = &mut write
            && had_passed != Some(false)
        {
            written.op.mark_as(ReplacementKind::Update);
        }

        // A row that gets another key leaves its old one, even if its new values are a dead letter.
        let removal = old_row.filter(|old| match &write {
            Ok(written) => written.key != old.key,
            Err(_) => new_row().is_none_or(|new| new.key != old.key),
        });
        Writes { removal: removal.map(Ok), write: Some(write.map(Some)) }
    }
}
