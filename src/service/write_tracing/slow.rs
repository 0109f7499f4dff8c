//! The slow write log, and the call that lists it.
//!
//! Each node keeps its newest slow writes in memory. Like a slow query, a slow write is also a warning in the
//! node's log, but at most once in ten seconds, because one stall can delay thousands of writes.
//! Neither has keys or values.
//!
//! Most writes of a load are slow, because they wait for each other. So bulk writes get only one entry in ten
//! seconds, and cannot displace the entries or the warnings of live writes.

use std::{
    collections::VecDeque,
    future::ready,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use embergrid_api::{
    admin::ListSlowWrites,
    report::slow_writes::{SlowWrite, SlowWriteList, StageTime},
};
use embergrid_net::{Call, Net};
use embergrid_node::runtime::Grid;
use embergrid_telemetry::{Counter, Metrics};
use embergrid_types::{Result, Timestamp, to_hex};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{WriteGroup, WriteTracer};
use crate::{
    access::{Context, Handle},
    peers::REPORT_TIMEOUT,
    service::Service,
};

/// The number of entries that a node keeps.
const CAPACITY: usize = 256;
const DEFAULT_LIMIT: u32 = 100;
/// The minimum time between two warnings in the node's log.
const WARNING_INTERVAL_US: u64 = 10_000_000;

/// The slow writes of one node.
pub(super) struct SlowLog {
    /// With 0, no write is logged.
    threshold_us: u64,
    total: Arc<Counter>,
    /// Newest first, each with the time of its reply on the monotonic clock. The fields that say when and
    /// where it happened are filled in when it is listed.
    entries: Mutex<VecDeque<(u64, SlowWrite)>>,
    /// The earliest time of the next warning about a live write.
    next_live_warning_us: AtomicU64,
    /// The earliest time of the next warning about a bulk write.
    next_bulk_warning_us: AtomicU64,
}

impl SlowLog {
    pub(super) fn new(metrics: &Metrics, threshold_ms: u32) -> Self {
        SlowLog {
            threshold_us: u64::from(threshold_ms) * 1_000,
            total: metrics.slow_writes(),
            entries: Mutex::default(),
            next_live_warning_us: AtomicU64::new(0),
            next_bulk_warning_us: AtomicU64::new(0),
        }
    }

    pub(super) fn add_if_slow(&self, group: &WriteGroup) {
        if self.threshold_us == 0 || group.total_us() < self.threshold_us {
            return;
        }
        self.total.add(group.count.into());

        let is_bulk = group.first.is_bulk;
        let next_warning_us = if is_bulk { &self.next_bulk_warning_us } else { &self.next_live_warning_us };
        let is_warning_due = group.answered_us >= next_warning_us.load(Relaxed);
        if is_bulk && !is_warning_due {
            return;
        }

        let write = describe(group);
        if is_warning_due {
            next_warning_us.store(group.answered_us + WARNING_INTERVAL_US, Relaxed);
            warn(&write);
        }

        let mut entries = self.entries.lock();
        entries.truncate(CAPACITY - 1);
        entries.push_front((group.answered_us, write));
    }

    /// The newest entries, without the name of the node.
    fn newest(&self, grid: &Grid, limit: u32) -> Vec<SlowWrite> {
        let mut writes = Vec::new();
        let entries = self.entries.lock();
        let now_us = grid.mono_us();
        let time_of_day = grid.time_of_day();

        for (answered_us, write) in entries.iter().take(limit as usize) {
            let age_us = now_us.saturating_sub(*answered_us);
            let at = Timestamp(time_of_day.0.saturating_sub_unsigned(age_us / 1_000));
            writes.push(SlowWrite { at: at.to_string(), age_seconds: age_us as f64 / 1e6, ..write.clone() });
        }
        writes
    }
}

fn describe(group: &WriteGroup) -> SlowWrite {
    let to_ms = |us: u64| us as f64 / 1e3;
    SlowWrite {
        at: String::new(),
        age_seconds: 0.0,
        node: String::new(),
        map: group.map.map.name.clone(),
        kind: group.first.kind.name().to_owned(),
        outcome: group.outcome.name().to_owned(),
        writes: group.count,
        partition: group.first.partition.0,
        request: group.request_id(),
        trace: group.first.trace.map(|parent| to_hex(&parent.trace_id)),
        total_ms: to_ms(group.total_us()),
        stages: group.stages().map(|(stage, us)| StageTime { stage, ms: to_ms(us) }).collect(),
    }
}

fn warn(write: &SlowWrite) {
    let stages =
        Vec::from_iter(write.stages.iter().map(|time| format!("{} {} ms", time.stage.name(), time.ms)));
    tracing::warn!(
        request = write.request,
        trace = write.trace,
        map = %write.map,
        kind = %write.kind,
        outcome = %write.outcome,
        writes = write.writes,
        partition = write.partition,
        total_ms = write.total_ms as u64,
        stages = stages.join(", "),
        "slow write"
    );
}

/// Asks a node for at most this many of its newest entries.
#[derive(Debug, Serialize, Deserialize)]
struct List(u32);

impl Call for List {
    const NAME: &'static str = "server.list_slow_writes";
    type Answer = Vec<SlowWrite>;
}

impl Handle<ListSlowWrites> for Service {
    async fn handle(
        &self,
        _: &mut Context,
        ListSlowWrites { limit }: ListSlowWrites,
    ) -> Result<SlowWriteList> {
        let limit = limit.unwrap_or(DEFAULT_LIMIT);
        let own = ready(Ok(self.tracer.slow_log.newest(&self.grid, limit)));
        let (parts, warnings) = self.grid.gather(&List(limit), REPORT_TIMEOUT, own).await;

        let mut writes = Vec::new();
        for (node, part) in parts {
            writes.extend(part.into_iter().map(|write| SlowWrite { node: node.name.clone(), ..write }));
        }

        // Unlike times of day, ages can be compared even if the nodes' clocks disagree.
        writes.sort_by(|one, other| one.age_seconds.total_cmp(&other.age_seconds));
        writes.truncate(limit as usize);
        Ok(SlowWriteList { writes, warnings })
    }
}

/// Registers the handler for the requests of other nodes.
pub(crate) fn serve(grid: &Grid, net: &Net, tracer: &Arc<WriteTracer>) {
    let grid = grid.downgrade();
    let tracer = tracer.clone();
    net.answer(move |_, List(limit)| ready(grid.upgrade().map(|grid| tracer.slow_log.newest(&grid, limit))));
}
