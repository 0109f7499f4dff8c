//! Reports about the cluster, its jobs and its models, as all interfaces return them. Their doc comments
//! become the OpenAPI description.

pub mod activity;
pub mod change;
pub mod comparison;
pub mod drift;
pub mod erasure;
pub mod explanation;
pub mod job;
pub mod query;
pub mod reasons;
pub mod revisions;
pub mod slow_writes;
pub mod status;
pub mod verification;
