//! Converts results of the SDK to tuples and JSON for Python: those of entry processors (WebAssembly modules
//! that run on a row), of batches on keys, and of jobs.

use embergrid_client::{Invoked, Result, report::job::Job, resource::Json};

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

pub(crate) fn job_json(job: Job) -> String {
    Json::of(&job).to_string()
}
