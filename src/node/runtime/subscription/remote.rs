//! The calls by which nodes read each other's feeds.
//!
//! The subscriber's node long-polls for items ([`Poll`]). So every lost item shows up as a failed call. All
//! parts are then reopened, each after the last position that arrived.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{queue::Item, remote_subscribers};
use crate::runtime::grid::Grid;
use embergrid_base::types::{MapId, PartitionId};
use embergrid_core::feed::{EventKinds, Start};
use embergrid_net::{Call, Net};

/// The time for which a poll is held while there are no items.
pub(super) const HOLD: Duration = Duration::from_secs(1);
/// The timeout of a call.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The approximate maximum size of a response.
pub(super) const ANSWER_BYTES: usize = 1 << 20;

/// The description of a subscription that is sent to another node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct FeedSpec {
    /// An id that the calling node never reuses.
    pub(super) subscriber: u64,
    pub(super) map: MapId,
    pub(super) condition: Option<String>,
    pub(super) kinds: EventKinds,
}

/// A part to be opened.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Opening {
    pub(super) partition: PartitionId,
    pub(super) start: Start,
    pub(super) credits: u32,
}

/// Opens parts, grants credits, or closes the subscriber.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Change {
    pub(super) spec: FeedSpec,
    pub(super) opens: Vec<Opening>,
    pub(super) credits: Vec<(PartitionId, u32)>,
    pub(super) is_over: bool,
}

impl Call for Change {
    const NAME: &'static str = "feed.change";
    type Answer = ();
}

/// A long poll for queued items.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Poll {
    pub(super) subscriber: u64,
}

impl Call for Poll {
    const NAME: &'static str = "feed.poll";
    type Answer = Vec<(PartitionId, Item)>;
}

/// Registers the handlers that let other nodes read this node's feeds.
pub(in crate::runtime) fn answer(grid: &Grid, net: &Net) {
    let node = grid.downgrade();
    net.answer(move |from, change: Change| {
        let node = node.upgrade();
        async move { remote_subscribers::change(&node?, from.node, change) }
    });
    let node = grid.downgrade();
    net.answer(move |from, Poll { subscriber }| {
        let node = node.upgrade();
        async move { remote_subscribers::poll(node?, from.node, subscriber).await }
    });
}
