//! A client for PostgreSQL's streaming replication protocol in logical mode, which tokio-postgres does not
//! support.
//!
//! [`start`] connects, logs in and sends `START_REPLICATION`. From then on both sides send `CopyData`
//! messages. The [`Receiver`] gets the changes, still encoded by the `pgoutput` plugin, and keepalives. The
//! [`Sender`] reports how far the source has come, as an LSN (a position in the WAL). The formats are in the
//! chapter "Streaming Replication Protocol" of PostgreSQL's manual.

use std::{io, sync::Arc};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use embergrid_types::{Error, Result};
use fallible_iterator::FallibleIterator;
use postgres_protocol::{
    authentication::{
        md5_hash,
        sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256},
    },
    message::{backend::Message, frontend},
};
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf},
    net::TcpStream,
};
use tokio_postgres::types::PgLsn;
use tokio_rustls::TlsConnector;

use crate::{
    decode::MAX_RECORD_BYTES,
    postgres::{
        error::{from_network, from_server, lost, unexpected},
        session::{APPLICATION, SETTINGS, SILENCE, Server},
        table::quote,
    },
};

/// The tag and the length of a message.
const HEADER_BYTES: usize = 5;
/// The tag, two LSNs and a time that precede the data of `XLogData`.
const XLOG_HEADER_BYTES: usize = 25;
/// The space that is reserved for each read from the socket. It is also the part of an oversized message that
/// is kept.
const READ_BYTES: usize = 64 << 10;

trait Socket: AsyncRead + AsyncWrite + Send + Sync + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Sync + Unpin> Socket for S {}

/// A message of the stream.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// A message of `pgoutput`.
    Data(Bytes),
    /// The beginning of a message of `pgoutput` that is too long to keep.
    Oversized(Bytes),
    /// The server has decoded the WAL up to this LSN.
    Keepalive(u64),
}

/// The receiving half.
pub(super) struct Receiver {
    socket: ReadHalf<Box<dyn Socket>>,
    frames: Frames,
}

/// The sending half.
pub(super) struct Sender(WriteHalf<Box<dyn Socket>>);

/// Streams the transactions that commit at or after `from`, from a slot and a publication.
pub(super) async fn start(
    server: &Server<'_>,
    slot: &str,
    publication: &str,
    from: u64,
) -> Result<(Receiver, Sender)> {
    let (mut receiver, mut sender) = server.in_time(log_in(server)).await?;

    // The publication's name is a quoted identifier within a string literal, so it is escaped for both.
    let name = quote(publication).replace('\'', "''");
    let command = format!(
        "START_REPLICATION SLOT {slot} LOGICAL {} (proto_version '1', publication_names '{name}')",
        PgLsn::from(from)
    );
    sender.send(|out| frontend::query(&command, out)).await?;

    loop {
        let frame = receiver.frame().await?;
        // `CopyBothResponse`, which postgres-protocol does not know.
        if frame.tag() == b'W' {
            return Ok((receiver, sender));
        }
        frame.parse()?;
    }
}

/// Opens the socket. PostgreSQL negotiates TLS in plain text first: the server answers `S` if it agrees.
async fn open(server: &Server<'_>) -> io::Result<Box<dyn Socket>> {
    let mut socket = TcpStream::connect((server.spec.host.as_str(), server.spec.port())).await?;
    socket.set_nodelay(true)?;
    let Some(tls) = &server.tls else { return Ok(Box::new(socket)) };

    let mut request = BytesMut::new();
    frontend::ssl_request(&mut request);
    socket.write_all(&request).await?;
    if socket.read_u8().await? != b'S' {
        return Err(io::Error::other("the server does not support TLS"));
    }

    let name = ServerName::try_from(server.spec.host.clone()).map_err(io::Error::other)?;
    Ok(Box::new(TlsConnector::from(Arc::new(tls.clone())).connect(name, socket).await?))
}

