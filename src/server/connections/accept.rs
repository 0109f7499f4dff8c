//! Accepts client connections, and hands them to the threads that serve them.

use std::{io, time::Duration};

use tokio::{
    net::TcpListener,
    sync::mpsc,
    time::{Instant, Interval},
};

use super::{Connections, Place};
use embergrid_net::{LogThrottle, on_beat};

/// The maximum number of accepted connections queued for one thread.
pub(crate) const ACCEPT_BACKLOG: usize = 16;
/// The pause after a failed `accept`, for example when file descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// The interval between sweeps of idle connections.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// An accepted connection, to be handed to its thread.
#[derive(Debug)]
pub(crate) struct Accepted {
    pub(super) socket: std::net::TcpStream,
    pub(super) place: Place,
}

/// Accepts connections and distributes them round-robin. Returns when one of the threads has stopped.
pub(crate) async fn accept(
    listener: &TcpListener,
    connections: &Connections,
    threads: Vec<mpsc::Sender<Accepted>>,
) {
    let mut sweeps = on_beat(SWEEP_EVERY);
    // The first tick completes immediately.
    let now = sweeps.tick().await;
    let mut acceptor = Acceptor { listener, connections, sweeps, now, warnings: LogThrottle::new() };
    for number in 0.. {
        let accepted = acceptor.next().await;
        let Some(thread) = threads.get(lane_of(number, threads.len())) else { return };
        if thread.send(accepted).await.is_err() {
            return;
        }
    }
}

/// Chooses the thread for a connection: round-robin, shifted by one each round. The SDK opens a busy and an
/// idle connection together, so without the shift all busy ones would land on every second thread.
fn lane_of(number: usize, lanes: usize) -> usize {
    (number + number / lanes.max(1)) % lanes.max(1)
}

struct Acceptor<'a> {
    listener: &'a TcpListener,
    connections: &'a Connections,
    sweeps: Interval,
    /// The time of the last sweep.
    now: Instant,
    /// Keeps a client that reconnects in a loop from flooding the log.
    warnings: LogThrottle<Trouble>,
}

/// The reason a connection is not served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Trouble {
    AtLimit,
    NotAccepted,
}

impl Acceptor<'_> {
    /// Waits for the next connection that can be admitted.
    async fn next(&mut self) -> Accepted {
        loop {
            let socket = tokio::select! {
                accepted = self.listener.accept() => accepted.and_then(|(socket, _)| {
                    socket.set_nodelay(true)?;
                    socket.into_std()
                }),
                now = self.sweeps.tick() => {
                    self.now = now;
                    self.connections.0.lock().sweep();
                    continue;
                }
            };
            match socket {
                Ok(socket) => match self.connections.admit() {
                    Some(place) => return Accepted { socket, place },
                    None => self.warn_at_limit(),
                },
                Err(error) => self.recover(&error).await,
            }
        }
    }

    fn warn_at_limit(&mut self) {
        if self.warnings.allows(Trouble::AtLimit, self.now) {
            tracing::warn!(
                "refusing connections: the limit `server.connections` is reached, and none is idle"
            );
        }
    }

    /// Handles a failed `accept`. The usual cause is a lack of file descriptors, so this closes an idle connection.
    async fn recover(&mut self, error: &io::Error) {
        if self.warnings.allows(Trouble::NotAccepted, self.now) {
            tracing::warn!("failed to accept a connection: {error}");
        }
        self.connections.0.lock().close_oldest();
        tokio::time::sleep(ACCEPT_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_second_connection_uses_all_threads() {
        for lanes in 1..=8 {
            let mut busy = vec![0; lanes];
            (1..4 * lanes * lanes).step_by(2).for_each(|number| busy[lane_of(number, lanes)] += 1);
            assert!(busy.iter().all(|count| *count == 2 * lanes), "{busy:?}");
        }
    }
}
