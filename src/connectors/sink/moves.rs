//! Keeps a sink from overwriting the new version of a row with the old one, after the row's affinity has
//! changed.
//!
//! The affinity is the part of a key that chooses the partition. If payment 7 moves from card A to card B,
//! the map removes one row and puts another, in partitions whose changes have no order among each other. A
//! target that is keyed by the payment alone has one row for both, so a late change from card A could
//! overwrite that from card B.
//!
//! Keys that differ only in their affinity therefore form a *contest*, which the map decides: the sink asks
//! it which of them it has now, and does not write the others.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use embergrid_net::Net;
use embergrid_node::runtime::Grid;
use embergrid_service::gather::{self, PartitionRequest, Parts, gather};
use embergrid_types::{Key, MapId, PartitionId, Result};
use serde::{Deserialize, Serialize};

use super::{Change, Item};

/// The longest wait while the map has both versions, in microseconds. The removal of the old version may
/// commit after the put of the new one.
const SETTLE_US: u64 = 2_000_000;
const POLL: Duration = Duration::from_millis(20);
const KEYS_PER_CALL: usize = 512;

/// Registers the handler with which this node answers the [`FindKeys`] requests of sinks on other nodes.
pub(crate) fn serve(grid: &Grid, net: &Net) {
    gather::serve::<FindKeys>(grid, net);
}

/// Decides the contests of one sink.
#[derive(Default)]
pub(super) struct Arbiter {
    /// A group of keys that the map still had after a whole wait, so they are probably real duplicates. While
    /// the map has several of them, the sink does not wait again, as that would slow every batch.
    pub(super) duplicates: Vec<Key>,
}

impl Arbiter {
    /// Drops from `items` the upserts of rows that have moved. `stored` has the keys of
    /// [the rows in the target](super::Target::stored_rivals) that these upserts would overwrite.
    pub(super) async fn drop_outdated(
        &mut self,
        grid: &Grid,
        map: MapId,
        items: &mut Vec<Item>,
        mut stored: Vec<Key>,
    ) -> Result<()> {
        for change in items.iter().filter_map(Item::upsert) {
            stored.push(Key::from_packed(change.row.key())?);
        }
        let mut contests = Contests::among(stored)?;

        let began_us = grid.mono_us();
        // While the map has several keys of a group, a move may be under way, so ask again until it is over.
        loop {
            let present = find(grid, map, &contests.open.concat()).await?;
            contests.decide(&present);
            if contests.open.is_empty() {
                break;
            }

            let has_known_duplicates = find(grid, map, &self.duplicates).await?.len() > 1;
            if has_known_duplicates {
                break;
            }
            if began_us + SETTLE_US <= grid.mono_us() {
                self.duplicates = contests.open.swap_remove(0);
                break;
            }
            tokio::time::sleep(POLL).await;
        }

        items.retain(|item| {
            item.upsert().is_none_or(|Change { row, .. }| !contests.losers.contains(row.key()))
        });
        Ok(())
    }
}

/// The contests of one batch.
struct Contests {
    /// The undecided groups of keys that differ only in their affinity.
    open: Vec<Vec<Key>>,
    /// The packed keys that the map lacks, while it has another of their group.
    losers: BTreeSet<Vec<u8>>,
}

impl Contests {
    fn among(keys: Vec<Key>) -> Result<Self> {
        let distinct: BTreeSet<Key> = keys.into_iter().collect();
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for key in distinct {
            groups.entry(Key::new(key.payload(), None)?).or_default().push(key);
        }
        Ok(Contests {
            open: groups.into_values().filter(|group| group.len() > 1).collect(),
            losers: BTreeSet::new(),
        })
    }

    /// Takes the keys that are not `present` in the map out of their groups, and closes the groups with at
    /// most one key left.
    fn decide(&mut self, present: &BTreeSet<Key>) {
        self.open.retain_mut(|group| {
            let absent: Vec<Key> = group.extract_if(.., |key| !present.contains(key)).collect();
            // A group without any row has no loser: its rows may have expired, and the target still needs
            // one.
            if !group.is_empty() {
                self.losers.extend(absent.iter().map(|key| key.packed().to_vec()));
            }
            group.len() > 1
        });
    }
}

/// Asks the partitions which of the keys have a committed row.
async fn find(grid: &Grid, map: MapId, keys: &[Key]) -> Result<BTreeSet<Key>> {
    let mut present = BTreeSet::new();
    for keys in keys.chunks(KEYS_PER_CALL) {
        let partitions: BTreeSet<_> = keys.iter().map(|key| grid.partition_of(key)).collect();
        gather(grid, &FindKeys { map, keys: keys.to_vec() }, partitions, |_, part: Vec<Key>| {
            present.extend(part)
        })
        .await?;
    }
    Ok(present)
}

/// The request behind [`find`]. Each partition answers with those of its keys that have a row.
#[derive(Clone, Serialize, Deserialize)]
struct FindKeys {
    map: MapId,
    keys: Vec<Key>,
}

impl PartitionRequest for FindKeys {
    const NAME: &'static str = "connectors.find_keys";
    type Part = Vec<Key>;

    async fn answer(&self, grid: &Grid, partitions: Vec<PartitionId>) -> Parts<Self::Part> {
        let find_in = |partition| -> Result<Self::Part> {
            let mut present = Vec::new();
            for key in &self.keys {
                if grid.partition_of(key) == partition && grid.read(partition, self.map, key)?.is_some() {
                    present.push(key.clone());
                }
            }
            Ok(present)
        };
        partitions.into_iter().map(|partition| (partition, find_in(partition))).collect()
    }
}

#[cfg(test)]
mod tests {
    use embergrid_types::KeyRef;

    use super::*;

    #[test]
    fn a_version_loses_once_the_map_has_only_its_rival() {
        let key = |id, card: &str| Key::new(KeyRef::I64(id), Some(card.as_bytes())).unwrap();
        let keys = vec![key(1, "a"), key(1, "b"), key(2, "a"), key(2, "b"), key(3, "a"), key(3, "a")];
        let mut contests = Contests::among(keys).unwrap();
        assert_eq!(contests.open.len(), 2);
        contests.decide(&[key(1, "a"), key(1, "b")].into());
        assert_eq!((contests.open.len(), contests.losers.len()), (1, 0));
        contests.decide(&[key(1, "b")].into());
        assert_eq!((contests.open.len(), contests.losers), (0, [key(1, "a").packed().to_vec()].into()));
    }
}
