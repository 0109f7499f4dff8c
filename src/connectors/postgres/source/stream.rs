//! Streams the changes of a replication slot into the map, and tells the server which WAL it may drop.
//!
//! A [`Stream`] is one replication connection, and lasts as long as one description of the table is valid. It
//! has four concurrent parts, so that back-pressure from the map does not hold up the status updates:
//!
//! - `receive` decodes the changes, and hands them to the writer, which sends them to the map's partitions.
//! - `report` sends status updates to the server.
//! - `measure` publishes the source's lag.
//! - `find_end` decides at which LSN (position in the WAL) the stream ends.
//!
//! A *member* is the source's table, one of its partitions or one of its children. A *resync* is a new
//! snapshot of the table, which a change such as `TRUNCATE` calls for.

use std::{collections::VecDeque, time::Duration};

use embergrid_types::{Offset, Result, Timestamp};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::{
    baseline::Fingerprint,
    changes::{Changes, Obstacle},
    check, faults,
    follow::Follower,
    members,
    overlap::Overlap,
    publication,
    reading::Reading,
    relations::{Role, Scope},
    replication::{self, Event, Receiver, Sender},
    splits, waits,
};
use crate::{
    fault::{Fallible, Fault},
    status::Lag,
};

/// The interval of status updates and of measuring the lag, and the shortest one of polling the catalog.
const TICK: Duration = Duration::from_secs(1);
/// The pause after a poll of the catalog is this many times the poll's duration, which grows with the number
/// of partitions.
const POLL_PAUSE_FACTOR: u64 = 20;
/// The greatest length of [`Cursor::transactions`].
const RECENT_TRANSACTIONS: usize = 1 << 16;

/// The position of a source's stream, which outlasts its connections.
pub(super) struct Cursor {
    /// The offset up to which all records have been handed to the writer.
    pub(super) reached: Offset,
    /// The ids of the latest transactions, which queries may not see yet.
    pub(super) transactions: VecDeque<u32>,
}

impl Cursor {
    pub(super) fn at(reached: Offset) -> Self {
        Cursor { reached, transactions: VecDeque::new() }
    }
}

/// The condition on which a stream ends.
#[derive(Clone, Copy)]
pub(super) enum Until<'a> {
    /// The table has to be described again.
    Changed,
    /// The stream has caught up with the present end of the WAL.
    CaughtUp,
    /// The stream has caught up, or has come to a transaction that this snapshot lacks.
    Snapshot(&'a Overlap),
}

/// The stream for one description of the table.
pub(super) struct Stream<'a> {
    follower: &'a Follower<'a>,
    reading: &'a Reading<'a>,
    progress: Mutex<Progress>,
    /// Wakes `report` after a keepalive, since the server may be waiting for an answer.
    keepalive: Notify,
    /// The LSN after which the stream ends; `u64::MAX` until that is known.
    end: watch::Sender<u64>,
}

#[derive(Clone, Copy)]
struct Progress {
    /// The end of what was received.
    reached: Offset,
    /// The commit time of the latest transaction, until a keepalive says that no other one was waiting.
    time: Option<Timestamp>,
}

