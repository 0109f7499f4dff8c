//! A link: the state that a client's session keeps for one node. It outlasts the streams to that node, which
//! break and are opened again.

use std::collections::VecDeque;

use embergrid_types::NodeId;

use super::window::Window;

/// Names a link of a session. The id of a removed link may be used again for another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub usize);

/// The state of the connection to one node.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) node: NodeId,
    /// Whether there is a stream on which the node has answered the session's first message, its `Hello`.
    pub(super) is_open: bool,
    /// The send queue. It holds tags, the indices of operations in the session's table.
    pub(super) queue: VecDeque<u32>,
    /// Holds writes back while the node is busy, so that they leave in larger frames.
    pub(super) window: Window,
    /// When the last reply arrived.
    pub(super) last_reply_us: u64,
    /// When another node took over a partition that this link still owes replies for.
    pub(super) superseded_since_us: Option<u64>,
    /// The end of the [grace period](super::Limits::reconnect_grace_us), if the stream broke a short time
    /// ago.
    pub(super) grace_until_us: Option<u64>,
}

impl Link {
    pub(super) fn new(node: NodeId) -> Self {
        Link {
            node,
            is_open: false,
            queue: VecDeque::new(),
            window: Window::new(),
            last_reply_us: 0,
            superseded_since_us: None,
            grace_until_us: None,
        }
    }
}
