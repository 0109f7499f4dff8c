//! Reports about models in production, as all interfaces return them. Their doc comments become the OpenAPI description.

pub mod comparison;
pub mod drift;
pub mod explanation;
pub mod reasons;
pub mod revisions;
