//! Reads files of partial updates, in which each line has a key and only the columns to change.
//!
//! The ordinary reader of the format parses each line. A [`Patcher`] then turns the row into a patch, which
//! also records the columns that the line sets.

use std::{fs::File, iter, path::Path};

use embergrid_base::row::Patcher;
use embergrid_types::{Error, Result};

use super::{ByteReader, Format, Line, Lines, Parsed, Shape, csv, jsonl, needs_seek, parquet, unreadable};

/// Reads the updates in `source`. They set the columns of the CSV header, or the members of each JSON object.
///
/// `shape` must have the [schema of the patcher](Patcher::schema). That schema does not say which column is
/// the affinity (the part of the key that decides the partition), so `affinity` gives its index.
pub fn read_patches(
    source: ByteReader<'static>,
    format: Format,
    shape: &Shape,
    patcher: Patcher,
    affinity: Option<usize>,
) -> Result<Lines> {
    Ok(match format {
        Format::Csv => {
            let lines = csv::Lines::new(source, shape)?;
            let columns = lines.columns();
            Box::new(lines.map(move |line| patch(&patcher, affinity, line, &columns)))
        }
        Format::Jsonl => {
            let mut lines = jsonl::Lines::new(source, shape);
            Box::new(iter::from_fn(move || Some(patch(&patcher, affinity, lines.next()?, &lines.columns()))))
        }
        Format::Parquet => return Err(needs_seek()),
    })
}

/// Opens a file and reads its updates, as [`read_patches`] does. Those of a Parquet file set all its columns.
pub fn read_patches_path(
    path: &Path,
    format: Format,
    shape: &Shape,
    patcher: Patcher,
    affinity: Option<usize>,
) -> Result<Lines> {
    let file = File::open(path).map_err(|error| unreadable(path, &error))?;
    let within = |error: Error| error.within(path.display());
    if format != Format::Parquet {
        return read_patches(Box::new(file), format, shape, patcher, affinity).map_err(within);
    }

    let lines = parquet::Lines::new(file, shape).map_err(within)?;
    let columns = lines.columns();
    Ok(Box::new(lines.map(move |line| patch(&patcher, affinity, line, &columns))))
}

/// Turns a parsed row into an update of `columns`.
fn patch(patcher: &Patcher, affinity: Option<usize>, line: Parsed, columns: &[usize]) -> Parsed {
    let Line { number, key, row, .. } = line?;
    if let Some(at) = affinity
        && columns == [at]
    {
        let name = &patcher.schema().columns()[at].name;
        let error = Error::invalid(format!("line {number}: the update sets no column")).hint(format!(
            "`{name}` is the affinity, which is part of the key: give at least one other column"
        ));
        return Err(error.into());
    }

    let (key, patch) =
        patcher.patch(key, columns, row).map_err(|error| error.within(format_args!("line {number}")))?;
    Ok(Line { number, key, row: patch.values, assigned: Some(patch.assigned), is_export: false })
}
