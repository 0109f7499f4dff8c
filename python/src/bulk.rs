//! Loads and updates from a data frame, for `put_all` and `update_all` in Python.
//!
//! The frame arrives as columns. Its rows are packed for a [`Loader`], and the results are turned into
//! columns again. Rows that are loaded as *history* get their scores only when a backfill job replays them,
//! so their scores are read back after that job.

use embergrid_base::{load::BATCH_ROWS, row::with_affinity};
use embergrid_client::{
    Client, Key, LoadInput, LoadMode, LoadOptions, LoadValue, Loaded, Loader, Map, Patcher, Put, Result, Row,
    RowOutcome, RowRef, Scalar, Schema, TimeUnit, resource::Json,
};
use pyo3::prelude::*;

use crate::{
    backfill,
    columns::{InputColumn, Packer},
    progress::{Progress, Step},
    scores::Scores,
    value,
};

/// The keys of a frame. A key is a payload with an optional affinity, a value that selects its partition.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub(crate) struct Keys {
    rows: usize,
    payloads: InputColumn,
    affinities: Option<InputColumn>,
}

impl Keys {
    fn get(&self, row: usize) -> Result<Key> {
        let affinity = self.affinities.as_ref().map_or(Ok(Scalar::Null), |column| column.get(row))?;
        value::key(self.payloads.get(row).map_err(|error| error.within("the key"))?, affinity)
    }
}

/// The arguments of `put_all` and `update_all`.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub(crate) struct LoadArguments {
    update: bool,
    /// Whether the rows are history; `None` leaves the choice to the loader.
    history: Option<bool>,
    label_delay: Option<String>,
    skip_errors: Option<bool>,
    /// Whether to run the backfill after a load of history, and wait for it.
    replay: bool,
    /// Whether the result also names the model version behind each score.
    lineage: bool,
}

impl LoadArguments {
    fn parse(&self) -> Result<LoadOptions> {
        let mode = match self.history {
            _ if self.update => LoadMode::Update,
            None => LoadMode::Auto,
            Some(true) => LoadMode::History,
            Some(false) => LoadMode::Live,
        };
        let label_delay = self.label_delay.as_deref().map(LoadOptions::parse_label_delay).transpose();
        let label_delay = label_delay.map_err(|error| error.within("label_delay"))?;
        Ok(LoadOptions { mode, label_delay, skip_errors: self.skip_errors })
    }
}

/// The result of a load. Rows are named by their positions.
#[derive(Default, IntoPyObject)]
pub(crate) struct LoadedFrame {
    /// The `LoadReport` as JSON.
    report: String,
    scores: Scores,
    /// The rejected rows, each with the class and the text of its error.
    rejections: Vec<(usize, &'static str, String)>,
    /// The rows that came too late to get rolling features.
    late: Vec<usize>,
    /// The updates that found no row.
    absent: Vec<usize>,
    /// The updates whose key, given without an affinity, matches several rows.
    ambiguous: Vec<usize>,
    /// Whether the rows still await their replay.
    is_pending: bool,
    /// The number of rows that the replay has rejected, and the first reason.
    unreplayed: Option<(u64, String)>,
}

impl LoadedFrame {
    fn new(loaded: &Loaded) -> Self {
        let mut frame = LoadedFrame { report: Json::of(&loaded.report).to_string(), ..Default::default() };
        for (row, result) in loaded.results.iter().enumerate() {
            match result {
                Ok(RowOutcome::Applied(put)) if put.too_late => frame.late.push(row),
                Ok(RowOutcome::Applied(_) | RowOutcome::Queued) => {}
                Ok(RowOutcome::Absent) => frame.absent.push(row),
                Ok(RowOutcome::Ambiguous) => frame.ambiguous.push(row),
                Err(error) => frame.rejections.push((row, error.class.name(), error.to_string())),
            }
        }
        frame
    }
}

/// Writes a frame, and replays it if it is history.
pub(crate) async fn load(
    (client, map): (Client, Map),
    keys: Keys,
    columns: Vec<(String, InputColumn)>,
    time_unit: Option<TimeUnit>,
    options: LoadArguments,
    progress: Progress,
) -> Result<LoadedFrame> {
    let description = map.description();
    let schema = description.require_schema()?;
    let plan = description.plan_load(options.parse()?)?;

    let patcher = options.update.then(|| Patcher::new(schema.clone())).transpose()?;
    let assigned = Vec::from_iter(columns.iter().filter_map(|(name, _)| schema.column(name)));
    let layout = patcher.as_ref().map_or(schema, Patcher::schema);
    let packer = Packer::new(layout, columns)?.with_time_unit(time_unit).with_writable(plan.writable());
    let mut rows = (0..keys.rows).map(|row| {
        let key = keys.get(row)?;
        let packed = packer.pack(row)?;
        let Some(patcher) = &patcher else { return Ok((key, LoadValue::Row(packed))) };
        patcher.patch(key, &assigned, packed.into()).map(|(key, patch)| (key, LoadValue::Patch(patch)))
    });

    let total = keys.rows as u64;
    let mut done = 0;
    let mut on_answered = |rows: usize| {
        done += rows as u64;
        progress.report(Step { job: None, done: Some(done), total: Some(total) });
    };
    let loader = Loader::new(map.clone(), plan.clone(), LoadInput::Rows);
    let loaded = loader.run_with_progress(&mut rows, &mut on_answered).await?;

    let mut frame = LoadedFrame::new(&loaded);
    let puts = Vec::from_iter(loaded.results.into_iter().map(|result| result?.applied()));
    if options.replay && loaded.report.is_ready_for_replay() {
        // A job takes no idempotency key. `false` asks for a plain backfill, without recomputing.
        frame.unreplayed = backfill::run(&client, &map.without_idempotency_key(), false, &progress).await?;
        let rows = read_back(&map, schema, &keys, &packer, &puts).await?;
        frame.scores = Scores::of_rows(&map.description(), &rows, options.lineage)?;
    } else if !options.update {
        frame.is_pending = loaded.report.needs_replay;
        frame.scores = Scores::of_puts(&map.description(), &puts, options.lineage)?;
    }
    Ok(frame)
}

/// Reads back the stored rows of a frame, in its order, for their scores. It reads nothing if no model scores
/// the map.
async fn read_back(
    map: &Map,
    schema: &Schema,
    keys: &Keys,
    packer: &Packer<'_>,
    puts: &[Result<Put>],
) -> Result<Vec<Option<Row>>> {
    // A stored key includes the row's affinity column, which selects its partition.
    let key = |row: &usize| {
        let packed = packer.pack_partial(*row, |column| schema.affinity() == Some(column))?;
        with_affinity(keys.get(*row)?, RowRef::trusted(schema, &packed)?)
    };

    let mut rows = vec![None; keys.rows];
    let has_scores = !map.description().bindings.is_empty();
    let stored = Vec::from_iter((0..keys.rows).filter(|row| has_scores && puts[*row].is_ok()));
    for batch in stored.chunks(BATCH_ROWS) {
        let keys: Vec<_> = batch.iter().map(key).collect::<Result<_>>()?;
        for (found, row) in map.get_all_raw(keys).await?.into_iter().zip(batch) {
            rows[*row] = found?;
        }
    }
    Ok(rows)
}
