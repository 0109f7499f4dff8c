//! QUIC settings and the UDP socket.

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

use super::identity::Identity;

/// The idle timeout. Beacons detect failures much earlier; this only frees the connection.
const IDLE_MS: u32 = 3_000;
/// The interval of keep-alive packets.
const KEEP_ALIVE: Duration = Duration::from_millis(500);
/// Peers are close. With the standard's 333 ms, each packet lost in the handshake would cost a third of a
/// second.
const INITIAL_RTT: Duration = Duration::from_millis(10);
/// The flow control window of a stream.
const STREAM_WINDOW: u32 = 2 << 20;
/// The maximum unacknowledged data on a connection.
const SEND_WINDOW: u64 = 8 << 20;
/// The limit of path MTU discovery. On loopback and with jumbo frames one packet holds the frames of a worker's tick. A system
/// call sends ten packets, which fit into its 64 KiB.
const MAX_PACKET_BYTES: u16 = 6_000;
/// The number of packets per acknowledgement. Data flows one way on a connection, so each acknowledgement
/// costs a packet. The number is below the initial congestion window.
const ACK_THRESHOLD: u32 = 8;
/// The longest delay of an acknowledgement.
const ACK_DELAY: Duration = Duration::from_millis(5);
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
    Endpoint::new(config, Some(server), socket(listen)?, Arc::new(TokioRuntime))
}

/// The configuration of outgoing connections, on which the peer opens no streams.
pub(super) fn client(identity: &Identity) -> ClientConfig {
    let mut config = ClientConfig::new(identity.client.clone());
    config.transport_config(Arc::new(transport(0)));
    config
}

/// Datagrams are disabled, as excess ones would be dropped without notice.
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
        .keep_alive_interval(Some(KEEP_ALIVE))
        .initial_rtt(INITIAL_RTT)
        .stream_receive_window(STREAM_WINDOW.into())
        .receive_window(STREAM_WINDOW.into())
        .send_window(SEND_WINDOW)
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
