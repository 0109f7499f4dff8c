//! Partial aggregates of labels, from which a label can be removed again.

use super::{entries::Entry, hashes::Hashes, moments::Moments, take};
use crate::rolling::{layout::SeriesKind, set::hash_of};

/// The samples of some labels, aggregated by the kind of their series.
pub(super) enum Partial<'a> {
    Numbers(Moments),
    Set(Hashes),
    Last(Option<Edge<'a>>),
}

/// The last of some labels.
#[derive(Clone, Copy)]
pub(super) struct Edge<'a> {
    rank: (i64, u64),
    /// None if that label was taken back. Its predecessor is unknown, and `rank` only bounds it.
    pub(super) sample: Option<&'a [u8]>,
}

impl<'a> Partial<'a> {
    pub(super) fn new(kind: SeriesKind) -> Self {
        match kind {
            SeriesKind::Times | SeriesKind::Numbers | SeriesKind::Decayed { .. } => {
                Partial::Numbers(Moments::EMPTY)
            }
            SeriesKind::Set => Partial::Set(Hashes::EMPTY),
            // A section over labels refuses `first`, `sequence` and a half-life.
            SeriesKind::First | SeriesKind::Last | SeriesKind::Sequence { .. } => Partial::Last(None),
        }
    }

    pub(super) fn add(&mut self, label: Entry<'a>) {
        match self {
            Partial::Numbers(moments) => moments.merge(number(label).map_or(Moments::EMPTY, Moments::of)),
            Partial::Set(hashes) => hashes.add(hash_of(label.sample)),
            Partial::Last(last) => Edge { rank: label.rank(), sample: Some(label.sample) }.offer(last),
        }
    }

    /// Adds the labels of a packed one.
    pub(super) fn merge(&mut self, packed: &'a [u8]) {
        match self {
            Partial::Numbers(moments) => moments.merge(Moments::unpack(packed)),
            Partial::Set(hashes) => hashes.merge(packed),
            Partial::Last(last) => Edge::unpack(packed).into_iter().for_each(|edge| edge.offer(last)),
        }
    }

    pub(super) fn remove(&mut self, label: Entry<'_>) {
        match self {
            Partial::Numbers(moments) => number(label).into_iter().for_each(|number| moments.remove(number)),
            Partial::Set(hashes) => hashes.remove(hash_of(label.sample)),
            Partial::Last(Some(edge)) if edge.rank == label.rank() => edge.sample = None,
            Partial::Last(_) => {}
        }
    }

    pub(super) fn pack(self) -> Vec<u8> {
        match self {
            Partial::Numbers(moments) => moments.pack(),
            Partial::Set(hashes) => hashes.pack(),
            Partial::Last(edge) => edge.map(Edge::pack).unwrap_or_default(),
        }
    }
}

/// None for null, and in a series that keeps only times.
fn number(label: Entry<'_>) -> Option<f64> {
    label.sample.first_chunk().map(|number| f64::from_le_bytes(*number)).filter(|number| !number.is_nan())
}

impl<'a> Edge<'a> {
    /// Replaces `last` if this one is later. A label that was taken back out of a tile is an entry of the
    /// same rank, which late rows still count.
    fn offer(self, last: &mut Option<Self>) {
        if last.is_none_or(|last| (self.rank, self.sample.is_some()) > (last.rank, last.sample.is_some())) {
            *last = Some(self);
        }
    }

    fn unpack(mut bytes: &'a [u8]) -> Option<Self> {
        let rank = (i64::from_le_bytes(take(&mut bytes)?), u64::from_le_bytes(take(&mut bytes)?));
        Some(Edge { rank, sample: bytes.strip_prefix(&[1]) })
    }

    fn pack(self) -> Vec<u8> {
        let Edge { rank: (from, row), sample } = self;
        [
            &from.to_le_bytes()[..],
            &row.to_le_bytes(),
            &[u8::from(sample.is_some())],
            sample.unwrap_or_default(),
        ]
        .concat()
    }
}
