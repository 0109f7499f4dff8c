//! Bulk load: a frame is stored in its order, or in that of its events, and the next batch is packed while the nodes score this one.

use bytes::Bytes;
use embergrid_base::row::{EmptyKeys, EventOrder, SortKey, event_order};
use embergrid_client::{Error, Key, Map, Put, Result, RetryingWriter, Scalar, TimeUnit, Timestamp};
use pyo3::prelude::*;

use crate::{
    columns::{InputColumn, OutputColumn, Packer},
    lineage::{self, Origin},
    value,
};

const BATCH_ROWS: usize = 4096;
const BATCH_BYTES: usize = 4 << 20;
/// The number of rows packed before yielding to the connections.
const YIELD_ROWS: usize = 128;

/// The keys of a frame.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub(crate) struct Keys {
    pub(crate) rows: usize,
    payloads: InputColumn,
    affinities: Option<InputColumn>,
}

impl Keys {
    pub(crate) fn get(&self, row: usize) -> Result<Key> {
        let affinity = self.affinities.as_ref().map_or(Ok(Scalar::Null), |column| column.get(row))?;
        value::key(self.payloads.get(row).map_err(|error| error.within("the key"))?, affinity)
    }

    /// Refuses a frame with several empty keys.
    pub(crate) fn check_empty(&self) -> Result<()> {
        let mut empty_keys = EmptyKeys::default();
        let mut keys = (0..self.rows).filter_map(|row| Some((row, self.get(row).ok()?)));
        keys.try_for_each(|(row, key)| {
            empty_keys.check(&key).map_err(|error| error.within(format_args!("position {row}")))
        })
    }
}

/// Rows of a frame that are stored one after the other.
#[derive(Default)]
struct Batch {
    /// For each row, why it could not be packed.
    refusals: Vec<Option<Error>>,
    packed: Vec<(Key, Bytes)>,
}

impl Batch {
    async fn pack(rows: &[usize], keys: &Keys, packer: &Packer<'_>) -> Batch {
        let (mut batch, mut bytes) = (Batch::default(), 0);
        for (count, &row) in rows.iter().take(BATCH_ROWS).enumerate() {
            if count % YIELD_ROWS == 0 {
                tokio::task::yield_now().await;
            }
            let entry = keys.get(row).and_then(|key| Ok((key, packer.pack(row)?)));
            bytes += entry.as_ref().map_or(0, |(_, packed)| packed.len());
            batch.refusals.push(entry.map(|entry| batch.packed.push(entry)).err());
            if bytes >= BATCH_BYTES {
                break;
            }
        }
        batch
    }
}

/// The position of a row, and the class and text of its error.
pub(crate) type Refusal = (usize, &'static str, String);

/// The number of rows that were stored without a score, and the position and the reason of the first.
type NullScores = (usize, usize, String);

/// Stores a frame. Returns the score columns, `with_lineage` followed by their origin; the refusals; the positions of the rows
/// that were too late for features; the number of rows that kept the features of an earlier write; and the null scores.
pub(crate) async fn put_all(
    map: Map,
    keys: Keys,
    columns: Vec<(String, InputColumn)>,
    time_unit: Option<TimeUnit>,
    with_lineage: bool,
) -> Result<(Vec<OutputColumn>, Vec<Refusal>, Vec<usize>, usize, Option<NullScores>)> {
    let schema = map.description().require_schema()?.clone();
    keys.check_empty()?;
    let packer = Packer::new(&schema, columns)?.with_time_unit(time_unit);
    let order = match &map.description().event_order {
        Some(order) => sort(order, &keys, &packer).await,
        None => (0..keys.rows).collect(),
    };
    let mut puts: Vec<_> = order.iter().zip(store(map.clone(), &order, &keys, &packer).await?).collect();
    puts.sort_unstable_by_key(|(row, _)| **row);
    let puts: Vec<_> = puts.into_iter().map(|(_, put)| put).collect();
    let scores = schema.columns().iter().filter(|column| column.is_score).map(|column| {
        let values = puts.iter().map(|put| put.as_ref().ok()?.score(&column.name));
        OutputColumn::new(&column.name, column.kind, values.map(|value| value.unwrap_or(Scalar::Null)))
    });
    let refusals = puts.iter().enumerate().filter_map(|(row, put)| {
        put.as_ref().err().map(|error| (row, error.class.name(), error.to_string()))
    });
    let late = (0..puts.len()).filter(|row| puts[*row].as_ref().is_ok_and(|put| put.too_late));
    let mut table: Vec<_> = scores.collect();
    if with_lineage {
        let origins: Vec<_> =
            puts.iter().map(|put| put.as_ref().map(Origin::of_put).unwrap_or_default()).collect();
        table.extend(
            map.description().bindings.iter().flat_map(|binding| lineage::columns(binding, &origins)),
        );
    }
    let existed = puts.iter().flatten().filter(|put| put.overwrote).count();
    Ok((table, refusals.collect(), late.collect(), existed, null_scores(&puts)))
}

fn null_scores(puts: &[Result<Put>]) -> Option<NullScores> {
    let mut unscored =
        puts.iter().enumerate().filter_map(|(row, put)| Some((row, put.as_ref().ok()?.unscored.first()?)));
    let (row, first) = unscored.next()?;
    Some((1 + unscored.count(), row, first.reason.clone()))
}

/// The positions of the rows in the order of their events. It packs only their times and entities.
async fn sort(order: &EventOrder, keys: &Keys, packer: &Packer<'_>) -> Vec<usize> {
    let mut sort_keys = Vec::with_capacity(keys.rows);
    for row in 0..keys.rows {
        if row % YIELD_ROWS == 0 {
            tokio::task::yield_now().await;
        }
        let packed = packer.pack_partial(row, |column| order.reads(column));
        let sort_key = keys.get(row).and_then(|key| Ok(order.sort_key(&key, &packed?)));
        // The position of a row that cannot be packed does not matter: it is refused.
        sort_keys.push(sort_key.unwrap_or_else(|_| SortKey { time: Timestamp(i64::MIN), key: Key::from(0) }));
    }
    event_order(&sort_keys)
}

/// Stores the rows at these positions; the results come in the same order.
async fn store(map: Map, order: &[usize], keys: &Keys, packer: &Packer<'_>) -> Result<Vec<Result<Put>>> {
    let mut writer = RetryingWriter::new(map, BATCH_ROWS);
    let mut puts = Vec::with_capacity(keys.rows);
    let mut batch = Batch::pack(order, keys, packer).await;
    while puts.len() < keys.rows {
        let packing = Batch::pack(&order[puts.len() + batch.refusals.len()..], keys, packer);
        let (answers, next) = tokio::join!(writer.put_in_order(&batch.packed), packing);
        let mut answers = answers?.into_iter();
        let outage = RetryingWriter::outage(answers.as_slice());
        puts.extend(
            batch.refusals.into_iter().filter_map(|refusal| refusal.map(Err).or_else(|| answers.next())),
        );
        if let Some(outage) = outage {
            puts.resize(keys.rows, Err(outage.within("not sent")));
        }
        batch = next;
    }
    Ok(puts)
}
