//! Profiles the sample CSV file of `embergrid init`: its key, and the type and range of each column.
//!
//! The statistics decide the column types of the generated schema, and which columns can be inputs of the
//! model. Unless the user names the key, it is a column of unique values with a name such as `id`. A file
//! without such a column gets row numbers as its key.

use std::{collections::HashSet, fs::File, ops::Range, path::Path};

use embergrid_base::row::{Column, Kind, Observed, Schema, schema_file::check_column, special_float};
use embergrid_catalog::ElementKind;
use embergrid_row_files::{Cells, Dialect, Records, VERSION, unreadable};
use embergrid_types::{Error, KeyKind, Result, TimeUnit, Timestamp, local_time, nearest};
use serde_json::Value;

use super::survey;
use crate::rows::is_stream;

/// The profile of a CSV file.
#[derive(Debug)]
pub(super) struct Table {
    /// Its columns in order, without the key and the ignored ones.
    pub(super) columns: Vec<ColumnStats>,
    pub(super) key: Key,
    /// The column of the key, which a model may read, too.
    pub(super) key_column: Option<ColumnStats>,
    /// Columns whose names are not valid in a schema.
    pub(super) ignored: Vec<String>,
    /// Columns of the file that are scores of the map, as an export has them.
    pub(super) scores: Vec<String>,
    pub(super) rows: u64,
    pub(super) dialect: Dialect,
}

/// The key of the rows.
#[derive(Debug, PartialEq)]
pub(super) enum Key {
    /// A column of the file.
    Column { name: String, kind: KeyKind },
    /// Row numbers, added to a copy of a file that has no key column.
    Generated { name: String },
}

/// Statistics of one column.
#[derive(Debug)]
pub(super) struct ColumnStats {
    pub(super) name: String,
    /// The types of its cells.
    pub(super) values: Observed,
    /// Whether its numbers are plausible times in the unit that the user gave.
    pub(super) is_epoch: bool,
    /// Whether a cell looks like a code rather than a quantity, such as the postal code `01067`.
    is_identifier: bool,
    pub(super) empty: u64,
    filled: u64,
    /// The total length of its cells, in bytes.
    pub(super) bytes: u64,
    /// The length of its longest cell, in bytes.
    pub(super) longest: usize,
    min: f64,
    max: f64,
    /// The number of cells with a null marker such as `NA`. They also count as empty.
    pub(super) words: u64,
    numbers: u64,
    /// Numbers that are not integers.
    pub(super) fractions: u64,
    /// The first value that is not a number.
    pub(super) first_text: Option<String>,
    /// The number of elements in each cell, if all cells are JSON arrays of numbers of the same length.
    /// `map export` writes vectors in that form.
    pub(super) vector_len: Option<u32>,
    /// The types of the elements, while all cells are JSON arrays.
    elements: Option<Observed>,
    /// Whether a vector might round an element of one of these arrays.
    has_large_elements: bool,
    /// The hashes of a key candidate's values; `None` after the first duplicate.
    distinct: Option<HashSet<u64>>,
}

impl Key {
    pub(super) fn name(&self) -> &str {
        match self {
            Key::Column { name, .. } | Key::Generated { name } => name,
        }
    }

    pub(super) fn kind(&self) -> KeyKind {
        match self {
            Key::Column { kind, .. } => *kind,
            Key::Generated { .. } => KeyKind::I64,
        }
    }

    pub(super) fn is_generated(&self) -> bool {
        matches!(self, Key::Generated { .. })
    }
}

impl Table {
    /// Reads the file. The key is `key` if given, else guessed from the column names.
    pub(super) fn read(path: &Path, map: &str, key: Option<&str>, given: &Dialect) -> Result<Table> {
        if is_stream(path) {
            return Err(Error::invalid(format!("{}: it can be read only once", path.display()))
                .hint("`init` reads the rows several times: save them in a file"));
        }

        let open = || File::open(path).map_err(|error| unreadable(path, &error));
        let dialect = survey::dialect(open()?, given).map_err(|error| error.within(path.display()))?;
        let mut table =
            Table::parse(open()?, map, key, dialect).map_err(|error| error.within(path.display()))?;

        // A marker detected in numeric columns must not make a key null: `NA` is also Namibia.
        let is_literal = |key: &&ColumnStats| given.nulls.is_empty() && key.words > 0 && key.is_distinct();
        table.dialect.verbatim.extend(table.key_column.iter().filter(is_literal).map(|key| key.name.clone()));
        Ok(table)
    }

