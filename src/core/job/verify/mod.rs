//! Verification: the job that checks rolling features for training-serving skew. It changes nothing.
//!
//! A feature is used twice: it is served from a live *window state*, the summary of an entity's events, and a
//! model is trained on what the rows have stored or a backfill computes. The two stages check that these
//! agree:
//!
//! - [`rows`] replays the events in the order in which they became known, as a backfill does, and compares
//!   each read with the values in its row.
//! - [`states`] folds the events as a rebuild does, and compares the features of the result with those of the
//!   live window state.
//!
//! Both stages group events into streams by the hash of their entity, so a sample of the entities is a range
//! of these hashes.

mod comparison;
pub(super) mod rows;
pub(super) mod states;

use std::ops::RangeInclusive;

use embergrid_catalog::{Findings, JobPart, JobTask};
use embergrid_types::{Error, JobId, Result};
use xxhash_rust::xxh3::xxh3_64;

use super::Pass;

/// The hashes of the streams that a job compares.
fn sampled_hashes(pass: &Pass) -> Result<RangeInclusive<u64>> {
    let JobTask::Verify { sample } = pass.job.task else {
        return Err(Error::internal("the job is no verification"));
    };
    Ok(choose_range(pass.job.id, sample.into()))
}

/// Cuts the hashes into ranges that each hold `share` of them, and chooses one by the job's id. So all nodes
/// take the same sample, and successive jobs eventually cover all entities.
fn choose_range(job: JobId, share: f64) -> RangeInclusive<u64> {
    let span = (share * u64::MAX as f64) as u64;
    let count = (1.0 / share).ceil() as u64;
    let index = xxh3_64(&job.0.to_le_bytes()) % count.max(1);

    // The last range overlaps the one before it, so that it is as long as the others.
    let first = index.saturating_mul(span).min(u64::MAX - span);
    first..=first + span
}

/// Reports the partitions of a pass to the catalog. The first report carries the findings of all, which keeps
/// the catalog's command small however many partitions there are.
fn report(pass: &Pass, mut parts: Vec<JobPart>, findings: Findings) {
    if let Some(first) = parts.first_mut() {
        first.findings = findings;
    }
    for part in parts {
        pass.host.report(part);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn successive_samples_cover_all_hashes() {
        assert_eq!(choose_range(JobId(1), 1.0), 0..=u64::MAX);

        let ranges = (1..100).map(|job| choose_range(JobId(job), 0.3).into_inner());
        let ranges = Vec::from_iter(BTreeSet::from_iter(ranges));
        assert_eq!((ranges.len(), ranges[0].0, ranges[3].1), (4, 0, u64::MAX));
        assert!(ranges.windows(2).all(|pair| pair[1].0 <= pair[0].1));
    }
}