/// Connects in replication mode, and answers the server's requests for authentication until it is ready.
async fn log_in(server: &Server<'_>) -> Result<(Receiver, Sender)> {
    let (reading, writing) = tokio::io::split(open(server).await.map_err(|error| from_network(&error))?);
    let mut receiver = Receiver { socket: reading, frames: Frames::default() };
    let mut sender = Sender(writing);

    let parameters = [
        ("user", server.spec.user.as_str()),
        ("database", server.spec.database.as_str()),
        ("replication", "database"),
        ("client_encoding", "UTF8"),
        ("application_name", APPLICATION),
        ("options", SETTINGS),
    ];
    sender.send(|out| frontend::startup_message(parameters, out)).await?;

    let password = || {
        let missing =
            || Error::invalid("PostgreSQL asks for a password").hint("set `password` in the connection");
        server.password.as_deref().map(str::as_bytes).ok_or_else(missing)
    };
    loop {
        match receiver.frame().await?.parse()? {
            Message::AuthenticationCleartextPassword => {
                let password = password()?;
                sender.send(|out| frontend::password_message(password, out)).await?;
            }
            Message::AuthenticationMd5Password(body) => {
                let hash = md5_hash(server.spec.user.as_bytes(), password()?, body.salt());
                sender.send(|out| frontend::password_message(hash.as_bytes(), out)).await?;
            }
            Message::AuthenticationSasl(_) => scram(&mut receiver, &mut sender, password()?).await?,
            Message::AuthenticationOk
            | Message::ParameterStatus(_)
            | Message::BackendKeyData(_)
            | Message::NoticeResponse(_) => {}
            Message::ReadyForQuery(_) => return Ok((receiver, sender)),
            _ => {
                return Err(unexpected("an unsupported request for authentication")
                    .hint("use `scram-sha-256`, `md5`, `password` or `cert` in pg_hba.conf"));
            }
        }
    }
}

/// Authenticates by SCRAM-SHA-256, without channel binding.
async fn scram(receiver: &mut Receiver, sender: &mut Sender, password: &[u8]) -> Result<()> {
    let invalid = || unexpected("an invalid message of SCRAM");
    let mut scram = ScramSha256::new(password, ChannelBinding::unsupported());

    sender.send(|out| frontend::sasl_initial_response(SCRAM_SHA_256, scram.message(), out)).await?;
    let Message::AuthenticationSaslContinue(body) = receiver.frame().await?.parse()? else {
        return Err(invalid());
    };
    scram.update(body.data()).map_err(|_| invalid())?;

    sender.send(|out| frontend::sasl_response(scram.message(), out)).await?;
    let Message::AuthenticationSaslFinal(body) = receiver.frame().await?.parse()? else {
        return Err(invalid());
    };
    scram.finish(body.data()).map_err(|_| invalid())
}

impl Receiver {
    /// The next event among the bytes that have been received.
    pub(super) fn buffered(&mut self) -> Result<Option<Event>> {
        while let Some(frame) = self.frames.next()? {
            if let Some(event) = frame.into_event()? {
                return Ok(Some(event));
            }
        }
        Ok(None)
    }

    /// Receives more bytes. The server answers every status update, so silence means that it is gone.
    pub(super) async fn fill(&mut self) -> Result<()> {
        self.frames.buffer.reserve(READ_BYTES);
        match tokio::time::timeout(4 * SILENCE, self.socket.read_buf(&mut self.frames.buffer)).await {
            Ok(Ok(0)) => Err(lost("the server has closed the replication connection")),
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(from_network(&error)),
            Err(_) => Err(lost("the replication connection is silent")),
        }
    }

    async fn frame(&mut self) -> Result<Frame> {
        loop {
            match self.frames.next()? {
                Some(frame) => return Ok(frame),
                None => self.fill().await?,
            }
        }
    }
}

impl Sender {
    /// Sends a standby status update, which says that the WAL up to `received` has arrived. With `flushed`,
    /// the server may drop the WAL before that LSN. `wants_reply` asks it for a keepalive.
    ///
    /// A second update in the same write then reports the flushed LSN as unknown again. A client with a
    /// flushed LSN can become the synchronous standby, and the application's commits would wait for it.
    pub(super) async fn report(
        &mut self,
        received: u64,
        flushed: Option<u64>,
        wants_reply: bool,
    ) -> Result<()> {
        let update = |written: u64, flushed: u64, out: &mut BytesMut| {
            let mut body = BytesMut::new();
            body.put_u8(b'r');
            // Written, flushed, applied, and the time. Zero stands for unknown.
            for field in [written, flushed, 0, 0] {
                body.put_u64(field);
            }
            // Only the last update of a write, the one without a flushed LSN, asks for the reply.
            body.put_u8((wants_reply && flushed == 0).into());
            frontend::CopyData::new(body).map(|data| data.write(out))
        };

        self.send(|out| {
            if let Some(flushed) = flushed {
                update(flushed, flushed, out)?;
            }
            update(received, 0, out)
        })
        .await
    }

