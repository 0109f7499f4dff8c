//! The keys of rows. A key has a payload (an integer, a text or bytes) and may have an *affinity*, which then
//! decides its partition: keys with the same affinity are stored together.
//!
//! A key travels and is stored in one canonical form, so that equality, hashing and ordering work on bytes:
//!
//! ```text
//! tag (1)                     kind: 0 i64, 1 str, 2 bytes; 0x80 added when an affinity follows
//! affinity length (u16 LE)    only with 0x80
//! affinity                    only with 0x80
//! payload                     i64: 8 bytes big-endian with the sign bit flipped; str: UTF-8; bytes: as is
//! ```

use std::{borrow::Borrow, fmt};

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64;

/// The longest packed key, affinity included, in bytes.
pub const MAX_KEY_BYTES: usize = 1024;

const WITH_AFFINITY: u8 = 0x80;
/// Longer keys are on the heap.
const INLINE_BYTES: usize = 24;

/// The type of a map's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum KeyKind {
    /// A 64-bit signed integer.
    I64 = 0,
    /// UTF-8 text.
    Str = 1,
    /// Opaque bytes.
    Bytes = 2,
}

/// The reason why bytes are not a valid key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// Longer than [`MAX_KEY_BYTES`].
    #[error("the key has {0} bytes, more than the limit of {MAX_KEY_BYTES}")]
    TooLong(usize),
    /// Not the packed form.
    #[error("the packed key is malformed")]
    Malformed,
}

impl From<KeyError> for super::Error {
    fn from(error: KeyError) -> Self {
        super::Error::invalid(error.to_string())
    }
}

/// A key's payload, unpacked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyRef<'a> {
    /// A 64-bit signed integer.
    I64(i64),
    /// UTF-8 text.
    Str(&'a str),
    /// Opaque bytes.
    Bytes(&'a [u8]),
}

impl<'a> KeyRef<'a> {
    /// Checks a packed key, and returns its payload.
    #[inline]
    pub fn from_packed(packed: &'a [u8]) -> Result<Self, KeyError> {
        if packed.len() > MAX_KEY_BYTES {
            return Err(KeyError::TooLong(packed.len()));
        }

        let Sections { kind, payload, .. } = split(packed).ok_or(KeyError::Malformed)?;
        let payload = match kind {
            0 => {
                let raw: [u8; 8] = payload.try_into().map_err(|_| KeyError::Malformed)?;
                KeyRef::I64((u64::from_be_bytes(raw) ^ (1 << 63)) as i64)
            }
            1 => KeyRef::Str(std::str::from_utf8(payload).map_err(|_| KeyError::Malformed)?),
            2 => KeyRef::Bytes(payload),
            _ => return Err(KeyError::Malformed),
        };
        Ok(payload)
    }

    /// The type of this key.
    pub fn kind(&self) -> KeyKind {
        match self {
            KeyRef::I64(_) => KeyKind::I64,
            KeyRef::Str(_) => KeyKind::Str,
            KeyRef::Bytes(_) => KeyKind::Bytes,
        }
    }
}

/// A packed key. Always well-formed.
#[derive(PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "Vec<u8>", into = "Vec<u8>")]
pub struct Key(SmallVec<u8, INLINE_BYTES>);

impl Key {
    /// Packs a payload, with an affinity or without. An empty affinity is an affinity.
    #[inline]
    pub fn new(payload: KeyRef<'_>, affinity: Option<&[u8]>) -> Result<Self, KeyError> {
        let affinity_len = affinity.map_or(0, |bytes| bytes.len() + 2);
        let payload_len = match payload {
            KeyRef::I64(_) => 8,
            KeyRef::Str(text) => text.len(),
            KeyRef::Bytes(bytes) => bytes.len(),
        };
        let total = 1 + affinity_len + payload_len;
        if total > MAX_KEY_BYTES {
            return Err(KeyError::TooLong(total));
        }

        let mut packed = if total <= INLINE_BYTES {
            let mut inline = SmallVec::inline([0; INLINE_BYTES]);
            inline.truncate(total);
            inline
        } else {
            vec![0; total].into()
        };

        let (head, rest) = packed.split_at_mut(1 + affinity_len);
        head[0] = payload.kind() as u8;
        if let Some(bytes) = affinity {
            head[0] |= WITH_AFFINITY;
            head[1..3].copy_from_slice(&(bytes.len() as u16).to_le_bytes());
            head[3..].copy_from_slice(bytes);
        }

        match payload {
            KeyRef::I64(number) => rest.copy_from_slice(&pack_integer(number)),
            KeyRef::Str(text) => rest.copy_from_slice(text.as_bytes()),
            KeyRef::Bytes(bytes) => rest.copy_from_slice(bytes),
        }
        Ok(Key(packed))
    }

    /// The key that leads to the partition of an entity's rows: an affinity without a payload.
    pub fn of_entity(affinity: &[u8]) -> Result<Self, KeyError> {
        Key::new(KeyRef::Bytes(&[]), Some(affinity))
    }

    /// Takes over packed bytes from outside, after checking them.
    #[inline]
    pub fn from_packed(packed: &[u8]) -> Result<Self, KeyError> {
        KeyRef::from_packed(packed)?;
        Ok(Key(SmallVec::from(packed)))
    }

    /// The canonical bytes.
    #[inline]
    pub fn packed(&self) -> &[u8] {
        &self.0
    }

    /// The payload.
    #[inline]
    pub fn payload(&self) -> KeyRef<'_> {
        // A `Key` is only ever built from checked bytes.
        KeyRef::from_packed(&self.0).unwrap_or(KeyRef::Bytes(&[]))
    }

    /// The affinity given with the key; the `{tag}` of a string key is not part of this.
    #[inline]
    pub fn affinity(&self) -> Option<&[u8]> {
        affinity_of(&self.0)
    }

    /// The hash that selects the partition: XXH3-64 of the affinity, or else of the payload. Of a text or of
    /// bytes only the `{tag}` counts, if there is one, and an integer in decimal counts as that integer. So a
    /// value has the same hash as an affinity and as a key of any type.
    pub fn placement_hash(&self) -> u64 {
        placement_hash(&self.0)
    }
}

