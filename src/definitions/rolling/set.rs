//! Series for distinct and unseen: occurrences of values, each a time and a hash of 40 bits.
//!
//! An occurrence is dropped when every window that holds it has another one of the same value. A large set is sampled: an
//! occurrence is dropped when [`EXACT_VALUES`] newer values have smaller hashes. Every window then still has its smallest
//! hashes, which give the KMV estimate (Beyer et al., SIGMOD 2007; over sliding windows: Fusy and Giroire, ANALCO 2007).
//!
//! A hot entity has thousands of occurrences, so they are never unpacked as a whole: times are found by binary search, and scans
//! compare only hashes.

use std::collections::BinaryHeap;

use smallvec::{SmallVec, smallvec};
use xxhash_rust::xxh3::xxh3_64;

use super::timeline::{Sample, Timeline, Window};

/// Windows with fewer values are exact. For larger ones the standard error is 1 / sqrt of this, 4.4 %.
pub(super) const EXACT_VALUES: usize = 512;
/// A large set is sampled whenever its length reaches a multiple of this.
const SAMPLE_EVERY: usize = 128;
/// The most occurrences. Sampling stays below it, unless the values were chosen for their hashes, or many of them recur
/// during a lateness of many windows.
pub(super) const MAX_OCCURRENCES: usize = 16_384;
pub(super) const HASH_BYTES: usize = 5;
/// A sentinel hash: the series was cut off here, and a window that reaches this far is unknown.
const CUT_OFF: u64 = 0;
/// A bound above all hashes.
const ALL: u64 = 1 << (8 * HASH_BYTES);

/// The sample of a packed value.
pub(super) fn sample(value: &[u8]) -> [u8; HASH_BYTES] {
    let [hash @ .., _, _, _] = (xxh3_64(value) >> 24).max(CUT_OFF + 1).to_le_bytes();
    hash
}

/// The hash that a sample or a packed occurrence ends with.
#[inline]
fn hash_of(bytes: &[u8]) -> u64 {
    bytes.last_chunk().map_or(CUT_OFF, |&[a, b, c, d, e]| u64::from_le_bytes([a, b, c, d, e, 0, 0, 0]))
}

/// Packed occurrences, newest first.
#[derive(Clone, Copy)]
struct Occurrences<'a>(Timeline<'a>);

impl<'a> Occurrences<'a> {
    fn stride(self) -> usize {
        self.0.time_bytes() + HASH_BYTES
    }

    fn len(self) -> usize {
        self.0.bytes.len() / self.stride()
    }

    fn time(self, index: usize) -> i64 {
        self.0.time(&self.0.bytes[index * self.stride()..])
    }

    fn hashes(self) -> impl DoubleEndedIterator<Item = u64> {
        self.0.bytes.chunks_exact(self.stride()).map(hash_of)
    }

    /// Splits them into those after `time` and the others.
    fn split(self, time: i64) -> (Self, Self) {
        let (mut low, mut high) = (0, self.len());
        // Most times are beyond one of the ends.
        if high == 0 || self.time(0) <= time {
            high = 0;
        } else if self.time(high - 1) > time {
            low = high;
        }
        while low < high {
            let middle = low.midpoint(high);
            (low, high) = if self.time(middle) > time { (middle + 1, high) } else { (low, middle) };
        }
        let (later, earlier) = self.0.bytes.split_at(low * self.stride());
        (self.with(later), self.with(earlier))
    }

    fn after(self, time: i64) -> Self {
        self.split(time).0
    }

    /// Whether they are too few to be a sample, and were not cut off.
    fn is_exact(self) -> bool {
        self.len() < EXACT_VALUES && self.hashes().all(|hash| hash != CUT_OFF)
    }