    /// Removes the columns that are scores in `schema`, so that they are not taken for features.
    pub(super) fn set_scores_aside(&mut self, schema: &Schema) {
        let is_score =
            |column: &mut ColumnStats| schema.named(&column.name).is_some_and(|column| column.is_score);
        self.scores = self.columns.extract_if(.., is_score).map(|column| column.name).collect();
    }

    /// Whether `map export` wrote the file.
    pub(super) fn is_export(&self) -> bool {
        self.ignored.iter().any(|name| name == VERSION)
    }

    pub(super) fn parse(
        source: impl std::io::Read + Send,
        map: &str,
        key: Option<&str>,
        dialect: Dialect,
    ) -> Result<Table> {
        let records = Records::open(Box::new(source), &dialect)?;
        let cells = dialect.cells()?;
        let header = &records.header;

        if let Some(key) = key
            && header.iter().all(|name| name != key)
        {
            let error = Error::invalid(format!("the header has no column `{key}`"));
            return Err(match nearest(key, header.iter().map(String::as_str)) {
                Some(near) => error.hint(format!("did you mean `--key {near}`?")),
                None => error,
            });
        }

        let may_be_key = |name: &str| key.map_or(rank(name, map).is_some(), |key| key == name);
        let mut columns: Vec<ColumnStats> =
            header.iter().map(|name| ColumnStats::new(name, may_be_key(name))).collect();
        let mut rows = 0;
        let mut blank = 0;
        for record in records {
            let record = record?;
            if record.is_blank() {
                blank += 1;
                continue;
            }
            rows += 1;
            for (column, cell) in columns.iter_mut().zip(record.cells()) {
                column.see(cell.text.trim(), &cells);
            }
        }
        if rows == 0 {
            return Err(Error::invalid("the file has a header but no rows"));
        }

        let key = match key {
            Some(name) => chosen(&columns, name)?,
            None => guessed(&columns, map),
        };
        if key.is_generated() {
            // Once they are numbered, blank lines are rows.
            for column in &mut columns {
                column.empty += blank;
            }
        }
        if let Some(unit) = dialect.time_unit {
            for column in &mut columns {
                column.is_epoch = column.holds_times(unit);
            }
        }

        let (columns, key_column, ignored) = usable(columns, key.name());
        Ok(Table { columns, key, key_column, ignored, scores: Vec::new(), rows, dialect })
    }
}

/// The key that the user has named. Fails if its column has empty cells.
fn chosen(columns: &[ColumnStats], name: &str) -> Result<Key> {
    match columns.iter().find(|column| column.name == name) {
        Some(column) if column.blanks() > 0 => {
            Err(Error::invalid(format!("the column `{name}` has empty cells: it cannot be the key")))
        }
        Some(column) => Ok(Key::Column { name: name.to_owned(), kind: column.key_kind() }),
        None => Ok(generated(columns)),
    }
}

/// The years 1990 to 2099: numbers outside of them are not taken for times.
const USUAL_TIMES: Range<Timestamp> = Timestamp(631_152_000_000)..Timestamp(4_102_444_800_000);

/// Whether a cell is an integer with leading zeros, a plus sign, or too many digits for `i64`.
fn is_identifier(cell: &str) -> bool {
    let digits = cell.strip_prefix(['+', '-']).unwrap_or(cell);
    let is_whole = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_whole
        && (cell.starts_with('+')
            || (digits.len() > 1 && digits.starts_with('0'))
            || cell.parse::<i64>().is_err())
}

/// The type of an element of a JSON array; `None` if neither a list nor a vector can hold it.
fn element_kind(element: &Value) -> Option<Kind> {
    match element {
        Value::Number(number) if number.is_i64() => Some(Kind::I64),
        // A larger integer is probably an id, which a vector would round.
        Value::Number(number) if number.is_u64() => None,
        Value::Number(_) => Some(Kind::F64),
        Value::String(text) if special_float(text).is_some() => Some(Kind::F64),
        Value::String(_) => Some(Kind::Str),
        _ => None,
    }
}

