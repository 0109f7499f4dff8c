//! `embergrid map features --from`: adds to each row of a file the features that its entity had at its time.
//!
//! The file is read in parts of bounded size. Each part is one retrieval, and is written before the next one
//! is read.

use std::{
    fs::File,
    io::{self, BufWriter, IsTerminal, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use embergrid_base::row::{Kind, Scalar, rounds_integer, tuple};
use embergrid_client::{Caveats, Map, Pairs, RetrieveOptions};
use embergrid_row_files::{Encoder, Format, FrameFile, unreadable, unwritable};
use embergrid_types::{Error, Timestamp};
use serde_json::json;

use super::export::{ArchiveBar, emit, interruptible};
use crate::{
    command_env::CommandEnv,
    failure::Result,
    figures::count,
    output_file::{self, OutputFile},
    rows::{self, DialectArgs, FormatArg, choose_format},
};

/// The most rows of a part. Each part costs a scan of the map, so parts are large.
const PART_ROWS: usize = 1 << 20;
/// The bytes of values at which a part is full.
const PART_BYTES: usize = 256 << 20;

/// The options that go with `--from`.
#[derive(Debug, Args)]
pub(super) struct RetrievalArgs {
    /// Write the result to this file, in the format of its extension [default: stdout, as CSV, or as JSONL
    /// with `--json`].
    #[arg(short, long, value_name = "FILE", conflicts_with = "value")]
    output: Option<PathBuf>,
    /// The features to add [default: all of the entity].
    #[arg(long, value_name = "A,B", value_delimiter = ',', conflicts_with = "value")]
    features: Vec<String>,
    /// Put this before the name of each added column.
    #[arg(long, value_name = "TEXT", conflicts_with = "value")]
    prefix: Option<String>,
    /// The file's column of entities [default: the entity's name].
    #[arg(long, value_name = "COLUMN", conflicts_with = "value")]
    entity_column: Option<String>,
    /// The file's column of times [default: the name of the map's event time].
    #[arg(long, value_name = "COLUMN", conflicts_with = "value")]
    time_column: Option<String>,
    /// Treat each event and label as known at its stated time, and not when it arrived.
    #[arg(long, conflicts_with = "value")]
    history: bool,
    /// The format of the file that is read [default: from its extension, or CSV for stdin].
    #[arg(long, value_enum, conflicts_with = "value")]
    format: Option<FormatArg>,
    #[command(flatten)]
    dialect: DialectArgs,
}

/// A file whose rows get features.
struct OpenFile {
    map: Map,
    options: RetrieveOptions,
    frame: FrameFile,
    /// The frame's name in errors.
    frame_name: String,
    entity_column: usize,
    /// The names and the types of the added columns.
    added: Vec<(String, Kind)>,
    format: Format,
}

/// The counts of the written rows.
#[derive(Default)]
struct Summary {
    rows: u64,
    caveats: Caveats,
}

impl RetrievalArgs {
    pub(super) async fn run(self, env: &CommandEnv, map: Map, entity: Option<String>, from: &Path) -> Result {
        let output = self.output.clone().filter(|path| !output_file::is_stdout(path));
        let format = match &output {
            Some(path) => {
                Format::of(path).map_err(|error| error.hint("end it with .csv, .jsonl or .parquet"))?
            }
            None if env.output.json() => Format::Jsonl,
            None => Format::Csv,
        };
        let mut input = self.open(map, entity, from, format).await?;
        let progress = ArchiveBar::new(env);
        input.options.on_progress = Some(progress.on_progress());

        let summary = match &output {
            None => input.write(io::stdout(), io::stdout().is_terminal()).await?,
            Some(path) => {
                let failed = |error| unwritable(path, &error);
                let file = OutputFile::create(path).map_err(failed)?;
                let writing = input.write(file.file(), file.file().is_terminal());
                let summary = interruptible(&file, path, writing).await?;
                file.commit().map_err(failed)?;
                summary
            }
        };

        drop(progress);

        if let Some(warning) = summary.caveats.warning() {
            env.output.note(warning);
        }
        let Some(path) = output else { return Ok(()) };
        let shown = path.display().to_string();
        let text = format!("wrote {} rows to {shown}", count(summary.rows));
        let Caveats { incomplete, delayed } = summary.caveats;
        let object =
            json!({ "rows": summary.rows, "file": shown, "incomplete": incomplete, "delayed": delayed });
        Ok(env.output.answer(&object, text)?)
    }

    /// Opens the file, and checks its columns against the features.
    async fn open(self, map: Map, entity: Option<String>, from: &Path, format: Format) -> Result<OpenFile> {
        let options =
            RetrieveOptions { entity, features: self.features, history: self.history, on_progress: None };
        let described = map.retrieve_features(Pairs::default(), &options).await?;
        let entity_column = self.entity_column.as_deref().unwrap_or(&described.entity().name);
        let time_column = self.time_column.as_deref().unwrap_or(described.time_column());

        let frame_name = if rows::is_stdin(from) { "stdin".to_owned() } else { from.display().to_string() };
        let frame_format = choose_format(self.format, from)?;
        let dialect = self.dialect.dialect();
        let frame = if rows::is_stdin(from) {
            FrameFile::read(Box::new(io::stdin()), frame_format, &dialect, time_column)
        } else {
            let file = File::open(from).map_err(|error| unreadable(from, &error))?;
            FrameFile::open(file, frame_format, &dialect, time_column)
        };
        let frame = frame.map_err(|error| error.within(&frame_name))?;
        let entity_column =
            frame.column(entity_column, "--entity-column").map_err(|error| error.within(&frame_name))?;

        let prefix = self.prefix.unwrap_or_default();
        let mut added = Vec::new();
        for column in described.columns() {
            let name = format!("{prefix}{}", column.name);
            if frame.names().contains(&name) {
                let error = Error::invalid(format!("{frame_name} has a column `{name}` already"));
                return Err(error
                    .hint("rename the features with `--prefix`, or choose some with `--features`")
                    .into());
            }
            added.push((name, column.kind));
        }
        Ok(OpenFile { map, options, frame, frame_name, entity_column, added, format })
    }
}

impl OpenFile {
    async fn write(mut self, out: impl Write, is_terminal: bool) -> Result<Summary> {
        let mut out = BufWriter::new(out);
        let mut part = self.next_part()?;

        // Parquet needs the types in advance, so the first part decides them.
        let kinds = infer_kinds(&part, self.frame.names().len())?;
        let mut columns: Vec<_> =
            self.frame.names().iter().map(String::as_str).zip(kinds.iter().copied()).collect();
        columns.extend(self.added.iter().map(|(name, kind)| (name.as_str(), *kind)));
        let mut encoder = Encoder::new(&columns, self.format)?;

        // The header waits for the first result, so that a rejected retrieval prints nothing but its error.
        let mut header = encoder.header();
        let mut summary = Summary::default();
        while !part.is_empty() {
            let retrieved =
                self.map.retrieve_features(self.pairs(&part, summary.rows)?, &self.options).await?;
            emit(&mut out, &std::mem::take(&mut header), is_terminal)?;

            let mut rest = part.as_slice();
            for features in retrieved.rows() {
                summary.rows += 1;
                let mut values = take_row(&mut rest, kinds.len())?;
                if self.format == Format::Parquet {
                    self.cast(&mut values, &kinds, summary.rows)?;
                }
                values.extend(features);
                emit(&mut out, &encoder.push(&values)?, is_terminal)?;
            }
            summary.caveats += retrieved.caveats();
            part = self.next_part()?;
        }

        emit(&mut out, &header, is_terminal)?;
        emit(&mut out, &encoder.finish()?, is_terminal)?;
        out.flush()?;
        Ok(summary)
    }

    /// Reads the next rows, as tuples. They are empty at the end of the file.
    fn next_part(&mut self) -> Result<Vec<u8>> {
        let mut part = Vec::new();
        for _ in 0..PART_ROWS {
            let has_row = self.frame.next_row(&mut part).map_err(|error| error.within(&self.frame_name))?;
            if !has_row || part.len() >= PART_BYTES {
                break;
            }
        }
        Ok(part)
    }

    /// The entities and times of a part, which follows `rows_before` other rows.
    fn pairs(&self, mut part: &[u8], rows_before: u64) -> Result<Pairs> {
        let mut pairs = Pairs::default();
        while !part.is_empty() {
            let values = take_row(&mut part, self.frame.names().len())?;
            let time = values[self.frame.time_column()].as_i64().map(Timestamp);
            let row = rows_before + pairs.len() as u64 + 1;
            pairs
                .push(values[self.entity_column], time)
                .map_err(|error| error.within(format_args!("{}: row {row}", self.frame_name)))?;
        }
        Ok(pairs)
    }

    /// Gives the values of a row the types of their columns.
    fn cast(&self, values: &mut [Scalar<'_>], kinds: &[Kind], row: u64) -> Result {
        for ((value, kind), name) in values.iter_mut().zip(kinds).zip(self.frame.names()) {
            // An integer that a float would round stays one, and is rejected below.
            if let (Scalar::I64(number), Kind::F64) = (*value, *kind)
                && !rounds_integer(Kind::F64, number, number as f64)
            {
                *value = Scalar::F64(number as f64);
            }
            if let Some(other) = value.kind().filter(|other| other != kind) {
                let message =
                    format!("{}: row {row}: `{name}` is {other}, but {kind} in other rows", self.frame_name);
                return Err(Error::invalid(message)
                    .hint("a column of Parquet has one type: write CSV or JSONL")
                    .into());
            }
        }
        Ok(())
    }
}

fn take_row<'a>(rest: &mut &'a [u8], width: usize) -> Result<Vec<Scalar<'a>>> {
    let mut values = Vec::with_capacity(width);
    for _ in 0..width {
        values.push(tuple::take(rest)?);
    }
    Ok(values)
}

/// The type of each column: that of its first value, or text if it has none. JSON has one type of numbers, so
/// a column with both integers and floats is of floats.
fn infer_kinds(mut part: &[u8], width: usize) -> Result<Vec<Kind>> {
    let mut kinds = vec![None; width];
    while !part.is_empty() {
        for (kind, value) in kinds.iter_mut().zip(take_row(&mut part, width)?) {
            if let (None, _) | (Some(Kind::I64), Some(Kind::F64)) = (*kind, value.kind()) {
                *kind = value.kind();
            }
        }
    }
    Ok(kinds.into_iter().map(|kind| kind.unwrap_or(Kind::Str)).collect())
}
