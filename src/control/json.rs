//! A JSON wrapper for values that the peer codec cannot encode.
//!
//! The binary codec between nodes is not self-describing. [`Json`] passes a value through it as a string of
//! bytes that holds JSON. The Raft messages and the proposals use it.

use std::{fmt, marker::PhantomData};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{DeserializeOwned, Error as _, Visitor},
    ser::Error as _,
};

/// A value encoded as JSON. Commands use serde attributes that need a self-describing format, because they
/// also appear in files.
#[derive(Clone, Debug)]
pub(super) struct Json<T>(pub(super) T);

impl<T: Serialize> Serialize for Json<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&serde_json::to_vec(&self.0).map_err(S::Error::custom)?)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Json<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Text<T>(PhantomData<T>);

        impl<T: DeserializeOwned> Visitor<'_> for Text<T> {
            type Value = T;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("JSON")
            }

            fn visit_bytes<E: serde::de::Error>(self, bytes: &[u8]) -> Result<T, E> {
                serde_json::from_slice(bytes).map_err(E::custom)
            }
        }

        deserializer.deserialize_bytes(Text(PhantomData)).map(Json).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use embergrid_base::row::schema_file::MapFile;
    use embergrid_catalog::Command;
    use embergrid_net::Raw;
    use embergrid_types::codec;

    use super::*;

    #[test]
    fn commands_and_bytes_survive_the_codec() {
        let command = Command::apply_map(&MapFile::plain("a"));
        let bytes = codec::encode(&(Json(&command), Raw(Bytes::from_static(b"x")))).unwrap();
        let (Json(back), raw): (Json<Command>, Raw) = codec::decode(&bytes).unwrap();
        assert_eq!((back, &*raw.0), (command, &b"x"[..]));
        assert!(
            codec::decode::<Json<Command>>(&codec::encode(&Raw(Bytes::from_static(b"{"))).unwrap()).is_err()
        );
    }
}
