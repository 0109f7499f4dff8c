//! `embergrid map export`: streams the result of a query into a file or to stdout.
//!
//! A regular file is written under a temporary name, so a failed export leaves the old one intact.

use std::{
    io::{self, BufWriter, IsTerminal, Write},
    path::{Path, PathBuf},
    sync::{Arc, LazyLock},
};

use clap::Args;
use embergrid_base::row::CREATED;
use embergrid_client::{ArchiveOptions, Cause, Description, OnProgress, Row, Rows, Unscored};
use embergrid_row_files::{ExportedMap, Exporter, Format, unwritable};
use embergrid_types::{Error, Key, visible};
use indicatif::ProgressBar;
use serde::Serialize;
use serde_json::json;

use crate::{
    command_env::CommandEnv,
    failure::Result,
    figures::count,
    interrupt::Interrupt,
    output_file::{self, OutputFile},
    params::Params,
    rows::FormatArg,
};

/// The progress bar shows the number of written rows in steps of this many.
const ROWS_PER_MESSAGE: u64 = 10_000;

/// Export a map's rows and scores as CSV, JSONL or Parquet.
///
/// Use the file as training data, or read it back with `map load`. Columns that begin with `__` hold
/// metadata, such as the model version behind each score.
///
/// The export is not a consistent snapshot, and omits the rows' expiry times. For a map with rolling
/// features, the command sorts all rows in memory.
///
/// For a map with an archive, it exports the whole history with the latest labels, in no order. The node
/// computes the features that archived rows lack.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  embergrid map export screening screening.csv --where \"malignant > :risk\" \
                  --param risk=0.9"
)]
pub(super) struct Export {
    /// The map's name.
    map: String,
    /// The file, or `-` for stdout. An existing file is replaced only when the new one is complete.
    #[arg(value_name = "FILE|-", default_value = "-")]
    file: PathBuf,
    /// The file's format [default: from its extension; for stdout CSV, or JSONL with `--json`].
    #[arg(long, value_enum)]
    format: Option<FormatArg>,
    /// Export only the rows that match this SQL condition.
    #[arg(long = "where", value_name = "EXPR")]
    predicate: Option<String>,
    #[command(flatten)]
    params: Params,
    /// Export only the rows in memory, although the map has an archive.
    #[arg(long)]
    in_memory: bool,
    /// For a map with an archive, compute all windows again by event time. No stored row changes.
    #[arg(long, conflicts_with = "in_memory")]
    recompute: bool,
}

impl Export {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let is_stdout = output_file::is_stdout(&self.file);
        let format = match self.format {
            Some(format) => format.into(),
            None if !is_stdout => Format::of(&self.file)?,
            None if env.output.json() => Format::Jsonl,
            None => Format::Csv,
        };
        if is_stdout && format == Format::Parquet && io::stdout().is_terminal() {
            let error = Error::invalid("Parquet is binary, and stdout is a terminal");
            return Err(error.hint("give a file, or redirect the output").into());
        }

        let predicate = self.params.sql(self.predicate.as_deref().unwrap_or_default())?;
        let map = env.map(&self.map).await?;
        let exporter = Exporter::new(exported_map(&map.description())?, format)?;
        let rows = if self.recompute || (map.description().has_archive && !self.in_memory) {
            let options = ArchiveOptions { recompute: self.recompute, limit: None };
            let progress = ArchiveBar::new(env);
            let rows = map.query_archive(predicate, &options).await?.on_progress(progress.on_progress());
            Input::Archive(rows, progress)
        } else {
            Input::Memory(map.query(predicate, None).await?)
        };

        if is_stdout {
            write(rows, exporter, io::stdout(), io::stdout().is_terminal()).await?.note(env);
            return Ok(());
        }

        let written = self.write_file(rows, exporter).await?;
        written.note(env);
        let shown = self.file.display().to_string();
        let text = format!("wrote {} rows to {shown}", count(written.rows));
        let object = json!({ "rows": written.rows, "file": shown, "unscored": written.unscored });
        Ok(env.output.answer(&object, text)?)
    }

    async fn write_file(&self, rows: Input, exporter: Exporter) -> Result<Summary> {
        let failed = |error| unwritable(&self.file, &error);
        let output = OutputFile::create(&self.file).map_err(failed)?;
        let writing = write(rows, exporter, output.file(), output.file().is_terminal());
        let written = interruptible(&output, &self.file, writing).await?;
        output.commit().map_err(failed)?;
        Ok(written)
    }
}

/// Awaits the `writing` of an output file. A signal ends it with an error, because it would otherwise leave
/// the temporary file behind.
pub(super) async fn interruptible<T>(
    output: &OutputFile,
    path: &Path,
    writing: impl Future<Output = Result<T>>,
) -> Result<T> {
    if matches!(output, OutputFile::Stream(_)) {
        return writing.await;
    }

    let mut interrupt = Interrupt::listen()?;
    tokio::select! {
        written = writing => written,
        () = interrupt.wait() => {
            Err(Error::unavailable(format!("interrupted: {} is unchanged", path.display())).into())
        }
    }
}

