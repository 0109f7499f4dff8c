//! PURE: enrichment, which is what the grid adds to a written row before a model scores it (protocol rules 59
//! to 68).
//!
//! It has three parts:
//!
//! - *Labels* are columns whose values become known after the row was scored, such as `is_fraud`. The grid
//!   records when each `bool` label has changed.
//! - The *context* is the values that a write reads from other partitions. Each such read is a [`Section`]:
//!   either the rolling windows of another entity, such as a payment's merchant, or a lookup of a row or of
//!   windows in another map.
//! - *Computed columns* are stored expressions over the other columns of the row.
//!
//! An [`Enricher`] is the compiled form of all three for one schema. It only transforms rows: sending the
//! reads and the events of its sections is left to the partitions. A write uses it in this order:
//!
//! 1. [`Labels::apply`] merges the written labels with those of the stored row, and dates their changes.
//!    [`Labels::record_admissions`] notes when those changes became known.
//! 2. [`Enricher::events`] and [`Enricher::relabel`] give the events that the windows of other entities are
//!    to count, and [`Section::key`] gives the key of the record that each section reads.
//! 3. [`Section::read`] runs at the partition of each such record, and turns it into column values.
//! 4. [`ComputedColumns::apply`] evaluates the computed columns over all of that, and once more after the
//!    models for those that read scores.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

mod admissions;
mod columns;
mod compile;
mod computed;
mod enricher;
mod entities;
mod label_events;
mod labels;
mod named;
mod rewrite;
mod section;
mod windows_lookup;

pub use admissions::check_admission;
pub use columns::{check_reads_no_computed, with_columns, with_event_columns};
pub use compile::{MapShape, OtherMaps};
pub use computed::ComputedColumns;
pub use enricher::{ContextColumns, Enricher, Incident, Progress};
pub use labels::{Label, Labels};
pub use named::{Coverage, NamedFeature, NamedWindows};
pub use rewrite::{Dating, Rewrite};
pub use section::{Lookup, Section, SectionEvent, SectionKind, Windows};
pub use windows_lookup::WindowsLookup;
