//! A client's connection, which the node can close.

use std::{
    io::{self, ErrorKind, IoSlice},
    pin::Pin,
    task::{Context, Poll},
};

use futures_util::{StreamExt, stream::BoxStream};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    sync::mpsc::Receiver,
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::either::Either;
use tonic::transport::server::Connected;

use super::{Accepted, Connection, Place};
use crate::tls::{Tls, Transport};

/// A client's connection, on the thread that serves it. Once it is to be closed, it fails instead of waiting.
#[derive(Debug)]
pub(crate) struct ClientStream {
    transport: Transport,
    place: Place,
}

/// The connections of one thread, once their clients have begun to speak. To be polled on the runtime that serves them.
pub(crate) fn streams(
    accepted: Receiver<Accepted>,
    tls: Tls,
) -> BoxStream<'static, io::Result<ClientStream>> {
    // There are no more handshakes at a time than connections.
    let opened = ReceiverStream::new(accepted)
        .map(move |accepted| ClientStream::open(accepted, tls.clone()))
        .buffer_unordered(usize::MAX);
    // An error would end the server.
    let opened = opened.filter_map(async |opened| match opened {
        Ok(stream) => Some(Ok(stream)),
        Err(error) => {
            tracing::debug!("a client did not get through its handshake: {error}");
            None
        }
    });
    opened.boxed()
}

impl ClientStream {
    /// Waits for the client's first byte, and for the handshake that it may begin.
    async fn open(accepted: Accepted, tls: Tls) -> io::Result<Self> {
        let Accepted { socket, mut place } = accepted;
        place.connection.address = socket.peer_addr().ok().map(|address| address.ip().to_canonical());
        let socket = TcpStream::from_std(socket)?;
        let transport = tokio::select! {
            transport = tls.accept(socket) => transport?,
            () = place.closed() => return Err(ErrorKind::ConnectionAborted.into()),
        };
        place.connection.is_encrypted = matches!(transport, Either::Right(_));
        Ok(ClientStream { transport, place })
    }

    /// Ends the wait for the socket if the connection is to be closed. One that waits to write is not read.
    fn unless_closed<T>(&mut self, cx: &mut Context<'_>, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if polled.is_pending() && self.place.poll_closed(cx).is_ready() {
            return Poll::Ready(Err(ErrorKind::ConnectionAborted.into()));
        }
        polled
    }
}

impl Connected for ClientStream {
    type ConnectInfo = Connection;

    fn connect_info(&self) -> Connection {
        self.place.connection.clone()
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.transport).poll_read(cx, buffer);
        self.unless_closed(cx, read)
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.transport).poll_write(cx, bytes);
        self.unless_closed(cx, polled)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.transport).poll_write_vectored(cx, slices);
        self.unless_closed(cx, polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.transport.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.transport).poll_flush(cx);
        self.unless_closed(cx, polled)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.transport).poll_shutdown(cx);
        self.unless_closed(cx, polled)
    }
}
