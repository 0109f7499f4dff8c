//! Series of labels, whose events can be taken back (protocol rule 94).
//!
//! The newest labels are *entries*, each with its row and the interval in which it is true. Every read
//! aggregates them again, so no aggregate has to subtract. Older labels are folded into *tiles*, which
//! subtract what they can and know what they have lost. A folded label that is taken back becomes an entry
//! again, for late rows.
//!
//! ```text
//! first_sent (8), known_from (8)
//! entries   behind their length (LEB128)
//! tiles
//! ```

mod entries;
mod hashes;
mod moments;
mod partial;
mod read;
#[cfg(test)]
mod tests;
mod tiles;

use std::borrow::Cow;

use self::entries::{Entries, Entry, OPEN};
pub(super) use self::read::read;
use super::{
    event::LabelChange,
    layout::{Series, SeriesKind},
    origin::{Tag, unless_erased},
    timeline::{Timeline, push_section, take_section},
};

/// The bounds of `keep` for labels.
const MIN_ENTRIES: usize = 1_024;
const MAX_ENTRIES: usize = 4_096;
/// A full ledger still keeps so many labels that were taken back.
const MIN_CLOSED: usize = 256;
/// Entries are moved into tiles so many at a time.
const TILED_TOGETHER: usize = 64;

/// One series of one entity.
struct Ledger<'a> {
    /// The earliest [`LabelChange::sent`] of its labels. A label that was sent before belongs to a window
    /// state that is gone.
    first_sent: i64,
    /// Reads before this time are unknown, because a label that was true until then is dropped.
    known_from: i64,
    entries: Entries<'a>,
    tiles: &'a [u8],
}

impl<'a> Ledger<'a> {
    fn unpack(mut bytes: &'a [u8]) -> Self {
        Ledger {
            first_sent: take(&mut bytes).map_or(i64::MAX, i64::from_le_bytes),
            known_from: take(&mut bytes).map_or(i64::MIN, i64::from_le_bytes),
            entries: Entries::unpack(take_section(&mut bytes)),
            tiles: bytes,
        }
    }
}

/// Takes a field off packed bytes.
fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.first_chunk().copied()
}

fn capacity(series: &Series) -> usize {
    series.keep.clamp(MIN_ENTRIES, MAX_ENTRIES)
}

/// An upper bound on a series with so many tiles, and samples of up to `sample` bytes.
pub(super) fn max_bytes(series: &Series, tiles: usize, sample: usize) -> usize {
    let hashes = if series.kind == SeriesKind::Set { tiles::MAX_SET_BYTES } else { 0 };
    capacity(series) * entries::stride(sample) + tiles * (tiles::MAX_FIXED_BYTES + sample) + hashes
}

/// Appends the series as `next` packs it, with a change of a label in it, given with the label's sample.
#[inline(never)]
pub(super) fn fold(
    timeline: &Timeline<'_>,
    next: &Timeline<'_>,
    change: Option<(LabelChange, &[u8])>,
    out: &mut Vec<u8>,
) {
    if next.series.windows_ms.is_empty() {
        return;
    }
    let Ledger { first_sent, known_from, entries, tiles } = Ledger::unpack(timeline.bytes);
    let mut editor = Editor { next, first_sent, known_from, entries: entries.edit(), tiles: tiles.into() };
    if let Some((change, sample)) = change {
        editor.apply(change, sample);
    }
    editor.drop_closed();
    editor.fold_open();
    out.extend_from_slice(&editor.first_sent.to_le_bytes());
    out.extend_from_slice(&editor.known_from.to_le_bytes());
    push_section(out, |out| editor.entries.pack(out));
    out.extend_from_slice(&editor.tiles);
}

/// Appends a traced series without the values whose origins have an erased tag (protocol rule 95).
pub(super) fn erase(timeline: &Timeline<'_>, is_erased: &mut dyn FnMut(Tag) -> bool, out: &mut Vec<u8>) {
    let Some(times) = timeline.bytes.get(..2 * size_of::<i64>()) else { return };
    let Ledger { entries, tiles, .. } = Ledger::unpack(timeline.bytes);
    out.extend_from_slice(times);
    push_section(out, |out| entries.map_samples(|sample| unless_erased(sample, is_erased)).pack(out));
    tiles::map_samples(tiles, |sample| unless_erased(sample, is_erased), out);
}

/// A [`Ledger`] that is being changed.
struct Editor<'a> {
    next: &'a Timeline<'a>,
    first_sent: i64,
    known_from: i64,
    entries: entries::Editor,
    tiles: Cow<'a, [u8]>,
}

impl Editor<'_> {
    fn apply(&mut self, LabelChange { row, sent, from, until }: LabelChange, sample: &[u8]) {
        let open = Entry { until: OPEN, from, row, sample };
        let Some(until) = until else {
            self.first_sent = self.first_sent.min(sent);
            return self.entries.insert(open);
        };
        let counted = self.entries.remove(open).or_else(|| self.subtract(open, sent));
        if let Some(sample) = counted.filter(|_| until > from) {
            self.entries.insert(Entry { until, sample: &sample, ..open });
        }
    }

    /// Takes a label out of its tile, and returns its sample; none if no tile has it.
    fn subtract(&mut self, label: Entry<'_>, sent: i64) -> Option<Vec<u8>> {
        if sent < self.first_sent {
            return None;
        }
        self.tiles = tiles::without(&self.tiles, self.next.series.kind, label)?.into();
        Some(label.sample.to_vec())
    }

    /// Drops the labels that were taken back before any read, and then those that exceed the capacity.
    fn drop_closed(&mut self) {
        let entries = self.entries.view();
        let settled = self.next.settled();
        let unread = entries.partition_point(|entry| entry.until <= settled);
        let excess = entries.len().saturating_sub(capacity(self.next.series));
        let dropped = excess.min(entries.closed().saturating_sub(MIN_CLOSED)).max(unread);
        if let Some(last) = entries.range(unread..dropped).next_back() {
            self.known_from = self.known_from.max(last.until);
        }
        self.entries.drain(0..dropped);
    }

    /// Moves the true labels that are out of reach, and those that exceed the capacity, to the tiles.
    fn fold_open(&mut self) {
        let entries = self.entries.view();
        let floor = self.next.floor();
        let aged = entries.partition_point(|entry| (entry.until, entry.from) <= (OPEN, floor));
        let excess =
            entries.len().saturating_sub(capacity(self.next.series)).next_multiple_of(TILED_TOGETHER);
        let oldest = entries.closed();
        let due = oldest..aged.max(oldest + excess).min(entries.len());
        if !due.is_empty() || tiles::unpack(&self.tiles).next().is_some_and(|tile| tile.last <= floor) {
            self.tiles = tiles::with(&self.tiles, entries.range(due.clone()), self.next).into();
            self.entries.drain(due);
        }
    }
}
