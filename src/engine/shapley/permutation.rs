//! Shapley values of any model, estimated by antithetic permutation sampling.
//!
//! Starting from a reference row, the features take the explained row's values one by one, and each is
//! credited with the change of the output. Every reference row is walked in one pseudo-random order and in
//! its reverse (Mitchell et al., "Sampling permutations for Shapley value estimation", 2022). The
//! contributions always add up, and are exact where features interact only in pairs.

use super::Attribution;

/// The features that have the explained row's values. The others have those of a reference row.
#[derive(Clone, Copy, Debug)]
pub struct Coalition<'a> {
    /// The position of each feature in the permutation.
    ranks: &'a [usize],
    /// The coalition has the features before this position or, on the reverse walk, the others.
    cut: usize,
    is_reverse: bool,
}

impl Coalition<'_> {
    /// Whether the feature of this index is a member.
    pub fn contains(&self, feature: usize) -> bool {
        self.ranks.get(feature).is_some_and(|rank| (*rank < self.cut) != self.is_reverse)
    }
}

/// The number of coalitions that [`estimate`] evaluates.
pub fn evaluations(features: usize, references: usize) -> usize {
    2 * (features + 1) * references
}

/// Estimates the Shapley values of `features` features against `references` reference rows. The base is the
/// mean output for those. The permutations are the same in every call.
///
/// `evaluate` gets the index of a reference row, and returns the model's output for each coalition.
///
/// # Panics
/// If `evaluate` returns too few outputs.
pub fn estimate<E>(
    features: usize,
    references: usize,
    mut evaluate: impl FnMut(usize, &[Coalition<'_>]) -> Result<Vec<f64>, E>,
) -> Result<Attribution, E> {
    let mut base = 0.0;
    let mut contributions = vec![0.0; features];
    let mut ranks: Vec<usize> = (0..features).collect();
    let mut state = 0;

    for reference in 0..references {
        shuffle(&mut ranks, &mut state);
        let ranks = &ranks[..];
        let walk = |is_reverse| (0..=features).map(move |cut| Coalition { ranks, cut, is_reverse });
        let coalitions: Vec<_> = walk(false).chain(walk(true)).collect();
        let outputs = evaluate(reference, &coalitions)?;

        // The forward walk starts at the reference row, and a feature joins between the cuts `rank` and
        // `rank + 1`. On the reverse walk it leaves between the same cuts.
        let (forward, reverse) = outputs.split_at(features + 1);
        base += forward[0] / references as f64;
        for (contribution, &rank) in contributions.iter_mut().zip(ranks) {
            let changes = (forward[rank + 1] - forward[rank]) + (reverse[rank] - reverse[rank + 1]);
            *contribution += changes / (2 * references) as f64;
        }
    }
    Ok(Attribution { base, contributions })
}

/// Fisher-Yates shuffle by the linear congruential generator of Knuth's MMIX. It is written out here because
/// a library's sequence could change with its version, and with it the estimates.
fn shuffle(items: &mut [usize], state: &mut u64) {
    for last in (1..items.len()).rev() {
        *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        // Multiplying and shifting scales the generator's upper 32 bits to an index in `0..=last`.
        items.swap(last, (((*state >> 32) * (last as u64 + 1)) >> 32) as usize);
    }
}
