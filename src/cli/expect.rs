//! `--expect`: compares a model's outputs with columns that hold predictions from the library that trained
//! it.
//!
//! Either the columns hold numbers, as from `predict_proba`, or one column holds classes, as from `predict`.
//! The two cases can be told apart only after the last row, so both comparisons run.

use embergrid_catalog::{ElementKind, OutputSignature};
use embergrid_engine::golden::Tolerance;
use embergrid_types::{Error, Result};
use serde::Serialize;
use serde_json::Value;

use super::{figures::count, table::Table};

/// Allows for rounding to 32-bit floats and to the decimals in a file.
pub(super) const TOLERANCE: Tolerance = Tolerance { rtol: 1e-5, atol: 1e-5 };
/// The maximum number of rows in a report.
const SHOWN: usize = 10;

/// A comparison in progress. Indices refer to the concatenated elements of a row's outputs, in the model's
/// order.
pub(super) struct Comparison {
    columns: Vec<String>,
    tolerance: Tolerance,
    /// The start index of the first float output.
    first: usize,
    /// The names of that output's elements, such as its classes; empty if there is no float output.
    labels: Vec<String>,
    /// The index of the output that holds the predicted class.
    class: Option<usize>,
    /// The numeric comparison, with the index of the element that each column is compared with; `None` if the
    /// columns do not fit the output.
    as_numbers: Option<(Vec<usize>, Report)>,
    /// The class comparison; `None` once a cell was not a valid class.
    as_classes: Option<Report>,
}

/// The result of a comparison.
#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    rows: u64,
    different: u64,
    /// Whether only the predicted classes were compared.
    classes: bool,
    /// The rows that differ most, the worst first.
    worst: Vec<Difference>,
}

/// The largest difference of one row.
#[derive(Debug, Serialize)]
struct Difference {
    row: String,
    column: String,
    score: String,
    expected: String,
    /// Infinite unless both are numbers.
    by: f64,
}

impl Comparison {
    pub(super) fn new(columns: &[String], outputs: &[OutputSignature], tolerance: Tolerance) -> Self {
        let is_float = |output: &OutputSignature| matches!(output.kind, ElementKind::F32 | ElementKind::F64);
        let start_of =
            |output: usize| outputs[..output].iter().map(|output| output.elements.len()).sum::<usize>();
        let (first, labels) = match outputs.iter().position(is_float) {
            Some(output) => (start_of(output), outputs[output].elements.clone()),
            None => (0, Vec::new()),
        };
        let floats = outputs.iter().enumerate().filter(|(_, output)| is_float(output));
        let all_floats: Vec<usize> =
            floats.flat_map(|(output, _)| start_of(output)..start_of(output + 1)).collect();

        // Columns are matched by name if each is named after a different label, and otherwise by position.
        let by_name = columns
            .iter()
            .map(|column| Some(first + named_label(column, &labels)?))
            .collect::<Option<Vec<_>>>();
        let is_distinct =
            |places: &[usize]| places.iter().enumerate().all(|(i, place)| !places[..i].contains(place));
        let places = if let Some(places) = by_name
            && is_distinct(&places)
        {
            Some(places)
        } else if columns.len() == all_floats.len() || columns.len() == labels.len() {
            Some(all_floats[..columns.len()].to_vec())
        } else if columns.len() == 1 && labels.len() == 2 {
            // A single column for two classes is the probability of the second, the positive class.
            Some(vec![first + 1])
        } else {
            None
        };

        Comparison {
            columns: columns.to_vec(),
            tolerance,
            first,
            labels,
            class: outputs
                .iter()
                .position(|output| !is_float(output) && output.elements.len() == 1)
                .map(start_of),
            as_numbers: places.map(|places| (places, Report::default())),
            as_classes: (columns.len() == 1).then(|| Report { classes: true, ..Report::default() }),
        }
    }

    /// Compares one row. `scores` is in index order, `expected` in column order; `row` names the row in the
    /// report.
    pub(super) fn add(&mut self, row: &str, scores: &[Value], expected: &[Value]) {
        let scores: Vec<String> = scores.iter().map(text).collect();
        let expected: Vec<String> = expected.iter().map(text).collect();
        let difference = |at: usize, score: &str, by| Difference {
            row: row.to_owned(),
            column: self.columns[at].clone(),
            score: score.to_owned(),
            expected: expected[at].clone(),
            by,
        };

        if let Some((places, report)) = &mut self.as_numbers {
            let differences = places.iter().enumerate().filter_map(|(at, place)| {
                let score = scores.get(*place).map_or("", String::as_str);
                Some(difference(at, score, excess(score, &expected[at], self.tolerance)?))
            });
            report.add(differences.max_by(|a, b| a.by.total_cmp(&b.by)));
        }

        let class = expected.first().and_then(|expected| self.predicted_class(&scores, expected));
        match (class, &mut self.as_classes) {
            (Some(class), Some(report)) => {
                report.add((!is_same(&class, &expected[0])).then(|| difference(0, &class, f64::INFINITY)))
            }
            _ => self.as_classes = None,
        }
    }

    /// The predicted class; `None` if `expected` cannot be one of the model's classes.
    fn predicted_class(&self, scores: &[String], expected: &str) -> Option<String> {
        // The model outputs its class. An expected value with a fraction, such as 0.7, is no class.
        if let Some(index) = self.class {
            let can_be_class = number(expected).is_none_or(|number| number.fract() == 0.0);
            return if can_be_class { scores.get(index).cloned() } else { None };
        }

        // Otherwise the class follows from the probabilities: a single one is that of the class 1.
        let numbers = scores.iter().skip(self.first).take(self.labels.len()).map(|score| number(score));
        let numbers: Vec<f64> = numbers.collect::<Option<_>>()?;
        if let [positive] = numbers[..] {
            let is_binary =
                (0.0..=1.0).contains(&positive) && ["0", "1"].iter().any(|class| is_same(class, expected));
            return is_binary.then(|| u8::from(positive > 0.5).to_string());
        }

        let (_, likeliest) = numbers.iter().zip(&self.labels).min_by(|a, b| b.0.total_cmp(a.0))?;
        self.labels.iter().any(|label| is_same(label, expected)).then(|| likeliest.clone())
    }

