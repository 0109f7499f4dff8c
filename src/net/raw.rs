//! Byte strings within the messages between nodes. Serde treats a `Vec<u8>` as a sequence, and visits each
//! byte; a [`Raw`] is copied in one piece.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Visitor};

/// A byte string that is encoded as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Raw(pub Bytes);

impl Serialize for Raw {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Raw {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Copied;
        impl Visitor<'_> for Copied {
            type Value = Raw;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }

            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Raw, E> {
                Ok(Raw(Bytes::copy_from_slice(bytes)))
            }

            fn visit_byte_buf<E>(self, bytes: Vec<u8>) -> Result<Raw, E> {
                Ok(Raw(bytes.into()))
            }
        }

        deserializer.deserialize_bytes(Copied)
    }
}

#[cfg(test)]
mod tests {
    use embergrid_types::codec;

    use super::*;

    #[test]
    fn bytes_survive() {
        let raw = Raw(Bytes::from_static(&[0, 255, 7]));
        assert_eq!(codec::decode::<Raw>(&codec::encode(&raw).unwrap()).unwrap(), raw);
    }
}
