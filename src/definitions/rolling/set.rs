//! The series (the packed events of one entity) for the rolling features `distinct` and `unseen`. It has the
//! occurrences of values in those events, newest first. Each is a time and a hash of 40 bits.
//!
//! An event may arrive late, by up to the *lateness*, and its windows then end at its own time. So an
//! occurrence is *settled* only once no late event can precede it. A *fold* packs the series again with one
//! more event.
//!
//! An occurrence is dropped when every window that holds it has another one of the same value. A large set is
//! sampled: an occurrence is dropped when [`EXACT_VALUES`] newer values have smaller hashes. Every window
//! then still has its smallest hashes, which give the KMV estimate (Beyer et al., SIGMOD 2007; over sliding
//! windows: Fusy and Giroire, ANALCO 2007).
//!
//! A hot entity has thousands of occurrences, so they are never unpacked as a whole: times are found by
//! binary search, and scans compare only hashes.

use std::collections::BinaryHeap;

use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64;

use super::timeline::{Sample, Timeline, Window, unpack_time};

/// Windows with fewer values are exact. For larger ones the standard error is 1 / sqrt of this, 4.4 %.
pub(super) const EXACT_VALUES: usize = 512;
/// The values after the end of a late event's window take places in its sample. There is no estimate if they
/// leave fewer than these, for which the standard error is 6.3 %.
const MIN_SAMPLED: usize = EXACT_VALUES / 2 - 1;
/// Up to this many occurrences are compared with each other, without a hash table.
const MAX_PAIRWISE: usize = 8;
/// A large set is sampled whenever its length reaches a multiple of this.
const SAMPLE_EVERY: usize = 128;
/// One fold looks for redundant occurrences of at most this many newly settled values, to bound its work.
const MAX_SETTLING: usize = 7;
/// The maximum number of occurrences. Sampling stays below it, unless the values were chosen for their
/// hashes, or many of them recur during a lateness of many windows.
pub(super) const MAX_OCCURRENCES: usize = 16_384;
pub(super) const HASH_BYTES: usize = 5;
/// A sentinel hash: the series was cut off here, and a window that reaches this far is unknown.
const CUT_OFF: u64 = 0;
/// A bound above all hashes.
pub(super) const ALL: u64 = 1 << (8 * HASH_BYTES);

/// The hash that the series keeps of a packed value. It is never [`CUT_OFF`].
pub(super) fn sample(value: &[u8]) -> [u8; HASH_BYTES] {
    // The shift leaves the top 40 bits.
    let [hash @ .., _, _, _] = (xxh3_64(value) >> 24).max(CUT_OFF + 1).to_le_bytes();
    hash
}

/// The hash that a sample or a packed occurrence ends with.
#[inline]
pub(super) fn hash_of(bytes: &[u8]) -> u64 {
    bytes.last_chunk().map_or(CUT_OFF, |&[a, b, c, d, e]| u64::from_le_bytes([a, b, c, d, e, 0, 0, 0]))
}

/// The lengths of an occurrence, with a time of 4 or of 5 bytes.
const NARROW: usize = 4 + HASH_BYTES;
const WIDE: usize = 5 + HASH_BYTES;

/// Packed occurrences of `N` bytes each, newest first.
#[derive(Clone, Copy)]
struct Occurrences<'a, const N: usize> {
    items: &'a [[u8; N]],
    /// The newest time of their window state.
    newest: i64,
}

impl<'a, const N: usize> Occurrences<'a, N> {
    fn new(bytes: &'a [u8], newest: i64) -> Self {
        Occurrences { items: bytes.as_chunks().0, newest }
    }

    fn len(self) -> usize {
        self.items.len()
    }

    fn time(self, item: &[u8; N]) -> i64 {
        unpack_time(item, N == WIDE, self.newest)
    }

    fn hashes(self) -> impl DoubleEndedIterator<Item = u64> {
        self.items.iter().map(|item| hash_of(item))
    }

    /// Splits them into those after `time` and the others.
    #[inline(always)]
    fn split(self, time: i64) -> (Self, Self) {
        // Most times are beyond one of the ends, and need no binary search.
        let (later, earlier) = match self.items {
            [first, ..] if self.time(first) <= time => (&[][..], self.items),
            [.., last] if self.time(last) <= time => {
                self.items.split_at(self.items.partition_point(|item| self.time(item) > time))
            }
            all => (all, &[][..]),
        };
        (Occurrences { items: later, ..self }, Occurrences { items: earlier, ..self })
    }

    #[inline(always)]
    fn after(self, time: i64) -> Self {
        self.split(time).0
    }

    /// Whether these occurrences are complete: too few to have been sampled, and not cut off.
    fn is_exact(self) -> bool {
        self.len() < EXACT_VALUES && self.hashes().all(|hash| hash != CUT_OFF)
    }

    /// The index of the first occurrence of a value from an index on.
    #[inline(always)]
    fn find(self, hash: u64, from: usize) -> Option<usize> {
        Some(from + self.items.get(from..)?.iter().position(|item| hash_of(item) == hash)?)
    }