    /// The indices of the occurrences of a value that no window needs: those before a settled one, and those between two others
    /// that are no further apart than the shortest window.
    fn redundant(self, hash: u64) -> SmallVec<[usize; 8]> {
        let (settled, shortest_ms) =
            (self.0.settled(), self.0.series.windows_ms.first().copied().unwrap_or(0));
        let mut found =
            self.hashes().enumerate().filter(|(_, other)| *other == hash).map(|(at, _)| at).peekable();
        let mut redundant = SmallVec::new();
        let Some(mut newer) = found.next().map(|at| self.time(at)) else { return redundant };
        while let Some(middle) = found.next() {
            if newer <= settled || found.peek().is_some_and(|older| newer - self.time(*older) <= shortest_ms)
            {
                redundant.push(middle);
            } else {
                newer = self.time(middle);
            }
        }
        redundant
    }

    /// Other occurrences that are packed like these.
    fn with(self, bytes: &'a [u8]) -> Self {
        let mut timeline = self.0;
        timeline.bytes = bytes;
        Occurrences(timeline)
    }
}

/// The occurrences at the end of a window state that is being packed.
struct Editor<'a> {
    /// An empty series with their packing.
    packing: Occurrences<'a>,
    out: &'a mut Vec<u8>,
    start: usize,
}

/// Appends the series as `next` packs it, with the sample in it.
pub(super) fn fold(
    timeline: Timeline<'_>,
    next: &Timeline<'_>,
    sample: Option<Sample<'_>>,
    out: &mut Vec<u8>,
) {
    let old = Occurrences(timeline).after(next.floor());
    // Occurrences that no late event can precede any more make older ones redundant. Few are looked at, to bound the work.
    let settling = old.split(next.settled()).1.after(timeline.settled());
    let mut set = Editor { packing: Occurrences(*next), start: out.len(), out };
    timeline.copy(old.0.bytes, old.stride(), 1, next, set.out);
    if let Some(sample) = sample {
        set.insert(sample);
    }
    for hash in settling.hashes().take(7).chain(sample.map(|sample| hash_of(sample.value))) {
        set.drop_redundant(hash);
    }
    let length = set.occurrences().len();
    if length > old.len().max(EXACT_VALUES) && length.is_multiple_of(SAMPLE_EVERY) {
        set.keep_smallest();
    }
    set.cut_off();
}

impl Editor<'_> {
    fn occurrences(&self) -> Occurrences<'_> {
        self.packing.with(&self.out[self.start..])
    }

    /// The offset of an occurrence in the window state.
    fn offset(&self, index: usize) -> usize {
        self.start + index * self.packing.stride()
    }

    fn insert(&mut self, Sample { time, value }: Sample<'_>) {
        let at = self.offset(self.occurrences().after(time).len());
        self.packing.0.push_time(time, self.out);
        self.out.extend_from_slice(&hash_of(value).to_le_bytes()[..HASH_BYTES]);
        self.out[at..].rotate_right(self.packing.stride());
    }

    fn drop_redundant(&mut self, hash: u64) {
        for index in self.occurrences().redundant(hash).into_iter().rev() {
            self.out.drain(self.offset(index)..self.offset(index + 1));
        }
    }

    /// Keeps the occurrences whose hash is among the smallest from their time on.
    fn keep_smallest(&mut self) {
        let mut seen = Seen::with_capacity(self.occurrences().len());
        let mut smallest = BinaryHeap::with_capacity(EXACT_VALUES);
        for item in self.out.split_off(self.start).chunks_exact(self.packing.stride()) {
            let hash = hash_of(item);
            if smallest.len() < EXACT_VALUES {
                smallest.extend(seen.insert(hash).then_some(hash));
            } else if let Some(mut largest) = smallest.peek_mut() {
                if hash > *largest {
                    continue;
                }
                if seen.insert(hash) {
                    *largest = hash;
                }
            }
            self.out.extend_from_slice(item);
        }
    }

    /// Enforces [`MAX_OCCURRENCES`].
    fn cut_off(&mut self) {
        let end = self.offset(MAX_OCCURRENCES);
        if self.out.len() > end {
            self.out.truncate(end - HASH_BYTES);
            self.out.extend_from_slice(&CUT_OFF.to_le_bytes()[..HASH_BYTES]);
        }
    }
}

