//! `embergrid map update`

use std::{fmt, io};

use clap::Args;
use indicatif::ProgressBar;
use serde::Serialize;
use serde_json::{Value, json};

use super::{input::Input, load::Batches};
use crate::{
    command_env::CommandEnv,
    failure::Result,
    figures::{count, counted},
    interrupt::Interrupt,
    output::Output,
    row_text,
    rows::{
        Fault, ParsedPatch, PatchLine, Patches, Shape, is_stdin, is_stream, read_patches, read_patches_path,
    },
};
use embergrid_base::{
    row::enrichment::LABEL_WITHOUT_ROW,
    types::{self, Error, Key},
};
use embergrid_client::{Description, Patcher, UpdateAnswer, Updated, Updater};

/// The maximum number of keys of each kind in the JSON output. Stderr lists all of them.
const LISTED_KEYS: usize = 1_000;

/// Set some columns of existing rows from a CSV, JSONL or Parquet file; no row is created.
///
/// Each line sets the columns named in the header or in its JSON object; an empty cell sets null. Other
/// columns, rolling features and the row's expiry do not change. If a key occurs more than once, the last
/// line wins. Keys that match no row are reported, but do not fail the command. A file is validated in full
/// before its first row is sent; an update from stdin stops at the first invalid line. A refused update stops
/// the command after its batch. Changing a column that windows read gives a warning: it may be a label.
///
/// The file may omit the map's affinity column. Its lines are then held in memory while the map's keys are
/// scanned, once per GiB of lines. A key that matches several rows is reported, and none of them changes. If
/// the affinity is not a column, the scan looks only for keys that were not found as given.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid map update payments labels.csv")]
pub(super) struct Update {
    /// The map's name.
    map: String,
    #[command(flatten)]
    input: Input,
    /// Skip and count invalid lines and refused updates instead of stopping. A full or unreachable node, or a dropped map,
    /// still stops the command.
    #[arg(long)]
    skip_errors: bool,
}

/// The counters of an update. The others add up to `read`.
#[derive(Debug, Default, Serialize)]
struct Report {
    read: u64,
    updated: u64,
    absent: u64,
    ambiguous: u64,
    skipped: u64,
    /// The lines whose errors stopped the command.
    failed: u64,
    /// The updates that had no reply when the command stopped.
    unsent: u64,
    absent_keys: Vec<Value>,
    ambiguous_keys: Vec<Value>,
    /// The warning that replayed or served rows may lack the labels.
    #[serde(skip_serializing_if = "Option::is_none")]
    recompute_note: Option<String>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [updated, absent, ambiguous, skipped] =
            [self.updated, self.absent, self.ambiguous, self.skipped].map(count);
        let read = counted(self.read, "row");
        write!(
            f,
            "{read} read, {updated} updated, {absent} absent, {ambiguous} ambiguous, {skipped} skipped"
        )?;
        if self.failed + self.unsent > 0 {
            write!(f, ", {} failed, {} not sent", count(self.failed), count(self.unsent))?;
        }
        Ok(())
    }
}

impl Update {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let interrupt = Interrupt::listen()?;
        let map = env.map(&self.map).await?;
        let description = map.description();
        let total = match is_stream(&self.input.file) {
            true => None,
            false => {
                let lines = Batches::read(self.open(&description)?, interrupt.clone());
                Some(lines.check(&self.input.file, self.skip_errors, |_| ()).await?)
            }
        };
        let batches = Batches::read(self.open(&description)?, interrupt.clone());
        let mut sending = Sending {
            updater: Updater::new(map.clone())?,
            interrupt,
            skip_errors: self.skip_errors,
            output: env.output,
            progress: env.output.progress(total, "rows"),
            report: Report::default(),
        };
        let ended = sending.all(batches).await;
        sending.progress.finish_and_clear();
        row_text::warn_uncounted(env.output, sending.updater.uncounted());
        sending.report.recompute_note = map.check_past_events(sending.updater.past_events()).await;
        if let Some(note) = &sending.report.recompute_note {
            env.output.note(format_args!("warning: {note}"));
        }
        if sending.report.absent > 0 && !description.labels.is_empty() {
            env.output.note(LABEL_WITHOUT_ROW);
        }
        env.output.answer(&sending.report, &sending.report)?;
        ended
    }

    fn open(&self, map: &Description) -> types::Result<Patches> {
        let schema = map.require_schema()?;
        let (patcher, affinity) = (Patcher::new(schema.clone())?, schema.affinity());
        let shape =
            Shape { schema: patcher.schema().clone(), model_inputs: Vec::new(), ..self.input.shape(map)? };
        let format = self.input.format()?;
        if is_stdin(&self.input.file) {
            return read_patches(Box::new(io::stdin()), format, &shape, patcher, affinity);
        }
        read_patches_path(&self.input.file, format, &shape, patcher, affinity)
    }
}

