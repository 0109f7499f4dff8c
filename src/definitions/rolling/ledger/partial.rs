//! Partial aggregates of labels, from which a label that is taken back can be removed again. A *label* is a
//! fact about a row that becomes known later, such as a chargeback.
//!
//! A *ledger*, which holds the labels of one entity, stores a packed partial aggregate in each tile (the
//! summary of its older labels over a span of time). A read builds another, by adding the single labels of a
//! window and merging its tiles.

use super::{entries::Entry, hashes::Hashes, moments::Moments, take};
use crate::rolling::{layout::SeriesKind, set::hash_of};

/// The samples (packed values) of some labels, aggregated as the kind of their series requires.
pub(super) enum Partial<'a> {
    Numbers(Moments),
    Set(Hashes),
    Last(Option<Edge<'a>>),
}

/// The last of some labels.
#[derive(Clone, Copy)]
pub(super) struct Edge<'a> {
    /// The label's time and row, by which labels are ordered.
    rank: (i64, u64),
    /// `None` if that label was taken back. The label before it is unknown, and `rank` is only an upper
    /// bound.
    pub(super) sample: Option<&'a [u8]>,
}

impl<'a> Partial<'a> {
    pub(super) fn new(kind: SeriesKind) -> Self {
        match kind {
            SeriesKind::Times | SeriesKind::Numbers | SeriesKind::Decayed { .. } => {
                Partial::Numbers(Moments::EMPTY)
            }
            SeriesKind::Set => Partial::Set(Hashes::EMPTY),
            // Definitions with `first`, `slope`, `sequence`, `events` or a half-life over labels are
            // rejected, so only `Last` occurs here.
            SeriesKind::First | SeriesKind::Last | SeriesKind::Points | SeriesKind::Recent { .. } => {
                Partial::Last(None)
            }
        }
    }

    pub(super) fn add(&mut self, label: Entry<'a>) {
        match self {
            Partial::Numbers(moments) => {
                if let Some(number) = number(label) {
                    moments.merge(Moments::of(number));
                }
            }
            Partial::Set(hashes) => hashes.add(hash_of(label.sample)),
            Partial::Last(last) => Edge { rank: label.rank(), sample: Some(label.sample) }.offer(last),
        }
    }

    /// Adds the labels of a packed partial aggregate of the same kind.
    pub(super) fn merge(&mut self, packed: &'a [u8]) {
        match self {
            Partial::Numbers(moments) => moments.merge(Moments::unpack(packed)),
            Partial::Set(hashes) => hashes.merge(packed),
            Partial::Last(last) => {
                if let Some(edge) = Edge::unpack(packed) {
                    edge.offer(last);
                }
            }
        }
    }

    pub(super) fn remove(&mut self, label: Entry<'_>) {
        match self {
            Partial::Numbers(moments) => {
                if let Some(number) = number(label) {
                    moments.remove(number);
                }
            }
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

/// The number in a label's sample; `None` for null (stored as NaN), and in a series that keeps only times.
fn number(label: Entry<'_>) -> Option<f64> {
    let number = f64::from_le_bytes(*label.sample.first_chunk()?);
    if number.is_nan() { None } else { Some(number) }
}

impl<'a> Edge<'a> {
    /// Replaces `last` if this edge is later.
    ///
    /// At equal ranks, the edge with a sample wins. That happens when a label was taken back out of a tile:
    /// the tile's edge has lost its sample, but the ledger keeps the label as an entry, which late rows still
    /// count.
    fn offer(self, last: &mut Option<Self>) {
        if last.is_none_or(|last| (self.rank, self.sample.is_some()) > (last.rank, last.sample.is_some())) {
            *last = Some(self);
        }
    }

    fn unpack(mut bytes: &'a [u8]) -> Option<Self> {
        let from = i64::from_le_bytes(take(&mut bytes)?);
        let row = u64::from_le_bytes(take(&mut bytes)?);
        // A flag byte says whether a sample follows.
        let sample = bytes.strip_prefix(&[1]);
        Some(Edge { rank: (from, row), sample })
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
