//! The results of entry processors, of batches on keys, and of jobs.

use embergrid_client::{Invoked, Result, wire::v1::JobDescription};
use pyo3::prelude::*;

use crate::map::PyPut;

/// The value as JSON, whether the row has changed, and the write.
pub(crate) fn invoked(invoked: Invoked) -> (String, bool, PyPut) {
    (invoked.json().to_owned(), invoked.write.applied, PyPut(invoked.write))
}

/// The result for one key of a batch, or the class and the text of its error.
pub(crate) type KeyResult<T> = (Option<T>, Option<(&'static str, String)>);

pub(crate) fn by_key<T, U>(results: Vec<Result<T>>, convert: fn(T) -> U) -> Vec<KeyResult<U>> {
    let split = |result: Result<T>| match result {
        Ok(done) => (Some(convert(done)), None),
        Err(error) => (None, Some((error.class.name(), error.to_string()))),
    };
    results.into_iter().map(split).collect()
}

/// The fields of `embergrid.Job`.
#[derive(IntoPyObject)]
pub(crate) struct JobInfo {
    id: u32,
    state: String,
    total: Option<u64>,
    done: Option<u64>,
    refused: Option<u64>,
    uncounted_rows: Option<u64>,
    reason: Option<String>,
    refusal: Option<String>,
}

impl From<JobDescription> for JobInfo {
    fn from(job: JobDescription) -> Self {
        let [total, done, refused, uncounted_rows] = [job.total, job.done, job.refused, job.uncounted_rows]
            .map(|rows| (!job.counts_withheld).then_some(rows));
        JobInfo {
            id: job.job,
            state: job.state,
            total,
            done,
            refused,
            uncounted_rows,
            reason: job.reason,
            refusal: job.refusal,
        }
    }
}