/// Picks the best-ranked column whose values are unique.
fn guessed(columns: &[ColumnStats], map: &str) -> Key {
    let able = columns.iter().filter(|column| column.empty == 0 && column.distinct.is_some());
    let likely =
        able.filter(|column| column.kind() != Kind::F64).min_by_key(|column| rank(&column.name, map));
    match likely {
        Some(column) => Key::Column { name: column.name.clone(), kind: column.key_kind() },
        None => generated(columns),
    }
}

/// A generated key, under a name that the file does not use.
fn generated(columns: &[ColumnStats]) -> Key {
    let mut name = "id".to_owned();
    while columns.iter().any(|column| column.name == name) {
        name.insert_str(0, "row_");
    }
    Key::Generated { name }
}

/// Ranks a column name as a key candidate; 0 is the most likely.
fn rank(name: &str, map: &str) -> Option<usize> {
    let name = name.to_lowercase();
    let map = map.to_lowercase();
    let singular = map.strip_suffix('s').unwrap_or(&map);
    match name.as_str() {
        "id" => Some(0),
        "key" => Some(1),
        "uuid" | "guid" | "index" | "row_id" => Some(2),
        _ => match name.strip_suffix("id").map(|stem| stem.trim_end_matches(['_', ' ', '-', '.'])) {
            Some(stem) if stem == map || stem == singular => Some(3),
            // Any other name with a separator before `id`: `order_id`, but not `paid`.
            Some(stem) if stem.len() < name.len() - 2 => Some(4),
            _ => None,
        },
    }
}

/// Splits the columns into data columns, the key, and those with invalid names.
fn usable(columns: Vec<ColumnStats>, key: &str) -> (Vec<ColumnStats>, Option<ColumnStats>, Vec<String>) {
    let mut taken = Vec::new();
    let mut of_key = None;
    let mut ignored = Vec::new();
    for column in columns {
        let fits = check_column(&Column::new(column.name.clone(), Kind::F64)).is_ok();
        match column.name == key {
            true => of_key = Some(column),
            false if fits => taken.push(column),
            false if column.name.is_empty() => {}
            _ => ignored.push(column.name),
        }
    }
    (taken, of_key, ignored)
}

impl ColumnStats {
    fn new(name: &str, may_be_key: bool) -> Self {
        let name = name.trim();
        ColumnStats {
            name: name.to_owned(),
            values: Observed::default(),
            is_epoch: false,
            is_identifier: false,
            empty: 0,
            filled: 0,
            bytes: 0,
            longest: 0,
            min: f64::INFINITY,
            max: f64::NEG_INFINITY,
            words: 0,
            numbers: 0,
            fractions: 0,
            first_text: None,
            vector_len: None,
            elements: Some(Observed::default()),
            has_large_elements: false,
            distinct: may_be_key.then(HashSet::new),
        }
    }

    /// Adds one cell to the statistics. `cells` parses it in the file's dialect.
    fn see(&mut self, cell: &str, cells: &Cells) {
        if let Some(seen) = &mut self.distinct
            && !seen.insert(xxhash_rust::xxh3::xxh3_64(cell.as_bytes()))
        {
            self.distinct = None;
        }
        if cell.is_empty() || cells.is_null(cell) {
            self.empty += 1;
            if !cell.is_empty() {
                self.words += 1;
            }
            return;
        }

        self.see_array(cell);
        self.filled += 1;
        self.bytes += cell.len() as u64;
        self.longest = self.longest.max(cell.len());
        self.is_identifier |= is_identifier(cell);

        let Some(number) = cells.read(cell, Kind::F64).ok().and_then(|text| text.parse::<f64>().ok()) else {
            self.values.add(match cell {
                _ if cell.eq_ignore_ascii_case("true") || cell.eq_ignore_ascii_case("false") => Kind::Bool,
                _ if cells.is_time(cell) => Kind::Timestamp,
                _ => Kind::Str,
            });
            self.first_text.get_or_insert_with(|| cell.to_owned());
            return;
        };

        match cell.parse() {
            Ok(integer) => self.values.add_integer(integer),
            Err(_) => self.values.add(Kind::F64),
        }
        self.numbers += 1;
        if number.is_nan() {
            self.empty += 1;
        }
        if number.fract().abs() > 0.0 {
            self.fractions += 1;
        }
        // Codes such as `12E345` parse as infinity.
        self.is_identifier |= number.is_infinite() && cell.contains(['e', 'E']);
        self.min = self.min.min(number);
        self.max = self.max.max(number);
    }

