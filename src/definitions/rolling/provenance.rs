//! Provenance of the values of `first`, `last` and `sequence`, by which an erasure finds them after their
//! rows are gone (protocol rule 95).
//!
//! These rolling features copy a value out of one row, into a window state (the summary of an entity's
//! events) and from there into other rows. When an entity such as a card is erased, those copies have to go
//! too.
//!
//! The provenance of a value is a list with a [`Tag`] for each entity of its row. A series (one part of a
//! window state) that is *traced* keeps it with each sample, and a row that copies the value keeps it in a
//! hidden column. For a sequence, that column has the tags of all its events.
//!
//! ```text
//! provenance   the tags (8 each)
//! sample       the length of the provenance (LEB128), the provenance, the value;
//!              nothing once it is erased
//! ```
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_base::row::{
    Column, Kind, PROVENANCE_PREFIX, RowRef, Scalar, Schema,
    rolling_file::{Aggregate, Feature},
};
use embergrid_types::{Digest, KeyRef, SchemaId};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::{Event, Layout, timeline::take_section};
use crate::expr::{Expr, RowInput, StepBudget};

/// 64 bits of the BLAKE3 hash of one entity, such as the card `c-1`. Rows are removed by it, so a client who
/// chooses a device id must not be able to hit the tag of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Tag(pub [u8; 8]);

impl Tag {
    /// The tag of one value of the entity `name`. An integer is given in decimal digits, as in the affinity
    /// of a key.
    pub fn of(name: &str, value: &[u8]) -> Tag {
        // The length of the name keeps ("ab", "c") apart from ("a", "bc").
        let mut input = SmallVec::<u8, 64>::from(&(name.len() as u32).to_le_bytes());
        input.extend_from_slice_copy(name.as_bytes());
        input.extend_from_slice_copy(value);

        let Digest(digest) = Digest::of(&input);
        Tag(std::array::from_fn(|index| digest[index]))
    }

    /// Like [`of`](Self::of), for a typed value.
    pub(crate) fn of_key(name: &str, value: KeyRef<'_>) -> Tag {
        match value {
            KeyRef::I64(number) => Tag::of(name, itoa::Buffer::new().format(number).as_bytes()),
            KeyRef::Str(text) => Tag::of(name, text.as_bytes()),
            KeyRef::Bytes(bytes) => Tag::of(name, bytes),
        }
    }

    /// The tags of a packed provenance.
    pub fn unpack(provenance: &[u8]) -> impl Iterator<Item = Tag> {
        provenance.as_chunks().0.iter().copied().map(Tag)
    }
}

/// A kind of entity, such as cards or devices.
#[derive(Clone, Debug)]
pub struct EntityKind {
    /// The column or expression, as the map's definition spells it.
    pub(crate) name: String,
    pub(crate) value: Expr,
}

impl EntityKind {
    /// The columns that it is computed from.
    pub(crate) fn columns(&self) -> impl Iterator<Item = usize> {
        self.value.columns()
    }

    /// The tag of a row's entity; none if that is null, or its expression fails.
    pub(crate) fn tag(&self, row: RowRef<'_>, key: KeyRef<'_>) -> Option<Tag> {
        // The expression gets its own budget of evaluation steps, so that the row's other expressions cannot
        // use it up and leave a value without provenance.
        let steps = StepBudget::for_row();
        let tag = self.value.with_scalar(&RowInput::row(row, key, &steps), |value| match value {
            Scalar::I64(number) => Some(Tag::of_key(&self.name, KeyRef::I64(number))),
            Scalar::Str(text) => Some(Tag::of(&self.name, text.as_bytes())),
            Scalar::Bytes(bytes) => Some(Tag::of(&self.name, bytes)),
            _ => None,
        });
        tag.ok()?
    }
}

/// The packed provenance of the values of a row.
pub(super) fn of_row(entities: &[EntityKind], row: &RowInput<'_>) -> SmallVec<u8, 32> {
    entities.iter().filter_map(|entity| entity.tag(row.as_row()?, row.key())).flat_map(|tag| tag.0).collect()
}

/// Splits a sample of a traced series into its provenance and its value; `None` if it is erased.
#[inline]
pub(super) fn split(mut sample: &[u8]) -> Option<(&[u8], &[u8])> {
    if sample.is_empty() {
        return None;
    }
    let provenance = take_section(&mut sample);
    Some((provenance, sample))
}

impl Event<'_> {
    /// The tags in the provenance of all its values.
    pub fn tags(self, layout: &Layout) -> impl Iterator<Item = Tag> {
        let traced = layout.series.iter().zip(self.samples()).filter(|(series, _)| series.is_traced);
        traced.filter_map(|(_, sample)| split(sample?)).flat_map(|(provenance, _)| Tag::unpack(provenance))
    }
}

/// Returns a sample of a traced series, or an empty one if its provenance has an erased tag.
pub(super) fn unless_erased<'a>(sample: &'a [u8], is_erased: &mut dyn FnMut(Tag) -> bool) -> &'a [u8] {
    if let Some((provenance, _)) = split(sample)
        && Tag::unpack(provenance).any(is_erased)
    {
        return &[];
    }
    sample
}

/// Whether a feature copies the values of single events.
pub(crate) fn is_copy(feature: &Feature) -> bool {
    matches!(feature.aggregate, Aggregate::First | Aggregate::Last | Aggregate::Sequence)
}

/// Whether a feature copies texts or bytes. In the windows of the map's own entity, only such features are
/// traced: nearly every map has the `last` time or place, whose provenance would be several times as long as
/// the value.
pub(crate) fn copies_text(feature: &Feature, schema: &Schema) -> bool {
    is_copy(feature) && schema.named(&feature.name).is_some_and(|column| column.kind.holds_text())
}

/// Whether the series of a feature that was added in the schema `since` is traced. The format of a series
/// cannot change, so this depends only on the columns of that schema.
///
/// A copied text is traced even if no column holds its provenance yet, because the map may gain other
/// entities.
pub(super) fn was_added_traced(feature: &Feature, schema: &Schema, since: SchemaId) -> bool {
    let history = schema.history();
    let column = history.named_at(&feature.name, since);
    let is_text = column.is_some_and(|column| column.kind.holds_text());
    is_copy(feature) && (is_text || history.named_at(&provenance_column(feature).name, since).is_some())
}

/// The hidden column for the provenance of a feature's value.
pub(crate) fn provenance_column(feature: &Feature) -> Column {
    Column::derived(format!("{PROVENANCE_PREFIX}{}", feature.name), Kind::Bytes)
}

/// The index of the [`provenance_column`] of the feature in `column`; none if it has none.
pub(crate) fn provenance_of(schema: &Schema, column: usize) -> Option<usize> {
    schema.column(&format!("{PROVENANCE_PREFIX}{}", schema.columns()[column].name))
}
