//! Recent rates of the whole cluster. Each node keeps its own traffic by the second, and the node that is
//! asked adds them up.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use embergrid_api::{
    admin::GetRates,
    report::activity::{Rates, SecondOfTraffic},
};
use embergrid_net::{Call, Net, on_beat};
use embergrid_node::runtime::Grid;
use embergrid_telemetry::Traffic;
use embergrid_types::{Error, Result, Timestamp};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::{
    access::{Context, Handle},
    peers::REPORT_TIMEOUT,
    service::Service,
};

/// The number of seconds that a node keeps.
const KEPT_SECONDS: usize = 300;
const DEFAULT_SECONDS: usize = 60;

/// The traffic of this node by the second, newest first.
#[derive(Clone, Default)]
pub(crate) struct RecentTraffic(Arc<Mutex<VecDeque<Traffic>>>);

/// Asks a node for this many seconds of its recent traffic.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct GetTraffic(usize);

impl Call for GetTraffic {
    const NAME: &'static str = "server.traffic";
    type Answer = Vec<Traffic>;
}

impl RecentTraffic {
    /// Once a second, appends the increase of the node's totals, and drops the metrics of maps that are gone.
    pub(crate) async fn record(self, grid: Grid) {
        let mut ticks = on_beat(Duration::from_secs(1));
        ticks.tick().await;
        let start_us = grid.mono_us();
        let mut recorded = 0;
        let mut before = grid.metrics().traffic();

        loop {
            ticks.tick().await;
            // The elapsed time is rounded to the nearest second. After a stall, the increase is spread over
            // the seconds that have passed.
            let passed = ((grid.mono_us() - start_us + 500_000) / 1_000_000).saturating_sub(recorded);
            if passed > 0 {
                let totals = grid.metrics().traffic();
                let mut seconds = self.0.lock();
                for second in totals.since(&before).split(passed).take(KEPT_SECONDS) {
                    seconds.push_front(second);
                }
                seconds.truncate(KEPT_SECONDS);
                recorded += passed;
                before = totals;
            }

            let catalog = grid.catalog();
            // A map was dropped if the catalog has assigned its id (`has_named`) and no longer has it. An
            // unassigned id is that of a map which is newer than this catalog.
            grid.metrics().retain_maps(|map| catalog.map_by_id(map).is_some() || !catalog.has_named(map));
        }
    }

    fn newest(&self, seconds: usize) -> Vec<Traffic> {
        self.0.lock().iter().take(seconds).cloned().collect()
    }

    /// Registers the handler for the [`GetTraffic`] calls of other nodes.
    pub(crate) fn serve(self, net: &Net) {
        net.answer(move |_, GetTraffic(seconds)| std::future::ready(Ok(self.newest(seconds))));
    }
}

impl Handle<GetRates> for Service {
    async fn handle(&self, _: &mut Context, GetRates { seconds }: GetRates) -> Result<Rates> {
        let seconds = seconds.unwrap_or(DEFAULT_SECONDS);
        if !(1..=KEPT_SECONDS).contains(&seconds) {
            return Err(Error::invalid(format!("`seconds` must be from 1 to {KEPT_SECONDS}, not {seconds}"))
                .hint("Prometheus keeps longer time series from /metrics"));
        }

        let own = async { Ok(self.traffic.newest(seconds)) };
        let (by_node, warnings) = self.grid.gather(&GetTraffic(seconds), REPORT_TIMEOUT, own).await;
        let by_node = Vec::from_iter(by_node.into_iter().map(|(_, traffic)| traffic));
        // Each node that has not answered has one warning.
        Ok(Rates {
            seconds: add_up(&by_node, by_node.len() + warnings.len(), self.grid.time_of_day()),
            warnings,
        })
    }
}

/// Adds up the nodes' seconds of equal age, oldest first, so their clocks need not agree. A second is partial
/// if fewer than `nodes` have reported it.
fn add_up(by_node: &[Vec<Traffic>], nodes: usize, now: Timestamp) -> Vec<SecondOfTraffic> {
    let second = |age: usize| {
        let parts = by_node.iter().filter_map(|traffic| traffic.get(age));
        let partial = parts.clone().count() < nodes;
        let total = parts.fold(Traffic::default(), |total, part| total.plus(part));
        let Traffic { writes, reads, errors, scores, .. } = total;
        let at = Timestamp(now.0 - 1_000 * age as i64).to_string();
        SecondOfTraffic {
            at,
            writes,
            reads,
            errors,
            scores,
            write_p99_us: total.write_quantile_us(0.99),
            partial,
        }
    };
    (0..by_node.iter().map(Vec::len).max().unwrap_or(0)).rev().map(second).collect()
}
