//! What nodes tell each other: frames of replicas, through the codec of `net`.

use embergrid_core::partition::Frame;
use embergrid_types::codec;

/// Reads the bytes as a frame.
pub fn read(bytes: &[u8]) {
    if let Ok(frame) = codec::decode::<Frame>(bytes) {
        let again = codec::encode(&frame).expect("it can be written");
        codec::decode::<Frame>(&again).expect("it can be read again");
    }
}
