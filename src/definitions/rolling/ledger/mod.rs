//! The ledger: a series whose events can be taken back (protocol rule 94). A *series* is the part of a window
//! state for one aggregated value, and a *window state* is the packed summary from which an entity's rolling
//! features are read.
//!
//! Its events are *labels*: facts that become known about a row later, such as a chargeback. A label counts
//! from the time at which it turns true until a *reversal* takes it back. A late row must still see the
//! labels that were true at its own time.
//!
//! The newest labels are *entries*, each with its row and the interval in which it is true. An entry is
//! *open* while its label is true, and *closed* after a reversal. Every read aggregates the entries again, so
//! no aggregate has to subtract.
//!
//! Older labels are folded into *tiles*, partial aggregates over a span of time. A tile subtracts a reversed
//! label as far as it can, and knows when a result is no longer reliable. The reversed label becomes a closed
//! entry again, for late rows.
//!
//! ```text
//! first_sent (8), known_from (8)
//! entries   prefixed with their length (LEB128)
//! tiles
//! ```
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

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
    provenance::{Tag, unless_erased},
    timeline::{Timeline, push_section, take_section},
};

/// The bounds within which the map's `keep` sets the capacity of a ledger.
const MIN_ENTRIES: usize = 1_024;
const MAX_ENTRIES: usize = 4_096;
/// A full ledger still keeps this many closed entries.
const MIN_CLOSED: usize = 256;
/// Excess entries are moved into tiles in batches of this size.
const TILED_TOGETHER: usize = 64;

/// One series of one entity.
struct Ledger<'a> {
    /// The earliest [`LabelChange::sent`] of its labels. A label that was sent before belongs to a window
    /// state that is gone.
    first_sent: i64,
    /// Reads before this time have no known result, because a label that was true until then has been
    /// dropped.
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

/// The maximum number of entries.
fn capacity(series: &Series) -> usize {
    series.keep.clamp(MIN_ENTRIES, MAX_ENTRIES)
}

/// An upper bound on the bytes of a ledger with this many tiles, and with samples of up to `sample` bytes.
pub(super) fn max_bytes(series: &Series, tiles: usize, sample: usize) -> usize {
    let hashes = if series.kind == SeriesKind::Set { tiles::MAX_SET_BYTES } else { 0 };
    capacity(series) * entries::stride(sample) + tiles * (tiles::MAX_FIXED_BYTES + sample) + hashes
}

/// Appends the ledger in `timeline` to `out`, repacked for the newest time and the lateness of `next`.
/// `change` is a label or a reversal to apply, with the label's sample.
#[inline(never)]
pub(super) fn fold(
    timeline: &Timeline<'_>,
    next: &Timeline<'_>,
    change: Option<(LabelChange, &[u8])>,
    out: &mut Vec<u8>,
) {
    // A series whose features are all retired (removed from the definition) keeps nothing.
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

/// Appends a ledger without the values that came from an erased entity (protocol rule 95). Its samples must
/// be traced, that is, begin with their provenance.
pub(super) fn erase(timeline: &Timeline<'_>, is_erased: &mut dyn FnMut(Tag) -> bool, out: &mut Vec<u8>) {
    let Some(header) = timeline.bytes.get(..2 * size_of::<i64>()) else { return };
    let Ledger { entries, tiles, .. } = Ledger::unpack(timeline.bytes);

    out.extend_from_slice(header);
    push_section(out, |out| entries.map_samples(|sample| unless_erased(sample, is_erased)).pack(out));
    tiles::map_samples(tiles, |sample| unless_erased(sample, is_erased), out);
}

/// A [`Ledger`] that is being changed.
struct Editor<'a> {
    /// The newest time and the lateness that the result is packed for.
    next: &'a Timeline<'a>,
    first_sent: i64,
    known_from: i64,
    entries: entries::Editor,
    tiles: Cow<'a, [u8]>,
}

impl Editor<'_> {
    /// Adds a label, or takes one back.
    fn apply(&mut self, LabelChange { row, sent, from, until }: LabelChange, sample: &[u8]) {
        let open = Entry { until: OPEN, from, row, sample };
        let Some(until) = until else {
            self.first_sent = self.first_sent.min(sent);
            self.entries.insert(open);
            return;
        };

        // The reversed label is an open entry or in a tile, unless the ledger does not count it at all.
        let counted = self.entries.remove(open).or_else(|| self.subtract(open, sent));

        // Late rows still need the interval in which the label was true. It is empty after a correction,
        // which takes a label back from its start.
        if let Some(sample) = counted
            && until > from
        {
            self.entries.insert(Entry { until, sample: &sample, ..open });
        }
    }

    /// Takes a label out of its tile, and returns its sample; `None` if no tile has it.
    fn subtract(&mut self, label: Entry<'_>, sent: i64) -> Option<Vec<u8>> {
        // Such a label went to an earlier window state of the entity. A tile may span its time without
        // containing it.
        if sent < self.first_sent {
            return None;
        }
        self.tiles = tiles::without(&self.tiles, self.next.series.kind, label)?.into();
        Some(label.sample.to_vec())
    }

    /// Drops the closed entries that no read can need, and then those that exceed the capacity.
    fn drop_closed(&mut self) {
        // Closed entries come first, ordered by their end. No row gets features before the settled time, so
        // those that have ended by then are obsolete.
        let entries = self.entries.view();
        let settled = self.next.settled();
        let obsolete = entries.partition_point(|entry| entry.until <= settled);

        let excess = entries.len().saturating_sub(capacity(self.next.series));
        let droppable = entries.closed().saturating_sub(MIN_CLOSED);
        let dropped = excess.min(droppable).max(obsolete);

        // A late row could have needed the other dropped entries, so reads before their end become unknown.
        if let Some(last) = entries.range(obsolete..dropped).next_back() {
            self.known_from = self.known_from.max(last.until);
        }
        self.entries.drain(0..dropped);
    }

    /// Moves the open entries that are too old for any window, and those that exceed the capacity, to the
    /// tiles. Tiles that are too old for any window are dropped.
    fn fold_open(&mut self) {
        // Open entries follow the closed ones, oldest first.
        let entries = self.entries.view();
        let floor = self.next.floor();
        let aged_end = entries.partition_point(|entry| (entry.until, entry.from) <= (OPEN, floor));
        let excess =
            entries.len().saturating_sub(capacity(self.next.series)).next_multiple_of(TILED_TOGETHER);
        let first_open = entries.closed();
        let due_end = aged_end.max(first_open + excess).min(entries.len());
        let due = first_open..due_end;

        if !due.is_empty() || tiles::unpack(&self.tiles).next().is_some_and(|oldest| oldest.last <= floor) {
            self.tiles = tiles::with(&self.tiles, entries.range(due.clone()), self.next).into();
            self.entries.drain(due);
        }
    }
}
