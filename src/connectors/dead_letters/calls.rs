//! The calls between nodes that edit, measure, list and read dead letters, the records that a connector has
//! given up.
//!
//! Dead letters are rows of a map, so they are spread over all partitions. Each operation here is a function
//! for the caller together with a [`PartitionRequest`]: [`gather()`] sends the request to the primaries of
//! the partitions, and passes each partition's answer back to the function.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use embergrid_base::row::Patch;
use embergrid_core::{
    ingest::{DeadLetter, Envelope, Place},
    partition::{Op, PutMode, ReplyTo, Request},
    store::{Cursor, Record},
};
use embergrid_net::{Lane, Net};
use embergrid_node::runtime::Grid;
use embergrid_service::gather::{self, PartitionRequest, Parts, gather};
use embergrid_types::{Key, MapId, PartitionId, Precedence, Result, Timestamp};
use futures_util::future::{join_all, try_join_all};
use serde::{Deserialize, Serialize};

/// Maximum edits per call.
const EDITS_PER_CALL: usize = 256;
/// A call takes no further edit once its edits have this many bytes.
const BYTES_PER_CALL: usize = 2 << 20;
/// Maximum rows that one call reads. It is small because a row may be as large as 1 MiB.
const READS_PER_CALL: usize = 8;
/// Maximum letters in a listing. The map's own limit is no bound, since users may put any number of rows into
/// it.
pub(super) const MAX_LISTED: usize = 2 * DeadLetter::MAX_ROWS as usize;

/// Registers the handlers with which this node answers these requests.
pub(crate) fn serve(grid: &Grid, net: &Net) {
    gather::serve::<EditLetters>(grid, net);
    gather::serve::<Usage>(grid, net);
    gather::serve::<List>(grid, net);
    gather::serve::<ReadKeys>(grid, net);
}

/// An idempotent change of one letter.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Edit {
    /// Stores this row, unless the letter exists already.
    Add(Bytes),
    /// Replaces the letter's error, if the letter still exists.
    Explain(Patch),
    Remove,
}

impl Edit {
    fn size(&self) -> usize {
        match self {
            Edit::Add(row) => row.len(),
            Edit::Explain(patch) => patch.size(),
            Edit::Remove => 0,
        }
    }

    fn into_op(self) -> Op {
        match self {
            Edit::Add(value) => Op::Put { value, mode: PutMode::IfAbsent, want_old: false, ttl: None },
            Edit::Explain(patch) => Op::Patch(patch),
            Edit::Remove => Op::Remove { expected: None, want_old: false },
        }
    }
}

/// Commits edits, in as many calls as their size needs. Returns the number of edits that had an effect.
pub(super) async fn edit(grid: &Grid, map: MapId, edits: Vec<(Key, Edit)>) -> Result<u64> {
    let mut rest = edits.into_iter();
    let mut applied = 0;
    while rest.len() > 0 {
        let mut edits = Vec::new();
        let mut partitions = BTreeSet::new();
        let mut bytes = 0;
        while edits.len() < EDITS_PER_CALL
            && bytes < BYTES_PER_CALL
            && let Some((key, edit)) = rest.next()
        {
            bytes += edit.size();
            partitions.insert(grid.partition_of(&key));
            edits.push((key, edit));
        }

        gather(grid, &EditLetters { map, edits }, partitions, |_, count| applied += count).await?;
    }
    Ok(applied)
}

#[derive(Clone, Serialize, Deserialize)]
struct EditLetters {
    map: MapId,
    edits: Vec<(Key, Edit)>,
}

impl PartitionRequest for EditLetters {
    const NAME: &'static str = "connectors.edit_letters";
    type Part = u64;

    async fn answer(&self, grid: &Grid, partitions: Vec<PartitionId>) -> Parts<u64> {
        let edit_in = |partition| async move { (partition, self.edit_in(grid, partition).await) };
        join_all(partitions.into_iter().map(edit_in)).await
    }
}

impl EditLetters {
    /// Applies the edits whose keys belong to `partition`, and counts those that had an effect.
    async fn edit_in(&self, grid: &Grid, partition: PartitionId) -> Result<u64> {
        let mut calls = Vec::new();
        for (key, edit) in self.edits.iter().filter(|(key, _)| grid.partition_of(key) == partition) {
            calls.push(grid.call(Request {
                reply_to: ReplyTo::default(),
                id: None,
                acknowledged_below: 0,
                fingerprint: Default::default(),
                map: self.map,
                key: key.clone(),
                op: edit.clone().into_op(),
                deadline_us: None,
                precedence: Precedence::default(),
                ranks: Vec::new(),
                is_bulk: false,
            }));
        }

        let outcomes = try_join_all(calls).await?;
        Ok(outcomes.iter().filter(|outcome| outcome.applied).count() as u64)
    }
}

