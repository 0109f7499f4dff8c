//! Replication frames between nodes, and their dispatch to workers.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{driver::Message, shared::Shared};
use embergrid_core::partition::Frame;
use embergrid_net::{Lane, Net};

/// Outgoing frames of several partitions.
#[derive(Serialize)]
pub(super) struct Frames<'a>(pub(super) &'a [Frame]);

/// Incoming frames: the owned form of [`Frames`].
#[derive(Deserialize)]
struct Arrived(Vec<Frame>);

/// Registers the handlers that pass incoming frames to the workers.
pub(super) fn listen(shared: &Arc<Shared>, net: &Net) {
    for lane in [Lane::Data, Lane::Bulk] {
        let shared = Arc::downgrade(shared);
        net.receive(lane, move |_, Arrived(frames)| {
            if let Some(shared) = shared.upgrade() {
                deliver(&shared, frames);
            }
        });
    }
}

/// Routes frames to workers. The partitions check the sending replica themselves, by its unique join id.
pub(super) fn deliver(shared: &Shared, frames: impl IntoIterator<Item = Frame>) {
    let partitions = shared.readers.len();
    let mut by_worker: Vec<Vec<Frame>> = (0..shared.status.len()).map(|_| Vec::new()).collect();
    for frame in frames.into_iter().filter(|frame| usize::from(frame.partition.0) < partitions) {
        by_worker[shared.worker_of(frame.partition)].push(frame);
    }
    for (worker, frames) in by_worker.into_iter().enumerate() {
        if !frames.is_empty() {
            shared.defer_to(worker, Message::Frames(frames));
        }
    }
}
