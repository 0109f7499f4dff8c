//! `embergrid._native`: the Rust SDK for the Python package beside it.
//!
//! Every request is a lazy [`Call`](runtime::Call), which Python waits for or starts in the background. No
//! thread of this module ever attaches to the interpreter, so none can outlive it or an event loop.
//! `embergrid/_native.pyi` has the signatures.

mod archive;
mod backfill;

mod bulk;
mod client;
mod columns;
mod describe;
mod inference;
mod keys;
mod label;
mod lineage;
mod map;
mod parameters;
mod processor;
mod progress;
mod retrieval;
mod runtime;
mod scores;
mod sql;
mod subscription;
mod token;
mod value;

use embergrid_client::{Error, resource::Json};
use pyo3::prelude::*;

#[pymodule]
mod _native {
    #[pymodule_export]
    use super::{
        archive::ArchivedRows,
        client::{Client, connect},
        inference::{array_kind, column_kind, feature_kind},
        keys::intended_key,
        label::{canonical_label, positive_class},
        map::Map,
        parameters::{Sql, parameters_json},
        progress::Progress,
        runtime::{Call, Completions, Runtime, Task},
        sql::{SqlRows, Statement},
        subscription::Subscription,
        token::SuppliedToken,
    };
}

/// Converts an error to the Python exception for its class. It attaches to the interpreter, so only threads
/// that came from Python may call it.
fn exception(error: Error) -> PyErr {
    Python::attach(|py| {
        let detail = error.detail.map(|detail| Json::of(&detail).to_string());
        let parts = (error.class.name(), error.message, error.hint.as_deref(), detail);
        let made = py.import("embergrid.errors").and_then(|errors| errors.call_method1("_of_class", parts));
        made.map_or_else(|failure| failure, PyErr::from_value)
    })
}