    async fn send(&mut self, encode: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> Result<()> {
        let mut out = BytesMut::new();
        encode(&mut out).map_err(lost)?;
        self.0.write_all(&out).await.map_err(lost)?;
        self.0.flush().await.map_err(lost)
    }
}

/// Splits bytes into messages. It keeps only the beginning of a long one, so that memory is bounded.
#[derive(Default)]
struct Frames {
    buffer: BytesMut,
    /// The bytes of a long message that are yet to be dropped.
    excess: usize,
}

/// A message with its header.
struct Frame {
    bytes: BytesMut,
    /// Whether `bytes` is only the beginning of the message.
    is_cut: bool,
}

impl Frames {
    /// The next message, or `None` if more bytes are needed.
    fn next(&mut self) -> Result<Option<Frame>> {
        let dropped = self.excess.min(self.buffer.len());
        self.buffer.advance(dropped);
        self.excess -= dropped;

        // The length counts itself, but not the tag before it.
        let Some(mut length) = self.buffer.get(1..HEADER_BYTES) else { return Ok(None) };
        let total = length.get_u32() as usize + 1;
        if total < HEADER_BYTES {
            return Err(unexpected("a message with an invalid length"));
        }

        let kept = if total > MAX_RECORD_BYTES { READ_BYTES } else { total };
        if self.buffer.len() < kept {
            return Ok(None);
        }
        self.excess = total - kept;
        Ok(Some(Frame { bytes: self.buffer.split_to(kept), is_cut: kept < total }))
    }
}

impl Frame {
    fn tag(&self) -> u8 {
        self.bytes[0]
    }

    /// Parses the message. An `ErrorResponse` becomes the error.
    fn parse(mut self) -> Result<Message> {
        let message = Message::parse(&mut self.bytes).ok().flatten();
        let message = message.ok_or_else(|| unexpected("a malformed message"))?;
        let Message::ErrorResponse(body) = &message else { return Ok(message) };

        let field = |tag| {
            let field = body.fields().find(|field| Ok(field.type_() == tag)).ok().flatten();
            field.map(|field| String::from_utf8_lossy(field.value_bytes()).into_owned()).unwrap_or_default()
        };
        // The field `C` is the SQLSTATE, and `M` the message.
        Err(from_server(&field(b'C'), &field(b'M')))
    }

    /// The event in a message of the stream; `None` for one without, such as a notice.
    fn into_event(self) -> Result<Option<Event>> {
        match self.tag() {
            // `CopyData`.
            b'd' => {}
            // `CopyDone` or `CommandComplete`.
            b'c' | b'C' => return Err(lost("the server has ended the replication stream")),
            _ => {
                self.parse()?;
                return Ok(None);
            }
        }

        // `CopyData` wraps a keepalive (`k`) or `XLogData` (`w`).
        let body = self.bytes.freeze().slice(HEADER_BYTES..);
        match (body.first(), body.get(1..9)) {
            (Some(b'k'), Some(mut lsn)) => Ok(Some(Event::Keepalive(lsn.get_u64()))),
            (Some(b'w'), _) if body.len() > XLOG_HEADER_BYTES => {
                let data = body.slice(XLOG_HEADER_BYTES..);
                Ok(Some(if self.is_cut { Event::Oversized(data) } else { Event::Data(data) }))
            }
            _ => Err(unexpected("an unknown message in the replication stream")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_message_is_cut_and_the_next_one_is_read() {
        let mut wire = BytesMut::new();
        for body in [&vec![b'w'; MAX_RECORD_BYTES][..], b"k\0\0\0\0\0\0\0\x07"] {
            frontend::CopyData::new(body).unwrap().write(&mut wire);
        }
        let mut frames = Frames::default();
        let mut events = Vec::new();
        for chunk in wire.chunks(999) {
            frames.buffer.extend_from_slice(chunk);
            assert!(frames.buffer.len() < 2 * READ_BYTES);
            while let Some(frame) = frames.next().unwrap() {
                events.extend(frame.into_event().unwrap());
            }
        }
        assert!(matches!(events[..], [Event::Oversized(_), Event::Keepalive(7)]));
    }
}
