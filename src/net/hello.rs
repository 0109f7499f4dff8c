//! The hello: the first message that each side sends on a connection between nodes.
//!
//! TLS has shown only that the peer knows the cluster's secret. The hello adds the version of its protocol,
//! its identity and its address. A node rejects a peer with an incompatible version, with its own id, or from
//! another cluster.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_types::{Incarnation, NodeId, codec};
use serde::{Deserialize, Serialize};

use super::{
    lane::Lane,
    rejection::{Reason, Rejection},
};

/// The version of the peer protocol. Every change increases it. Adjacent versions interoperate: a newer node
/// uses new messages only once the cluster's format version shows that all nodes understand them (protocol
/// rule 44).
pub(super) const VERSION: u16 = if cfg!(feature = "next-release") { 48 } else { 47 };
/// The first version that supports rolling upgrades.
const FIRST_COMPATIBLE: u16 = 47;
/// The longest hello, in bytes.
pub(super) const MAX_BYTES: usize = 1 << 10;
/// The longest address, in bytes.
const MAX_ADDRESS_BYTES: usize = 256;

/// The purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Purpose {
    /// To identify the node at an address.
    Probe,
    /// To carry the messages of one lane, a class of traffic.
    Lane(Lane),
}

/// The identity of a peer, as its certificate and its hello state it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// Its id, which the certificate names.
    pub node: NodeId,
    /// Its incarnation, which counts its starts; 0 until the cluster's Raft group has recorded this start.
    pub incarnation: Incarnation,
    /// Its cluster; 0 before it belongs to one.
    pub cluster: u64,
}

/// A node's identity, address and purpose. It is sent at the start of each connection, and whenever the
/// identity changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hello {
    pub(super) peer: Peer,
    /// The address that it advertises to peers.
    pub(super) address: String,
    /// The purpose of the connection; the same on both sides.
    pub(super) purpose: Purpose,
    /// A random id of the process: a restarted node has another.
    pub(super) process: u64,
}

impl Hello {
    /// Encodes a hello. The version comes first, and every version can read it.
    pub(super) fn encode_into(&self, out: &mut Vec<u8>) -> Result<(), Rejection> {
        out.extend_from_slice(&VERSION.to_le_bytes());
        codec::encode_into(self, out).map_err(Rejection::protocol)
    }

    /// Decodes a hello. Rejects a version that differs from this node's by more than one.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Rejection> {
        let Some((version, rest)) = bytes.split_first_chunk() else {
            return Err(Rejection::protocol("a hello without a version"));
        };
        let version = u16::from_le_bytes(*version);
        if version.abs_diff(VERSION) > 1 || version < FIRST_COMPATIBLE {
            let text = format!("versions {VERSION} and {version} of the peer protocol are incompatible");
            return Err(Rejection::new(Reason::Version, text));
        }

        let hello: Hello = codec::decode(rest).map_err(Rejection::protocol)?;
        if hello.address.len() > MAX_ADDRESS_BYTES || hello.address.contains(char::is_control) {
            return Err(Rejection::protocol("a hello without a valid address"));
        }
        Ok(hello)
    }

    /// Checks the hello of a peer, whose certificate was checked before.
    pub(super) fn check(&self, other: &Hello) -> Result<(), Rejection> {
        let mine = self.peer;
        let others = other.peer;

        // Of two processes with one id, the one with the earlier incarnation (start of the node) is the
        // duplicate.
        if mine.node == others.node && mine.incarnation > others.incarnation {
            return Err(Rejection::duplicate(mine.node, &self.address));
        }
        if mine.node == others.node {
            let text = format!(
                "both nodes have the id {}: the data directory was copied, or the node dialled itself",
                mine.node
            );
            return Err(Rejection::new(Reason::Itself, text));
        }

        if mine.cluster != 0 && others.cluster != 0 && mine.cluster != others.cluster {
            let text = format!(
                "node {} belongs to the cluster {:016x}, node {} to {:016x}",
                mine.node, mine.cluster, others.node, others.cluster
            );
            return Err(Rejection::new(Reason::Cluster, text));
        }
        if self.purpose != other.purpose {
            return Err(Rejection::protocol("the two sides of the connection state different purposes"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello(node: u64, cluster: u64) -> Hello {
        let peer = Peer { node: NodeId(node), incarnation: Incarnation(3), cluster };
        Hello { peer, address: "a:7701".into(), purpose: Purpose::Lane(Lane::Data), process: 7 }
    }

    fn bytes(hello: &Hello) -> Vec<u8> {
        let mut out = Vec::new();
        hello.encode_into(&mut out).unwrap();
        out
    }

    #[test]
    fn a_hello_survives() {
        let hello = hello(1, 2);
        let bytes = bytes(&hello);
        assert!(bytes.len() <= MAX_BYTES);
        assert_eq!(Hello::decode(&bytes), Ok(hello));
    }

    #[test]
    fn another_version_is_named_before_anything_is_read() {
        let rejection = Hello::decode(&[7, 1, 0xff]).unwrap_err();
        assert_eq!(rejection.reason, Reason::Version);
        assert_eq!(
            rejection.text,
            format!("versions {VERSION} and 263 of the peer protocol are incompatible")
        );
        assert_eq!(Hello::decode(&(FIRST_COMPATIBLE - 1).to_le_bytes()).unwrap_err().reason, Reason::Version);
        assert_eq!(Hello::decode(&[1]).unwrap_err().reason, Reason::Protocol);
        assert_eq!(Hello::decode(&[VERSION as u8, 0, 9]).unwrap_err().reason, Reason::Protocol);
    }

    #[test]
    fn an_address_is_bounded() {
        let long = Hello { address: "x".repeat(MAX_ADDRESS_BYTES + 1), ..hello(1, 2) };
        let torn = Hello { address: "a\n:1".into(), ..hello(1, 2) };
        for hello in [long, torn] {
            assert_eq!(Hello::decode(&bytes(&hello)).unwrap_err().reason, Reason::Protocol);
        }
    }

    #[test]
    fn clusters_must_agree_once_both_have_one() {
        for (mine, others) in [(0, 0), (0, 5), (5, 0), (5, 5)] {
            assert_eq!(hello(1, mine).check(&hello(2, others)), Ok(()));
        }
        let rejection = hello(1, 5).check(&hello(2, 6)).unwrap_err();
        assert_eq!(rejection.reason, Reason::Cluster);
        assert_eq!(
            rejection.text,
            "node 0000000000000001 belongs to the cluster 0000000000000005, node 0000000000000002 to \
             0000000000000006"
        );
    }

    #[test]
    fn the_same_id_and_different_purposes_are_rejected() {
        assert_eq!(hello(1, 5).check(&hello(1, 5)).unwrap_err().reason, Reason::Itself);
        let probe = Hello { purpose: Purpose::Probe, ..hello(2, 5) };
        assert_eq!(hello(1, 5).check(&probe).unwrap_err().reason, Reason::Protocol);
    }
}
