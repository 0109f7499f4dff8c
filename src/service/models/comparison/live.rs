//! The admin call that compares a binding's candidate with its stable revision on live writes.
//!
//! A *binding* says how the rows of a map are scored. Each of its definitions is a *revision*: the *stable*
//! one serves, and a *candidate* may replace it.
//!
//! As a *shadow*, the candidate scores writes without serving its results. Each node keeps a summary of those
//! results. The node that is asked gathers these summaries, and reports their sum.

use embergrid_api::{admin::Compare, report::comparison::Comparison};
use embergrid_base::row::Expiry;
use embergrid_core::comparison::{Pairing, Summary};
use embergrid_net::{Call, Lane, Net};
use embergrid_node::runtime::Grid;
use embergrid_types::{Error, Result};
use serde::{Deserialize, Serialize};

use crate::{
    access::{Context, Handle},
    peers::CALL_TIMEOUT,
    service::Service,
};

/// Asks a node for its summary of a candidate.
#[derive(Debug, Serialize, Deserialize)]
struct ShadowSummary {
    binding: String,
    revision: u32,
    window_us: u64,
}

impl Call for ShadowSummary {
    const NAME: &'static str = "server.shadow_summary";
    const LANE: Lane = Lane::Bulk;
    type Answer = Summary;
}

impl ShadowSummary {
    fn answer(&self, grid: &Grid) -> Result<Summary> {
        let summary = grid.shadow_summary(&self.binding, self.revision, self.window_us);
        summary.ok_or_else(|| Error::unavailable("it does not have this candidate"))
    }
}

impl Handle<Compare> for Service {
    async fn handle(
        &self,
        cx: &mut Context,
        Compare { binding: name, since }: Compare,
    ) -> Result<Comparison> {
        let window_ms = since
            .as_deref()
            .map_or(Ok(u64::MAX), Expiry::parse_age_ms)
            .map_err(|error| error.within("since"))?;

        let map = self.map(&cx.catalog.binding(&name)?.spec.map)?;
        let candidate = map.candidate.as_ref().filter(|candidate| *candidate.name == *name);
        let (candidate, pairing) = candidate.zip(Pairing::live(&map)).ok_or_else(|| {
            Error::conflict(format!("the binding `{name}` has no candidate"))
                .hint(format!("`embergrid binding shadow {name}` adds one"))
        })?;

        let request = ShadowSummary {
            binding: name,
            revision: candidate.revision,
            window_us: window_ms.saturating_mul(1_000),
        };
        let (parts, warnings) =
            self.grid.gather(&request, CALL_TIMEOUT, async { request.answer(&self.grid) }).await;

        let mut sum = Summary::default();
        for (_, part) in &parts {
            sum.merge(part);
        }
        let mut report = pairing.report(&sum);
        if report.skipped > 0 {
            report.warnings.push(
                "skipped rows may still be waiting for the shadow, which takes at most a tenth of a core: compare \
                 again in a moment"
                    .to_owned(),
            );
        }
        report.warnings.extend(warnings);
        Ok(report)
    }
}

/// Registers the handler for the requests of other nodes.
pub(crate) fn serve(grid: &Grid, net: &Net) {
    let grid = grid.downgrade();
    net.answer(move |_, request: ShadowSummary| {
        let grid = grid.upgrade();
        async move { request.answer(&grid?) }
    });
}
