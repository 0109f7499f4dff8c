//! Series for distinct and unseen: occurrences of values, each a time and a hash of 40 bits.
//!
//! An occurrence is dropped when every window that holds it has another one of the same value. A large set is sampled: an
//! occurrence is dropped when [`EXACT_VALUES`] newer values have smaller hashes. Every window then still has its smallest
//! hashes, which give the KMV estimate (Beyer et al., SIGMOD 2007; over sliding windows: Fusy and Giroire, ANALCO 2007).

use std::collections::BTreeSet;

use smallvec::{SmallVec, smallvec};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    layout::Series,
    timeline::{Sample, Timeline, Window},
};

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

#[derive(Clone, Copy)]
struct Occurrence {
    time: i64,
    hash: u64,
}

/// Those of most entities need no allocation.
type Occurrences = SmallVec<[Occurrence; 32]>;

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

/// The occurrences after a time, newest first.
fn occurrences(timeline: Timeline<'_>, after: i64) -> impl Iterator<Item = Occurrence> + Clone {
    let items = timeline.bytes.chunks_exact(timeline.time_bytes() + HASH_BYTES);
    let all = items.map(move |item| Occurrence { time: timeline.time(item), hash: hash_of(item) });
    all.take_while(move |occurrence| occurrence.time > after)
}

/// Appends the series as `next` packs it, with the sample in it.
pub(super) fn fold(
    timeline: Timeline<'_>,
    next: &Timeline<'_>,
    sample: Option<Sample<'_>>,
    out: &mut Vec<u8>,
) {
    let series = timeline.series;
    let mut set = Occurrences::with_capacity(timeline.bytes.len() / 8 + 1);
    set.extend(occurrences(timeline, next.floor()));
    let length = set.len();
    // Occurrences that no late event can precede any more make older ones redundant. Few are looked at, to bound the work.
    let (was_settled, settled) = (timeline.settled(), next.settled());
    let settling = set.iter().skip_while(|one| one.time > settled).take_while(|one| one.time > was_settled);
    let mut changed: SmallVec<[u64; 8]> = settling.map(|one| one.hash).take(7).collect();
    if let Some(Sample { time, value }) = sample {
        let hash = hash_of(value);
        set.insert(set.partition_point(|one| one.time > time), Occurrence { time, hash });
        changed.push(hash);
    }
    changed.into_iter().for_each(|hash| drop_redundant(&mut set, hash, series, settled));
    if set.len() > length.max(EXACT_VALUES) && set.len().is_multiple_of(SAMPLE_EVERY) {
        keep_smallest(&mut set);
    }
    if set.len() > MAX_OCCURRENCES {
        set.truncate(MAX_OCCURRENCES);
        set[MAX_OCCURRENCES - 1].hash = CUT_OFF;
    }
    for &Occurrence { time, hash } in &set {
        next.push_time(time, out);
        out.extend_from_slice(&hash.to_le_bytes()[..HASH_BYTES]);
    }
}

/// Drops the occurrences of a value that no window needs: those before one at or before the time `settled`, and those between
/// two others that are no further apart than the shortest window.
fn drop_redundant(set: &mut Occurrences, hash: u64, series: &Series, settled: i64) {
    let shortest_ms = series.windows_ms.first().copied().unwrap_or(0);
    let find =
        |set: &[Occurrence], from: usize| Some(from + set[from..].iter().position(|one| one.hash == hash)?);
    let Some(mut newer) = find(set, 0) else { return };
    while let Some(middle) = find(set, newer + 1) {
        let is_close = |older: usize| set[newer].time - set[older].time <= shortest_ms;
        if set[newer].time <= settled || find(set, middle + 1).is_some_and(is_close) {
            set.remove(middle);
        } else {
            newer = middle;
        }
    }
}

/// Keeps the occurrences whose hash is among the smallest from their time on.
fn keep_smallest(set: &mut Occurrences) {
    let mut smallest = BTreeSet::new();
    set.retain(|one| {
        smallest.insert(one.hash);
        smallest.len() <= EXACT_VALUES || smallest.pop_last() != Some(one.hash)
    });
}

/// The different hashes among occurrences, of which there are at most `most`.
fn different(occurrences: impl Iterator<Item = Occurrence>, most: usize) -> impl Iterator<Item = u64> {
    // Open addressing: the keys are hashes already.
    let mut slots: SmallVec<[u64; 64]> = smallvec![u64::MAX; (2 * most).next_power_of_two()];
    let mask = slots.len() - 1;
    occurrences.map(|one| one.hash).filter(move |hash| {
        let mut at = *hash as usize & mask;
        while slots[at] != u64::MAX && slots[at] != *hash {
            at = (at + 1) & mask;
        }
        std::mem::replace(&mut slots[at], *hash) != *hash
    })
}

/// The hashes below this one are complete after the time `after`; none are if the series was cut off there.
fn threshold(timeline: Timeline<'_>, after: i64) -> u64 {
    const ALL: u64 = 1 << (8 * HASH_BYTES);
    let (most, later) = (timeline.bytes.len() / 8, occurrences(timeline, after));
    if later.clone().any(|one| one.hash == CUT_OFF) {
        return CUT_OFF;
    }
    if most < EXACT_VALUES {
        return ALL;
    }
    let mut hashes: Vec<u64> = different(later, most).collect();
    if hashes.len() < EXACT_VALUES { ALL } else { *hashes.select_nth_unstable(EXACT_VALUES - 1).1 }
}

/// The number of different values in a window; none if it is unknown.
pub(super) fn distinct(timeline: Timeline<'_>, window: Window) -> Option<i64> {
    let threshold = threshold(timeline, window.after);
    let sampled =
        occurrences(timeline, window.after).filter(|one| one.time <= window.until && one.hash < threshold);
    let sampled = different(sampled, timeline.bytes.len() / 8).count() as u64;
    (sampled << (8 * HASH_BYTES)).checked_div(threshold).map(|estimate| estimate as i64)
}

/// Whether a window lacks the value of this sample; none if the value may have been dropped from a large set.
pub(super) fn is_unseen(timeline: Timeline<'_>, window: Window, sample: &[u8]) -> Option<bool> {
    let hash = hash_of(sample);
    if occurrences(timeline, window.after).any(|one| one.hash == hash && one.time <= window.until) {
        return Some(false);
    }
    (hash < threshold(timeline, window.after)).then_some(true)
}