    /// Adds the elements of a cell that is not empty, if it and all earlier ones are JSON arrays.
    fn see_array(&mut self, cell: &str) {
        let Some(elements) = &mut self.elements else { return };
        let Ok(array) = serde_json::from_str::<Vec<Value>>(cell) else {
            self.elements = None;
            self.vector_len = None;
            return;
        };

        let kinds: Option<Vec<Kind>> = array.iter().map(element_kind).collect();
        let is_numeric = kinds.as_ref().is_some_and(|kinds| kinds.iter().all(|kind| kind.is_numeric()));
        let len = u32::try_from(array.len()).ok().filter(|len| *len > 0 && is_numeric);
        self.vector_len = if self.filled == 0 || self.vector_len == len { len } else { None };

        let is_large = |integer: i64| integer.unsigned_abs() > 1 << f32::MANTISSA_DIGITS;
        self.has_large_elements |= array.iter().filter_map(Value::as_i64).any(is_large);

        match kinds {
            Some(kinds) => kinds.into_iter().for_each(|kind| elements.add(kind)),
            None => self.elements = None,
        }
    }

    /// The type of vector that holds all its arrays without rounding an integer, if there is one.
    pub(super) fn exact_vector(&self) -> Option<Kind> {
        if self.has_large_elements { None } else { self.vector_len.map(Kind::Vector) }
    }

    fn holds_times(&self, unit: TimeUnit) -> bool {
        let is_usual = |number| unit.timestamp_f64(number).is_some_and(|at| USUAL_TIMES.contains(&at));
        matches!(self.kind(), Kind::I64 | Kind::F64) && is_usual(self.min) && is_usual(self.max)
    }

    /// Whether at least 90 % of the cells are numbers, but not all.
    pub(super) fn is_mostly_numbers(&self) -> bool {
        self.first_text.is_some() && !self.is_identifier && self.numbers * 10 >= self.filled * 9
    }

    /// Whether more than half of its numbers are not integers.
    pub(super) fn is_mostly_fractions(&self) -> bool {
        self.fractions * 2 > self.numbers
    }

    /// Whether it stays text because its times have no time zone.
    pub(super) fn lacks_zone(&self) -> bool {
        self.kind() != Kind::Timestamp && self.first_text.as_deref().and_then(local_time).is_some()
    }

    /// Whether no two rows have the same value; false unless the column is a key candidate.
    pub(super) fn is_distinct(&self) -> bool {
        self.distinct.is_some()
    }

    /// The number of empty cells, excluding null markers.
    pub(super) fn blanks(&self) -> u64 {
        self.empty - self.words
    }

    /// The type that the cells suggest. A model that reads the column may override it.
    pub(super) fn kind(&self) -> Kind {
        // Arrays that fit no type, such as those of floats in several lengths, stay JSON text.
        if let Some(elements) = &self.elements
            && let Ok(Some(kind)) = elements.array_kind(self.vector_len)
        {
            return kind;
        }
        if self.is_identifier { Kind::Str } else { self.values.text_kind() }
    }

    /// Whether every cell can be read as `element`.
    pub(super) fn fills(&self, element: ElementKind) -> bool {
        matches!(element, ElementKind::Str | ElementKind::Bytes)
            || self.first_text.is_none()
            || self.kind() == Kind::Bool
    }

    /// Like [`fills`](Self::fills), but tolerates text in less than half of the cells. The trial reports
    /// those rows.
    pub(super) fn mostly_fills(&self, element: ElementKind) -> bool {
        self.fills(element) || self.numbers * 2 > self.filled
    }

    fn key_kind(&self) -> KeyKind {
        if self.kind() == Kind::I64 && self.words == 0 { KeyKind::I64 } else { KeyKind::Str }
    }

    /// The range and the number of empty cells, for a comment in the schema.
    pub(super) fn summary(&self) -> String {
        let range = match self.kind() {
            Kind::I64 | Kind::F64 if self.min == self.max => Some(format!("always {}", self.min)),
            Kind::I64 | Kind::F64 if self.min < self.max => Some(format!("{} to {}", self.min, self.max)),
            _ => None,
        };
        let empty = (self.empty > 0).then(|| format!("{} empty", self.empty));
        [range, empty].into_iter().flatten().collect::<Vec<_>>().join(", ")
    }
}
