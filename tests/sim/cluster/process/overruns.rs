//! How far each subscriber was told, so that one which is told of an overrun has missed something indeed.

use std::collections::BTreeMap;

use embergrid_core::{
    feed::{Delivery, Message, Start, SubscriberId},
    partition::Core,
    worker::Worker,
};
use embergrid_types::{PartitionId, Position};

/// The subscribers of one node.
#[derive(Default)]
pub(super) struct Overruns {
    /// The starts of the attempts that the feeds have yet to confirm.
    starts: BTreeMap<(PartitionId, SubscriberId, u32), Start>,
    /// Up to where each has been told; none while it is given a snapshot.
    places: BTreeMap<(PartitionId, SubscriberId), Option<Position>>,
    count: u64,
}

impl Overruns {
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    pub(super) fn begin(&mut self, partition: PartitionId, id: SubscriberId, attempt: u32, start: Start) {
        self.starts.insert((partition, id, attempt), start);
    }

    /// A subscriber is told something. If that is an overrun of which the log has everything still: where,
    /// and why not.
    pub(super) fn note(
        &mut self,
        id: SubscriberId,
        delivery: &Delivery,
        worker: &Worker,
    ) -> Option<(PartitionId, String)> {
        match delivery {
            Delivery::Message(partition, Message::Overrun) => {
                self.count += 1;
                let place = self.places.insert((*partition, id), None).flatten()?;
                let core = worker.core(*partition).filter(|core| is_kept(core, place))?;
                let log = core.log();
                let end = core.end();
                let why = format!("at {place}; kept is {} to {}, and {end}", log.floor(), log.last());
                return Some((*partition, why));
            }
            Delivery::Message(partition, Message::Opened { attempt }) => {
                let place = match self.starts.remove(&(*partition, id, *attempt)) {
                    Some(Start::After(place)) => Some(place),
                    _ => None,
                };
                self.places.insert((*partition, id), place);
            }
            Delivery::Message(partition, Message::Changes { upto: at, .. } | Message::SnapshotEnd { at }) => {
                self.places.insert((*partition, id), Some(*at));
            }
            Delivery::Message(..) => {}
            Delivery::End(partition, _) => drop(self.places.remove(&(*partition, id))),
            Delivery::Heartbeat(heartbeat) => {
                for (partition, position) in heartbeat.bookmarks.iter() {
                    if let Some(place) = self.places.get_mut(&(*partition, id))
                        && !heartbeat.behind.contains(*partition)
                    {
                        *place = Some(*position);
                    }
                }
            }
        }
        None
    }
}

/// Whether everything after a place is in the log of a replica, committed or to be.
fn is_kept(core: &Core, place: Position) -> bool {
    place.generation == core.configuration().generation && place.seq >= core.log().floor().seq
}
