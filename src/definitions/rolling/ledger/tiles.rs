//! The tiles of a ledger, oldest first. A *ledger* holds the *labels* of one entity for its rolling features:
//! facts such as a chargeback, which can be taken back. It keeps its newest labels one by one, as *entries*,
//! and folds older ones into tiles: partial aggregates over a span of time.
//!
//! Tiles never overlap, and a true label within the span of a tile is either an entry or in that tile. So the
//! time of a label that is taken back says which tile to subtract it from.
//!
//! ```text
//! for each tile   first (8), last (8), labels (8), length (LEB128), a partial aggregate
//! ```

use std::cmp::Reverse;

use super::{entries::Entry, hashes::Hashes, moments::Moments, partial::Partial, take};
use crate::rolling::{
    layout::SeriesKind,
    timeline::{Timeline, push_section, take_section},
};

/// The maximum bytes of a tile, apart from a sample or the hashes of a set.
pub(super) const MAX_FIXED_BYTES: usize = 4 * size_of::<i64>() + size_of::<Moments>();
/// The most bytes that the sets of all tiles take together: about 5,000 hashes.
pub(super) const MAX_SET_BYTES: usize = 48 << 10;

/// The true labels with times from `first` to `last`.
#[derive(Clone, Copy)]
pub(super) struct Tile<B> {
    pub(super) first: i64,
    pub(super) last: i64,
    /// The number of labels.
    pub(super) labels: i64,
    /// A packed [`Partial`].
    pub(super) partial: B,
}

impl<B: AsRef<[u8]>> Tile<B> {
    /// A tile with the same span and number of labels, and another partial aggregate.
    fn holding<C>(&self, partial: C) -> Tile<C> {
        Tile { first: self.first, last: self.last, labels: self.labels, partial }
    }

    fn pack(&self, out: &mut Vec<u8>) {
        out.extend_from_slice([self.first, self.last, self.labels].map(i64::to_le_bytes).as_flattened());
        push_section(out, |out| out.extend_from_slice(self.partial.as_ref()));
    }
}

pub(super) fn unpack(mut bytes: &[u8]) -> impl Iterator<Item = Tile<&[u8]>> {
    std::iter::from_fn(move || {
        let first = i64::from_le_bytes(take(&mut bytes)?);
        let last = i64::from_le_bytes(take(&mut bytes)?);
        let labels = i64::from_le_bytes(take(&mut bytes)?);
        Some(Tile { first, last, labels, partial: take_section(&mut bytes) })
    })
}

/// Repacks the tiles with one label subtracted; `None` if no tile spans its time. A tile that loses its only
/// label is dropped.
pub(super) fn without(packed: &[u8], kind: SeriesKind, label: Entry<'_>) -> Option<Vec<u8>> {
    let found = unpack(packed).position(|tile| (tile.first..=tile.last).contains(&label.from))?;

    let mut out = Vec::with_capacity(packed.len());
    for (index, tile) in unpack(packed).enumerate() {
        if index != found {
            tile.pack(&mut out);
        } else if tile.labels > 1 {
            let mut partial = Partial::new(kind);
            partial.merge(tile.partial);
            partial.remove(label);
            Tile { labels: tile.labels - 1, ..tile.holding(partial.pack()) }.pack(&mut out);
        }
    }
    Some(out)
}

/// Appends the tiles of a series for `last`, with each sample replaced by `map`.
pub(super) fn map_samples<'a>(
    packed: &'a [u8],
    mut map: impl FnMut(&'a [u8]) -> &'a [u8],
    out: &mut Vec<u8>,
) {
    for tile in unpack(packed) {
        let mut partial = Partial::Last(None);
        partial.merge(tile.partial);
        if let Partial::Last(Some(edge)) = &mut partial {
            edge.sample = edge.sample.map(&mut map);
        }
        tile.holding(partial.pack()).pack(out);
    }
}

/// Repacks the tiles with more labels folded in. `next` describes the series that is being packed. Tiles that
/// end at or before its floor are too old for any window, and are dropped.
pub(super) fn with<'a>(
    packed: &[u8],
    labels: impl Iterator<Item = Entry<'a>>,
    next: &Timeline<'_>,
) -> Vec<u8> {
    // Each new label begins as a tile of its own. The order puts a tile before those that it spans.
    let tile_of_label = |label: Entry<'_>| {
        let mut partial = Partial::new(next.series.kind);
        partial.add(label);
        Tile { first: label.from, last: label.from, labels: 1, partial: partial.pack() }
    };
    let stored = unpack(packed).map(|tile| tile.holding(tile.partial.to_vec()));
    let mut unmerged: Vec<_> = stored.chain(labels.map(tile_of_label)).collect();
    unmerged.sort_by_key(|tile| (tile.first, Reverse(tile.last)));

    let mut rest = &unmerged[..];
    let mut tiles = Vec::new();
    while let Some(tile) = take_merged(&mut rest, next) {
        if tile.last > next.floor() {
            tiles.push(tile);
        }
    }
    if next.series.kind == SeriesKind::Set {
        sample_sets(&mut tiles);
    }

    let mut out = Vec::with_capacity(packed.len());
    for tile in &tiles {
        tile.pack(&mut out);
    }
    out
}

/// Takes the oldest tile off `rest`, merged with those that it overlaps, and with its neighbours while they
/// fit the width of one tile.
fn take_merged(rest: &mut &[Tile<Vec<u8>>], next: &Timeline<'_>) -> Option<Tile<Vec<u8>>> {
    let oldest = rest.split_off_first()?;
    let mut merged = oldest.holding(Vec::new());
    let mut partial = Partial::new(next.series.kind);
    partial.merge(&oldest.partial);

    while let Some((tile, later)) = rest.split_first() {
        let overlaps = tile.first <= merged.last;
        if !overlaps {
            // A span must not grow over times that no window reaches, because their labels may have been
            // dropped. A reversal of such a label would then be subtracted from this tile.
            let may_grow = merged.last > next.floor() && tile.last - merged.first <= next.tile_ms(tile.last);
            if !may_grow {
                break;
            }
        }

        merged.last = merged.last.max(tile.last);
        merged.labels += tile.labels;
        partial.merge(&tile.partial);
        *rest = later;
    }
    Some(merged.holding(partial.pack()))
}

/// Shrinks the largest set of hashes, again and again, until all fit [`MAX_SET_BYTES`].
fn sample_sets(tiles: &mut [Tile<Vec<u8>>]) {
    while tiles.iter().map(|tile| tile.partial.len()).sum::<usize>() > MAX_SET_BYTES {
        let Some(largest) = tiles.iter_mut().max_by_key(|tile| tile.partial.len()) else { return };
        if Hashes::shrink(&mut largest.partial).is_none() {
            return;
        }
    }
}