    /// The number of different values in a window; `None` if the window reaches the cut-off, or has too
    /// small a part of the sample.
    fn distinct(self, window: Window) -> Option<i64> {
        // Occurrences after the window's end are included here, because they decide what sampling has
        // dropped.
        let since_start = self.after(window.after);
        if !since_start.is_exact() {
            // The sample covers the fraction `threshold / ALL` of all hashes.
            let Sketch { threshold, sampled } = Sketch::of(since_start, window.until);
            if threshold < ALL && sampled < MIN_SAMPLED {
                return None;
            }
            return (sampled as u64 * ALL).checked_div(threshold).map(|estimate| estimate as i64);
        }

        let (_, within) = since_start.split(window.until);
        if within.len() <= MAX_PAIRWISE {
            // Count each value at its oldest occurrence.
            let oldest =
                (1..).zip(within.hashes()).filter(|(next, hash)| within.find(*hash, *next).is_none());
            return Some(oldest.count() as i64);
        }

        let mut seen = Seen::with_capacity(within.len());
        Some(within.hashes().filter(|hash| seen.insert(*hash)).count() as i64)
    }

    /// Whether a window lacks a hash; `None` if the hash may have been dropped.
    fn is_unseen(self, window: Window, hash: u64) -> Option<bool> {
        let since_start = self.after(window.after);
        let (_, within) = since_start.split(window.until);
        if within.find(hash, 0).is_some() {
            return Some(false);
        }

        let would_be_kept = since_start.is_exact() || hash < Sketch::of(since_start, window.until).threshold;
        would_be_kept.then_some(true)
    }
}

/// The occurrences at the end of a window state that is being packed.
struct Editor<'a, const N: usize> {
    /// A timeline without bytes, which has the newest time and the lateness to pack for.
    packing: &'a Timeline<'a>,
    out: &'a mut Vec<u8>,
    /// The offset in `out` of the first occurrence.
    start: usize,
}

/// Appends the series in `timeline` to `out`, with the sample added. The result is packed for the newest time
/// and the lateness of `next`.
pub(super) fn fold(
    timeline: &Timeline<'_>,
    next: &Timeline<'_>,
    sample: Option<Sample<'_>>,
    out: &mut Vec<u8>,
) {
    let stride = timeline.time_bytes() + HASH_BYTES;
    let start = out.len();

    // Keep the occurrences that a window can still hold, with times of the width that `next` uses.
    let mut converted = Vec::new();
    let mut old = timeline.after(timeline.bytes, stride, next.floor());
    if timeline.is_wide != next.is_wide {
        timeline.copy(old, stride, 1, next, &mut converted);
        old = &converted;
    }

    if next.is_wide {
        Editor::<WIDE> { packing: next, out, start }.fold(old, timeline.settled(), sample);
    } else {
        Editor::<NARROW> { packing: next, out, start }.fold(old, timeline.settled(), sample);
    }
}

