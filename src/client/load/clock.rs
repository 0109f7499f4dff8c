//! An estimate of cluster time in the client.
//!
//! The rows of a batch share one *admission time*, the cluster time at which the grid came to know them
//! (protocol rule 67). They go to several nodes, so the loader sets that time, from a reading of one node's
//! clock.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::time::Duration;

use bytes::Bytes;
use embergrid_types::Key;
use tokio::time::{Instant, timeout};

use crate::{
    Map,
    wire::v1::{self, op::Verb, reply::Answer},
};

/// The longest wait for a node's clock. If that node is down, the rows for the others must not wait for it.
const MAX_WAIT: Duration = Duration::from_secs(3);

/// A reading of cluster time, which the client's monotonic clock carries forward. The client's wall clock may
/// be wrong, and a batch must fall between the writes before it and after it, which the nodes date.
#[derive(Debug)]
pub(super) struct ClusterClock {
    read_us: i64,
    received: Instant,
}

impl ClusterClock {
    /// Asks the node of a packed row for the time; none if it does not answer, or does not know. `is_bulk`
    /// says whether the row belongs to a bulk call.
    pub(super) async fn read(map: &Map, key: &Key, row: &[u8], is_bulk: bool) -> Option<Self> {
        // `Locate` changes nothing, and its answer carries the node's time. The 0 is the occurrence, which
        // only matters for writes.
        let locate = Verb::Locate(v1::LocateOp { value: Bytes::copy_from_slice(row) });
        let mut answers = timeout(MAX_WAIT, map.call_each(&[(key, &locate, 0)], is_bulk)).await.ok()?;

        match answers.pop()? {
            Ok(Answer::Located(located)) if located.cluster_time_us != 0 => {
                Some(ClusterClock { read_us: located.cluster_time_us, received: Instant::now() })
            }
            _ => None,
        }
    }

    /// Cluster time in microseconds. It lags by the time that the reading took to arrive.
    pub(super) fn now_us(&self) -> i64 {
        let elapsed_us = i64::try_from(self.received.elapsed().as_micros()).unwrap_or(i64::MAX);
        self.read_us.saturating_add(elapsed_us)
    }
}
