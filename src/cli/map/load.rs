//! `embergrid map load`

use std::{collections::BTreeSet, fmt, io, path::Path, time::Instant};

use bytes::Bytes;
use clap::Args;
use indicatif::ProgressBar;
use serde::Serialize;
use tokio::sync::mpsc;

use super::{
    history::{self, HistoryArgs, Lines, apply_plan},
    input::Input,
};
use crate::{
    clock::now,
    command_env::CommandEnv,
    failure::Result,
    figures::{count, counted, duration},
    interrupt::Interrupt,
    job,
    output::Output,
    row_text,
    rows::{self, Fault, Line, OrderCheck, Parsed, Shape},
};
use embergrid_base::types::{self, Class, Error, Key};
use embergrid_client::{
    Description, LoadMode, LoadPlan, PastEvents, RetryingWriter, wire::v1::JobDescription,
};
use embergrid_service::report;

/// The maximum number of rows per batch. Each batch is acknowledged before the next is sent, so that a later
/// line with the same key wins.
const BATCH: usize = 2048;

/// The note for rows that already existed in a map with rolling features.
const EXISTED: &str = "they keep the features of their first write, or its nulls if it was too late, and the times of their labels; load into a new map to replace them";

/// The warning for a load that omits a row from a map with rolling features.
const LEFT_OUT: &str = "rows that were stored after one that was left out lack it in their rolling features, also once \
                        it is loaded; for exact features, load the corrected file into a new map";

/// The note for an export that is loaded into a map with score columns.
const EXPORT: &str =
    "the file is an export: its scores and decisions were not loaded; `embergrid backup` keeps them";

/// Load a CSV, JSONL or Parquet file into a map. Rows are scored if a model is bound to the map.
///
/// A file is validated in full before its first row is sent; a load from stdin stops at the first invalid
/// line. Scores and versions in a file from `map export` are ignored: the map's bindings score the rows,
/// unless the map already has them with the same inputs.
///
/// For a map with rolling features, a file is sorted by event time, then key; a large file is sorted in
/// TMPDIR. Stdin is not sorted. Rows that are too late to get features are stored and counted, and the
/// command then fails.
///
/// For a map with context, a load that begins more than the map's lateness ago needs `--history` or `--live`.
/// History is replayed only if the load reaches the end of its input.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid map load screening models/breast-cancer/data.csv --key id")]
pub(super) struct Load {
    /// The map's name.
    map: String,
    #[command(flatten)]
    input: Input,
    /// Skip and count invalid lines and refused rows instead of stopping. A stray quote, a missing column
    /// that a model reads, a full or unreachable node, a dropped map, or a column that is added meanwhile still stops the load.
    #[arg(long)]
    skip_errors: bool,
    /// Succeed even if rows were too late to get rolling features.
    #[arg(long)]
    allow_late: bool,
    #[command(flatten)]
    history: HistoryArgs,
}

/// The counters of a load.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
struct Loaded {
    read: u64,
    acknowledged: u64,
    scored: u64,
    /// Rows that were stored with a null score, and the reason for the first of them.
    unscored: u64,
    unscored_reason: Option<String>,
    skipped: u64,
    /// Acknowledged, but too late to get rolling features.
    late: u64,
    #[serde(skip)]
    first_late_line: Option<u64>,
    /// Acknowledged, but a section of their context could not be read.
    missed: u64,
    /// Rows whose reply shows that a decision is the fallback. Absent for none, because not every reply can show it.
    #[serde(skip_serializing_if = "Option::is_none")]
    fallbacks: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    export_note: Option<&'static str>,
    /// The number of rows that already existed in a map with rolling features, and the note about them.
    existed: u64,
    existed_note: Option<&'static str>,
    /// The columns that the load has changed after a window read them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    uncounted: BTreeSet<String>,
    /// The warning that rows which were skipped or refused are missing from the rolling features of the others.
    left_out_note: Option<&'static str>,
    /// The warning that replayed or served rows may lack the loaded history.
    #[serde(skip_serializing_if = "Option::is_none")]
    recompute_note: Option<String>,
    seconds: f64,
}

