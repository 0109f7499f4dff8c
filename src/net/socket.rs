//! The UDP socket under QUIC. It replaces quinn's own adapter for tokio, to save a system call at each
//! wake-up.

use std::{
    fmt,
    io::{self, ErrorKind, IoSliceMut},
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use quinn::{
    AsyncUdpSocket, UdpPoller,
    udp::{BATCH_SIZE, RecvMeta, Transmit, UdpSocketState},
};
use tokio::{io::Interest, net::UdpSocket};

/// A socket that takes a short read as the end of its queue, as tokio does for TCP. quinn's own reads until
/// `EAGAIN`, which costs a second system call at every wake-up.
#[derive(Debug)]
pub(super) struct PeerSocket {
    socket: UdpSocket,
    state: UdpSocketState,
}

impl PeerSocket {
    /// Registers a socket with the current runtime.
    pub(super) fn new(socket: std::net::UdpSocket) -> io::Result<Self> {
        let state = UdpSocketState::new((&socket).into())?;
        Ok(PeerSocket { socket: UdpSocket::from_std(socket)?, state })
    }
}

impl AsyncUdpSocket for PeerSocket {
    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut received = 0;
        while received == 0 {
            ready!(self.socket.poll_recv_ready(cx))?;
            // `WouldBlock` clears the readiness. Other errors report ICMP messages, which QUIC ignores.
            let _ = self.socket.try_io(Interest::READABLE, || {
                received = self.state.recv((&self.socket).into(), buffers, meta)?;
                // A batch that is not full has emptied the queue. The datagrams are still returned, through
                // `received`.
                let is_drained = cfg!(target_os = "linux") && received < buffers.len().min(BATCH_SIZE);
                if is_drained { Err(ErrorKind::WouldBlock.into()) } else { Ok(()) }
            });
        }
        Poll::Ready(Ok(received))
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.socket.try_io(Interest::WRITABLE, || self.state.send((&self.socket).into(), transmit))
    }

    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(WritePoller { socket: self, writable: None })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.state.max_gso_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.state.gro_segments()
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }
}

type Writable = Pin<Box<dyn Future<Output = io::Result<()>> + Send + Sync>>;

/// One connection's wait for space in the send buffer. It uses a future of its own, because tokio's
/// `poll_send_ready` would wake only the last of several waiting connections.
struct WritePoller {
    socket: Arc<PeerSocket>,
    writable: Option<Writable>,
}

impl UdpPoller for WritePoller {
    fn poll_writable(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let WritePoller { socket, writable } = self.get_mut();
        if writable.is_none() && socket.socket.try_io(Interest::WRITABLE, || Ok(())).is_ok() {
            return Poll::Ready(Ok(()));
        }

        let socket = Arc::clone(socket);
        let waiting = writable.get_or_insert_with(|| Box::pin(async move { socket.socket.writable().await }));
        let result = ready!(waiting.as_mut().poll(cx));
        *writable = None;
        Poll::Ready(result)
    }
}

impl fmt::Debug for WritePoller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WritePoller").finish_non_exhaustive()
    }
}
