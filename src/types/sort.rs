//! Stable sorts that share one instantiation of the algorithm.
//!
//! The standard library compiles its sort again for each element type and closure, at 5 to 30 kB each. These
//! functions pay an allocation, and a dynamic call per comparison, instead: use them off the hot path.

use std::cmp::Ordering;

/// Returns `0..count` in the order of `compare`. Equal indices stay in ascending order.
pub fn sorted_indices(count: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indices: Vec<usize> = (0..count).collect();
    indices.sort_by(|&a, &b| compare(a, b));
    indices
}

/// Like [`slice::sort_by`], but slower to run and much faster to compile.
pub fn cold_sort_by<T>(items: &mut [T], compare: impl Fn(&T, &T) -> Ordering) {
    let sources = sorted_indices(items.len(), &|a, b| compare(&items[a], &items[b]));
    permute(sources, &mut |a, b| items.swap(a, b));
}

/// Like [`slice::sort_by_key`], but slower to run and much faster to compile.
pub fn cold_sort_by_key<T, K: Ord>(items: &mut [T], key: impl Fn(&T) -> K) {
    cold_sort_by(items, |a, b| key(a).cmp(&key(b)));
}

/// Moves the item at `sources[at]` to `at`, one cycle of the permutation at a time.
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..sources.len() {
        let mut at = start;
        loop {
            let source = std::mem::replace(&mut sources[at], at);
            if source == start {
                break;
            }
            swap(at, source);
            at = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agrees_with_the_standard_stable_sort() {
        for count in 0..100_usize {
            let mut items: Vec<(usize, usize)> = (0..count).map(|at| ((at * at + count) % 11, at)).collect();
            let mut expected = items.clone();
            expected.sort_by_key(|(key, _)| *key);
            cold_sort_by_key(&mut items, |(key, _)| *key);
            assert_eq!(items, expected);
        }
    }
}
