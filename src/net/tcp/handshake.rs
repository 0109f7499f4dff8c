//! Opens the TCP connections that accompany the QUIC connection between two nodes. They carry replication at
//! less CPU cost.
//!
//! A node has a fixed number of *slots* for each peer, each for one TCP connection. After the TLS handshake,
//! the dialler sends its node id (8 bytes) and the index of a slot (1 byte). The other end confirms with one
//! byte. Both ends check that the other shows the same certificate as on the QUIC connection.

use std::{collections::VecDeque, io, net::SocketAddr, sync::Arc, time::Duration};

use embergrid_types::NodeId;
use quinn::Connection;
use rustls::pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpSocket, TcpStream},
    time::{sleep, timeout},
};
use tokio_rustls::TlsStream;

use crate::{
    dial::HANDSHAKE,
    identity::{ANY_NODE, peer_certificate},
    shared::Shared,
};

/// A handshake is aborted once so many have begun after it. Silent strangers thus hold few sockets, and delay
/// no node.
const MAX_HANDSHAKES: usize = 64;
const BACKLOG: u32 = 1_024;
/// The delay before the listener tries again after an error.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The size of the read buffer. By itself, rustls reads 4 KiB with each system call.
const READ_BYTES: usize = 32 << 10;
/// The silence after which a keep-alive packet is sent, so that firewalls remember the connection.
const KEEP_ALIVE: Duration = Duration::from_secs(30);
/// The time after which unacknowledged bytes end a connection. TCP's backoff would keep it stalled long after
/// an outage.
#[cfg(target_os = "linux")]
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) type Stream = TlsStream<BufReader<TcpStream>>;

/// Connects a slot to the peer of a QUIC connection.
pub(super) async fn dial(shared: &Shared, quic: &Connection, slot: usize) -> io::Result<Stream> {
    let at = quic.remote_address();
    let socket = configure(TcpStream::connect(at).await?)?;
    let name = ServerName::try_from(ANY_NODE).map_err(io::Error::other)?;
    let mut stream = shared.identity.connector.connect(name, socket).await?.into();
    check_peer(&stream, quic)?;

    stream.write_all(&[&shared.me().0.to_le_bytes()[..], &[slot as u8]].concat()).await?;
    stream.flush().await?;
    stream.read_u8().await?;
    Ok(stream)
}

/// Fails unless a stream leads to the same process as a QUIC connection.
pub(super) fn check_peer(stream: &Stream, quic: &Connection) -> io::Result<()> {
    match (stream.get_ref().1.peer_certificates(), peer_certificate(quic)) {
        (Some([shown, ..]), Some(expected)) if *shown == expected => Ok(()),
        _ => Err(io::Error::other("another node answers there")),
    }
}

/// Moves an accepted stream to the current runtime, and completes its handshake.
pub(super) async fn confirm(stream: &mut Stream) -> io::Result<()> {
    // The listener's thread would otherwise go on polling the socket, and wake this one for every message. A
    // socket cannot be taken out of a TLS stream, so a duplicate of its descriptor replaces it.
    let socket = stream.get_mut().0.get_mut();
    let duplicate = SockRef::from(&*socket).try_clone()?;
    *socket = TcpStream::from_std(duplicate.into())?;

    stream.write_u8(1).await?;
    stream.flush().await
}

/// Accepts connections and hands them to their slots, until the task is aborted.
pub(crate) async fn listen(shared: Arc<Shared>) {
    let listener = bind_when_free(shared.local).await;
    let mut handshakes = VecDeque::new();
    loop {
        let Ok((socket, _)) = listener.accept().await else {
            sleep(RETRY_DELAY).await;
            continue;
        };

        let handshake = timeout(HANDSHAKE, accept(Arc::clone(&shared), socket));
        // Failures are not logged here. A real peer logs its own failed attempts, and the rest come from
        // strangers, such as port scanners.
        handshakes.extend(shared.spawn(async { drop(handshake.await) }));

        if handshakes.len() > MAX_HANDSHAKES
            && let Some(oldest) = handshakes.pop_front()
        {
            oldest.abort();
        }
    }
}

async fn accept(shared: Arc<Shared>, socket: TcpStream) -> io::Result<()> {
    let mut stream: Stream = shared.identity.acceptor.accept(configure(socket)?).await?.into();
    let node = NodeId(stream.read_u64_le().await?);
    let slot = stream.read_u8().await?;

    if let Some(remote) = shared.remotes.find(node)
        && let Some(slot) = remote.tcp.get(usize::from(slot))
    {
        slot.offer(stream);
    }
    Ok(())
}

/// Binds the TCP port, and retries while it is taken. A node works without it, over QUIC alone, so a failure
/// must not keep the node from starting.
async fn bind_when_free(at: SocketAddr) -> TcpListener {
    let mut bound = bind(at).inspect_err(|error| {
        tracing::warn!(
            "cannot listen for peers at TCP {at}: {error}. Replication takes more CPU time until that port \
             is free, \
             or `node.peer_listen` names another"
        );
    });

    loop {
        if let Ok(listener) = bound {
            return listener;
        }
        sleep(RETRY_DELAY).await;
        bound = bind(at);
    }
}

fn bind(at: SocketAddr) -> io::Result<TcpListener> {
    let socket = if at.is_ipv6() { TcpSocket::new_v6() } else { TcpSocket::new_v4() }?;
    if at.is_ipv6() {
        SockRef::from(&socket).set_only_v6(false)?;
    }
    socket.set_reuseaddr(true)?;
    socket.bind(at)?;
    socket.listen(BACKLOG)
}

fn configure(socket: TcpStream) -> io::Result<BufReader<TcpStream>> {
    socket.set_nodelay(true)?;
    SockRef::from(&socket).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEP_ALIVE))?;
    #[cfg(target_os = "linux")]
    SockRef::from(&socket).set_tcp_user_timeout(Some(STALL_TIMEOUT))?;
    Ok(BufReader::with_capacity(READ_BYTES, socket))
}
