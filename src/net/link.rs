//! The connections to one peer: one per lane, dialled again for as long as the peer is needed.

use std::{net::SocketAddr, pin::pin, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quinn::Connection;
use tokio::{sync::Notify, time::Instant};

use super::{
    dial::{Address, PeerConnection, REDIAL},
    hello::Hello,
    lane::Lane,
    outbox::Outbox,
    refusal::{Reason, Refusal},
    shared::{ConnectedPeers, Seen, Shared},
    write::write_outbox,
};
use embergrid_types::NodeId;

/// An attempt older than this restarts when the peer shows signs of life. QUIC retransmits handshake packets
/// with exponential backoff, so an attempt that began before the peer was up would be slow to notice it.
const STALE_ATTEMPT: Duration = Duration::from_millis(300);
/// A peer that is not a member is forgotten after this long without a connection.
const FORGET_AFTER: Duration = Duration::from_secs(60);

/// The connections to one peer.
pub(super) struct Link {
    pub(super) node: NodeId,
    address: Mutex<Address>,
    lanes: [LaneState; Lane::ALL.len()],
    /// Ends the backoff early when the peer shows signs of life.
    wake: Notify,
}

struct LaneState {
    outbox: Outbox,
    connection: Mutex<Option<LiveConnection>>,
    /// Held by the task that maintains the lane. The next task waits until the previous one has cleaned up.
    maintainer: tokio::sync::Mutex<()>,
}

struct LiveConnection {
    connection: Connection,
    /// The process at the other end.
    process: u64,
}

impl Link {
    pub(super) fn new(node: NodeId, address: String) -> Self {
        let state = |lane: Lane| LaneState {
            outbox: Outbox::new(lane.streams(), lane.outbox_bytes()),
            connection: Mutex::default(),
            maintainer: tokio::sync::Mutex::default(),
        };
        let address = Address { advertised: address, seen_at: None };
        Link { node, address: Mutex::new(address), lanes: Lane::ALL.map(state), wake: Notify::new() }
    }

    /// The outbox for one-way messages of a lane.
    #[inline]
    pub(super) fn outbox(&self, lane: Lane) -> &Outbox {
        &self.lanes[lane as usize].outbox
    }

    /// The lane's connection, if there is one.
    pub(super) fn connection(&self, lane: Lane) -> Option<Connection> {
        self.lanes[lane as usize].connection.lock().as_ref().map(|live| live.connection.clone())
    }

    /// The remote address of the control connection, if it leads to a process other than `process`.
    pub(super) fn other_process(&self, process: u64) -> Option<SocketAddr> {
        let live = self.lanes[Lane::Control as usize].connection.lock();
        live.as_ref().filter(|live| live.process != process).map(|live| live.connection.remote_address())
    }

    /// Updates the address of a peer that is known to be up, and dials it at once.
    pub(super) fn set_address(&self, advertised: &str, seen_at: Option<SocketAddr>) {
        let mut address = self.address.lock();
        *address = Address { advertised: advertised.to_owned(), seen_at: seen_at.or(address.seen_at) };
        drop(address);
        self.wake.notify_waiters();
    }

    /// Closes the connections to earlier processes of a peer that has restarted. `process` is the one that
    /// has just connected.
    pub(super) fn close_stale(&self, process: u64) {
        for lane in &self.lanes {
            if let Some(live) = lane.connection.lock().as_ref().filter(|live| live.process != process) {
                Refusal::new(Reason::Superseded, "the node has restarted").close(&live.connection);
            }
        }
    }

    /// Keeps a lane connected until the task is aborted, or a peer that is not a member cannot be reached.
    pub(super) async fn maintain(self: Arc<Self>, shared: Arc<Shared>, lane: Lane) {
        let _maintainer = self.lanes[lane as usize].maintainer.lock().await;
        let mut backoff = REDIAL;
        let mut last_connected = Instant::now();
        loop {
            let address = self.address.lock().clone();
            let who = format!("node {} at {}", self.node, address.advertised);
            // Registered before the attempt, so that no wake-up is missed.
            let mut woken = pin!(self.wake.notified());
            let is_stale = async {
                tokio::time::sleep(STALE_ATTEMPT).await;
                woken.as_mut().await;
            };
            let dialled = tokio::select! {
                dialled = shared.dial_peer(&address, self.node, lane) => dialled,
                () = is_stale => continue,
            };
            let refusal = match dialled {
                Ok(peer) => {
                    let ended = self.run(&shared, lane, peer).await;
                    last_connected = Instant::now();
                    if !ended.reason.is_refusal() {
                        backoff.reset();
                    }
                    ended
                }
                Err(refusal) => refusal,
            };
            shared.not_connected(&who, &refusal);
            let is_lost = lane == Lane::Control && last_connected.elapsed() > FORGET_AFTER;
            if is_lost && shared.links.forget(self.node) {
                return;
            }
            tokio::select! {
                () = tokio::time::sleep(backoff.next_delay(fastrand::u64(..))) => {}
                () = woken => {}
            }
        }
    }

    /// Sends the outbox over a connection until that ends.
    async fn run(&self, shared: &Shared, lane: Lane, peer: PeerConnection) -> Refusal {
        let PeerConnection { connection, mut hellos, hello, mut own } = peer;
        let registration = Registration::new(shared, self, lane, &connection, &hello);
        let publish = |hello: &Hello| registration.publish(hello);
        tokio::select! {
            refusal = shared.exchange_hellos(&connection, &mut hellos, &hello, &mut own, publish) => refusal,
            refusal = write_outbox(&connection, lane, self.outbox(lane), shared.lane(lane)) => refusal,
        }
    }
}

/// Registers a connection for others to use. Dropping it closes the connection.
struct Registration<'a> {
    shared: &'a Shared,
    link: &'a Link,
    lane: Lane,
}

impl<'a> Registration<'a> {
    fn new(shared: &'a Shared, link: &'a Link, lane: Lane, connection: &Connection, hello: &Hello) -> Self {
        let live = LiveConnection { connection: connection.clone(), process: hello.process };
        *link.lanes[lane as usize].connection.lock() = Some(live);
        shared.lane(lane).connections.rise();
        let registration = Registration { shared, link, lane };
        registration.publish(hello);
        let at = connection.remote_address();
        match lane {
            Lane::Control => tracing::info!("node {} is connected at {at}", link.node),
            Lane::Data | Lane::Bulk => {
                tracing::debug!("node {} is connected at {at} for {}", link.node, lane.name())
            }
        }
        registration
    }

    /// Publishes the identity in a peer's hello.
    fn publish(&self, hello: &Hello) {
        if self.lane == Lane::Control {
            let seen = Seen { peer: hello.peer, address: hello.address.clone() };
            self.shared.seen.send_modify(|peers: &mut ConnectedPeers| {
                Arc::make_mut(peers).insert(self.link.node, seen);
            });
        }
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        if let Some(live) = self.link.lanes[self.lane as usize].connection.lock().take() {
            // Without effect if the connection has ended already.
            Refusal::new(Reason::Unlisted, "the connection is no longer needed").close(&live.connection);
        }
        self.shared.lane(self.lane).connections.fall();
        if self.lane == Lane::Control {
            self.shared.seen.send_modify(|peers| {
                Arc::make_mut(peers).remove(&self.link.node);
            });
        }
    }
}