impl Loaded {
    fn check_late(&self) -> types::Result<()> {
        let Some(line) = self.first_late_line else { return Ok(()) };
        Err(Error::invalid(format!(
            "rows that were too late to get rolling features, and are stored with nulls for them: {}, the first in line {line}",
            count(self.late)
        ))
        .hint("load older rows before newer ones, into a new map; files are sorted, stdin and pipes are not. `--allow-late` accepts such rows"))
    }
}

impl fmt::Display for Loaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [acknowledged, scored, skipped] = [self.acknowledged, self.scored, self.skipped].map(count);
        let read = counted(self.read, "row");
        write!(f, "{read} read, {acknowledged} acknowledged, {scored} scored, {skipped} skipped, ")?;
        if self.late > 0 {
            write!(f, "{} too late for features, ", count(self.late))?;
        }
        write!(f, "in {}", duration(self.seconds))?;
        if self.missed > 0 {
            write!(
                f,
                "\n{} rows missed a read of their context: `__context` names the sections that are null",
                count(self.missed)
            )?;
        }
        if let Some(rows) = self.fallbacks {
            write!(
                f,
                "\n{} rows got the fallback decision: a rule failed, or read a missing value",
                count(rows)
            )?;
        }
        if let Some(note) = self.existed_note {
            write!(f, "\n{} rows existed: {note}", count(self.existed))?;
        }
        for note in self.left_out_note.iter().chain(&self.export_note) {
            write!(f, "\n{note}")?;
        }
        match &self.unscored_reason {
            Some(reason) => {
                write!(f, "\n{} rows have a null score, the first at {reason}", count(self.unscored))
            }
            None => Ok(()),
        }
    }
}

impl Load {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let interrupt = Interrupt::listen()?;
        let map = env.map(&self.map).await?;
        let description = map.description();
        let plan = description.plan_load(self.history.options())?;
        let (lines, total) = self.open(&description, &plan, &interrupt).await?;
        let needs_replay = plan.mode() == LoadMode::History && description.has_context;
        let mut sending = Sending {
            writer: RetryingWriter::new(map.clone(), BATCH).with_mode(plan.mode()),
            skip_errors: self.skip_errors,
            is_rolling: description.event_order.is_some(),
            has_scores: description.require_schema()?.columns().iter().any(|column| column.is_score),
            needs_replay,
            output: env.output,
            progress: env.output.progress(total, "rows"),
            loaded: Loaded::default(),
            past: description.past_events(plan.mode()),
            started: now(),
        };
        let ended = sending.all(Batches::read(lines, interrupt.clone())).await;
        sending.loaded.recompute_note = map.check_past_events(&sending.past).await;
        let loaded = sending.finish();
        row_text::warn_uncounted(env.output, &loaded.uncounted);
        if let Some(note) = &loaded.recompute_note {
            env.output.note(format_args!("warning: {note}"));
        }
        // Replayed windows are final, so a load that has stopped is not replayed: they would lack the rest of its rows.
        let replayed = match ended {
            Ok(()) if needs_replay && !self.history.no_replay => {
                history::replay(env, &map, interrupt).await.map(Some)
            }
            ended => ended.map(|()| None),
        };
        let replay = replayed.as_ref().ok().and_then(Option::as_ref);
        if needs_replay && replay.is_none() && loaded.acknowledged > 0 {
            env.output.note(format_args!(
                "new rows have no context and no scores yet: when all history is loaded, run `embergrid job backfill {}`",
                self.map
            ));
        }
        print(env, &loaded, replay)?;
        if replay.is_some_and(|job| job.state == "done") {
            history::note_unscored(env, &map).await;
        }
        replayed?.as_ref().map_or(Ok(()), job::check_outcome)?;
        Ok(if self.allow_late { Ok(()) } else { loaded.check_late() }?)
    }

    /// The lines to send, in order. A file is validated first, which gives their number.
    async fn open(
        &self,
        map: &Description,
        plan: &LoadPlan,
        interrupt: &Interrupt,
    ) -> Result<(Lines, Option<u64>)> {
        let shape = Shape { writable: plan.writable().to_vec(), ..self.input.shape(map)? };
        let (file, format) = (&self.input.file, self.input.format()?);
        if rows::is_stream(file) {
            let lines = match rows::is_stdin(file) {
                true => rows::read(Box::new(io::stdin()), format, &shape)?,
                false => rows::read_path(file, format, &shape)?,
            };
            return Ok((apply_plan(lines, plan, LoadPlan::check_age, 1), None));
        }
        let lines =
            apply_plan(rows::read_path(file, format, &shape)?, plan, LoadPlan::check_times, usize::MAX);
        let mut order = map.event_order.clone().map(OrderCheck::new);
        let inspect = |line: &Line| order.iter_mut().for_each(|order| order.push(line));
        let total = Batches::read(lines, interrupt.clone()).check(file, self.skip_errors, inspect).await?;
        let mut lines = apply_plan(rows::read_path(file, format, &shape)?, plan, LoadPlan::check_times, 0);
        if let Some(order) = order {
            lines = order.sort(lines);
        }
        Ok((lines, Some(total)))
    }
}

