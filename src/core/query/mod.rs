//! PURE: the execution of a `SELECT` over one map, as two-phase aggregation.
//!
//! 1. The [`Access`] path names the partitions, and reads the candidate rows of each.
//! 2. A scan filters them in batches. If a page may end within the partition, a [`ScanCursor`] puts the
//!    matching rows in an order that all replicas share, so that the scan can continue at another primary.
//!    If the query has a [`Join`], that appends the features of windows to each row.
//! 3. On a primary, the [`Plan`] filters rows into a [`Partial`] result of bounded size: rows, the top rows,
//!    or groups. If the query calls `predict`, the caller scores the rows that pass the filter with each
//!    [`Predictor`], and adds them as [`Candidate`]s.
//! 4. On the coordinator, the node that the client has asked, the [`Merger`] combines the partial results,
//!    and returns the result in [`Batch`]es.
//!
//! A statement over a subquery passes these steps twice, with two plans: the subquery finds the keys of its
//! rows, which then are the access path of the outer statement.
//!
//! Two terms recur. A *tuple* is a sequence of values, encoded one after another with their types. A *step*
//! is the unit in which work is charged to a `StepBudget`, which bounds the time for one row and for one page
//! of a scan.

mod access;
mod accumulator;
mod batch;
mod context;
mod cursor;
mod describe;
mod explain;
mod groups;
mod join;
mod merger;
mod moments;
mod ordered;
mod percentile;
mod plan;
mod predictor;
mod quantiles;
mod sorter;
mod sum;
#[cfg(test)]
mod tests;
mod values;
mod windows;

pub use access::{Access, Rows};
pub use batch::Batch;
pub use context::{Arguments, Context, model_reference};
pub use cursor::ScanCursor;
pub use describe::{describe, show_tables};
pub use explain::explain;
pub use join::Join;
pub use merger::Merger;
pub use plan::{Candidate, Partial, Plan};
pub use predictor::Predictor;
pub use values::MAX_RESULT_ROW_BYTES;
pub use windows::{EntityWindows, WindowTable};
