//! Creates a node's QUIC endpoint and its UDP socket, with settings for peers that are close to each other.
//!
//! A new connection has small limits: a single stream, for the hellos by which the nodes identify themselves.
//! The limits are raised once the peer has passed all checks.

use std::{
    io,
    net::{SocketAddr, UdpSocket},
    sync::Arc,
    time::Duration,
};

use quinn::{
    AckFrequencyConfig, ClientConfig, Endpoint, EndpointConfig, IdleTimeout, MtuDiscoveryConfig,
    ServerConfig, TokioRuntime, TransportConfig, VarInt,
};
use quinn_proto::HashedConnectionIdGenerator;
use socket2::{Domain, Protocol, Socket, Type};

use super::{identity::Identity, lane::STREAM_WINDOW, socket::PeerSocket};

/// The idle timeout, in milliseconds. Heartbeats detect failures much earlier; this only frees the
/// connection.
const IDLE_MS: u32 = 3_500;
/// The silence after which the side that has dialled sends a keep-alive packet.
const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// The round-trip time that is assumed until one is measured. Peers are close: with the standard's 333 ms,
/// each packet lost in the handshake would cost a third of a second.
const INITIAL_RTT: Duration = Duration::from_millis(10);
/// The limit of path MTU discovery. On loopback and with jumbo frames, one packet then holds what a worker
/// thread sends in one round. A system call sends ten packets, which fit into its limit of 64 KiB.
const MAX_PACKET_BYTES: u16 = 6_000;
/// The number of packets whose acknowledgement may wait for a packet in the other direction. A sender whose
/// congestion window has shrunk to this stalls for [`ACK_DELAY`].
const ACK_THRESHOLD: u32 = 3;
/// The longest delay of an acknowledgement: QUIC's default, and the most that quinn allows between near
/// peers.
const ACK_DELAY: Duration = Duration::from_millis(25);
/// The maximum number of handshakes that wait to be accepted, and their buffer sizes.
const MAX_INCOMING: usize = 256;
const INCOMING_BYTES: u64 = 16 << 10;
const ALL_INCOMING_BYTES: u64 = 1 << 20;
/// The requested socket buffers, for times when the endpoint's task waits for a core.
const SOCKET_BYTES: usize = 4 << 20;

/// Creates the endpoint, whose one socket serves incoming and outgoing connections.
pub(super) fn endpoint(listen: SocketAddr, identity: &Identity) -> io::Result<Endpoint> {
    let mut config = EndpointConfig::new(Arc::new(identity.reset_key.clone()));
    config.max_udp_payload_size(MAX_PACKET_BYTES).map_err(io::Error::other)?;
    let key = identity.connection_id_key;
    config.cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(key)));

    let mut server = ServerConfig::with_crypto(identity.server.clone());
    // One stream for the hello. The peer may open more after the handshake.
    server
        .transport_config(Arc::new(transport(1)))
        .migration(false)
        .max_incoming(MAX_INCOMING)
        .incoming_buffer_size(INCOMING_BYTES)
        .incoming_buffer_size_total(ALL_INCOMING_BYTES);

    let socket = Arc::new(PeerSocket::new(socket(listen)?)?);
    Endpoint::new_with_abstract_socket(config, Some(server), socket, Arc::new(TokioRuntime))
}

/// The configuration of outgoing connections, on which the peer may open streams only after the hellos.
pub(super) fn client(identity: &Identity) -> ClientConfig {
    let mut config = ClientConfig::new(identity.client.clone());
    let mut transport = transport(0);
    transport.keep_alive_interval(Some(KEEP_ALIVE));
    config.transport_config(Arc::new(transport));
    config
}

/// The settings of a connection on which the peer may open `bidirectional` streams at first. Datagrams are
/// disabled, as excess ones would be dropped without notice.
fn transport(bidirectional: u32) -> TransportConfig {
    let mut acks = AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(ACK_THRESHOLD.into()).max_ack_delay(Some(ACK_DELAY));
    let mut sizes = MtuDiscoveryConfig::default();
    sizes.upper_bound(MAX_PACKET_BYTES);

    let mut transport = TransportConfig::default();
    transport
        .max_concurrent_bidi_streams(bidirectional.into())
        .max_concurrent_uni_streams(0u32.into())
        .max_idle_timeout(Some(IdleTimeout::from(VarInt::from_u32(IDLE_MS))))
        .initial_rtt(INITIAL_RTT)
        .stream_receive_window(STREAM_WINDOW.into())
        .receive_window(STREAM_WINDOW.into())
        .send_fairness(false)
        .ack_frequency_config(Some(acks))
        .mtu_discovery_config(Some(sizes))
        .enable_segmentation_offload(true)
        .datagram_receive_buffer_size(None);
    transport
}

fn socket(listen: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(listen), Type::DGRAM, Some(Protocol::UDP))?;
    if listen.is_ipv6() {
        socket.set_only_v6(false)?;
    }

    // The system may grant less without an error.
    socket.set_recv_buffer_size(SOCKET_BYTES)?;
    socket.set_send_buffer_size(SOCKET_BYTES)?;

    socket.bind(&listen.into())?;
    Ok(socket.into())
}
