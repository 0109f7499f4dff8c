//! Splits the byte stream from an MQTT 5 broker into packets.
//!
//! Control packets are parsed by rumqttc, but PUBLISH packets are parsed here. The library ends the
//! connection on a message that is too long, or is not the UTF-8 that it claims to be, and the broker would
//! then send that message again forever. Here such a message is passed on, truncated if need be, so that the
//! source can store it as a dead letter and acknowledge it.

use bytes::{Buf, Bytes, BytesMut};
use embergrid_types::{Error, Result};
use rumqttc::Packet;

use crate::decode::{Headers, MAX_RECORD_BYTES};

/// The bytes that are kept of a message that is too long: enough for any topic, and for its dead letter.
const HEAD_BYTES: usize = 192 << 10;
/// The packet type of a message.
const PUBLISH: u8 = 3;

// The identifiers of a message's properties.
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
    /// Takes the next packet from the buffer. Returns `None` if more bytes are needed.
    pub(super) fn next_frame(&mut self) -> Result<Option<Frame>> {
        // Skip the rest of a truncated message.
        let discarded = self.excess.min(self.buffer.len());
        self.buffer.advance(discarded);
        self.excess -= discarded;

        // The fixed header is a byte with the packet's type and flags, followed by the length of the rest.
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

/// Parses a PUBLISH packet from its first byte and the `body` after its fixed header. Returns `None` if it is
/// malformed.
fn message(first: u8, mut body: Bytes, is_truncated: bool) -> Option<Message> {
    let topic_length = usize::from(body.try_get_u16().ok()?);
    if topic_length > body.len() {
        return None;
    }
    let topic = body.split_to(topic_length);

    // The source subscribes with QoS 1, so the broker must not send a higher one.
    let qos = (first >> 1) & 3;
    let id = match qos {
        0 => None,
        1 => Some(body.try_get_u16().ok()?),
        _ => return None,
    };

    // The properties lie between their length and the payload. Those of a truncated message may be cut off.
    let (properties_length, digits) = varint(&body).ok()??;
    let payload = body.slice((digits + properties_length).min(body.len())..);
    let mut rest = &body[digits..body.len() - payload.len()];
    let mut properties = Headers::default();
    while take_property(&mut rest, &mut properties).is_some() {}
    Some(Message { topic, id, properties, payload, is_truncated })
}

/// Consumes one property from `rest`, and adds it to `user` if it is a user property. Returns `None` at the
/// end of the properties, or at a malformed one.
fn take_property(rest: &mut &[u8], user: &mut Headers) -> Option<()> {
    // `skipped` is the number of bytes of the property's value that are still to be passed over.
    let skipped = match rest.try_get_u8().ok()? {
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
    rest.split_off(..skipped).map(drop)
}

fn take_string<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = rest.try_get_u16().ok()?;
    rest.split_off(..usize::from(length))
}

/// Decodes MQTT's variable byte integer. Returns its value and its length in bytes, or `None` if it is
/// incomplete.
fn varint(bytes: &[u8]) -> Result<Option<(usize, usize)>> {
    let mut value = 0;
    for (index, byte) in bytes.iter().take(4).enumerate() {
        value |= usize::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            return Ok(Some((value, index + 1)));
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
