//! Reports where the writes of clients spend their time: in histograms by stage, in the [`slow`] write log,
//! and as the [`spans`] of sampled traces.
//!
//! The reply to every write brings a [`Timeline`] from its partition. The node that has executed the write
//! passes it to a [`Recorder`] when it answers the client.
//!
//! The writes of one frame usually pass all stages in the same ticks, and so have equal timelines. The
//! recorder merges such neighbours into one [`WriteGroup`]. So most writes cost only a comparison.

mod export;
mod otlp;
mod slow;
mod spans;

use std::sync::Arc;

use embergrid_api::report::slow_writes::WriteStage;
use embergrid_client::wire::TraceParent;
use embergrid_core::partition::{MapView, Timeline};
use embergrid_node::runtime::{Clock, Grid};
use embergrid_telemetry::{Histogram, Kind, Outcome};
use embergrid_types::{PartitionId, RequestId};

pub use self::export::TraceExport;
pub(crate) use self::{export::Exporter, slow::serve, spans::ForwardSpans};
use self::{export::SpanQueue, slow::SlowLog};

/// The destinations of a node's timelines.
pub(crate) struct WriteTracer {
    /// One for each of [`WriteStage::ALL`].
    histograms: [Arc<Histogram>; WriteStage::ALL.len()],
    slow_log: SlowLog,
    /// `None` if the node exports no spans.
    spans: Option<SpanQueue>,
    clock: Clock,
}

/// The facts about a write that are known when it is submitted.
#[derive(Clone, Copy)]
pub(crate) struct WriteInfo {
    pub(crate) kind: Kind,
    pub(crate) partition: PartitionId,
    pub(crate) request: Option<RequestId>,
    pub(crate) trace: Option<TraceParent>,
    pub(crate) is_bulk: bool,
    pub(crate) arrived_us: u64,
}

/// Answered writes that differ only in their rows.
struct WriteGroup {
    map: Arc<MapView>,
    first: WriteInfo,
    count: u32,
    outcome: Outcome,
    timeline: Timeline,
    answered_us: u64,
}

impl WriteGroup {
    fn total_us(&self) -> u64 {
        self.answered_us.saturating_sub(self.first.arrived_us)
    }

    /// The request id of the first write, as users see it.
    fn request_id(&self) -> Option<String> {
        let RequestId { session, number } = self.first.request?;
        Some(format!("{:016x}-{number}", session.0))
    }

    /// The microseconds in each stage that took any time.
    fn stages(&self) -> impl Iterator<Item = (WriteStage, u64)> {
        self.timeline.finish(self.first.arrived_us, self.answered_us)
    }
}

impl WriteTracer {
    /// A tracer that logs the writes that take `slow_write_ms` or longer, or none if that is 0.
    pub(crate) fn new(grid: &Grid, slow_write_ms: u32, spans: Option<SpanQueue>) -> Self {
        let metrics = grid.metrics();
        WriteTracer {
            histograms: WriteStage::ALL.map(|stage| metrics.write_stage_durations(stage.name())),
            slow_log: SlowLog::new(metrics, slow_write_ms),
            spans,
            clock: grid.clock(),
        }
    }

    /// A recorder for the writes that are answered now.
    pub(crate) fn recorder(&self) -> Recorder<'_> {
        Recorder { tracer: self, now_us: self.clock.mono_us(), group: None }
    }

    fn record(&self, group: &WriteGroup) {
        for (stage, spent_us) in group.stages() {
            self.histograms[stage as usize].record_many(spent_us, group.count.into());
        }
        self.slow_log.add_if_slow(group);

        if let Some(parent) = group.first.trace
            && let Some(queue) = self.queue_for(parent)
        {
            spans::export_writes(queue, group, parent, self.clock.start_unix_us());
        }
    }

    /// The queue for the spans under `parent`, if they are exported. The caller decides which traces are
    /// sampled.
    fn queue_for(&self, parent: TraceParent) -> Option<&SpanQueue> {
        if parent.is_sampled { self.spans.as_ref() } else { None }
    }
}

/// Merges the writes that are answered together into groups, and records those.
pub(crate) struct Recorder<'a> {
    tracer: &'a WriteTracer,
    now_us: u64,
    /// The group of the last write. It is recorded when a different write follows, or on drop.
    group: Option<WriteGroup>,
}

impl Recorder<'_> {
    /// The time at which its writes are answered, on the monotonic clock.
    pub(crate) fn now_us(&self) -> u64 {
        self.now_us
    }

    /// Adds an answered write.
    #[inline]
    pub(crate) fn add(
        &mut self,
        map: &Arc<MapView>,
        write: &WriteInfo,
        outcome: Outcome,
        timeline: &Timeline,
    ) {
        // Dry runs and reads of rolling features take the path of a write, but are none.
        if write.kind == Kind::Get {
            return;
        }

        if let Some(group) = &mut self.group
            && group.timeline == *timeline
            && group.first.arrived_us == write.arrived_us
            && group.first.kind == write.kind
            && group.first.trace == write.trace
            && group.outcome == outcome
            && Arc::ptr_eq(&group.map, map)
        {
            group.count += 1;
            return;
        }

        self.flush();
        self.group = Some(WriteGroup {
            map: map.clone(),
            first: *write,
            count: 1,
            outcome,
            timeline: *timeline,
            answered_us: self.now_us,
        });
    }

    fn flush(&mut self) {
        if let Some(group) = &self.group {
            self.tracer.record(group);
        }
    }
}

impl Drop for Recorder<'_> {
    fn drop(&mut self) {
        self.flush();
    }
}