/// A packed key's sections, payload unchecked.
struct Sections<'a> {
    kind: u8,
    affinity: Option<&'a [u8]>,
    payload: &'a [u8],
}

#[inline]
fn split(packed: &[u8]) -> Option<Sections<'_>> {
    let (&tag, rest) = packed.split_first()?;
    if tag & WITH_AFFINITY == 0 {
        return Some(Sections { kind: tag, affinity: None, payload: rest });
    }
    let (len, rest) = rest.split_first_chunk::<2>()?;
    let (affinity, payload) = rest.split_at_checked(usize::from(u16::from_le_bytes(*len)))?;
    Some(Sections { kind: tag & !WITH_AFFINITY, affinity: Some(affinity), payload })
}

/// [`Key::affinity`] of a packed key.
#[inline]
pub fn affinity_of(packed: &[u8]) -> Option<&[u8]> {
    split(packed)?.affinity
}

/// [`Key::placement_hash`] of a packed key that has not been validated. It is defined for any bytes.
pub fn placement_hash(packed: &[u8]) -> u64 {
    match split(packed) {
        Some(Sections { affinity: Some(affinity), .. }) => hash_text(affinity),
        Some(Sections { kind: 0, payload, .. }) => xxh3_64(payload),
        Some(Sections { payload, .. }) => hash_text(payload),
        None => xxh3_64(packed),
    }
}

fn hash_text(text: &[u8]) -> u64 {
    let text = hash_tag(text).unwrap_or(text);
    decimal(text).map_or_else(|| xxh3_64(text), |number| xxh3_64(&pack_integer(number)))
}

/// The integer that a text spells as `Display` does: without a plus sign or leading zeros.
fn decimal(text: &[u8]) -> Option<i64> {
    match text {
        [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..] => str::from_utf8(text).ok()?.parse().ok(),
        _ => None,
    }
}

/// The payload of an integer key. With the sign bit flipped, the big-endian bytes sort as the integers do.
#[inline]
fn pack_integer(number: i64) -> [u8; 8] {
    (number.cast_unsigned() ^ (1 << 63)).to_be_bytes()
}

