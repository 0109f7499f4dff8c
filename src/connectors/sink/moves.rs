//! Keeps the old version of a row from overwriting the new one, after its affinity has changed.
//!
//! The two are in different partitions, whose changes have no order. So if they contend for one row of the
//! target, the map decides: the one that it no longer has is not written.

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

/// The longest wait while the map has both versions, in microseconds: a removal may commit after the put of
/// its move.
const SETTLE_US: u64 = 2_000_000;
const POLL: Duration = Duration::from_millis(20);
const KEYS_PER_CALL: usize = 512;

/// Answers the requests of other nodes from now on.
pub(crate) fn serve(grid: &Grid, net: &Net) {
    gather::serve::<FindKeys>(grid, net);
}

#[derive(Default)]
pub(super) struct Arbiter {
    /// A group of keys that has outlasted a wait. While the map has them, there is no further wait, which
    /// would throttle the sink.
    pub(super) duplicates: Vec<Key>,
}

impl Arbiter {
    /// Drops the upserts of rows that have moved. `stored` are [their rivals](super::Target::stored_rivals)
    /// in the target.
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
        loop {
            let present = find(grid, map, &contests.open.concat()).await?;
            contests.decide(&present);
            if contests.open.is_empty() || find(grid, map, &self.duplicates).await?.len() > 1 {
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

struct Contests {
    /// The undecided groups of keys that differ only in their affinity.
    open: Vec<Vec<Key>>,
    /// The packed keys that the map lacks, while it has another of their group.
    losers: BTreeSet<Vec<u8>>,
}

impl Contests {
    fn among(keys: Vec<Key>) -> Result<Self> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for key in BTreeSet::from_iter(keys) {
            groups.entry(Key::new(key.payload(), None)?).or_default().push(key);
        }
        Ok(Contests {
            open: groups.into_values().filter(|group| group.len() > 1).collect(),
            losers: BTreeSet::new(),
        })
    }

    /// A group without any row has no loser: its rows may have expired, and the target still wants one.
    fn decide(&mut self, present: &BTreeSet<Key>) {
        self.open.retain_mut(|group| {
            let absent = Vec::from_iter(group.extract_if(.., |key| !present.contains(key)));
            if !group.is_empty() {
                self.losers.extend(absent.iter().map(|key| key.packed().to_vec()));
            }
            group.len() > 1
        });
    }
}

/// The keys that have a committed row.
async fn find(grid: &Grid, map: MapId, keys: &[Key]) -> Result<BTreeSet<Key>> {
    let mut present = BTreeSet::new();
    for keys in keys.chunks(KEYS_PER_CALL) {
        let partitions = BTreeSet::from_iter(keys.iter().map(|key| grid.partition_of(key)));
        gather(grid, &FindKeys { map, keys: keys.to_vec() }, partitions, |_, part: Vec<Key>| {
            present.extend(part)
        })
        .await?;
    }
    Ok(present)
}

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
            let here = self.keys.iter().filter(|key| grid.partition_of(key) == partition);
            here.filter_map(|key| Some(grid.read(partition, self.map, key).transpose()?.map(|_| key.clone())))
                .collect()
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