impl Stream<'_> {
    /// Runs until its end, or until the table has to be described again. Returns whether it has reached its
    /// end. `described_lsn` is the end of the WAL from just after `reading` was made.
    pub(super) async fn run(
        follower: &Follower<'_>,
        reading: &Reading<'_>,
        cursor: &mut Cursor,
        described_lsn: u64,
        until: Until<'_>,
    ) -> Fallible<bool> {
        let task = follower.task;
        let slot = follower.slot();
        let reached = cursor.reached;

        // A node without its lease may have lost the source to another node, and must not take the slot from
        // it.
        task.require_lease()?;
        slot.evict().await?;
        let (receiver, sender) = replication::start(
            follower.server,
            &slot.name,
            &publication::name(reading.source),
            reached.major,
        )
        .await?;

        // The server silently begins at the confirmed LSN if that is later. Now that the slot is ours, nobody
        // can move it.
        follower.verify(cursor).await?;

        let snapshot = splits::snapshot(task).map(|(.., snapshot)| snapshot);
        // Two rows can have one key of the map if the table has children, or if the check warns that no index
        // makes the key unique.
        let shares_keys =
            reading.has_children() || check::unique_key(follower.session, reading).await?.is_some();
        let limit = if let Until::Snapshot(overlap) = until { Some(overlap.clone()) } else { None };
        let changes = Changes::new(
            reading,
            reached,
            Scope { baseline: splits::baseline(task)?, snapshot, described_lsn, shares_keys, limit },
        );

        let progress = Mutex::new(Progress { reached, time: None });
        let stream = Stream {
            follower,
            reading,
            progress,
            keepalive: Notify::new(),
            end: watch::Sender::new(u64::MAX),
        };

        let ended = tokio::select! {
            ended = stream.receive(receiver, changes, cursor) => ended,
            Err(fault) = stream.report(sender) => return Err(fault),
            Err(fault) = stream.measure() => return Err(fault),
            Err(fault) = stream.find_end(until) => return Err(fault),
        };

        if !matches!(ended, Err(Fault::Transient(_))) {
            // Wait until every partition has applied what was sent. No change may be applied after a snapshot
            // that follows it, and `resume --skip` finds its place from what the partitions have applied.
            follower.writer.settle(cursor.reached).await;
        }
        ended
    }

    /// Decodes and forwards changes. Returns `true` at the stream's end, and `false` if the table has to be
    /// described again first.
    async fn receive(
        &self,
        mut receiver: Receiver,
        mut changes: Changes<'_>,
        cursor: &mut Cursor,
    ) -> Fallible<bool> {
        let mut ends = self.end.subscribe();
        loop {
            // Decode all that has arrived. The stream is idle if the last event was a keepalive.
            let end = *ends.borrow_and_update();
            let mut is_idle = false;
            changes.release_deletes()?;
            while changes.obstacle.is_none()
                && !changes.is_committing()
                && !changes.has_passed(end)
                && let Some(event) = receiver.buffered()?
            {
                is_idle = matches!(event, Event::Keepalive(_));
                changes.handle(event)?;
            }
            self.forward(&mut changes, cursor, is_idle).await?;

            match changes.obstacle.take() {
                Some(Obstacle::UnknownTable(table)) => match self.role_of(table, cursor).await? {
                    // The table is a new member, which `reading` does not describe yet.
                    Role::Member => return Ok(false),
                    // The table stays unknown, since it may be attached later.
                    Role::Foreign => {}
                    role => changes.relations.set_role(table, role),
                },
                Some(Obstacle::NoIdentity) => return Ok(false),
                Some(Obstacle::Limit) => return Ok(true),
                Some(Obstacle::LostField(field)) => {
                    return Err(self.follower.lose_field(&field).await?);
                }
                None if changes.has_passed(end) => return Ok(true),
                // A large transaction releases its deletes over several rounds.
                None if changes.is_committing() => tokio::task::yield_now().await,
                None => tokio::select! {
                    filled = receiver.fill() => filled?,
                    _ = ends.changed() => {}
                },
            }
        }
    }

    /// Hands the decoded records to the writer.
    async fn forward(&self, changes: &mut Changes<'_>, cursor: &mut Cursor, is_idle: bool) -> Result<()> {
        // The need for a resync is stored before the position moves past its cause, or a restart would forget
        // it.
        if std::mem::take(&mut changes.is_stale) {
            self.follower.mark_stale(changes.has_missed_rows).await?;
        }

        let has_caught_up = is_idle && changes.reconciler.queue.items.is_empty();
        self.progress.lock().time = if has_caught_up { None } else { changes.time };

        let (items, reached) = changes.take();
        self.follower.writer.send(items).await;
        self.follower.writer.advance(reached);
        cursor.reached = reached;
        self.progress.lock().reached = reached;

        cursor.transactions.extend(changes.begun.drain(..));
        let excess = cursor.transactions.len().saturating_sub(RECENT_TRANSACTIONS);
        cursor.transactions.drain(..excess);

        if is_idle {
            self.keepalive.notify_one();
        }
        Ok(())
    }

    /// Looks up a table that was no member when the stream began. The present transaction may have created
    /// it, so this first waits until queries see that transaction.
    async fn role_of(&self, table: u32, cursor: &Cursor) -> Result<Role> {
        let session = self.follower.session;
        waits::until_visible(session, cursor.transactions.back().copied().as_slice()).await?;
        Ok(match members::includes(session, &self.reading.table, table).await? {
            Some(true) => Role::Member,
            // The table is gone. The source's own publication has only members, so it was one.
            None if publication::is_own(self.reading.source) => Role::Dropped,
            _ => Role::Foreign,
        })
    }

    /// Sets the stream's end, once there is a reason.
    async fn find_end(&self, until: Until<'_>) -> Fallible<()> {
        let Follower { task, session, .. } = self.follower;
        if let Until::Changed = until {
            self.until_changed().await?;
        } else {
            // The end must come after every transaction that the next snapshot has to follow, including those
            // that wrote to a member before it was published.
            let baseline = splits::baseline(task)?;
            let gaps = self
                .reading
                .members
                .iter()
                .filter(|member| baseline.has_gap(member))
                .map(|member| member.id)
                .collect();
            waits::for_writers(session, gaps).await?;
            waits::until_flushed(session).await?;
        }
        self.end.send_replace(self.wal_end().await?);
        Ok(())
    }

    /// Returns once the table has changed, or a resync is due. It polls the catalog, since the stream has no
    /// DDL.
    async fn until_changed(&self) -> Result<()> {
        let Follower { task, session, .. } = self.follower;
        let fingerprint = Fingerprint::of(self.reading);
        let mut pause = TICK;
        loop {
            tokio::time::sleep(pause).await;

            let started_us = task.mono_us();
            let present = Reading::new(session, self.reading.source).await?;
            *self.follower.polled_fields.lock() = present.as_ref().map(Reading::fields).unwrap_or_default();
            let is_same = present.is_some_and(|present| {
                present.members == self.reading.members && Fingerprint::of(&present) == fingerprint
            });
            if !is_same || splits::baseline(task)?.is_stale {
                return Ok(());
            }

            let poll_us = task.mono_us() - started_us;
            pause = Duration::from_micros(poll_us * POLL_PAUSE_FACTOR).clamp(TICK, 30 * TICK);
        }
    }

    async fn wal_end(&self) -> Fallible<u64> {
        Ok(self.follower.slot().state().await?.ok_or_else(|| faults::slot_lost(self.reading.source))?.end)
    }

    /// Sends a status update at each tick, and after each keepalive.
    async fn report(&self, mut sender: Sender) -> Fallible<()> {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

        let mut confirmed = 0;
        loop {
            let is_tick = tokio::select! {
                _ = ticks.tick() => true,
                () = self.keepalive.notified() => false,
            };

            // Each flushed LSN is sent only once. A server that shuts down waits until its client has flushed
            // everything or, if the client reports no flushed LSN, has received it. The writer releases an
            // LSN about a minute late, which would hold up the shutdown.
            let flushed =
                self.follower.writer.released().map(|released| released.major).filter(|lsn| *lsn > confirmed);
            confirmed = flushed.unwrap_or(confirmed);

            let received = self.progress.lock().reached.major;
            sender.report(received, flushed, is_tick).await?;
        }
    }

    /// Publishes the lag at each tick: the bytes of WAL that the map has not committed, and the age of the
    /// latest transaction while there are any.
    async fn measure(&self) -> Fallible<()> {
        loop {
            let end = self.wal_end().await?;
            let Progress { reached, time } = *self.progress.lock();
            let unwritten = self.follower.writer.first_unwritten();
            let bytes = end.saturating_sub(unwritten.unwrap_or(reached).major);

            let now = self.follower.task.now().known().ok();
            let seconds = match time {
                Some(time) if bytes > 0 => now.map(|now| now.0.saturating_sub(time.0).max(0) as f64 / 1e3),
                _ if unwritten.is_none() => Some(0.0),
                // Records still wait for their commit, but their age is unknown.
                _ => None,
            };
            self.follower.task.status.set_lag(Lag { records: None, bytes: Some(bytes), seconds });
            tokio::time::sleep(TICK).await;
        }
    }
}
