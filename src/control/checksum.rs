//! Checksums for the values that the control group (the Raft group for the cluster's metadata) stores on
//! disk, so that every read detects a flipped bit.
//!
//! A checksum also covers the value's key, so an intact value that is found under another key fails too.

use xxhash_rust::xxh3::xxh3_64_with_seed;

const CHECKSUM_BYTES: usize = 8;

/// The checksum of `bytes` and of the key under which they are stored.
pub(super) fn checksum(key: &[u8], bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    xxh3_64_with_seed(bytes, xxh3_64_with_seed(key, 0)).to_le_bytes()
}

/// Prefixes `bytes` with their checksum.
pub(super) fn with_checksum(key: &[u8], bytes: &[u8]) -> Vec<u8> {
    [&checksum(key, bytes)[..], bytes].concat()
}

/// Verifies and strips the checksum; `None` if it does not match.
pub(super) fn verified<'a>(key: &[u8], stored: &'a [u8]) -> Option<&'a [u8]> {
    let (first, bytes) = stored.split_first_chunk::<CHECKSUM_BYTES>()?;
    (*first == checksum(key, bytes)).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_is_noticed() {
        let stored = with_checksum(b"7", br#"{"a":1}"#);
        assert_eq!(verified(b"7", &stored), Some(&br#"{"a":1}"#[..]));
        assert_eq!(verified(b"8", &stored), None);
        for bit in 0..stored.len() * 8 {
            let mut damaged = stored.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(verified(b"7", &damaged), None, "{bit}");
        }
        assert_eq!(verified(b"7", &stored[..stored.len() - 1]), None);
    }

    #[test]
    fn bytes_without_a_sum_are_damaged() {
        for stored in [&b""[..], b"null", br#"{"vote":{"term":3}}"#] {
            assert_eq!(verified(b"vote", stored), None);
        }
    }
}
