//! Provenance of the values of `first`, `last` and `sequence`, by which an erasure finds them after their
//! rows are gone (protocol rule 95).
//!
//! The *origin* of a value has a [`Tag`] for each entity of its row. A series that is *traced* keeps it with
//! each sample, and a row that copies the value keeps it in a hidden column. For a sequence, that has the
//! tags of all its events.
//!
//! ```text
//! origin   the tags (8 each)
//! sample   the length of the origin (LEB128), the origin, the value; nothing once it is erased
//! ```

use embergrid_base::row::{
    Column, Kind, ORIGIN_PREFIX, RowRef, Scalar, Schema,
    rolling_file::{Aggregate, Feature},
};
use embergrid_types::{Digest, KeyRef};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::{Event, Layout, timeline::take_section};
use crate::expr::{Expr, Source, StepBudget};

/// 64 bits of the BLAKE3 hash of one entity, such as the card `c-1`. Rows are removed by it, so a client who
/// chooses a device id must not be able to hit the tag of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Tag(pub [u8; 8]);

impl Tag {
    /// The tag of a value of the entity `name`. An integer is spelled as an affinity is.
    pub fn of(name: &str, value: &[u8]) -> Tag {
        let mut input = SmallVec::<[u8; 64]>::from_slice(&(name.len() as u32).to_le_bytes());
        input.extend_from_slice(name.as_bytes());
        input.extend_from_slice(value);
        let Digest(digest) = Digest::of(&input);
        Tag(std::array::from_fn(|at| digest[at]))
    }

    /// Like [`of`](Self::of), for a typed value.
    pub(crate) fn of_key(name: &str, value: KeyRef<'_>) -> Tag {
        match value {
            KeyRef::I64(number) => Tag::of(name, itoa::Buffer::new().format(number).as_bytes()),
            KeyRef::Str(text) => Tag::of(name, text.as_bytes()),
            KeyRef::Bytes(bytes) => Tag::of(name, bytes),
        }
    }

    /// The tags of a packed origin.
    pub fn unpack(origin: &[u8]) -> impl Iterator<Item = Tag> {
        origin.as_chunks().0.iter().copied().map(Tag)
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
        // A budget of its own, so that the row's other expressions cannot cost a value its origin.
        let steps = StepBudget::for_row();
        let tag = self.value.with_scalar(&Source::row(row, key, &steps), |value| match value {
            Scalar::I64(number) => Some(Tag::of_key(&self.name, KeyRef::I64(number))),
            Scalar::Str(text) => Some(Tag::of(&self.name, text.as_bytes())),
            Scalar::Bytes(bytes) => Some(Tag::of(&self.name, bytes)),
            _ => None,
        });
        tag.ok()?
    }
}

/// The packed origin of a row.
pub(super) fn of_row(entities: &[EntityKind], row: &Source<'_>) -> SmallVec<[u8; 32]> {
    entities.iter().filter_map(|entity| entity.tag(row.as_row()?, row.key())).flat_map(|tag| tag.0).collect()
}

/// The origin and the value in the sample of a traced series; none if it is erased.
#[inline]
pub(super) fn split(mut sample: &[u8]) -> Option<(&[u8], &[u8])> {
    (!sample.is_empty()).then(|| (take_section(&mut sample), sample))
}

impl Event<'_> {
    /// The tags in the origins of its values.
    pub fn tags(self, layout: &Layout) -> impl Iterator<Item = Tag> {
        let traced = layout.series.iter().zip(self.samples()).filter(|(series, _)| series.is_traced);
        traced.filter_map(|(_, sample)| split(sample?)).flat_map(|(origin, _)| Tag::unpack(origin))
    }
}

/// The sample of a traced series, or an empty one if its origin has an erased tag.
pub(super) fn unless_erased<'a>(sample: &'a [u8], is_erased: &mut dyn FnMut(Tag) -> bool) -> &'a [u8] {
    if split(sample).is_some_and(|(origin, _)| Tag::unpack(origin).any(is_erased)) { &[] } else { sample }
}

/// Whether a feature copies the values of single events.
pub(crate) fn is_copy(feature: &Feature) -> bool {
    matches!(feature.aggregate, Aggregate::First | Aggregate::Last | Aggregate::Sequence)
}

/// Whether a feature copies texts. Of the map's own entity only those are traced: nearly every map has the
/// `last` time or place, whose origins would be several times as long as the values.
pub(crate) fn copies_text(feature: &Feature, schema: &Schema) -> bool {
    is_copy(feature)
        && schema.named(&feature.name).is_some_and(|column| matches!(column.kind, Kind::Str | Kind::Bytes))
}

/// The hidden column for the origin of a feature's value.
pub(crate) fn origin_column(feature: &Feature) -> Column {
    Column::derived(format!("{ORIGIN_PREFIX}{}", feature.name), Kind::Bytes)
}

/// The index of the [`origin_column`] of the feature in `column`; none if it has none.
pub(crate) fn origin_of(schema: &Schema, column: usize) -> Option<usize> {
    schema.column(&format!("{ORIGIN_PREFIX}{}", schema.columns()[column].name))
}
