//! Schemas, and the packed rows that they describe.
//!
//! A [`Schema`] names and types the columns of a feature map, a map whose values are rows and not opaque
//! bytes. A row travels, is stored and is scored in one packed form (see [`RowRef`] for the layout): reading
//! a column is a bounds-checked load, with no parsing. Rows are made by a [`Builder`], or from JSON
//! ([`read_json`]), a struct ([`to_row`]) or a file's cells ([`text`]).

mod admission;
mod affinity;
mod builder;
mod bulk;
mod cells;
mod column;
mod convert;
mod de;
pub mod duration;
mod editor;
pub mod enrichment;
mod entity;
mod event_order;
mod expiry;
mod history;
mod inference;
mod json;
mod json_reader;
mod json_text;
mod kind;
pub mod label;
pub mod latest;
mod layout;
mod list;
mod lookup;
mod packed;
mod parameters;
mod patch;
#[cfg(test)]
mod properties;
pub mod rolling_file;
mod rounding;
#[cfg(test)]
pub(crate) mod samples;
mod scalar;
mod schema;
pub mod schema_file;
mod ser;
mod shallow;
pub mod size;
pub mod text;
pub mod tuple;
mod windows_name;

pub use admission::{Writer, added_since, check, check_history, check_put, outdated_layout, outdated_row};
pub use affinity::{check_affinity, require_affinity, with_affinity};
pub use builder::Builder;
pub use bulk::{EmptyKeys, require_inputs};
pub use cells::Cells;
pub use column::Column;
pub use convert::to_timestamp;
pub use de::{from_row, from_values};
pub use editor::{Editor, keep_missing, with_known, with_scores};
pub use entity::{check_entity, entity_key, format_entity, parse_entity};
pub use event_order::{EventOrder, SortKey, event_order};
pub use expiry::Expiry;
pub use history::History;
pub use inference::Observed;
pub use json::{features_to_json, scalar_to_json, set as set_json, special as special_float, to_json};
pub use json_reader::{read_json, read_json_except, read_json_into, read_partial_json};
pub use json_text::{
    WideIntegers, is_big_integer, is_integer, parse_json, parse_lossless, quote_numbers, with_bare_words,
};
pub use kind::{Kind, MAX_VECTOR};
pub use layout::Slot;
pub use list::{ListBuf, ListKind, ListRef, MAX_LIST};
pub use lookup::{Found, KeySearch};
pub use packed::{RowRef, written_under};
pub use parameters::{MAX_PARAMETER_BYTES, MAX_PARAMETER_VALUES, Parameter, Parameters};
pub use patch::{Patch, Patcher, ignored_warning, uncounted_warning, write_warnings};
pub use rounding::{check_rounding, rounds_integer};
pub use scalar::{Scalar, VectorRef};
pub use schema::Schema;
pub use ser::{to_row, to_row_into};
pub use shallow::{Depth, Shallow};
pub use windows_name::WindowsName;

// The hidden columns, in which the grid keeps its bookkeeping. *Rolling features* and *windows* are
// aggregates over earlier events, *context* is what a write reads from other partitions, and a *label* is a
// value that becomes known after the row was scored.

/// The column of a map with rolling features that holds the version of a row's first write.
pub const CREATED: &str = "__created";
/// The column of a map with rolling features that holds the cluster time at which a row was admitted, in
/// microseconds.
pub const ADMITTED: &str = "__admitted_us";
/// The column of such a map that holds those times for the changes of a row's `bool` labels, as JSON.
pub const LABELS_ADMITTED: &str = "__labels_admitted_us";
/// The column of a map with context that holds the [status](enrichment::ContextStatus) of a row's context.
pub const CONTEXT: &str = "__context";
/// The column of a map with context that records the progress of a backfill, the job that computes added
/// features for stored rows: which sections of the context have counted the row, and which it has read.
pub const BACKFILL: &str = "__backfill";
/// The column of an event map that holds the time of a row's latest correction. It is null in a row that was
/// never corrected.
pub const CORRECTED: &str = "__corrected";
/// The column of a map with windows over labels that is read when a label is taken back. It tells whether the
/// summary of an entity's events is old enough to have counted that label.
pub const LABELS_SENT: &str = "__labels_sent";
/// The prefix of the column that says whose row the value of a `first`, `last` or `sequence` came from. The
/// feature's name follows.
pub const PROVENANCE_PREFIX: &str = "__from_";
/// The longest packed row that is stored, in bytes.
pub const MAX_ROW_BYTES: usize = 1 << 20;
/// The longest packed row that still has the values of its unstored columns, in bytes. As base64 it fits into
/// a client's message of 16 MiB, and as it is into a message between nodes.
pub const MAX_WRITTEN_ROW_BYTES: usize = 10 << 20;
/// The most columns of a schema, scores included.
pub const MAX_COLUMNS: usize = 1024;
/// The longest name of a column, in bytes.
pub const MAX_NAME_BYTES: usize = 128;
