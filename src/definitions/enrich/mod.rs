//! PURE: enrichment: the labels, the context and the computed columns of a row (protocol rules 59 to 68).
//!
//! An [`Enricher`] is the compiled form of all three for one schema. It only transforms rows: the partitions
//! exchange the reads and the events of its [`Section`]s.
//!
//! A write passes it in this order:
//!
//! 1. [`Labels::apply`] keeps the labels of the row that is replaced, and dates their changes, and
//!    [`Labels::record_admissions`] notes when those became known;
//! 2. [`Enricher::events`], [`Enricher::relabel`] and [`Section::key`] say which window states count the row,
//!    and which records it reads;
//! 3. [`Section::read`], at the partition of each record, turns it into values;
//! 4. [`ComputedColumns::apply`] evaluates the computed columns over all of that.

mod admissions;
mod columns;
mod compile;
mod computed;
mod enricher;
mod entities;
mod label_events;
mod labels;
mod rewrite;
mod section;

pub use admissions::check_admission;
pub use columns::{with_columns, with_event_columns};
pub use compile::{MapShape, OtherMaps};
pub use computed::ComputedColumns;
pub use enricher::{ContextColumns, Enricher, Incident, Progress};
pub use labels::{Label, Labels};
pub use rewrite::{Dating, Rewrite};
pub use section::{Lookup, Section, SectionEvent, SectionKind, Windows};
