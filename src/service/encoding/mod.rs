//! Encodings: conversions between the node's types and what clients and other nodes send. This module imports
//! no other part of the service.
//!
//! - Protobuf: [`rows`] converts keys, values and stored rows, and [`answers`] the results of reads and
//!   writes.
//! - JSON: [`row_json`] writes rows, and [`bounded_json`] reads requests in bounded memory.
//! - SQL: [`parameters`] binds the parameters of a request into its text.

pub(crate) mod answers;
pub mod bounded_json;
pub(crate) mod parameters;
pub mod row_json;
pub mod rows;