impl<const N: usize> Editor<'_, N> {
    /// Appends the `old` occurrences and the sample, and drops what is no longer needed.
    ///
    /// `previously_settled` is the time up to which occurrences were settled before this fold.
    #[inline(always)]
    fn fold(mut self, old: &[u8], previously_settled: i64, sample: Option<Sample<'_>>) {
        // Copy the old occurrences, with the sample at the place of its time.
        let old = Occurrences::<N>::new(old, self.packing.newest);
        let (later, earlier) = old.split(sample.map_or(i64::MAX, |sample| sample.time));
        self.out.extend_from_slice(later.items.as_flattened());
        if let Some(Sample { time, value }) = sample {
            self.packing.push_time(time, self.out);
            self.out.extend_from_slice(&hash_of(value).to_le_bytes()[..HASH_BYTES]);
        }
        self.out.extend_from_slice(earlier.items.as_flattened());

        // An occurrence that has just settled makes the older ones of its value redundant. The sample may do
        // so too.
        let (_, settled) = old.split(self.packing.settled());
        for item in settled.items.iter().take(MAX_SETTLING) {
            if old.time(item) <= previously_settled {
                break;
            }
            self.drop_redundant(hash_of(item));
        }
        if let Some(sample) = sample {
            self.drop_redundant(hash_of(sample.value));
        }

        // Sampling reads the whole set, so it runs only now and then while a large set grows.
        let length = self.occurrences().len();
        if length > old.len().max(EXACT_VALUES) && length.is_multiple_of(SAMPLE_EVERY) {
            self.keep_smallest();
        }
        self.cut_off();
    }

    fn occurrences(&self) -> Occurrences<'_, N> {
        Occurrences::new(&self.out[self.start..], self.packing.newest)
    }

    /// The offset of an occurrence in the window state.
    fn offset(&self, index: usize) -> usize {
        self.start + index * N
    }

    /// Drops the occurrences of a value that no window needs: those before a settled one, and those between
    /// two others that are no further apart than the shortest window.
    fn drop_redundant(&mut self, hash: u64) {
        let mut set = self.occurrences();
        let Some(first) = set.find(hash, 0) else { return };
        let mut older = set.find(hash, first + 1);
        let mut newer_time = set.time(&set.items[first]);
        let settled = self.packing.settled();
        let shortest_ms = self.packing.series.windows_ms.first().copied().unwrap_or(0);

        // Judge each occurrence by its neighbours: the newer one that was kept, and the next older one.
        while let Some(middle) = older {
            older = set.find(hash, middle + 1);
            let is_redundant = newer_time <= settled
                || older.is_some_and(|older| newer_time - set.time(&set.items[older]) <= shortest_ms);
            if is_redundant {
                self.out.drain(self.offset(middle)..self.offset(middle + 1));
                // The removal has moved the older occurrences up by one.
                older = older.map(|index| index - 1);
                set = self.occurrences();
            } else {
                newer_time = set.time(&set.items[middle]);
            }
        }
    }

    /// Samples the set: keeps the occurrences whose hash is among the [`EXACT_VALUES`] smallest from their
    /// time on.
    #[cold]
    fn keep_smallest(&mut self) {
        let mut seen = Seen::with_capacity(self.occurrences().len());
        // A max-heap of the smallest distinct hashes so far, going from the newest occurrence to the oldest.
        let mut smallest = BinaryHeap::with_capacity(EXACT_VALUES);
        for item in self.out.split_off(self.start).as_chunks::<N>().0 {
            let hash = hash_of(item);
            if smallest.len() < EXACT_VALUES {
                if seen.insert(hash) {
                    smallest.push(hash);
                }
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

    /// Enforces [`MAX_OCCURRENCES`]. The oldest occurrence that remains gets the hash [`CUT_OFF`].
    fn cut_off(&mut self) {
        let end = self.offset(MAX_OCCURRENCES);
        if self.out.len() > end {
            self.out.truncate(end - HASH_BYTES);
            self.out.extend_from_slice(&CUT_OFF.to_le_bytes()[..HASH_BYTES]);
        }
    }
}

/// The KMV (k minimum values) sketch of a window.
struct Sketch {
    /// The hashes below this one are complete from the window's old edge on; none are if the series was cut
    /// off there.
    threshold: u64,
    /// The number of distinct hashes below the threshold in the window.
    sampled: usize,
}

impl Sketch {
    /// `set` has the occurrences from the window's old edge on, and the window ends at `until`.
    fn of<const N: usize>(set: Occurrences<'_, N>, until: i64) -> Self {
        // Sampling has left only hashes below about the threshold at the old edge. So the oldest hashes, plus
        // a margin, give a bound that rules out most others. A bound that turns out too low costs a second
        // pass, and does not change the result.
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
        let sampled = smaller.iter().filter(|(_, is_in_window)| *is_in_window).count();
        Sketch { threshold, sampled }
    }
}

/// The distinct hashes below `bound`, each with whether it occurs at or before the time `until`.
fn distinct_below<const N: usize>(set: Occurrences<'_, N>, until: i64, bound: u64) -> Vec<(u64, bool)> {
    let (later, earlier) = set.split(until);
    let mut hashes = Vec::with_capacity(set.len());
    let mut seen = Seen::with_capacity(set.len());

    // The earlier part comes first, so that a hash which occurs in both counts as in the window.
    for (part, is_in_window) in [(earlier, true), (later, false)] {
        let new = part.hashes().filter(|hash| *hash < bound && seen.insert(*hash));
        hashes.extend(new.map(|hash| (hash, is_in_window)));
    }
    hashes
}

/// A hash table of hashes, with linear probing. [`ALL`] stands for an empty slot. The table of most entities
/// is small enough to need no allocation.
pub(super) struct Seen(SmallVec<u64, 64>);

impl Seen {
    /// A set for at most `capacity` hashes.
    #[inline]
    pub(super) fn with_capacity(capacity: usize) -> Self {
        Seen(SmallVec::from_iter(std::iter::repeat_n(ALL, (2 * capacity).next_power_of_two())))
    }

    /// Returns whether the hash is new.
    #[inline]
    pub(super) fn insert(&mut self, hash: u64) -> bool {
        let slots = self.0.as_mut_slice();
        let mask = slots.len() - 1;
        let mut index = hash as usize & mask;
        while slots[index] != ALL && slots[index] != hash {
            index = (index + 1) & mask;
        }
        std::mem::replace(&mut slots[index], hash) != hash
    }
}

/// The number of different values in a window; none if it is unknown.
pub(super) fn distinct(timeline: &Timeline<'_>, window: Window) -> Option<i64> {
    if timeline.is_wide {
        Occurrences::<WIDE>::new(timeline.bytes, timeline.newest).distinct(window)
    } else {
        Occurrences::<NARROW>::new(timeline.bytes, timeline.newest).distinct(window)
    }
}

/// Whether a window lacks the value of this sample; none if the value may have been dropped from a large set.
pub(super) fn is_unseen(timeline: &Timeline<'_>, window: Window, sample: &[u8]) -> Option<bool> {
    let hash = hash_of(sample);
    if timeline.is_wide {
        Occurrences::<WIDE>::new(timeline.bytes, timeline.newest).is_unseen(window, hash)
    } else {
        Occurrences::<NARROW>::new(timeline.bytes, timeline.newest).is_unseen(window, hash)
    }
}