/// Measures a map of dead letters. Returns its number of rows and its size in bytes.
pub(super) async fn usage(grid: &Grid, map: MapId) -> Result<(u64, u64)> {
    let mut total_rows = 0;
    let mut total_bytes = 0;
    gather(grid, &Usage(map), grid.partitions(), |_, (rows, bytes)| {
        total_rows += rows;
        total_bytes += bytes;
    })
    .await?;
    Ok((total_rows, total_bytes))
}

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

/// The letters that a retry has yet to try.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Remainder {
    /// The last letter that was listed already, if any.
    pub(super) after: Option<(Place, Key)>,
    /// The time at which the retry started. Letters that were stored later are left out, so that the retry
    /// ends.
    pub(super) until: Timestamp,
}

/// The size of each letter in bytes, ordered by the place of its record and then by its key. A place is a
/// split (such as a file or a topic partition) and an offset in it.
pub(super) type Listing = BTreeMap<(Place, Key), usize>;

/// Lists the first [`MAX_LISTED`] letters of a remainder.
pub(super) async fn list(grid: &Grid, map: MapId, remainder: Remainder) -> Result<Listing> {
    let mut all = Listing::new();
    let merge = |_, part: Listing| {
        for (letter, size) in part {
            keep_first(&mut all, letter, size);
        }
    };
    gather(grid, &List { map, remainder }, grid.partitions(), merge).await?;
    Ok(all)
}

/// Adds a letter to a listing, which keeps only its first [`MAX_LISTED`] letters.
fn keep_first(listing: &mut Listing, letter: (Place, Key), size: usize) {
    listing.insert(letter, size);
    if listing.len() > MAX_LISTED {
        listing.pop_last();
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct List {
    map: MapId,
    remainder: Remainder,
}

impl PartitionRequest for List {
    const NAME: &'static str = "connectors.list_letters";
    const LANE: Lane = Lane::Bulk;
    type Part = Listing;

    async fn answer(&self, grid: &Grid, partitions: Vec<PartitionId>) -> Parts<Listing> {
        let mut parts = Vec::new();
        for partition in partitions {
            parts.push((partition, self.list_in(grid, partition)));
            tokio::task::yield_now().await;
        }
        parts
    }
}

impl List {
    fn list_in(&self, grid: &Grid, partition: PartitionId) -> Result<Listing> {
        let view = grid.view();
        let Remainder { after, until } = &self.remainder;
        let schema = view.maps.get(&self.map).and_then(|map| map.map.schema()).ok_or_else(super::no_map)?;

        let mut listing = Listing::new();
        let mut cursor = Some(Cursor::default());
        while let Some(from) = cursor {
            let shard = grid.scan(self.map, partition, from)?;
            for row in &shard.records {
                // The envelope is the letter's metadata, such as its place and time. A row without a readable
                // one, such as a row that a user has put there, is listed too, at the first place. The retry
                // then reports it as failed.
                let (place, time) = match Envelope::peek(schema, row) {
                    Some(envelope) => (envelope.place, envelope.postmark.time),
                    None => (Place::default(), *until),
                };
                let letter = (place, Key::from_packed(row.key())?);
                if time <= *until && after.as_ref() < Some(&letter) {
                    keep_first(&mut listing, letter, row.size());
                }
            }
            cursor = shard.next;
        }
        Ok(listing)
    }
}

/// Reads the committed rows of `keys` from a map. The result is in the order of `keys`.
pub(crate) async fn read(grid: &Grid, map: MapId, keys: &[Key]) -> Result<Vec<Option<Record>>> {
    let mut rows = vec![None; keys.len()];
    for (keys, rows) in keys.chunks(READS_PER_CALL).zip(rows.chunks_mut(READS_PER_CALL)) {
        let partitions: BTreeSet<_> = keys.iter().map(|key| grid.partition_of(key)).collect();
        let store = |_, part: Vec<(usize, Option<Record>)>| {
            for (index, row) in part {
                rows[index] = row;
            }
        };
        gather(grid, &ReadKeys { map, keys: keys.to_vec() }, partitions, store).await?;
    }
    Ok(rows)
}

#[derive(Clone, Serialize, Deserialize)]
struct ReadKeys {
    map: MapId,
    keys: Vec<Key>,
}

impl PartitionRequest for ReadKeys {
    const NAME: &'static str = "connectors.read_keys";
    const LANE: Lane = Lane::Bulk;
    /// The rows of one partition, each with the index of its key in `keys`.
    type Part = Vec<(usize, Option<Record>)>;

    async fn answer(&self, grid: &Grid, partitions: Vec<PartitionId>) -> Parts<Self::Part> {
        let read_in = |partition| -> Result<Self::Part> {
            let mut rows = Vec::new();
            for (index, key) in self.keys.iter().enumerate() {
                if grid.partition_of(key) == partition {
                    rows.push((index, grid.read(partition, self.map, key)?));
                }
            }
            Ok(rows)
        };
        partitions.into_iter().map(|partition| (partition, read_in(partition))).collect()
    }
}