/// Prints the counters of a load, with the job that has replayed it.
fn print(env: &CommandEnv, loaded: &Loaded, replay: Option<&JobDescription>) -> io::Result<()> {
    #[derive(Serialize)]
    struct Replayed<'a> {
        #[serde(flatten)]
        loaded: &'a Loaded,
        replay: report::Job,
    }
    let Some(replay) = replay else { return env.output.answer(loaded, loaded) };
    let object = Replayed { loaded, replay: replay.clone().into() };
    env.output.answer(&object, format_args!("{loaded}\n{}", job::text(replay)))?;
    job::note_refusal(env, replay);
    Ok(())
}

/// Adds the file name and a hint to the error of an invalid line.
fn broken(error: Error, file: &Path) -> Error {
    let error = error.within(file.display());
    match error.hint {
        Some(_) => error,
        None => error.hint("nothing was sent; `--skip-errors` skips invalid lines"),
    }
}

/// The lines of a file, read ahead on a separate thread, so that a blocking read from a terminal or pipe does
/// not delay Ctrl-C.
pub(super) struct Batches<T = Parsed> {
    lines: mpsc::Receiver<T>,
    interrupt: Interrupt,
}

impl<L: Send + 'static> Batches<std::result::Result<L, Fault>> {
    /// Validates the whole file before anything is sent. Calls `inspect` on each valid line, and returns their number.
    pub(super) async fn check(
        mut self,
        file: &Path,
        skip_errors: bool,
        mut inspect: impl FnMut(&L),
    ) -> Result<u64> {
        let mut total = 0;
        loop {
            let batch = self.next().await?;
            if batch.is_empty() {
                return Ok(total);
            }
            for line in batch {
                match line {
                    Ok(line) => {
                        total += 1;
                        inspect(&line);
                    }
                    Err(Fault::Line(_)) if skip_errors => {}
                    Err(Fault::Line(error)) => return Err(broken(error, file).into()),
                    Err(Fault::File(error)) => return Err(error.within(file.display()).into()),
                }
            }
        }
    }
}

impl<T: Send + 'static> Batches<T> {
    pub(super) fn read(mut lines: Box<dyn Iterator<Item = T> + Send>, interrupt: Interrupt) -> Self {
        let (sender, receiver) = mpsc::channel(2 * BATCH);
        // The thread is detached: if it blocks on input forever, it ends with the process.
        std::thread::spawn(move || lines.try_for_each(|line| sender.blocking_send(line)));
        Batches { lines: receiver, interrupt }
    }

    /// Returns the lines read so far, without waiting for a slow source to fill a batch. An empty batch means
    /// the end of the input.
    pub(super) async fn next(&mut self) -> Result<Vec<T>> {
        let mut batch = Vec::new();
        tokio::select! {
            biased;
            () = self.interrupt.wait() => Err(Error::unavailable("stopped before the end of the file")
                .hint("acknowledged rows are stored; run the command again to write the rest")
                .into()),
            _ = self.lines.recv_many(&mut batch, BATCH) => Ok(batch),
        }
    }
}