    /// Fails if the columns are neither the model's numbers nor its classes, or there were no rows.
    pub(super) fn finish(self) -> Result<Report> {
        // A column of 0 and 1 fits both readings. The numbers count if they all agree, or if the column holds
        // no classes.
        let report = match (self.as_numbers, self.as_classes) {
            (Some((_, numbers)), classes) if numbers.different == 0 || classes.is_none() => numbers,
            (_, Some(classes)) => classes,
            _ => {
                return Err(Error::invalid(format!(
                    "the model outputs {} numbers per row, but `--expect` names {}",
                    self.labels.len(),
                    self.columns.len()
                ))
                .hint(
                    "name one column per number in order, such as `--expect p0,p1,p2`, or one column with \
                     the model's classes",
                ));
            }
        };

        if report.rows == 0 { Err(Error::invalid("there are no rows to compare")) } else { Ok(report) }
    }
}

impl Report {
    fn add(&mut self, difference: Option<Difference>) {
        self.rows += 1;
        let Some(difference) = difference else { return };

        self.different += 1;
        let at = self.worst.partition_point(|known| known.by >= difference.by);
        self.worst.insert(at, difference);
        self.worst.truncate(SHOWN);
    }

    /// Formats the result: a confirmation that all rows agree, or a table of the worst rows.
    pub(super) fn text(&self) -> String {
        if self.worst.is_empty() {
            let what = if self.classes { "classes" } else { "scores" };
            return format!("The {what} of all {} rows are as expected.", count(self.rows));
        }

        let mut table = Table::new(["ROW", "COLUMN", "SCORE", "EXPECTED", "DIFFERENCE"]);
        for Difference { row, column, score, expected, by } in &self.worst {
            let by = if by.is_finite() { format!("{by:.6}") } else { String::new() };
            table.row([row.clone(), column.clone(), score.clone(), expected.clone(), by]);
        }
        table.to_string()
    }

    /// Fails if any row differs.
    pub(super) fn check(&self) -> Result<()> {
        let Some(Difference { row, column, score, expected, .. }) = self.worst.first() else { return Ok(()) };
        Err(Error::invalid(format!(
            "{} of {} rows differ, most at {row}: {score}, where `{column}` has {expected}",
            count(self.different),
            count(self.rows)
        ))
        .hint("check the order of the features in the manifest, and its handling of missing values"))
    }
}

/// Finds the longest label that a column is named after, such as `setosa` or `p_setosa`.
fn named_label(column: &str, labels: &[String]) -> Option<usize> {
    let is_named = |label: &str| {
        column.strip_suffix(label).is_some_and(|rest| rest.is_empty() || rest.ends_with(['_', '.']))
    };
    (0..labels.len()).filter(|at| is_named(&labels[*at])).max_by_key(|at| labels[*at].len())
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Parses a number. A missing value is NaN, and a bool is 0 or 1.
fn number(text: &str) -> Option<f64> {
    match text.trim().to_lowercase().as_str() {
        "" | "null" => Some(f64::NAN),
        "true" => Some(1.0),
        "false" => Some(0.0),
        text => text.parse().ok(),
    }
}

fn is_same(class: &str, expected: &str) -> bool {
    class == expected || number(class).is_some_and(|class| Some(class) == number(expected))
}

/// The difference, if it is beyond the tolerance.
fn excess(score: &str, expected: &str, tolerance: Tolerance) -> Option<f64> {
    let (Some(score), Some(expected)) = (number(score), number(expected)) else { return Some(f64::INFINITY) };
    match (score - expected).abs() {
        _ if score == expected || (score.is_nan() && expected.is_nan()) => None,
        by if by.is_finite() => (by > tolerance.atol + tolerance.rtol * expected.abs()).then_some(by),
        _ => Some(f64::INFINITY),
    }
}

#[cfg(test)]
mod tests {
    use embergrid_catalog::OutputRole;

    use super::*;

    /// Compares one row of a three-class model, and returns the differences.
    fn differences(columns: &str, expected: &str) -> Result<Vec<f64>> {
        let split = |text: &str| text.split(',').map(str::to_owned).collect::<Vec<_>>();
        let output = OutputSignature::new("p", ElementKind::F32, OutputRole::Probabilities, split("a,b,c"));
        let mut comparison = Comparison::new(&split(columns), &[output], TOLERANCE);
        comparison.add(
            "line 2",
            &[0.125, 0.625, 0.25].map(Value::from),
            &expected.split(',').map(Value::from).collect::<Vec<_>>(),
        );
        Ok(comparison.finish()?.worst.iter().map(|difference| difference.by).collect())
    }

    #[test]
    fn columns_are_numbers_in_order_or_by_label_or_classes() {
        assert_eq!(differences("x,y,z", "0.125,0.625001,0.25"), Ok(vec![]));
        assert_eq!(differences("x,y,z", "0.25,0.125,0.25"), Ok(vec![0.5]));
        assert_eq!(differences("p_c,p_a", "0.25,0.125"), Ok(vec![]));
        assert_eq!(differences("p_c", "inf"), Ok(vec![f64::INFINITY]));
        assert_eq!(differences("class", "b"), Ok(vec![]));
        assert_eq!(differences("class", "c"), Ok(vec![f64::INFINITY]));
        assert!(differences("x", "0.25").is_err());
    }
}
