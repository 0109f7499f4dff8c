//! The summaries of a live comparison over time, so that a report can cover only the last hour or day.
//!
//! A *candidate*, a new revision of a model and its rules, may be compared with the serving one for weeks. To
//! bound the memory, summaries are downsampled with age: they are kept by minute for an hour, by hour for a
//! day, and by day for a month.

use super::Summary;

const MINUTE_US: u64 = 60_000_000;
const HOUR_US: u64 = 60 * MINUTE_US;
const DAY_US: u64 = 24 * HOUR_US;
/// Pairs of the width of a bucket, and the age up to which buckets have that width. All older buckets are
/// merged into one.
const TIERS: [(u64, u64); 3] = [(MINUTE_US, HOUR_US), (HOUR_US, DAY_US), (DAY_US, 30 * DAY_US)];

/// The summaries of one candidate on one node, in at most 120 buckets. Times are microseconds on a monotonic
/// clock.
#[derive(Debug, Default)]
pub struct Timeline {
    /// The buckets, oldest first.
    buckets: Vec<Bucket>,
}

#[derive(Debug)]
struct Bucket {
    /// The time of its latest addition.
    last_us: u64,
    summary: Summary,
}

impl Timeline {
    /// Adds a summary at the present time.
    pub fn add(&mut self, now_us: u64, summary: Summary) {
        let new = Bucket { last_us: now_us, summary };
        if let Some(last) = self.buckets.last_mut()
            && last.absorb(&new, now_us)
        {
            return;
        }

        // A new minute has begun, so older buckets may have reached a coarser tier. `dedup_by` removes each
        // one that its predecessor absorbs.
        self.buckets.dedup_by(|later, earlier| earlier.absorb(later, now_us));
        self.buckets.push(new);
    }

    /// The sum of the buckets that have an addition at `from_us` or later. It may thus reach back further, by
    /// up to the width of a bucket.
    pub fn since(&self, from_us: u64) -> Summary {
        let mut sum = Summary::default();
        for bucket in self.buckets.iter().filter(|bucket| bucket.last_us >= from_us) {
            sum.merge(&bucket.summary);
        }
        sum
    }
}

impl Bucket {
    /// Merges the next bucket into this one if, at its age, both belong to the same minute, hour or day.
    /// Returns whether it has.
    fn absorb(&mut self, later: &Bucket, now_us: u64) -> bool {
        let age_us = now_us.saturating_sub(later.last_us);
        let tier = TIERS.iter().find(|(_, max_age_us)| age_us <= *max_age_us);
        if let Some((width_us, _)) = tier
            && self.last_us / width_us != later.last_us / width_us
        {
            return false;
        }

        self.last_us = later.last_us;
        self.summary.merge(&later.summary);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn downsampling_bounds_the_buckets_and_loses_no_row() {
        let mut timeline = Timeline::default();
        let mut row = Summary::default();
        row.traffic.rows = 1;
        let end_us = 50 * DAY_US + HOUR_US / 2;
        let hours = (0..48 * DAY_US).step_by(HOUR_US as usize);
        let times: Vec<u64> = hours.chain((48 * DAY_US..end_us).step_by(MINUTE_US as usize / 2)).collect();

        for now_us in &times {
            timeline.add(*now_us, row.clone());
            assert!(timeline.buckets.len() <= 120);
        }

        let rows = |age_us: u64| timeline.since(end_us - age_us).traffic.rows;
        assert_eq!([rows(0), rows(5 * MINUTE_US), rows(HOUR_US)], [0, 10, 120]);
        assert_eq!(rows(2 * HOUR_US), 300, "rounded up to the start of an hour");
        assert_eq!(rows(end_us), times.len() as u64);
    }
}
