//! Queries: the rows of a map that satisfy a condition, from all partitions.
//!
//! Each partition is read at its primary, page by page, and the condition is evaluated there. The next page is read when the
//! client has taken the last.

mod distributed;
mod lookups;
mod open;
mod page;
mod selection;

pub(super) use self::{
    distributed::DistributedScan,
    lookups::Lookups,
    open::OpenQueries,
    page::serve,
    selection::{RowForm, Selection},
};
