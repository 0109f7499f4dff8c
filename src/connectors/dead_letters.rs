//! Stores dead letters, within the limits of their map.

use std::{collections::BTreeSet, sync::Arc};

use futures_util::future::try_join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::{
    fault::{Fallible, Fault},
    status::TaskStatus,
};
use embergrid_base::types::{Error, MapId, PartitionId, Precedence, Result};
use embergrid_core::{
    catalog::Connector,
    ingest::DeadLetter,
    partition::{Op, Origin, PutMode, Request},
};
use embergrid_net::Net;
use embergrid_node::runtime::Grid;
use embergrid_service::gather::{self, PartitionRequest, Parts, gather};

/// The most letters in one call, which bounds it to 4 MiB.
const LETTERS_PER_CALL: usize = 64;

/// The dead letters of one connector.
pub(crate) struct DeadLetters {
    grid: Grid,
    name: String,
    map: MapId,
    status: Arc<TaskStatus>,
    allowance: Mutex<Allowance>,
}

impl DeadLetters {
    pub(crate) fn new(grid: &Grid, connector: &Connector, status: &Arc<TaskStatus>) -> Self {
        DeadLetters {
            grid: grid.clone(),
            name: connector.name.clone(),
            map: connector.dead_letters,
            status: status.clone(),
            allowance: Mutex::default(),
        }
    }

    /// Returns once the letters are committed. They are taken all or none, or a retry might never get past them.
    ///
    /// # Errors
    /// Fatal if the map is full.
    pub(crate) async fn store(&self, letters: Vec<DeadLetter>) -> Fallible<()> {
        if !letters.is_empty()
            && let Some(full) = self.refusal().await?
        {
            return Err(Fault::Fatal(full));
        }
        Ok(self.put(letters).await?)
    }

    /// The same, whether or not the map is full.
    pub(crate) async fn put(&self, mut letters: Vec<DeadLetter>) -> Result<()> {
        letters.iter_mut().for_each(|letter| letter.record.truncate(DeadLetter::RECORD_BYTES));
        self.allowance.lock().spend(&letters);
        for letters in letters.chunks(LETTERS_PER_CALL) {
            let partitions = letters.iter().map(|letter| Ok(self.grid.partition_of(&letter.key()?)));
            let partitions = partitions.collect::<Result<BTreeSet<_>>>()?;
            let mut added = 0;
            gather(&self.grid, &Store { map: self.map, letters: letters.to_vec() }, partitions, |_, new| {
                added += new
            })
            .await?;
            self.status.update(|observed| observed.dead_letters += added);
        }
        Ok(())
    }

    /// The failure of the connector, if the map is full.
    pub(crate) async fn refusal(&self) -> Result<Option<Error>> {
        if !self.allowance.lock().is_spent() {
            return Ok(None);
        }
        let (rows, bytes) = usage(&self.grid, self.map).await?;
        if rows < DeadLetter::MAX_ROWS && bytes < DeadLetter::MAX_BYTES {
            *self.allowance.lock() = Allowance::new(rows, bytes, self.grid.others().len() as u64 + 1);
            return Ok(None);
        }
        let (name, mib) = (&self.name, bytes >> 20);
        Ok(Some(
            Error::conflict(format!("the map `{name}-dead` is full, with {rows} dead letters of {mib} MiB")).hint(format!(
                "find the cause with `embergrid map query {name}-dead --where true --columns error --limit 5` and correct it, empty that map with \
                 `embergrid map remove {name}-dead --where true`, then run `embergrid connector resume {name}`"
            )),
        ))
    }
}

/// The letters that a task may store before it measures their map again, which takes a call to every node.
#[derive(Default)]
struct Allowance {
    rows: u64,
    bytes: u64,
}

impl Allowance {
    /// A share of the free space of a map with so many rows and bytes. Each node may run a task of the connector, so together
    /// they are allowed an eighth of it.
    fn new(rows: u64, bytes: u64, nodes: u64) -> Self {
        let share = |limit: u64, used: u64| limit.saturating_sub(used) / (8 * nodes);
        Allowance { rows: share(DeadLetter::MAX_ROWS, rows), bytes: share(DeadLetter::MAX_BYTES, bytes) }
    }

