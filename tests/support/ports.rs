//! Addresses that a test chooses before its nodes start, or keeps while one is down.

use std::{
    net::{TcpListener, UdpSocket},
    ops::Range,
    sync::atomic::{AtomicU32, Ordering},
};

/// Below the ephemeral ports, so that the system gives none of them to another socket.
const PORTS: Range<u32> = 10_000..30_000;

/// A loopback address that is free for TCP and UDP, and that no other test of this process gets. A node at
/// the address of another test's killed node would be dialled by that node's peers, and join their cluster.
pub(crate) fn free_address() -> String {
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    // Concurrent processes begin far apart.
    let first = std::process::id().wrapping_mul(7_919);
    let next = |_| {
        let offset = first.wrapping_add(TAKEN.fetch_add(1, Ordering::Relaxed)) % (PORTS.end - PORTS.start);
        format!("127.0.0.1:{}", PORTS.start + offset)
    };
    PORTS
        .map(next)
        .find(|address| TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok())
        .expect("a port is free")
}
