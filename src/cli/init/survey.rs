//! Detects the decimal separator and the null markers (such as `NA`) of a CSV file, for `embergrid init`.
//!
//! This is a first pass over all cells, before the columns get their types. Only columns of numbers count as
//! evidence, because in a text column `NA` may be Namibia. An ambiguous separator, as in `1,234`, is an
//! error.

use std::io::Read;

use embergrid_row_files::{Dialect, Records, WORDS};
use embergrid_types::{Error, Result};

/// Counts of the cell formats in one column.
#[derive(Default)]
struct Column {
    /// Numbers with a point, or without decimals, and bools.
    plain: u64,
    /// Those of the `plain` cells that have a decimal point.
    points: u64,
    /// Cells that are numbers with a decimal comma.
    commas: u64,
    /// An example of a cell whose comma could also be a thousands separator, as in `1,234`.
    doubtful: Option<String>,
    /// Whether some cell has a comma that can only be a decimal separator.
    is_certain: bool,
    /// The null markers seen.
    words: Vec<&'static str>,
    others: u64,
}

impl Column {
    fn see(&mut self, cell: &str) {
        if cell.is_empty() {
            return;
        }

        let is_number = |text: &str| text.parse::<f64>().is_ok();
        if let Some(word) = WORDS.into_iter().find(|word| *word == cell) {
            if !self.words.contains(&word) {
                self.words.push(word);
            }
        } else if is_number(cell) || ["true", "false"].iter().any(|word| cell.eq_ignore_ascii_case(word)) {
            self.plain += 1;
            if cell.contains('.') {
                self.points += 1;
            }
        } else if is_number(&cell.replacen(',', ".", 1)) && !cell.contains('.') {
            self.commas += 1;
            let (whole, decimals) = cell.split_once(',').unwrap_or_default();
            let whole = whole.trim_start_matches(['-', '+']);
            let may_be_thousands =
                decimals.len() == 3 && (1..=3).contains(&whole.len()) && !whole.starts_with('0');
            if may_be_thousands {
                self.doubtful = Some(cell.to_owned());
            } else {
                self.is_certain = true;
            }
        } else {
            self.others += 1;
        }
    }

    /// Whether it holds only numbers and null markers.
    fn is_of_numbers(&self) -> bool {
        self.others == 0 && self.plain + self.commas > 0 && (self.commas == 0 || self.points == 0)
    }
}

/// Completes the `given` dialect with the settings that the cells determine.
pub(super) fn dialect(source: impl Read + Send, given: &Dialect) -> Result<Dialect> {
    let records = Records::open(Box::new(source), given)?;
    let names = records.header.clone();
    let delimiter = records.delimiter;
    let mut columns: Vec<Column> = names.iter().map(|_| Column::default()).collect();
    for record in records {
        for (column, cell) in columns.iter_mut().zip(record?.cells()) {
            column.see(cell.text.trim());
        }
    }

    let mut dialect = given.clone();
    let of_numbers = || columns.iter().zip(&names).filter(|(column, _)| column.is_of_numbers());
    // If commas separate cells and other numbers have points, `"1,5"` is text.
    let has_points = delimiter == b',' && of_numbers().any(|(column, _)| column.points > 0);
    if given.decimal.is_none() && !has_points && of_numbers().any(|(column, _)| column.commas > 0) {
        if !of_numbers().any(|(column, _)| column.is_certain) {
            let doubtful = of_numbers().find_map(|(column, name)| Some((column.doubtful.as_ref()?, name)));
            let (number, name) = doubtful.map_or(("", ""), |(number, name)| (number, name));
            return Err(Error::invalid(format!(
                "the column `{name}` has `{number}`: are these decimals, or thousands?"
            ))
            .hint("give `--decimal ,` if they are decimals; otherwise remove the thousands separators"));
        }
        dialect.decimal = Some(',');
    }

    if given.nulls.is_empty() {
        for (column, _) in of_numbers() {
            let new = column.words.iter().filter(|word| !dialect.nulls.iter().any(|known| known == *word));
            let new: Vec<String> = new.map(|word| (*word).to_owned()).collect();
            dialect.nulls.extend(new);
        }
    }
    Ok(dialect)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(text: &str) -> Result<String> {
        dialect(text.as_bytes(), &Dialect::default()).map(|dialect| crate::rows::dialect_options(&dialect))
    }

    #[test]
    fn numbers_say_how_they_are_written() {
        assert_eq!(found("id,a\n1,2.5\n2,\n").unwrap(), "");
        assert_eq!(found("id;a\n1;2,04\n2;1,234\n").unwrap(), " --decimal ,");
        assert_eq!(found("id,a,b\n1,NA,x\n2,3,NA\n3,nan,y\n").unwrap(), " --null NA,nan");
        // Text columns are no evidence: Namibia's code is NA.
        assert_eq!(found("id,country\n1,NA\n2,DE\n").unwrap(), "");
        assert_eq!(found("id;a\n1;2,5\n2;2.5\n").unwrap(), "");
        let doubt = found("id;a\n1;1,234\n").unwrap_err().to_string();
        assert!(doubt.contains("has `1,234`: are these decimals, or thousands?"), "{doubt}");
    }
}
