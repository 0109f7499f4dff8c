//! Load generator: writes simulated payments at full speed or at a fixed rate.
//!
//! Each payment is a separate call. Latency is measured from a payment's scheduled time, not from when it is
//! sent, so a stall affects every payment that it delays (no coordinated omission).

use std::{
    pin::pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use embergrid_base::row::Schema;
use embergrid_client::{LoadMode, LoadOptions, Map};
use embergrid_types::{Error, Key, Result};
use futures_util::StreamExt as _;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::{
    id_set::IdSet,
    phase::{Answer, Outage, Phase},
};
use crate::{clock::now, payments};

/// The maximum number of payments in flight.
const IN_FLIGHT: usize = 128;
/// The maximum number of payments in a demo. The nodes keep them all in memory.
pub(super) const MAX_PAYMENTS: u64 = 2_000_000;

/// The arrival process of payments.
#[derive(Clone, Copy, Debug)]
pub(super) enum Arrivals {
    /// Closed loop: each reply triggers the next payment.
    FullSpeed,
    /// Open loop: this many payments per second, regardless of replies.
    PerSecond(f64),
}

impl Arrivals {
    /// The scheduled time of a payment, given its number within the phase.
    fn due(self, start: Instant, number: u64) -> Instant {
        match self {
            Arrivals::FullSpeed => now(),
            Arrivals::PerSecond(rate) => start + Duration::from_secs_f64(number as f64 / rate),
        }
    }
}

/// Simulated payments, in order of time.
type Simulation = dyn Iterator<Item = payments::Payment> + Send;

/// Writes simulated payments to a map, across all phases.
pub(super) struct Stream {
    map: Map,
    simulator: Arc<Mutex<Simulation>>,
    /// The payments that were sent. One that was not acknowledged may still be stored.
    pub(super) sent: IdSet,
    /// The payments that were acknowledged.
    pub(super) acknowledged: IdSet,
    /// Set when a node is killed.
    pub(super) outage: OnceLock<Outage>,
}

/// An encoded payment, ready to be written.
struct Payment {
    id: i64,
    key: Key,
    row: Bytes,
    due: Instant,
}

impl Stream {
    pub(super) fn new(map: Map, payments: impl Iterator<Item = payments::Payment> + Send + 'static) -> Self {
        Stream {
            map,
            simulator: Arc::new(Mutex::new(payments)),
            sent: IdSet::below(MAX_PAYMENTS + 1),
            acknowledged: IdSet::below(MAX_PAYMENTS + 1),
            outage: OnceLock::new(),
        }
    }

    /// Writes payments (at least one) until `end` completes or the simulation ends, then waits for all
    /// replies.
    pub(super) async fn run(&self, arrivals: Arrivals, end: impl Future<Output = ()>) -> Result<Phase> {
        self.run_at_most(MAX_PAYMENTS, arrivals, end).await
    }

    /// As [`Stream::run`], but stops after `limit` payments, without waiting for `end`.
    pub(super) async fn run_at_most(
        &self,
        limit: u64,
        arrivals: Arrivals,
        end: impl Future<Output = ()>,
    ) -> Result<Phase> {
        let schema = self.map.description().require_schema()?.clone();
        let start = now();

        // A thread of its own generates the payments, and this task writes them.
        let is_over = Arc::new(AtomicBool::new(false));
        let (sender, payments) = mpsc::channel(IN_FLIGHT);
        let simulator = Arc::clone(&self.simulator);
        let should_stop = Arc::clone(&is_over);
        let simulation = tokio::task::spawn_blocking(move || {
            let mut simulator = simulator.lock();
            simulate((&mut *simulator).take(limit as usize), &schema, arrivals, start, &should_stop, &sender)
        });

        let mut writing = pin!(self.put_all(payments, Phase::new(start)));
        let phase = tokio::select! {
            phase = &mut writing => phase,
            () = end => {
                is_over.store(true, Relaxed);
                writing.await
            }
        };

        simulation.await.map_err(simulation_failed)??;
        Ok(phase)
    }

    /// Writes the next `count` payments as one batch, and records nothing about them. Unlike single calls in
    /// parallel, a batch keeps each card's payments in order, however much simulated time it spans.
    pub(super) async fn load(&self, count: u64) -> Result<()> {
        let schema = self.map.description().require_schema()?.clone();
        let simulator = Arc::clone(&self.simulator);
        let simulation = tokio::task::spawn_blocking(move || {
            Vec::from_iter((&mut *simulator.lock()).take(count as usize))
        });
        let payments = simulation.await.map_err(simulation_failed)?;

        let mut rows = Vec::new();
        for payment in payments {
            rows.push((payment.key()?, Bytes::from(payment.pack(&schema)?)));
        }

        let live = LoadOptions { mode: LoadMode::Live, ..Default::default() };
        for result in self.map.load_raw(rows, live).await?.results {
            result?;
        }
        Ok(())
    }

    async fn put_all(&self, payments: mpsc::Receiver<Payment>, mut phase: Phase) -> Phase {
        let puts = ReceiverStream::new(payments).map(|payment| self.put(payment));
        let mut answers = puts.buffer_unordered(IN_FLIGHT);
        while let Some(answer) = answers.next().await {
            phase.add(answer, self.outage.get());
        }
        phase
    }

    async fn put(&self, payment: Payment) -> Answer {
        self.sent.insert(payment.id);
        let live = LoadOptions { mode: LoadMode::Live, ..Default::default() };
        let loaded = self.map.load_raw([(&payment.key, payment.row)], live).await;
        let put = loaded.and_then(|mut loaded| loaded.results.remove(0)?.applied());
        if put.is_ok() {
            self.acknowledged.insert(payment.id);
        }
        Answer { key: payment.key, due: payment.due, answered: now(), put }
    }
}

fn simulation_failed(error: tokio::task::JoinError) -> Error {
    Error::internal(format!("the simulation failed: {error}"))
}

/// Emits payments at their scheduled times. Needs its own thread, because the runtime's timer has a
/// resolution of one millisecond.
fn simulate(
    payments: impl Iterator<Item = payments::Payment>,
    schema: &Schema,
    arrivals: Arrivals,
    start: Instant,
    is_over: &AtomicBool,
    sender: &mpsc::Sender<Payment>,
) -> Result<()> {
    for (number, payment) in
        (0..).zip(payments.take_while(|payment| payment.id.unsigned_abs() <= MAX_PAYMENTS))
    {
        let id = payment.id;
        let key = payment.key()?;
        let row = Bytes::from(payment.pack(schema)?);

        let due = arrivals.due(start, number);
        std::thread::sleep(due.saturating_duration_since(now()));
        if sender.blocking_send(Payment { id, key, row, due }).is_err() || is_over.load(Relaxed) {
            break;
        }
    }
    Ok(())
}