/// Writes an encoded line or row group. Values are untrusted, so control characters are escaped on a
/// terminal.
pub(super) fn emit(out: &mut impl Write, bytes: &[u8], is_terminal: bool) -> io::Result<()> {
    if !is_terminal || bytes.is_empty() {
        return out.write_all(bytes);
    }
    let line = String::from_utf8_lossy(bytes.strip_suffix(b"\n").unwrap_or(bytes));
    writeln!(out, "{}", visible(&line))
}

/// The rows of an export.
enum Input {
    Memory(Rows),
    Archive(Rows, ArchiveBar),
}

/// Shows how far the node has come with reading an archive. It appears with the first report, and goes when
/// it is dropped.
pub(super) struct ArchiveBar(Arc<LazyLock<ProgressBar, Box<dyn FnOnce() -> ProgressBar + Send>>>);

impl ArchiveBar {
    pub(super) fn new(env: &CommandEnv) -> Self {
        let output = env.output;
        ArchiveBar(Arc::new(LazyLock::new(Box::new(move || output.progress(Some(0), "archived rows")))))
    }

    pub(super) fn on_progress(&self) -> OnProgress {
        let bar = self.0.clone();
        OnProgress::new(move |read, total| {
            bar.set_length(total);
            bar.set_position(read);
        })
    }

    fn set_message(&self, message: String) {
        self.0.set_message(message);
    }
}

impl Drop for ArchiveBar {
    fn drop(&mut self) {
        if let Some(bar) = LazyLock::get(&self.0) {
            bar.finish_and_clear();
        }
    }
}

/// The counts of an export.
#[derive(Default)]
struct Summary {
    rows: u64,
    unscored: Vec<NullScores>,
}

/// The rows that lack the scores of one binding (a model that is tied to the map) for one cause.
#[derive(Serialize)]
struct NullScores {
    rows: u64,
    /// The binding, the cause, and the reason given for the first such row.
    #[serde(flatten)]
    first: Unscored,
}

impl Summary {
    fn add(&mut self, row: &Row) {
        self.rows += 1;
        for unscored in &row.unscored {
            let is_alike =
                |first: &Unscored| first.binding == unscored.binding && first.cause == unscored.cause;
            match self.unscored.iter_mut().find(|group| is_alike(&group.first)) {
                Some(group) => group.rows += 1,
                None => self.unscored.push(NullScores { rows: 1, first: unscored.clone() }),
            }
        }
    }

    fn note(&self, env: &CommandEnv) {
        for NullScores { rows, first: Unscored { binding, cause, reason, .. } } in &self.unscored {
            let which = if *cause == Cause::Rejected { ", the first rejected with" } else { "" };
            env.output
                .note(format_args!("{} rows have null scores ({binding}){which}: {reason}", count(*rows)));
        }
    }
}

/// Describes a map for the [`Exporter`]. Fails for a plain map.
fn exported_map(map: &Description) -> Result<ExportedMap> {
    Ok(ExportedMap {
        schema: map.require_schema()?.clone(),
        key_name: map.key_name.clone(),
        key_kind: map.key_kind,
        bindings: map.scoring_bindings().map(|binding| binding.name.clone()).collect(),
    })
}

/// Adds a row to the export, and returns the bytes to write.
fn encode_row(exporter: &mut Exporter, key: &Key, row: &Row) -> Result<Vec<u8>> {
    let model_of = |binding: &str| row.lineage.iter().find(|from| from.binding.name == binding)?.model();
    Ok(exporter.push(key, row.columns()?, row.version, &model_of)?)
}

/// Writes all rows. Those of a map with rolling features are held back and sorted by their creation, so that
/// loading the file gives the same features. The rows of an archive are too many for that.
async fn write(input: Input, mut exporter: Exporter, out: impl Write, is_terminal: bool) -> Result<Summary> {
    let (mut rows, progress) = match input {
        Input::Memory(rows) => (rows, None),
        Input::Archive(rows, progress) => (rows, Some(progress)),
    };
    let mut out = BufWriter::new(out);
    let mut emit = |bytes: Vec<u8>| emit(&mut out, &bytes, is_terminal);

    emit(exporter.header())?;
    let mut written = Summary::default();
    let mut events = Vec::new();
    while let Some((key, row)) = rows.next().await? {
        written.add(&row);
        if let Some(progress) = &progress
            && written.rows.is_multiple_of(ROWS_PER_MESSAGE)
        {
            progress.set_message(format!("{} written", count(written.rows)));
        }

        match created(&row) {
            Some(created) if progress.is_none() => events.push((created, key, row)),
            _ => emit(encode_row(&mut exporter, &key, &row)?)?,
        }
    }

    events.sort_by_key(|(created, ..)| *created);
    for (_, key, row) in events {
        emit(encode_row(&mut exporter, &key, &row)?)?;
    }

    emit(exporter.finish()?)?;
    out.flush()?;
    Ok(written)
}

/// The row's position among the events of its partition; `None` unless the map has rolling features.
fn created(row: &Row) -> Option<i64> {
    let row = row.columns().ok()?;
    row.i64(row.schema().column(CREATED)?)
}
