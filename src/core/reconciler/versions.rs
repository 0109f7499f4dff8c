//! The row versions of a transaction, held back until its commit, so that windows, models and rules see only
//! committed values.
//!
//! Each version takes the values of its row's last one, and stays a record. So no offset depends on what was
//! held.

use embergrid_base::mutant::Mutant;
use embergrid_types::{Key, Offset};

use super::Mapped;
use crate::{mapping::Decoded, partition::RecordOp};

/// The most changes, and their bytes, for which a record waits.
const MAX_CHANGES: usize = 1024;
const MAX_BYTES: usize = 1 << 20;

/// The effect of a change on one key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Transition {
    /// A row is inserted, or enters `where`.
    Enter,
    /// A row comes from another key.
    Arrive,
    Update,
    /// The row leaves `where`.
    Filter,
    /// The row is deleted, or goes to another key.
    Leave,
}

struct Version {
    key: Key,
    offset: Offset,
    transition: Transition,
}

/// The versions of the present transaction that a later change may still supersede.
#[derive(Default)]
pub(super) struct Versions {
    held: Vec<Version>,
    changes: usize,
    bytes: usize,
}

impl Versions {
    /// Counts a change, from the first held one on. Returns whether a release is due.
    pub(super) fn count(&mut self, bytes: usize) -> bool {
        if !self.held.is_empty() {
            (self.changes, self.bytes) = (self.changes + 1, self.bytes + bytes);
        }
        self.changes > MAX_CHANGES || self.bytes > MAX_BYTES
    }

    pub(super) fn hold(&mut self, key: Key, offset: Offset, transition: Transition) {
        if !self.held.is_empty() || !matches!(transition, Transition::Filter | Transition::Leave) {
            self.held.push(Version { key, offset, transition });
        }
    }

    /// The offset from which on records have to wait.
    pub(super) fn first(&self) -> Option<Offset> {
        self.held.first().map(|version| version.offset)
    }

    /// Makes the held records among `items` final.
    pub(super) fn release(&mut self, items: &mut [impl Mapped]) {
        let has_later_versions = self.held.iter().any(|version| version.transition != Transition::Enter);
        if has_later_versions && !Mutant::SendsUncommittedVersions.is_on() {
            self.held.sort_by(|one, other| one.key.cmp(&other.key));
            for row in self.held.chunk_by(is_same_row).filter(|row| row.len() > 1) {
                settle(row, items);
            }
        }
        self.held.clear();
        (self.changes, self.bytes) = (0, 0);
    }
}

fn is_same_row(earlier: &Version, later: &Version) -> bool {
    earlier.key == later.key
        && !matches!(earlier.transition, Transition::Filter | Transition::Leave)
        && matches!(later.transition, Transition::Update | Transition::Filter)
}

/// Gives the versions of one row the values of the last whole one, or drops them if no commit shows the row
/// within `where`.
fn settle(row: &[Version], items: &mut [impl Mapped]) {
    let is_hidden = matches!(
        row,
        [Version { transition: Transition::Enter, .. }, .., Version { transition: Transition::Filter, .. }]
    );
    let mut last = None;
    // A record at the offset of a `Filter` is the removal from a former key.
    for version in row.iter().rev().filter(|version| version.transition != Transition::Filter) {
        let Ok(at) = items.binary_search_by_key(&version.offset, Mapped::offset) else { continue };
        let item = &mut items[at];
        let own = item.effect();
        if is_hidden {
            item.set_decoded(None);
        } else if let Some(last) = &last {
            if let Some(amended) = amended(own, version.transition, last) {
                item.set_decoded(Some(amended));
            }
        } else {
            last = own
                .filter(|own| matches!(&own.op, RecordOp::Replace(new) if new.unchanged.is_empty()))
                .cloned();
        }
    }
}

/// A version's own operation, with the values of `last`. `own` is none for a dead letter.
fn amended(own: Option<&Decoded>, transition: Transition, last: &Decoded) -> Option<Decoded> {
    let row = last.op.row()?.clone();
    let op = match (own.map(|own| own.op.clone()), transition) {
        (Some(RecordOp::Replace(mut replacement)), _) => {
            (replacement.row, replacement.unchanged) = (row, Vec::new());
            RecordOp::Replace(replacement)
        }
        (_, Transition::Enter) => RecordOp::Put(row),
        (_, Transition::Update) => last.op.clone(),
        _ => return None,
    };
    Some(Decoded { op, ..last.clone() })
}

#[cfg(test)]
mod tests {
    use embergrid_types::{Error, Result};

    use super::{Transition::*, *};
    use crate::partition::ReplacementKind;

    struct Item {
        offset: Offset,
        decoded: Result<Option<Decoded>>,
    }

    impl Mapped for Item {
        fn without_original(offset: Offset, decoded: Decoded) -> Self {
            Item { offset, decoded: Ok(Some(decoded)) }
        }

        fn offset(&self) -> Offset {
            self.offset
        }

        fn decoded(&self) -> &Result<Option<Decoded>> {
            &self.decoded
        }

        fn set_decoded(&mut self, decoded: Option<Decoded>) {
            self.decoded = Ok(decoded);
        }
    }

    /// The records for changes of keys to rows: `+` marks a put, `-` a dropped record, and the row `!` is
    /// invalid.
    fn released(changes: &[(i64, Transition, &'static str)]) -> String {
        let mut versions = Versions::default();
        let mut items = Vec::new();
        for (offset, &(key, transition, row)) in (1..).map(Offset::new).zip(changes) {
            let key = Key::from(key);
            let mut op = RecordOp::Put(row.into());
            versions.hold(key.clone(), offset, transition);
            match transition {
                Enter => {}
                Arrive | Update => op.mark_as(ReplacementKind::Upsert),
                Filter | Leave => continue,
            }
            let decoded = Decoded::new(key, op);
            let decoded = if row == "!" { Err(Error::invalid("bad")) } else { Ok(Some(decoded)) };
            items.push(Item { offset, decoded });
        }
        versions.release(&mut items);
        let shown = items.into_iter().map(|item| match item.decoded {
            Ok(Some(Decoded { op: RecordOp::Put(row), .. })) => format!("+{}", row.escape_ascii()),
            Ok(Some(Decoded { op, .. })) => op.row().unwrap().escape_ascii().to_string(),
            Ok(None) => "-".to_owned(),
            Err(_) => "!".to_owned(),
        });
        Vec::from_iter(shown).join(" ")
    }

    #[test]
    fn every_version_has_the_last_values_of_its_own_row() {
        for (changes, records) in [
            ([(1, Update, "a"), (2, Update, "b"), (1, Update, "!"), (1, Update, "c")], "c b c c"),
            ([(1, Enter, "!"), (1, Update, "a"), (1, Update, "b"), (1, Update, "!")], "+b b b !"),
            ([(1, Enter, "a"), (1, Leave, ""), (1, Arrive, "b"), (1, Update, "c")], "+a c c"),
            ([(1, Enter, "a"), (1, Update, "b"), (1, Filter, ""), (1, Enter, "c")], "- - +c"),
        ] {
            assert_eq!(released(&changes), records);
        }
    }

    #[test]
    fn a_large_transaction_is_released_in_parts() {
        let mut versions = Versions::default();
        for (changes, bytes) in [(MAX_CHANGES, 1), (1, MAX_BYTES)] {
            versions.hold(Key::from(1_i64), Offset::new(7), Enter);
            assert!((0..changes).all(|_| !versions.count(bytes)) && versions.count(1));
            versions.release(&mut Vec::<Item>::new());
            assert_eq!(versions.first(), None);
        }
    }
}
