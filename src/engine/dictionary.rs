//! A map from strings to their positions in a list, tuned for short keys. Category encoders and tokenizers
//! look up every string of every row in one.

use foldhash::HashMap;

#[derive(Default)]
pub(crate) struct Dictionary {
    /// Keys of at most 16 bytes are compared as integers.
    short: HashMap<Packed, u32>,
    long: HashMap<String, u32>,
}

/// The first and the last bytes of a string, which may overlap, and its length. Together they cover every
/// byte of a string of at most 16 bytes, so different strings never pack to the same value.
type Packed = (u64, u64, u8);

#[inline(always)]
fn pack(text: &str) -> Option<Packed> {
    let bytes = text.as_bytes();
    let (first, last) = match bytes.len() {
        0 => (0, 0),
        len @ 1..4 => (u64::from(bytes[0]) << 8 | u64::from(bytes[len / 2]), bytes[len - 1].into()),
        4..8 => (
            u32::from_le_bytes(*bytes.first_chunk()?).into(),
            u32::from_le_bytes(*bytes.last_chunk()?).into(),
        ),
        8..=16 => (u64::from_le_bytes(*bytes.first_chunk()?), u64::from_le_bytes(*bytes.last_chunk()?)),
        _ => return None,
    };
    Some((first, last, bytes.len() as u8))
}

impl Dictionary {
    /// Among duplicate keys the last wins.
    pub(crate) fn new(keys: &[String]) -> Dictionary {
        let mut dictionary = Dictionary::default();
        for (key, position) in keys.iter().zip(0..) {
            match pack(key) {
                Some(packed) => dictionary.short.insert(packed, position),
                None => dictionary.long.insert(key.clone(), position),
            };
        }
        dictionary
    }

    #[inline(always)]
    pub(crate) fn get(&self, text: &str) -> Option<u32> {
        match pack(text) {
            Some(packed) => self.short.get(&packed).copied(),
            None => self.long.get(text).copied(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_differ_in_one_byte_or_in_length_are_told_apart() {
        let key = |len, odd| (0..len).map(|at| if at == odd { 'b' } else { '\0' }).collect();
        let keys: Vec<String> = (0..20).flat_map(|len| (0..=len).map(move |odd| key(len, odd))).collect();
        let dictionary = Dictionary::new(&keys);
        assert!(keys.iter().zip(0..).all(|(key, position)| dictionary.get(key) == Some(position)));
        assert_eq!(dictionary.get("bb"), None);
    }
}
