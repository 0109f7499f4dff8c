//! Streams the changes of a slot, and tells the server what it may drop.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{
    Reading,
    changes::{Changes, Obstacle},
    missing,
    replication::{self, Event, Receiver, Sender},
    slot::Slot,
    slot_lost, snapshot,
};
use crate::{
    fault::{Fallible, Fault},
    postgres::session::Server,
    source::{SourceTask, SplitWriter},
    status::Lag,
};
use embergrid_base::types::{Error, Offset, Timestamp};

/// The interval of status updates and of measuring the lag.
const TICK: Duration = Duration::from_secs(1);

/// The stream of one attempt.
struct Stream<'a> {
    task: &'a SourceTask,
    writer: &'a SplitWriter,
    progress: Mutex<Progress>,
    /// Wakes the reporter, for the server may be waiting for an answer.
    keepalive: Notify,
}

#[derive(Clone, Copy)]
struct Progress {
    /// The end of what was received.
    reached: Offset,
    /// The commit time of the latest transaction, until a keepalive says that no other one was waiting.
    time: Option<Timestamp>,
}

/// Runs until an error. Its three parts are concurrent, so back-pressure does not hold up the status updates.
pub(super) async fn run(
    task: &SourceTask,
    server: &Server<'_>,
    reading: &Reading<'_>,
    slot: &Slot<'_>,
    writer: &SplitWriter,
    described_lsn: u64,
) -> Fallible<()> {
    task.require_lease()?;
    slot.evict().await?;
    let (receiver, sender) = replication::start(server, &slot.name, writer.start().major).await?;
    // The server silently begins at the confirmed LSN if that is later. Now that the slot is ours, nobody can move it.
    super::verify(task, slot, writer).await?;
    task.status.connected();
    let progress = Mutex::new(Progress { reached: writer.start(), time: None });
    let stream = Stream { task, writer, progress, keepalive: Notify::new() };
    tokio::select! {
        ended = stream.receive(receiver, reading, described_lsn) => ended,
        ended = stream.report(sender) => ended,
        ended = stream.measure(slot) => ended,
    }
}

impl Stream<'_> {
    async fn receive(
        &self,
        mut receiver: Receiver,
        reading: &Reading<'_>,
        described_lsn: u64,
    ) -> Fallible<()> {
        let mut changes =
            Changes::new(reading, self.writer.start(), snapshot::overlap(self.task), described_lsn);
        loop {
            let mut is_idle = false;
            while changes.obstacle.is_none()
                && let Some(event) = receiver.buffered()?
            {
                is_idle = matches!(event, Event::Keepalive(_));
                changes.handle(event)?;
            }
            let time = changes.time.filter(|_| !is_idle || !changes.items.is_empty());
            self.progress.lock().time = time;
            self.writer.send(std::mem::take(&mut changes.items)).await;
            self.writer.advance(changes.reached);
            self.progress.lock().reached = changes.reached;
            if is_idle {
                self.keepalive.notify_one();
            }
            if let Some(obstacle) = changes.obstacle {
                // `resume --skip` finds the place in the watermarks.
                self.writer.settle(changes.reached).await;
                return Err(self.explain(obstacle, reading));
            }
            receiver.fill().await?;
        }
    }

    fn explain(&self, obstacle: Obstacle, reading: &Reading<'_>) -> Fault {
        let (name, table) = (&self.task.definition.entry.connector.name, reading.location());
        match obstacle {
            Obstacle::Truncate => {
                let part = if reading.table.is_partitioned { " or a partition of it" } else { "" };
                missing(self.task, &format!("the table `{table}`{part} was truncated"))
            }
            Obstacle::LostField(field) => Fault::Fatal(
                Error::conflict(format!("the table `{table}` no longer has `{field}`")).hint(format!(
                    "apply the source with the new name in `columns`; `embergrid connector resume {name}` goes on with nulls, \
                     unless the field is required or the source names it"
                )),
            ),
        }
    }

    /// Sends each flushed LSN only once. A server that shuts down waits until its client has flushed everything, or without a
    /// flushed LSN has received it, and the release is a minute late.
    async fn report(&self, mut sender: Sender) -> Fallible<()> {
        let (mut ticks, mut confirmed) = (tokio::time::interval(TICK), 0);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let is_tick = tokio::select! {
                _ = ticks.tick() => true,
                () = self.keepalive.notified() => false,
            };
            let flushed =
                self.writer.released().map(|released| released.major).filter(|lsn| *lsn > confirmed);
            confirmed = flushed.unwrap_or(confirmed);
            let received = self.progress.lock().reached.major;
            sender.report(received, flushed, is_tick).await?;
        }
    }

    /// Also notices a table that was dropped, of which the stream says nothing.
    async fn measure(&self, slot: &Slot<'_>) -> Fallible<()> {
        loop {
            let state = slot.state().await?.ok_or_else(|| slot_lost(self.task))?;
            let Progress { reached, time } = *self.progress.lock();
            let pending = self.writer.first_pending();
            let bytes = state.end.saturating_sub(pending.unwrap_or(reached).major);
            let now = self.task.now().known().ok();
            let seconds = match time.filter(|_| bytes > 0) {
                Some(time) => now.map(|now| now.0.saturating_sub(time.0).max(0) as f64 / 1e3),
                None => pending.is_none().then_some(0.0),
            };
            self.task.status.set_lag(Lag { records: None, bytes: Some(bytes), seconds });
            tokio::time::sleep(TICK).await;
        }
    }
}
