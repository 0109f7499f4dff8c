//! Accepts client connections, and hands them to the threads that serve them.

use std::{io, time::Duration};

use tokio::{
    net::TcpListener,
    sync::mpsc,
    time::{Instant, Interval, MissedTickBehavior, interval},
};

use super::{Connections, Place};
use embergrid_node::net::LogThrottle;

/// Connections that were accepted and wait for their thread.
pub(crate) const ACCEPT_BACKLOG: usize = 16;
/// The pause after a connection could not be accepted, for example for want of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How often idle connections are looked at.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// A connection on its way to its thread.
#[derive(Debug)]
pub(crate) struct Accepted {
    pub(super) socket: std::net::TcpStream,
    pub(super) place: Place,
}

/// Accepts connections and hands them to the threads in turn; returns when one of the threads has ended.
pub(crate) async fn accept(
    listener: &TcpListener,
    connections: &Connections,
    threads: Vec<mpsc::Sender<Accepted>>,
) {
    let mut sweeps = interval(SWEEP_EVERY);
    sweeps.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The first tick comes at once.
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

/// The thread of a connection. One further in each round: the SDK opens two at a time, a busy and an idle one, and the busy ones of
/// all clients would meet on every other thread.
fn lane_of(number: usize, lanes: usize) -> usize {
    (number + number / lanes.max(1)) % lanes.max(1)
}

struct Acceptor<'a> {
    listener: &'a TcpListener,
    connections: &'a Connections,
    sweeps: Interval,
    /// The time of the last sweep.
    now: Instant,
    /// A client that connects again and again must not fill the log.
    warnings: LogThrottle<Trouble>,
}

/// Why a connection is not served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Trouble {
    NoRoom,
    NotAccepted,
}

impl Acceptor<'_> {
    /// The next connection that there is room for.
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
                    None => self.warn_of_no_room(),
                },
                Err(error) => self.recover(&error).await,
            }
        }
    }

    fn warn_of_no_room(&mut self) {
        if self.warnings.allows(Trouble::NoRoom, self.now) {
            tracing::warn!(
                "connections are refused: there are as many as `server.connections` allows, all in use"
            );
        }
    }

    /// Most often the process has no file left: an idle connection gives its own back.
    async fn recover(&mut self, error: &io::Error) {
        if self.warnings.allows(Trouble::NotAccepted, self.now) {
            tracing::warn!("a connection was not accepted: {error}");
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