/// The KMV sketch of a window.
struct Sketch {
    /// The hashes below this one are complete from the window's old edge on; none are if the series was cut off there.
    threshold: u64,
    /// The number of distinct hashes below the threshold in the window.
    sampled: usize,
}

impl Sketch {
    /// `set` has the occurrences from the window's old edge on, and the window ends at `until`.
    fn of(set: Occurrences<'_>, until: i64) -> Self {
        // Sampling has left only hashes below about the threshold at the old edge, so those rule out most others. A bound that
        // turns out too low costs a second pass, and does not change the result.
        let bound = set.hashes().rev().take(32).max().map_or(ALL, |hash| hash + hash / 4);
        let mut hashes = distinct_below(set, until, bound);
        if hashes.len() < EXACT_VALUES && bound < ALL {
            hashes = distinct_below(set, until, ALL);
        }
        let (smaller, threshold) = if hashes.iter().any(|(hash, _)| *hash == CUT_OFF) {
            (&[][..], CUT_OFF)
        } else if hashes.len() < EXACT_VALUES {
            (&hashes[..], ALL)
        } else {
            let (smaller, last, _) = hashes.select_nth_unstable_by_key(EXACT_VALUES - 1, |(hash, _)| *hash);
            (&*smaller, last.0)
        };
        Sketch { threshold, sampled: smaller.iter().filter(|(_, is_in_window)| *is_in_window).count() }
    }
}

/// The distinct hashes below `bound`, each with whether it occurs at or before the time `until`.
fn distinct_below(set: Occurrences<'_>, until: i64, bound: u64) -> Vec<(u64, bool)> {
    let (later, earlier) = set.split(until);
    let (mut hashes, mut seen) = (Vec::with_capacity(set.len()), Seen::with_capacity(set.len()));
    for (part, is_in_window) in [(earlier, true), (later, false)] {
        let new = part.hashes().filter(|hash| *hash < bound && seen.insert(*hash));
        hashes.extend(new.map(|hash| (hash, is_in_window)));
    }
    hashes
}

/// A set of hashes, with open addressing. That of most entities needs no allocation.
struct Seen(SmallVec<[u64; 64]>);

impl Seen {
    /// A set for at most `capacity` hashes.
    #[inline]
    fn with_capacity(capacity: usize) -> Self {
        Seen(smallvec![ALL; (2 * capacity).next_power_of_two()])
    }

    /// Returns whether the hash is new.
    #[inline]
    fn insert(&mut self, hash: u64) -> bool {
        let slots = self.0.as_mut_slice();
        let mask = slots.len() - 1;
        let mut at = hash as usize & mask;
        while slots[at] != ALL && slots[at] != hash {
            at = (at + 1) & mask;
        }
        std::mem::replace(&mut slots[at], hash) != hash
    }
}

/// The number of different values in a window; none if it is unknown.
pub(super) fn distinct(timeline: Timeline<'_>, window: Window) -> Option<i64> {
    let set = Occurrences(timeline).after(window.after);
    if set.is_exact() {
        let mut seen = Seen::with_capacity(set.len());
        return Some(set.split(window.until).1.hashes().filter(|hash| seen.insert(*hash)).count() as i64);
    }
    let Sketch { threshold, sampled } = Sketch::of(set, window.until);
    (sampled as u64 * ALL).checked_div(threshold).map(|estimate| estimate as i64)
}

/// Whether a window lacks the value of this sample; none if the value may have been dropped from a large set.
pub(super) fn is_unseen(timeline: Timeline<'_>, window: Window, sample: &[u8]) -> Option<bool> {
    let (set, hash) = (Occurrences(timeline).after(window.after), hash_of(sample));
    if set.split(window.until).1.hashes().any(|other| other == hash) {
        return Some(false);
    }
    (set.is_exact() || hash < Sketch::of(set, window.until).threshold).then_some(true)
}
