//! Reads a CSV, JSONL or NumPy file as the input tensors of a model, a batch at a time.
//!
//! `model run` and `model verify` use it to score rows without a cluster. `plan` matches the file's columns
//! to the model's inputs, and `gather` converts the values. A NumPy array is already a tensor, and needs
//! neither.

mod gather;
mod npy;
mod plan;

use std::{
    fs::File,
    io::{BufRead, BufReader},
    path::Path,
};

use embergrid_base::row::{Kind, parse_json};
use embergrid_engine::Tensor;
use embergrid_row_files::{Dialect, Format, Records, unreadable};
use embergrid_types::{Error, Result};
use gather::Gathering;
use plan::Plan;
use serde_json::{Map, Value};

use super::local::Local;

/// Rows that are run together.
const ROWS: usize = 256;

/// A batch of rows, one tensor per input.
#[derive(Debug, PartialEq)]
pub(super) struct Batch {
    pub(super) rows: usize,
    pub(super) inputs: Vec<Tensor>,
    /// Each row's line number and its values in the `--expect` columns; empty without that option.
    pub(super) expected: Vec<(u64, Vec<Value>)>,
}

/// The batches of a file.
type Batches = Box<dyn Iterator<Item = Result<Batch>>>;

/// Reads a file in the format that its name indicates. The columns `expect` are not features.
pub(super) fn read(path: &Path, local: &Local, dialect: &Dialect, expect: &[String]) -> Result<Batches> {
    let file = File::open(path).map_err(|error| unreadable(path, &error))?;
    let place = path.display().to_string();
    let batches = match Format::of(path) {
        Ok(Format::Csv) => csv(file, local, dialect, expect),
        Ok(Format::Jsonl) => jsonl(file, local, expect.to_vec()),
        _ if path.extension().is_some_and(|extension| extension == "npy") => {
            npy::read(BufReader::new(file), &local.model, ROWS)
        }
        _ => Err(Error::invalid("cannot infer the format from the file's extension")
            .hint("expected .csv, .jsonl or .npy")),
    };
    let batches = batches.map_err(|error| error.within(&place))?;
    Ok(Box::new(batches.map(move |batch| batch.map_err(|error| error.within(&place)))))
}

fn csv(file: File, local: &Local, dialect: &Dialect, expect: &[String]) -> Result<Batches> {
    let mut records = Records::open(Box::new(file), dialect)?;
    let cells = dialect.cells()?;
    let expected = expect.iter().map(|name| plan::cell(name, &records.header)).collect::<Result<Vec<_>>>()?;
    // A column without a name is not a feature, so clearing the names hides these columns from the plan.
    for index in &expected {
        records.header[*index].clear();
    }
    let plan = Plan::new(local, Some(&records.header))?;

    Ok(batches(plan, move |gathering| {
        let Some(record) = records.next().transpose()? else { return Ok(false) };
        gathering
            .add_text(&record, &cells)
            .map_err(|error| error.within(format_args!("line {}", record.line)))?;
        let texts = expected.iter().map(|at| record.cell(*at).text);
        gathering.expect(
            record.line,
            texts.map(|text| cells.read(text, Kind::F64).unwrap_or(text.into()).into()).collect(),
        );
        Ok(true)
    }))
}

fn jsonl(file: File, local: &Local, expect: Vec<String>) -> Result<Batches> {
    let plan = Plan::new(local, None)?;
    let mut lines = BufReader::new(file).lines().zip(1_u64..);
    Ok(batches(plan, move |gathering| {
        for (text, line) in lines.by_ref() {
            let within = |error: Error| error.within(format_args!("line {line}"));
            let text = text.map_err(|error| within(Error::invalid(error.to_string())))?;
            if text.trim().is_empty() {
                continue;
            }

            let object: Map<String, Value> = parse_json(text.as_bytes())
                .map_err(|error| within(Error::invalid(format!("not a JSON object: {error}"))))?;
            gathering.add_json(&object).map_err(within)?;

            let value = |name| {
                object
                    .get(name)
                    .cloned()
                    .ok_or_else(|| within(Error::invalid(format!("there is no `{name}`"))))
            };
            gathering.expect(line, expect.iter().map(value).collect::<Result<_>>()?);
            return Ok(true);
        }
        Ok(false)
    }))
}

/// Builds batches by calling `add`, which adds one row and returns whether there was one.
fn batches(plan: Plan, mut add: impl FnMut(&mut Gathering<'_>) -> Result<bool> + 'static) -> Batches {
    let mut next = move || {
        let mut gathering = Gathering::new(&plan);
        while gathering.rows() < plan.batch_rows && add(&mut gathering)? {}
        Ok(gathering.finish())
    };
    let batches = std::iter::from_fn(move || match next() {
        Ok(batch) if batch.rows == 0 => None,
        batch => Some(batch),
    });

    // Nothing is read past an error.
    let mut failed = false;
    Box::new(batches.take_while(move |batch| !std::mem::replace(&mut failed, batch.is_err())))
}

#[cfg(test)]
mod tests;
