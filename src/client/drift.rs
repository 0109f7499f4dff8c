//! Drift reports.

use super::{Client, unary::Effect};
use crate::wire::v1;
use embergrid_base::{
    report::drift::{DriftOptions, DriftReference, DriftReport},
    resource::Json,
    types::Result,
};

impl Client {
    /// Compares the features, scores, decisions and labels of a binding with its reference. It takes `read` on the map.
    ///
    /// # Errors
    ///
    /// `Conflict` without a reference of 1,000 rows, unless there are rules or labels to report on.
    pub async fn drift(&self, binding: &str, options: &DriftOptions) -> Result<DriftReport> {
        let reply: v1::Report = self.admin("Drift", Effect::Idempotent, request(binding, options)).await?;
        Json::parse_str(&reply.json)
    }

    /// Makes the stored rows that satisfy the condition the reference of a binding and its present model version. It takes `admin`
    /// and `read` on the map.
    ///
    /// # Errors
    ///
    /// `Invalid` without a condition, or if fewer than 1,000 rows satisfy it.
    pub async fn set_drift_reference(&self, binding: &str, options: &DriftOptions) -> Result<DriftReference> {
        let reply: v1::Report =
            self.admin("SetDriftReference", Effect::Idempotent, request(binding, options)).await?;
        Json::parse_str(&reply.json)
    }
}

fn request(binding: &str, options: &DriftOptions) -> v1::DriftRequest {
    v1::DriftRequest {
        binding: binding.to_owned(),
        condition: options.condition.clone(),
        candidate: options.candidate,
    }
}
