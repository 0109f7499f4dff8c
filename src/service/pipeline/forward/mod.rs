//! Forwarding: operations that another node executes, because it leads their partitions.
//!
//! Operations travel in batches, encoded as the client has sent them. A batch is one call, which returns all replies. There
//! is one hop only: a node that does not lead a partition refuses its operations, and the client retries them. A lost reply
//! leaves it unknown whether the operations were executed. Sessions retry them under the same request numbers, and so get
//! the replies of the first attempt (protocol rule 11).

mod incoming;
mod outgoing;

use serde::{Deserialize, Serialize};

use embergrid_base::types::{CatalogVersion, SessionId};
use embergrid_node::{
    net::{Call, Net, Raw},
    runtime::Grid,
};

pub(super) use self::outgoing::Forwarder;

/// The most bytes of operations in one batch, unless a single one has more.
const BATCH_BYTES: usize = 256 << 10;
/// The most bytes that the replies to one batch may take up. Operations past that are refused. It is far below the limit of
/// a call.
const REPLY_BYTES: usize = 4 << 20;

/// Operations on partitions that the receiver leads.
#[derive(Debug, Serialize, Deserialize)]
struct ForwardedBatch {
    /// The client's session; without meaning for operations that have no request number.
    session: SessionId,
    acknowledged_below: u64,
    /// The catalog version that the sender knows.
    catalog: CatalogVersion,
    /// The age of the batch: deadlines count from its beginning.
    waited_us: u64,
    /// Whether the reply to a put needs the row, where it holds what the client has not sent.
    needs_rows: bool,
    /// Encoded [`embergrid_client::wire::v1::Op`]s, under tags of the sender.
    ops: Raw,
}

impl Call for ForwardedBatch {
    const NAME: &'static str = "server.forward";
    /// Encoded [`embergrid_client::wire::v1::Reply`]s.
    type Answer = Raw;
}

/// Executes batches for other nodes from now on.
pub(crate) fn serve(grid: &Grid, net: &Net) {
    let grid = grid.downgrade();
    net.answer(move |_, batch: ForwardedBatch| {
        let grid = grid.upgrade();
        async move { incoming::execute(grid?, batch).await }
    });
}
