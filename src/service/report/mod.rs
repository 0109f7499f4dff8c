//! The JSON form of the cluster's status, of jobs, and of recent activity.
//!
//! HTTP responses and `embergrid --json` serialize these types, and their OpenAPI schemas are derived from them.
//! The doc comments of the fields are the descriptions in those schemas.

mod job;
mod status;

pub use self::{
    job::{Job, JobList},
    status::ClusterStatus,
};
pub use crate::{audit::AuditLog, rates::Rates};