/// An update in progress.
struct Sending {
    /// Tags are line numbers.
    updater: Updater<u64>,
    interrupt: Interrupt,
    skip_errors: bool,
    output: Output,
    progress: ProgressBar,
    report: Report,
}

impl Sending {
    async fn all(&mut self, mut batches: Batches<ParsedPatch>) -> Result {
        loop {
            let batch = batches.next().await?;
            if batch.is_empty() {
                self.updater.close();
                return self.send().await;
            }
            for line in batch {
                self.take(line).await?;
            }
            self.send().await?;
        }
    }

    async fn take(&mut self, line: ParsedPatch) -> Result {
        self.report.read += 1;
        match line {
            Ok(PatchLine { number, key, patch }) => {
                self.updater.push(number, key, patch);
                self.report.unsent += 1;
            }
            Err(fault) => {
                let fatal = match fault {
                    Fault::Line(error) => self.skip(error),
                    Fault::File(error) => {
                        self.report.failed += 1;
                        Some(error)
                    }
                };
                if let Some(error) = fatal {
                    // Apply the updates that precede the invalid line.
                    self.updater.close();
                    self.send().await?;
                    return Err(error.into());
                }
            }
        }
        Ok(())
    }

    /// Applies the updates that are ready, batch by batch, until one fails or the user interrupts.
    async fn send(&mut self) -> Result {
        while let Some(answers) = self.updater.next_batch().await? {
            self.record(answers)?;
            if self.interrupt.is_requested() && self.report.unsent > 0 {
                return Err(Error::unavailable("stopped before all updates were sent")
                    .hint("acknowledged updates are stored; run the command again to write the rest")
                    .into());
            }
        }
        Ok(())
    }

    /// Counts every reply of a batch. Returns the first failure, and prints the others on stderr.
    fn record(&mut self, answers: Vec<UpdateAnswer<u64>>) -> Result {
        let mut failures: Vec<Error> = Vec::new();
        for UpdateAnswer { tag: number, key, result } in answers {
            self.report.unsent -= 1;
            match result {
                Ok(updated) => self.count(number, &key, updated),
                Err(error) => {
                    let error = error.within(format_args!("line {number}"));
                    failures.extend(self.skip(error));
                }
            }
        }
        self.progress.set_position(self.report.read - self.report.unsent);
        for error in failures.iter().skip(1) {
            self.progress.suspend(|| self.output.note(format_args!("failed {}", error.message)));
        }
        failures.into_iter().next().map_or(Ok(()), |error| Err(error.into()))
    }

    fn count(&mut self, number: u64, key: &Key, updated: Updated) {
        let report = &mut self.report;
        let (total, keys, what) = match updated {
            Updated::Applied(_) => return report.updated += 1,
            Updated::Absent => (&mut report.absent, &mut report.absent_keys, "absent: no row has"),
            Updated::Ambiguous => {
                (&mut report.ambiguous, &mut report.ambiguous_keys, "ambiguous: several rows have")
            }
        };
        *total += 1;
        if keys.len() < LISTED_KEYS {
            keys.push(json!(key.payload()));
        }
        self.progress.suspend(|| self.output.note(format_args!("line {number}: {what} the key {key}")));
    }

    /// Counts a skipped line, or returns its error to stop the command.
    fn skip(&mut self, error: Error) -> Option<Error> {
        if !self.skip_errors || !error.concerns_row() {
            self.report.failed += 1;
            return Some(error);
        }
        self.report.skipped += 1;
        self.progress.suspend(|| self.output.note(format_args!("skipped {}", error.message)));
        None
    }
}
