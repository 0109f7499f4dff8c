//! Apache Parquet files, read and written column by column, without Arrow.
//!
//! The Parquet types are read as follows:
//!
//! - boolean: `bool`
//! - integers of any width and sign: `i32`, `i64`
//! - float16, float, double: `f32`, `f64`
//! - decimal of up to 76 digits, UUID, time of day, interval (ISO 8601): text, parsed by the type of its
//!   column
//! - string, enum, JSON: `str`
//! - binary, BSON, geometry (WKB): `bytes`
//! - timestamp in any unit, INT96, date: `timestamp`, rounded down to milliseconds
//! - list of floats: vector
//! - list of integers, decimals, strings or UUIDs: a JSON array, which fills a list or a vector
//!
//! Each type of column is written as its Parquet counterpart: a timestamp in milliseconds and UTC, and a
//! vector or a list as the standard list of three levels, whose elements are required.
//!
//! A field of a struct is named by its dotted path, and a [`Place`] reaches into lists and maps. A timestamp
//! without a time zone is read as UTC, unless `map load` is given `--timezone`; a date is its midnight in
//! UTC. Other types are rejected only if their column is needed. Both versions of the format are read, with
//! every codec but LZO. Files are written with Snappy, and those of archives with Zstandard.

mod codec;
mod column;
mod delta;
mod field;
mod lines;
mod pages;
mod path;
mod reader;
mod thrift;
mod writer;

use std::panic::{AssertUnwindSafe, catch_unwind};

use ::parquet::errors::ParquetError;
pub use column::Value;
use embergrid_types::{Error, Result};
pub(super) use lines::Lines;
pub use path::Place;
pub use reader::{Batch, Footer, RandomAccess, Reader};
pub use writer::Writer;

fn corrupt(why: impl std::fmt::Display) -> Error {
    Error::invalid(format!("not a valid Parquet file: {why}"))
}

/// Carries one of our errors through the `parquet` crate, so that a failure of the storage is not reported as
/// a corrupt file.
fn external(error: Error) -> ParquetError {
    ParquetError::External(Box::new(error))
}

/// Runs a decoder of the library, which panics on some corrupt input. Its state must be dropped after an
/// error.
fn guarded<T>(decode: impl FnOnce() -> std::result::Result<T, ParquetError>) -> Result<T> {
    match catch_unwind(AssertUnwindSafe(decode)) {
        Ok(Ok(decoded)) => Ok(decoded),
        Ok(Err(ParquetError::External(error))) => Err(error.downcast().map_or_else(corrupt, |error| *error)),
        Ok(Err(error)) => Err(corrupt(error)),
        Err(_) => Err(corrupt("its data is inconsistent")),
    }
}

#[cfg(test)]
mod tests;