/// The bytes between the first `{` and the next `}`, if there are any (Redis Cluster specification, hash
/// tags).
fn hash_tag(text: &[u8]) -> Option<&[u8]> {
    let open = text.iter().position(|byte| *byte == b'{')?;
    let rest = text.get(open + 1..)?;
    let close = rest.iter().position(|byte| *byte == b'}')?;
    rest.get(..close).filter(|tag| !tag.is_empty())
}

impl Clone for Key {
    /// `SmallVec::clone` would copy byte by byte.
    #[inline]
    fn clone(&self) -> Self {
        Key(SmallVec::from(self.0.as_slice()))
    }
}

impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl TryFrom<Vec<u8>> for Key {
    type Error = KeyError;

    fn try_from(packed: Vec<u8>) -> Result<Self, KeyError> {
        Key::from_packed(&packed)
    }
}

impl From<Key> for Vec<u8> {
    fn from(key: Key) -> Self {
        key.0.into_vec()
    }
}

impl From<i64> for Key {
    fn from(number: i64) -> Self {
        let mut packed = SmallVec::new();
        packed.push(KeyKind::I64 as u8);
        packed.extend_from_slice_copy(&pack_integer(number));
        Key(packed)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.payload(), f)
    }
}

impl fmt::Display for KeyRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KeyRef::I64(number) => write!(f, "{number}"),
            KeyRef::Str(text) => f.write_str(text),
            KeyRef::Bytes(bytes) => bytes.iter().try_for_each(|byte| write!(f, "{byte:02x}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(payload: KeyRef<'_>, affinity: Option<&[u8]>) -> Key {
        Key::new(payload, affinity).expect("a short key")
    }

    #[test]
    fn packs_and_unpacks_every_kind() {
        for payload in
            [KeyRef::I64(i64::MIN), KeyRef::I64(-1), KeyRef::Str("naïve"), KeyRef::Bytes(&[0, 255])]
        {
            for affinity in [None, Some(&b"c-17"[..]), Some(&b""[..])] {
                let key = key(payload, affinity);
                assert_eq!(key.payload(), payload);
                assert_eq!(key.affinity(), affinity);
                assert_eq!(Key::from_packed(key.packed()), Ok(key));
            }
        }
    }

    #[test]
    fn integer_keys_order_as_integers() {
        let keys: Vec<Key> = [i64::MIN, -7, 0, 3, i64::MAX].into_iter().map(Key::from).collect();
        assert!(keys.is_sorted());
    }

    #[test]
    fn affinity_and_hash_tag_decide_the_placement() {
        let by_affinity = key(KeyRef::I64(9), Some(b"c-17"));
        let by_tag = key(KeyRef::Str("payment:{c-17}:9"), None);
        let plain = key(KeyRef::Str("c-17"), None);
        assert_eq!(by_affinity.placement_hash(), by_tag.placement_hash());
        assert_eq!(by_tag.placement_hash(), plain.placement_hash());
        assert_ne!(
            key(KeyRef::Str("a{}b"), None).placement_hash(),
            key(KeyRef::Str("{}"), None).placement_hash()
        );
    }

    #[test]
    fn a_value_has_one_placement_as_an_affinity_and_as_a_key() {
        for text in ["pump", "", "17", "-17", "017", "0", "-0", "site{7}", "{a}{b}", "9223372036854775808"] {
            let placed = key(KeyRef::I64(9), Some(text.as_bytes())).placement_hash();
            assert_eq!(key(KeyRef::Str(text), None).placement_hash(), placed, "{text}");
            assert_eq!(key(KeyRef::Bytes(text.as_bytes()), None).placement_hash(), placed, "{text}");
        }
        for number in [i64::MIN, -17, 0, 17, i64::MAX] {
            let by_affinity = key(KeyRef::I64(9), Some(number.to_string().as_bytes()));
            assert_eq!(Key::from(number).placement_hash(), by_affinity.placement_hash(), "{number}");
        }
    }

    #[test]
    fn rejects_what_is_not_a_key() {
        let long = "x".repeat(MAX_KEY_BYTES);
        assert_eq!(Key::new(KeyRef::Str(&long), None), Err(KeyError::TooLong(MAX_KEY_BYTES + 1)));
        for packed in [&[][..], &[0, 1, 2], &[1, 0xff], &[3], &[0x81, 9, 0, b'x']] {
            assert_eq!(Key::from_packed(packed), Err(KeyError::Malformed));
        }
    }
}