/// A load in progress.
struct Sending {
    writer: RetryingWriter,
    skip_errors: bool,
    is_rolling: bool,
    has_scores: bool,
    /// Whether null scores are expected, because a replay computes them.
    needs_replay: bool,
    output: Output,
    progress: ProgressBar,
    loaded: Loaded,
    past: PastEvents,
    started: Instant,
}

impl Sending {
    async fn all(&mut self, mut batches: Batches) -> Result {
        loop {
            let batch = batches.next().await?;
            if batch.is_empty() {
                return Ok(());
            }
            let mut rows = Vec::with_capacity(batch.len());
            for line in batch {
                self.loaded.read += 1;
                match line {
                    Ok(line) => rows.push(line),
                    Err(fault) => {
                        // Send the rows that precede the invalid line.
                        self.send(std::mem::take(&mut rows)).await?;
                        match fault {
                            Fault::Line(error) => self.skip(error)?,
                            Fault::File(error) => return Err(error.into()),
                        }
                    }
                }
            }
            self.send(rows).await?;
        }
    }

    /// Sends rows and waits for all replies.
    async fn send(&mut self, rows: Vec<Line>) -> Result {
        if self.has_scores && rows.iter().any(|line| line.is_export) {
            self.loaded.export_note = Some(EXPORT);
        }
        let numbers: Vec<u64> = rows.iter().map(|line| line.number).collect();
        let entries: Vec<(Key, Bytes)> = rows.into_iter().map(|line| (line.key, line.row.into())).collect();
        let answers = self.writer.put_in_order(&entries).await?;
        let mut refusals = Vec::new();
        for ((number, answer), (key, row)) in numbers.into_iter().zip(answers).zip(&entries) {
            match answer {
                Ok(put) => {
                    self.loaded.acknowledged += 1;
                    self.loaded.scored += u64::from(put.is_scored());
                    self.loaded.missed += u64::from(put.missed);
                    if put.has_fallback() {
                        *self.loaded.fallbacks.get_or_insert(0) += 1;
                    }
                    if let Some(unscored) = put.unscored.first().filter(|_| !self.needs_replay) {
                        self.loaded.unscored += 1;
                        self.loaded
                            .unscored_reason
                            .get_or_insert_with(|| format!("line {number}: {}", unscored.reason));
                    }
                    if put.overwrote {
                        self.loaded.existed += 1;
                        self.loaded.existed_note = Some(EXISTED);
                        self.loaded.uncounted.extend(put.uncounted.iter().cloned());
                    }
                    self.past.record(key, row, !put.overwrote);
                    if put.too_late {
                        self.loaded.late += 1;
                        self.loaded.first_late_line.get_or_insert(number);
                    }
                }
                Err(error) => {
                    // Later rows of the batch may be stored even if the load stops here.
                    self.note_left_out(&error);
                    refusals.push(error.within(format_args!("line {number}")));
                }
            }
        }
        self.progress.set_position(self.loaded.acknowledged);
        // The map would refuse all further rows too.
        if let Some(outdated) = refusals.iter().find(|refusal| refusal.class == Class::Outdated) {
            let hint = "acknowledged rows are stored; run the command again to write the rest";
            return Err(outdated.clone().hint(hint).into());
        }
        // Count every reply before the first refusal stops the load.
        refusals.into_iter().try_for_each(|refusal| self.skip(refusal))
    }

    /// Counts a skipped row, or returns its error to stop the load.
    fn skip(&mut self, error: Error) -> Result {
        if !self.skip_errors || !error.concerns_row() {
            return Err(error.into());
        }
        self.loaded.skipped += 1;
        self.note_left_out(&error);
        self.progress.suspend(|| self.output.note(format_args!("skipped {}", error.message)));
        Ok(())
    }

    /// Adds the warning that a row is missing from the rolling features of later rows. A transient error needs
    /// none, because the later rows of its entity are then withheld too.
    fn note_left_out(&mut self, error: &Error) {
        if self.is_rolling && !error.is_transient() {
            self.loaded.left_out_note = Some(LEFT_OUT);
        }
    }

    fn finish(self) -> Loaded {
        self.progress.finish_and_clear();
        let seconds = (self.started.elapsed().as_secs_f64() * 1e3).round() / 1e3;
        Loaded { seconds, ..self.loaded }
    }
}
