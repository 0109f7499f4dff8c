//! Comparisons of two revisions of a binding. They take `read` on its map.

use super::{Client, unary::Effect};
use crate::wire::v1;
use embergrid_base::{
    report::comparison::{BacktestOptions, Comparison},
    resource::Json,
    types::Result,
};

impl Client {
    /// Compares a binding's candidate with its stable revision on live writes: all, or those of the last `since`, such as `1h`.
    ///
    /// # Errors
    ///
    /// `Conflict` if the binding has no candidate.
    pub async fn compare(&self, binding: &str, since: Option<&str>) -> Result<Comparison> {
        let request = v1::CompareRequest { binding: binding.to_owned(), since: since.map(str::to_owned) };
        let reply: v1::Report = self.admin("Compare", Effect::Idempotent, request).await?;
        Json::parse_str(&reply.json)
    }

    /// Compares a candidate with a baseline on stored rows, and changes nothing. It has no timeout: drop the future to stop it.
    ///
    /// # Errors
    ///
    /// `Invalid` if the options do not fit, no row is left to compare, or the label is null in every row; `Denied` without `predict`
    /// for a model that the binding does not name; `Conflict` if the binding changes meanwhile.
    pub async fn backtest(&self, binding: &str, options: BacktestOptions) -> Result<Comparison> {
        let reply: v1::Report =
            self.admin("Backtest", Effect::Idempotent, v1::BacktestRequest::new(binding, options)).await?;
        Json::parse_str(&reply.json)
    }
}
