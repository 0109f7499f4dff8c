//! Bulk load: a frame is stored in its order, or in that of its events, and the next batch is packed while the nodes score this one.

use std::collections::BTreeSet;

use bytes::Bytes;
use embergrid_base::row::{
    EmptyKeys, EventOrder, SortKey, enrichment::label_time, event_order, with_affinity,
};
use embergrid_client::{
    Client, Description, Error, Key, LoadMode, LoadOptions, LoadPlan, Map, PastEvents, Put, Result,
    RetryingWriter, Row, RowRef, Scalar, Schema, TimeUnit, Timestamp, uncounted_warning,
};
use pyo3::prelude::*;

use crate::{
    backfill,
    columns::{InputColumn, Packer},
    scores::Scores,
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
    async fn pack(plan: &LoadPlan, rows: &[usize], keys: &Keys, packer: &Packer<'_>) -> Batch {
        let (mut batch, mut bytes) = (Batch::default(), 0);
        for (count, &row) in rows.iter().take(BATCH_ROWS).enumerate() {
            if count % YIELD_ROWS == 0 {
                tokio::task::yield_now().await;
            }
            let entry = keys.get(row).and_then(|key| {
                let packed = packer.pack(row)?;
                Ok((key, plan.date_labels(&packed)?.map_or(packed, Bytes::from)))
            });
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

/// The arguments of `put_all` that concern history.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub(crate) struct HistoryOptions {
    history: Option<bool>,
    label_delay: Option<String>,
    replay: bool,
}

impl HistoryOptions {
    fn parse(&self) -> Result<LoadOptions> {
        let mode = match self.history {
            None => LoadMode::Auto,
            Some(true) => LoadMode::History,
            Some(false) => LoadMode::Live,
        };
        let label_delay = self.label_delay.as_deref().map(LoadOptions::parse_label_delay).transpose();
        Ok(LoadOptions { mode, label_delay: label_delay.map_err(|error| error.within("label_delay"))? })
    }
}

/// The report of a load. Rows are named by their positions.
#[derive(IntoPyObject)]
pub(crate) struct LoadReport {
    scores: Scores,
    refusals: Vec<Refusal>,
    /// The rows that were too late for features.
    late: Vec<usize>,
    /// The rows that missed a read of their context.
    missed: Vec<usize>,
    /// The number of rows that kept the features of an earlier write.
    existed: usize,
    /// A warning for each changed column that windows have read.
    warnings: Vec<String>,
    /// Whether the rows still await their replay.
    is_pending: bool,
    /// The number of rows that the replay has refused, and the first reason.
    unreplayed: Option<(u64, String)>,
    /// The warning that replayed or served rows may lack the loaded history.
    recompute_note: Option<String>,
}

impl LoadReport {
    fn new(puts: &[Result<Put>], scores: Scores, is_pending: bool) -> Self {
        let uncounted = BTreeSet::from_iter(puts.iter().flatten().flat_map(|put| &put.uncounted));
        let positions = |is_wanted: fn(&Put) -> bool| {
            Vec::from_iter((0..puts.len()).filter(|row| puts[*row].as_ref().is_ok_and(is_wanted)))
        };
        let refusals = puts.iter().enumerate().filter_map(|(row, put)| {
            put.as_ref().err().map(|error| (row, error.class.name(), error.to_string()))
        });
        LoadReport {
            scores,
            refusals: refusals.collect(),
            late: positions(|put| put.too_late),
            missed: positions(|put| put.missed),
            existed: puts.iter().flatten().filter(|put| put.overwrote).count(),
            warnings: uncounted.into_iter().map(|column| uncounted_warning(column)).collect(),
            is_pending,
            unreplayed: None,
            recompute_note: None,
        }
    }
}

/// Stores a frame. History is replayed only if no row was refused, because a replay never corrects a replayed row.
pub(crate) async fn put_all(
    (client, map): (Client, Map),
    keys: Keys,
    columns: Vec<(String, InputColumn)>,
    time_unit: Option<TimeUnit>,
    with_lineage: bool,
    options: HistoryOptions,
) -> Result<LoadReport> {
    let description = map.description();
    let (schema, plan) = (description.require_schema()?, description.plan_load(options.parse()?)?);
    keys.check_empty()?;
    let packer = Packer::new(schema, columns)?.with_time_unit(time_unit).with_writable(plan.writable());
    check(&description, &plan, &keys, &packer).await?;
    let order = match &description.event_order {
        Some(order) => sort(order, &keys, &packer).await,
        None => (0..keys.rows).collect(),
    };
    let mut past = description.past_events(plan.mode());
    let mut puts: Vec<_> =
        order.iter().zip(store(map.clone(), &plan, &order, &keys, &packer, &mut past).await?).collect();
    let recompute_note = map.check_past_events(&past).await;
    puts.sort_unstable_by_key(|(row, _)| **row);
    let puts: Vec<_> = puts.into_iter().map(|(_, put)| put).collect();
    let is_pending = plan.mode() == LoadMode::History && description.has_context;
    if !(is_pending && options.replay && puts.iter().all(Result::is_ok)) {
        let scores = Scores::of_puts(&map.description(), &puts, with_lineage)?;
        return Ok(LoadReport { recompute_note, ..LoadReport::new(&puts, scores, is_pending) });
    }
    let unreplayed = backfill::run(&client, &map, false).await?;
    let rows = match description.bindings.is_empty() {
        true => vec![None; keys.rows],
        false => read_back(&map, schema, &keys, &packer).await?,
    };
    let scores = Scores::of_rows(&map.description(), &rows, with_lineage)?;
    Ok(LoadReport { unreplayed, recompute_note, ..LoadReport::new(&puts, scores, false) })
}

/// Refuses a frame whose times or labels do not fit the plan, or history with a malformed row, before anything is stored. Rows
/// that are left out would be too late for their entities' windows when they are loaded afterwards.
async fn check(map: &Description, plan: &LoadPlan, keys: &Keys, packer: &Packer<'_>) -> Result<()> {
    if !map.has_context && map.labels.is_empty() {
        return Ok(());
    }
    let schema = map.require_schema()?;
    let labels =
        map.labels.iter().flat_map(|label| [schema.column(label), schema.column(&label_time(label))]);
    let wanted =
        Vec::from_iter(labels.chain([map.event_order.as_ref().map(EventOrder::time_column)]).flatten());
    for row in 0..keys.rows {
        if row % YIELD_ROWS == 0 {
            tokio::task::yield_now().await;
        }
        let within = |error: Error| error.within(format_args!("position {row}"));
        let packed = if plan.mode() == LoadMode::History {
            keys.get(row).and_then(|_| packer.pack(row)).map_err(within)?
        } else {
            // A live row that cannot be packed is refused individually.
            let Ok(packed) = packer.pack_partial(row, |column| wanted.contains(&column)) else { continue };
            packed.into()
        };
        let dated = plan.check_times(&packed).and_then(|()| plan.date_labels(&packed));
        dated.map_err(within)?;
    }
    Ok(())
}

/// Reads the stored rows of a frame, in its order.
async fn read_back(map: &Map, schema: &Schema, keys: &Keys, packer: &Packer<'_>) -> Result<Vec<Option<Row>>> {
    let mut rows = Vec::with_capacity(keys.rows);
    for first in (0..keys.rows).step_by(BATCH_ROWS) {
        let mut batch = Vec::with_capacity(BATCH_ROWS);
        for row in first..keys.rows.min(first + BATCH_ROWS) {
            let packed = packer.pack_partial(row, |column| schema.affinity() == Some(column))?;
            batch.push(with_affinity(keys.get(row)?, RowRef::trusted(schema, &packed)?)?);
        }
        for row in map.get_all_raw(batch).await? {
            rows.push(row?);
        }
    }
    Ok(rows)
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
async fn store(
    map: Map,
    plan: &LoadPlan,
    order: &[usize],
    keys: &Keys,
    packer: &Packer<'_>,
    past: &mut PastEvents,
) -> Result<Vec<Result<Put>>> {
    let mut writer = RetryingWriter::new(map, BATCH_ROWS).with_mode(plan.mode());
    let mut puts = Vec::with_capacity(keys.rows);
    let mut batch = Batch::pack(plan, order, keys, packer).await;
    while puts.len() < keys.rows {
        let packing = Batch::pack(plan, &order[puts.len() + batch.refusals.len()..], keys, packer);
        let (answers, next) = tokio::join!(writer.put_in_order(&batch.packed), packing);
        let mut answers = answers?.into_iter();
        for (answer, (key, row)) in answers.as_slice().iter().zip(&batch.packed) {
            if let Ok(put) = answer {
                past.record(key, row, !put.overwrote);
            }
        }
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
