//! A stream of rows as a table for a terminal.
//!
//! The first [`SAMPLE_ROWS`] rows are held back to size the columns; later rows are printed as they arrive.
//! Only text, bytes and arrays are truncated. A later cell that is wider than its column shifts the rest of
//! its line.

use std::{
    io::{self, Write},
    iter,
};

use console::{Alignment, measure_text_width, pad_str, truncate_str};
use embergrid_base::row::Scalar;
use embergrid_types::{escape, is_deceptive};

use super::row_text::json;

const SAMPLE_ROWS: usize = 100;
/// The width at which a value is truncated, in terminal columns.
const MAX_CELL_WIDTH: usize = 40;
const GAP: &str = "  ";

/// A printable value without control characters.
pub(super) struct Cell {
    text: String,
    is_number: bool,
}

impl Cell {
    /// A name or a key, which is never truncated.
    pub(super) fn label(text: &str) -> Self {
        Cell { text: escape(text, is_deceptive).into_owned(), is_number: false }
    }

    /// A value in its JSON form, without quotes.
    pub(super) fn value(value: Scalar<'_>) -> Self {
        let Cell { text, .. } = match value {
            Scalar::Str(text) => Cell::label(text),
            other => Cell::label(json(&other).trim_matches('"')),
        };
        let is_number = value.kind().is_some_and(|kind| kind.is_numeric());
        Cell { text: truncate_str(&text, MAX_CELL_WIDTH, "…").into_owned(), is_number }
    }
}

/// Turns rows of cells into lines.
pub(super) struct RowTable {
    heading: Vec<Cell>,
    /// Trailing columns that would exceed this width are hidden.
    max_width: usize,
    sample: Vec<Vec<Cell>>,
    /// The width and alignment of each visible column; `None` while the sample is collected.
    layout: Option<Vec<(usize, Alignment)>>,
}

impl RowTable {
    pub(super) fn new(heading: Vec<Cell>, max_width: usize) -> Self {
        RowTable { heading, max_width, sample: Vec::new(), layout: None }
    }

    /// Adds a row, and returns the lines that are ready to be printed.
    pub(super) fn push(&mut self, row: Vec<Cell>) -> Vec<String> {
        if let Some(layout) = &self.layout {
            return vec![line(&row, layout)];
        }
        self.sample.push(row);
        if self.sample.len() < SAMPLE_ROWS { Vec::new() } else { self.flush() }
    }

    /// Returns the heading and the rows that were held back, unless they have been returned already.
    pub(super) fn flush(&mut self) -> Vec<String> {
        if self.layout.is_some() {
            return Vec::new();
        }

        let layout = self.measure();
        let lines = iter::once(&self.heading).chain(&self.sample).map(|row| line(row, &layout)).collect();
        self.sample = Vec::new();
        self.layout = Some(layout);
        lines
    }

    /// Whether it has neither held back nor returned a line.
    pub(super) fn is_empty(&self) -> bool {
        self.sample.is_empty() && self.layout.is_none()
    }

    /// The number of columns that did not fit.
    pub(super) fn hidden_columns(&self) -> usize {
        self.layout.as_ref().map_or(0, |layout| self.heading.len() - layout.len())
    }

    /// Sizes the columns to the sample. The first is always shown, and one with a number is right-aligned.
    fn measure(&self) -> Vec<(usize, Alignment)> {
        let mut layout = Vec::new();
        let mut used = 0;
        for (at, name) in self.heading.iter().enumerate() {
            let mut cells = self.sample.iter().filter_map(|row| row.get(at)).chain([name]);
            let width = cells.clone().map(|cell| measure_text_width(&cell.text)).max().unwrap_or_default();
            if at > 0 && used + width > self.max_width {
                break;
            }

            used += width + GAP.len();
            let alignment = if cells.any(|cell| cell.is_number) { Alignment::Right } else { Alignment::Left };
            layout.push((width, alignment));
        }
        layout
    }
}

/// Writes lines of a table to stdout.
pub(super) fn print(lines: &[String]) -> io::Result<()> {
    lines.iter().try_for_each(|line| writeln!(io::stdout(), "{line}"))
}

fn line(cells: &[Cell], layout: &[(usize, Alignment)]) -> String {
    let padded =
        cells.iter().zip(layout).map(|(cell, (width, side))| pad_str(&cell.text, *width, *side, None));
    padded.collect::<Vec<_>>().join(GAP).trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(max_width: usize) -> RowTable {
        RowTable::new(["id", "fraud", "city"].map(Cell::label).into(), max_width)
    }

    fn row(key: &str, fraud: Scalar<'_>, city: &str) -> Vec<Cell> {
        vec![Cell::label(key), Cell::value(fraud), Cell::value(Scalar::Str(city))]
    }

    #[test]
    fn cells_are_aligned_escaped_and_truncated() {
        let mut table = table(usize::MAX);
        table.push(row("東京", Scalar::F32(0.1), "a\n\u{1b}[2J"));
        table.push(row("2", Scalar::Null, &"x".repeat(1_000)));
        table.push(row("3", Scalar::F32(f32::NAN), ""));
        let long = format!("2      null  {}…", "x".repeat(MAX_CELL_WIDTH - 1));
        assert_eq!(
            table.flush(),
            ["id    fraud  city", r"東京    0.1  a\u000a\u001b[2J", &long, "3       NaN"]
        );
    }

    #[test]
    fn columns_that_do_not_fit_are_hidden_but_never_the_first() {
        for (max_width, heading, hidden) in [(15, "id  fraud  city", 0), (14, "id  fraud", 1), (1, "id", 2)] {
            let mut table = table(max_width);
            assert_eq!(table.flush(), [heading]);
            assert_eq!(table.hidden_columns(), hidden);
        }
    }

    #[test]
    fn rows_after_the_sample_are_not_held_back_and_keep_their_digits() {
        let mut table = table(80);
        assert!(table.is_empty());
        let printed: usize =
            (0..SAMPLE_ROWS).map(|_| table.push(row("1", Scalar::I64(0), "Graz")).len()).sum();
        assert_eq!(printed, 1 + SAMPLE_ROWS);
        assert!(!table.is_empty());
        assert_eq!(table.push(row("2", Scalar::I64(i64::MAX), "Graz")), ["2   9223372036854775807  Graz"]);
        assert!(table.flush().is_empty());
    }
}
