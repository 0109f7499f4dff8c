//! Helpers for commands that take one key or several, such as `execute` and `invoke`. Each key succeeds or
//! fails by itself, so the results are reported key by key.

use embergrid_client::Map;
use embergrid_types::{Error, Key};

use super::{
    failure::{Failure, Result},
    output::Output,
};

/// Parses the keys of a map. They all get the same `affinity`, the part of a key that selects its partition.
pub(super) fn parse(map: &Map, texts: &[String], affinity: Option<&str>) -> Result<Vec<Key>> {
    let kind = map.description().key_kind;
    Ok(texts.iter().map(|text| Key::parse(text, kind, affinity)).collect::<embergrid_types::Result<_>>()?)
}

/// Prints the result or the error of each key. Fails if any key has failed.
pub(super) fn report<T>(
    output: Output,
    keys: &[Key],
    results: Vec<embergrid_types::Result<T>>,
    print: impl Fn(&Key, T) -> Result,
) -> Result {
    let mut failed = Vec::new();
    for (key, result) in keys.iter().zip(results) {
        match result {
            Ok(done) => match print(key, done) {
                // All keys have run, so a closed pipe must not hide the errors of the later ones.
                Ok(()) | Err(Failure::Closed) => {}
                Err(failure) => return Err(failure),
            },
            Err(error) if keys.len() == 1 => return Err(error.into()),
            Err(error) => {
                failed.push(error.class);
                output.error(&error.within(format_args!("key {key}")));
            }
        }
    }

    let Some(class) = failed.first() else { return Ok(()) };
    let error = Error::new(*class, format!("{} of {} keys have failed", failed.len(), keys.len()));
    if failed.len() < keys.len() {
        return Err(error.hint("the others are done: do not repeat them").into());
    }
    Err(error.into())
}
