//! A bounded sample of the labelled rows of a backtest, which compares the scores of two models on stored
//! rows. The quality of each score is computed from it.
//!
//! Metrics such as the ROC AUC need the single scores, and a map may have more rows than one node can hold
//! scores for. This is adaptive hash sampling (Wegman; Gibbons 2001): a row is kept if the hash of its key is
//! below a cutoff, which falls as the sample fills. So the sample does not depend on the order in which the
//! partitions deliver their rows.

use embergrid_catalog::jackknife;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The most rows that the quality of a score is computed from.
pub const MAX_SAMPLE_ROWS: usize = 5_000_000;

/// The label of one row, and its scores under both sides.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Point {
    /// The scores of the baseline and the candidate.
    pub(super) scores: [f64; 2],
    pub(super) is_positive: bool,
    /// The jackknife group of the row's entity, such as a card.
    pub(super) group: u8,
    /// The hash of the row's whole key, which decides whether it is sampled.
    hash: u32,
}

impl Point {
    pub(super) fn new(key: &[u8], scores: [f64; 2], is_positive: bool) -> Self {
        Point { scores, is_positive, group: jackknife::group_of(key), hash: xxh3_64(key) as u32 }
    }
}

/// The points whose hash is below a cutoff. The cutoff falls by an eighth whenever they exceed the capacity.
#[derive(Clone, Debug)]
pub struct Sample {
    pub(super) points: Vec<Point>,
    /// The exclusive upper bound of the hashes. It begins above all of them.
    cutoff: u64,
    capacity: usize,
}

impl Sample {
    /// An empty sample of at most `capacity` points.
    pub fn new(capacity: usize) -> Self {
        Sample { points: Vec::new(), cutoff: 1 << u32::BITS, capacity }
    }

    /// The number of points that it holds.
    pub fn rows(&self) -> usize {
        self.points.len()
    }

    /// Offers more points.
    pub fn extend(&mut self, points: Vec<Point>) {
        self.points.extend(points.into_iter().filter(|point| u64::from(point.hash) < self.cutoff));
        while self.points.len() > self.capacity {
            self.cutoff = self.cutoff * 7 / 8;
            self.points.retain(|point| u64::from(point.hash) < self.cutoff);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sample_is_bounded_and_independent_of_order() {
        let point = |row: u16| Point::new(&row.to_le_bytes(), [row.into(); 2], true);
        let mut at_once = Sample::new(1_000);
        let mut backwards = Sample::new(1_000);
        at_once.extend((0..10_000).map(point).collect());
        (0..10_000).rev().for_each(|row| backwards.extend(vec![point(row)]));
        assert!(at_once.points.iter().eq(backwards.points.iter().rev()));
        assert!((800..=1_000).contains(&at_once.points.len()));
    }
}
