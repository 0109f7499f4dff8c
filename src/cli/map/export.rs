//! `embergrid map export`

use std::{
    io::{self, BufWriter, IsTerminal, Write},
    path::PathBuf,
};

use clap::Args;
use serde_json::json;

use crate::cli::{
    context::Context,
    failure::Result,
    figures::count,
    interrupt::Interrupt,
    output_file::{self, OutputFile},
    rows::{ExportLayout, Format, unwritable},
};
use embergrid_base::{
    row::CREATED,
    types::{Error, visible},
};
use embergrid_client::{Row, Rows};

/// Write a map's rows as CSV or JSONL that `map load` reads back, with their scores and versions.
///
/// Beside the key and the columns stand `__affinity`, `__version`, and for each binding `__model.BINDING`. In CSV an empty cell is
/// null and `""` an empty text. Rows come in no order and without their expiry, and are no snapshot of one moment. A map with rolling
/// features is sorted by `__created`, in memory, so that loading the file from stdin, which is not sorted again, gives the
/// same features.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  embergrid map export screening screening.csv --where \"malignant > 0.9\""
)]
pub(super) struct Export {
    /// The map's name.
    map: String,
    /// The file, or `-` for stdout. An earlier file is replaced only when the new one is complete.
    #[arg(value_name = "FILE|-", default_value = "-")]
    file: PathBuf,
    /// The file's format, where its name does not say it; stdout is CSV, or JSONL with `--json`.
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// Only the rows that satisfy an SQL condition.
    #[arg(long = "where", value_name = "EXPR")]
    predicate: Option<String>,
}

impl Export {
    pub(super) async fn run(self, context: &Context) -> Result {
        let is_stdout = output_file::is_stdout(&self.file);
        let format = match self.format {
            Some(format) => format,
            None if !is_stdout => Format::of(&self.file)?,
            None if context.output.json() => Format::Jsonl,
            None => Format::Csv,
        };
        let map = context.map(&self.map).await?;
        let layout = ExportLayout::new(&map.description(), format)?;
        let rows = map.query(self.predicate.as_deref().unwrap_or_default(), None).await?;
        if is_stdout {
            return write(rows, &layout, io::stdout(), io::stdout().is_terminal()).await.map(drop);
        }
        let written = self.write_file(rows, &layout).await?;
        let shown = self.file.display().to_string();
        let text = format!("wrote {} rows to {shown}", count(written));
        Ok(context.output.answer(&json!({ "rows": written, "file": shown }), text)?)
    }

    /// Returns the number of rows.
    async fn write_file(&self, rows: Rows, layout: &ExportLayout) -> Result<u64> {
        let failed = |error| unwritable(&self.file, &error);
        let output = OutputFile::create(&self.file).map_err(failed)?;
        let writing = write(rows, layout, output.file(), output.file().is_terminal());
        let written = match output {
            OutputFile::Stream(_) => writing.await?,
            // A signal would leave the temporary file behind.
            OutputFile::Staged { .. } => {
                let mut interrupt = Interrupt::listen()?;
                tokio::select! {
                    written = writing => written?,
                    () = interrupt.wait() => {
                        return Err(Error::unavailable(format!("stopped: {} is as it was", self.file.display())).into());
                    }
                }
            }
        };
        output.commit().map_err(failed)?;
        Ok(written)
    }
}

/// Returns the number of rows.
async fn write(mut rows: Rows, layout: &ExportLayout, out: impl Write, is_terminal: bool) -> Result<u64> {
    let mut out = BufWriter::new(out);
    // Values may come from anybody, and a terminal obeys some.
    let mut line =
        |text: String| writeln!(out, "{}", if is_terminal { visible(&text) } else { text.as_str().into() });
    layout.header().map(&mut line).transpose()?;
    let (mut written, mut events) = (0, Vec::new());
    while let Some((key, row)) = rows.next().await? {
        match created(&row) {
            Some(created) => events.push((created, key, row)),
            None => line(layout.line(&key, &row)?)?,
        }
        written += 1;
    }
    events.sort_by_key(|(created, ..)| *created);
    for (_, key, row) in events {
        line(layout.line(&key, &row)?)?;
    }
    out.flush()?;
    Ok(written)
}

/// The place of a row among the events of its partition.
fn created(row: &Row) -> Option<i64> {
    let row = row.columns().ok()?;
    row.i64(row.schema().column(CREATED)?)
}
