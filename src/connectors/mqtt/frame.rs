//! Splits the bytes from a broker into packets.
//!
//! Messages are parsed here and not by the library, for which one that is too long, or is not the UTF-8 that
//! it claims to be, ends the connection. The broker would send it again for ever.

use bytes::{Buf, Bytes, BytesMut};
use embergrid_types::{Error, Result};
use rumqttc::Packet;

use crate::decode::{Headers, MAX_RECORD_BYTES};

/// The part of a longer message that is kept: enough for any topic, and for its dead letter.
const HEAD_BYTES: usize = 192 << 10;
const PUBLISH: u8 = 3;
const PAYLOAD_FORMAT: u8 = 1;
const MESSAGE_EXPIRY: u8 = 2;
const SUBSCRIPTION_ID: u8 = 11;
const TOPIC_ALIAS: u8 = 35;
const USER_PROPERTY: u8 = 38;

/// A packet from the broker.
pub(super) enum Frame {
    Message(Message),
    Control(Box<Packet>),
}

/// A published message.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Message {
    pub(super) topic: Bytes,
    /// The packet identifier to acknowledge; none with QoS 0.
    pub(super) id: Option<u16>,
    /// The message's user properties.
    pub(super) properties: Headers,
    pub(super) payload: Bytes,
    /// Whether it was too long, and `payload` is only its beginning.
    pub(super) is_truncated: bool,
}

/// The received bytes that are not yet packets.
#[derive(Default)]
pub(super) struct Deframer {
    pub(super) buffer: BytesMut,
    /// The bytes of a truncated message that are yet to be discarded.
    excess: usize,
}

impl Deframer {
    /// The next packet; none if more bytes are needed.
    pub(super) fn next_frame(&mut self) -> Result<Option<Frame>> {
        let discarded = self.excess.min(self.buffer.len());
        self.buffer.advance(discarded);
        self.excess -= discarded;
        let Some((&first, rest)) = self.buffer.split_first() else { return Ok(None) };
        let Some((length, digits)) = varint(rest)? else { return Ok(None) };
        let header = 1 + digits;
        let is_message = first >> 4 == PUBLISH;
        let is_truncated = length > MAX_RECORD_BYTES;
        if is_truncated && !is_message {
            return Err(malformed());
        }
        let kept = if is_truncated { HEAD_BYTES } else { length };
        if self.buffer.len() < header + kept {
            return Ok(None);
        }
        let mut packet = self.buffer.split_to(header + kept);
        self.excess = length - kept;
        let frame = if is_message {
            message(first, packet.freeze().slice(header..), is_truncated).map(Frame::Message)
        } else {
            Packet::read(&mut packet, None).ok().map(|packet| Frame::Control(Box::new(packet)))
        };
        frame.map(Some).ok_or_else(malformed)
    }
}

fn message(first: u8, mut body: Bytes, is_truncated: bool) -> Option<Message> {
    let length = usize::from(body.try_get_u16().ok()?);
    let topic = (length <= body.len()).then(|| body.split_to(length))?;
    let id = match (first >> 1) & 3 {
        0 => None,
        1 => Some(body.try_get_u16().ok()?),
        _ => return None,
    };
    let (properties, digits) = varint(&body).ok()??;
    let payload = body.slice((digits + properties).min(body.len())..);
    let mut rest = &body[digits..body.len() - payload.len()];
    let mut properties = Headers::default();
    while take_property(&mut rest, &mut properties).is_some() {}
    Some(Message { topic, id, properties, payload, is_truncated })
}

/// Takes one property of a message, and keeps it if it is a user property. None at the end, or if it is
/// malformed.
fn take_property(rest: &mut &[u8], user: &mut Headers) -> Option<()> {
    let length = match rest.try_get_u8().ok()? {
        USER_PROPERTY => {
            user.push(take_string(rest)?, Some(take_string(rest)?));
            0
        }
        PAYLOAD_FORMAT => 1,
        TOPIC_ALIAS => 2,
        MESSAGE_EXPIRY => 4,
        SUBSCRIPTION_ID => varint(rest).ok()??.1,
        // Content type, response topic and correlation data.
        _ => usize::from(rest.try_get_u16().ok()?),
    };
    rest.split_off(..length).map(drop)
}

fn take_string<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = rest.try_get_u16().ok()?;
    rest.split_off(..usize::from(length))
}

/// A variable byte integer and its length; none if it is incomplete.
fn varint(bytes: &[u8]) -> Result<Option<(usize, usize)>> {
    let mut value = 0;
    for (at, byte) in bytes.iter().take(4).enumerate() {
        value |= usize::from(byte & 0x7f) << (7 * at);
        if byte & 0x80 == 0 {
            return Ok(Some((value, at + 1)));
        }
    }
    if bytes.len() < 4 { Ok(None) } else { Err(malformed()) }
}

fn malformed() -> Error {
    Error::unavailable("the broker has sent a packet that is not valid MQTT 5")
        .hint("check `port` and `tls`, and that the broker supports MQTT 5")
}

#[cfg(test)]
mod tests {
    use rumqttc::{Publish, QoS};

    use super::*;

    fn received(payloads: &[&[u8]], chunk: usize) -> Vec<Message> {
        let mut wire = BytesMut::new();
        let mut deframer = Deframer::default();
        let mut messages = Vec::new();
        for (pkid, payload) in (1..).zip(payloads) {
            let publish = Publish { pkid, ..Publish::new("a/b", QoS::AtLeastOnce, payload.to_vec(), None) };
            Packet::Publish(publish).write(&mut wire, None).unwrap();
        }
        for bytes in wire.chunks(chunk) {
            deframer.buffer.extend_from_slice(bytes);
            while let Some(Frame::Message(message)) = deframer.next_frame().unwrap() {
                messages.push(message);
            }
            assert!(deframer.buffer.len() <= HEAD_BYTES + chunk);
        }
        messages
    }

    #[test]
    fn a_message_may_arrive_byte_by_byte() {
        let expected = Message {
            topic: "a/b".into(),
            id: Some(1),
            properties: Headers::default(),
            payload: vec![7; 200].into(),
            is_truncated: false,
        };
        assert_eq!(received(&[&[7; 200]], 1), [expected]);
    }

    #[test]
    fn a_long_message_is_truncated_and_the_next_one_is_whole() {
        let messages = received(&[&vec![7; MAX_RECORD_BYTES], b"next"], 10_000);
        assert_eq!((messages[0].id, messages[0].is_truncated), (Some(1), true));
        assert_eq!((messages[1].id, &messages[1].payload[..]), (Some(2), &b"next"[..]));
    }

    #[test]
    fn a_topic_beyond_its_packet_is_an_error() {
        let mut deframer = Deframer { buffer: BytesMut::from(&[0x30, 3, 0, 9, b'a'][..]), excess: 0 };
        assert!(deframer.next_frame().is_err());
    }
}
