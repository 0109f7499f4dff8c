//! The frames of a session, read as a node reads those of clients and a client those of nodes.

use embergrid_client::wire::{ClientFrame, Elements, OpRef, ServerFrame, v1};
use prost::{Message, bytes::Bytes};

/// Reads the bytes as each kind of frame.
pub fn read(bytes: &[u8]) {
    let frame = Bytes::copy_from_slice(bytes);
    if let Ok(frame) = ClientFrame::decode(frame.clone()) {
        let again = ClientFrame::decode(&frame.encode_to_vec()[..]);
        assert_eq!(again.as_ref(), Ok(&frame));
        operations(frame.ops.elements());
    }
    if let Ok(frame) = ServerFrame::decode(frame.clone()) {
        let mut replies = frame.replies.elements();
        while let Some(reply) = replies.read_next() {
            let _ = (reply.tag(), reply.decode::<v1::Reply>());
        }
        assert!(replies.is_empty());
    }
    // As one node hands them on to another.
    if let Some(elements) = Elements::read(frame, 3) {
        operations(elements);
    }
}

fn operations(mut elements: Elements) {
    while let Some(element) = elements.read_next() {
        let read = OpRef::read(element);
        if let (Ok(tag), Ok(read)) = (element.tag(), &read) {
            assert_eq!(tag, read.tag);
        }
        if let Ok(read) = &read {
            assert_eq!(OpRef::read_target(element), Ok((read.map, read.key)));
        }
        // What is whole for protobuf is whole for us.
        if element.decode::<v1::Op>().is_ok() {
            assert!(read.is_ok(), "{read:?}");
        }
    }
    assert!(elements.is_empty());
}