    fn spend(&mut self, letters: &[DeadLetter]) {
        let bytes: usize = letters.iter().map(|letter| letter.error.len() + letter.record.len()).sum();
        self.rows = self.rows.saturating_sub(letters.len() as u64);
        self.bytes = self.bytes.saturating_sub(bytes as u64);
    }

    fn is_spent(&self) -> bool {
        self.rows == 0 || self.bytes == 0
    }
}

/// The rows of a map of dead letters, and their bytes.
async fn usage(grid: &Grid, map: MapId) -> Result<(u64, u64)> {
    let mut total = (0, 0);
    gather(grid, &Usage(map), grid.partitions(), |_, (rows, bytes)| {
        total = (total.0 + rows, total.1 + bytes)
    })
    .await?;
    Ok(total)
}

/// Answers the requests of other nodes from now on.
pub(crate) fn serve(grid: &Grid, net: &Net) {
    gather::serve::<Store>(grid, net);
    gather::serve::<Usage>(grid, net);
}

/// Puts letters into their map. Each partition answers how many of its letters are new.
#[derive(Clone, Serialize, Deserialize)]
struct Store {
    map: MapId,
    letters: Vec<DeadLetter>,
}

impl PartitionRequest for Store {
    const NAME: &'static str = "connectors.store_letters";
    type Part = u64;

    async fn answer(&self, grid: &Grid, partitions: Vec<PartitionId>) -> Parts<u64> {
        let store_in = |partition| async move {
            let is_here =
                |letter: &&DeadLetter| letter.key().is_ok_and(|key| grid.partition_of(&key) == partition);
            let puts = try_join_all(self.letters.iter().filter(is_here).map(|letter| self.put(grid, letter)));
            (partition, puts.await.map(|added| added.into_iter().map(u64::from).sum()))
        };
        futures_util::future::join_all(partitions.into_iter().map(store_in)).await
    }
}

impl Store {
    async fn put(&self, grid: &Grid, letter: &DeadLetter) -> Result<bool> {
        let view = grid.view();
        let schema = view.maps.get(&self.map).and_then(|map| map.map.schema());
        let schema = schema.ok_or_else(|| Error::unavailable("the map of dead letters is not there"))?;
        let value = letter.row(schema, grid.time_of_day())?.into();
        let request = Request {
            origin: Origin::default(),
            id: None,
            acknowledged_below: 0,
            fingerprint: Default::default(),
            map: self.map,
            key: letter.key()?,
            op: Op::Put { value, mode: PutMode::IfAbsent, want_old: false, ttl: None },
            deadline_us: None,
            precedence: Precedence::default(),
            turns: Vec::new(),
        };
        Ok(grid.call(request).await?.applied)
    }
}

/// Asks for the rows and bytes of a map.
#[derive(Clone, Serialize, Deserialize)]
struct Usage(MapId);

impl PartitionRequest for Usage {
    const NAME: &'static str = "connectors.letter_usage";
    type Part = (u64, u64);

    async fn answer(&self, grid: &Grid, partitions: Vec<PartitionId>) -> Parts<(u64, u64)> {
        let usage = |partition| Ok((grid.size_of(self.0, partition)?, grid.bytes_of(self.0, partition)?));
        partitions.into_iter().map(|partition| (partition, usage(partition))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stores single letters until the map is found full. Returns their number, and that of the measurements.
    fn fill(record_bytes: usize) -> (u64, u32) {
        let letter = [DeadLetter {
            id: String::new(),
            split: String::new(),
            offset: String::new(),
            error: String::new(),
            record: vec![0; record_bytes].into(),
        }];
        let (mut allowance, mut rows, mut measurements) = (Allowance::default(), 0, 0);
        loop {
            if allowance.is_spent() {
                let bytes = rows * record_bytes as u64;
                if rows >= DeadLetter::MAX_ROWS || bytes >= DeadLetter::MAX_BYTES {
                    return (rows, measurements);
                }
                (allowance, measurements) = (Allowance::new(rows, bytes, 1), measurements + 1);
            }
            allowance.spend(&letter);
            rows += 1;
        }
    }

    #[test]
    fn few_measurements_find_either_limit() {
        for (record_bytes, limit) in [(10, 10_000), (DeadLetter::RECORD_BYTES, 1024)] {
            let (rows, measurements) = fill(record_bytes);
            assert_eq!(rows, limit);
            assert!(measurements < 100, "{measurements}");
        }
    }
}
