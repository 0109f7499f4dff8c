//! What a CSV file of rows holds.

use std::{collections::HashSet, fs::File, ops::Range, path::Path};

use super::survey;
use crate::rows::{Cells, Dialect, Records, VERSION, civil, is_stream, unreadable};
use embergrid_base::{
    row::{Column, Kind, Observed, Schema, schema_file::check_column},
    types::{Error, KeyKind, Result, TimeUnit, Timestamp, nearest},
};
use embergrid_core::catalog::ElementKind;

/// A CSV file, read whole once.
#[derive(Debug)]
pub(super) struct Table {
    /// Its columns in order, without the key and what cannot be a column.
    pub(super) columns: Vec<Seen>,
    pub(super) key: Key,
    /// The column of the key, which a model may read, too.
    pub(super) key_column: Option<Seen>,
    /// Columns of the file whose names no schema takes.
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
    /// No column is one: rows are numbered in a copy of the file.
    Made { name: String },
}

/// What was seen in one column.
#[derive(Debug)]
pub(super) struct Seen {
    pub(super) name: String,
    /// The types of its cells.
    pub(super) values: Observed,
    /// Whether its numbers are plausible times in the unit that the user gave.
    pub(super) is_epoch: bool,
    /// Whether a number is written as no number would be: it tells something apart, as a post code does.
    is_identifier: bool,
    pub(super) empty: u64,
    filled: u64,
    min: f64,
    max: f64,
    /// Cells that count as empty for a word such as `NA`.
    pub(super) words: u64,
    numbers: u64,
    /// Numbers that are not whole.
    pub(super) fractions: u64,
    /// The first value that is no number.
    pub(super) first_text: Option<String>,
    /// Hashes of all values, as long as they differ; only where the column may be the key.
    distinct: Option<HashSet<u64>>,
}

impl Key {
    pub(super) fn name(&self) -> &str {
        match self {
            Key::Column { name, .. } | Key::Made { name } => name,
        }
    }

    pub(super) fn kind(&self) -> KeyKind {
        match self {
            Key::Column { kind, .. } => *kind,
            Key::Made { .. } => KeyKind::I64,
        }
    }

    pub(super) fn is_made_up(&self) -> bool {
        matches!(self, Key::Made { .. })
    }
}

impl Table {
    /// Reads the file. The key is `key` if given, else the column whose name says so.
    pub(super) fn read(path: &Path, map: &str, key: Option<&str>, given: &Dialect) -> Result<Table> {
        if is_stream(path) {
            return Err(Error::invalid(format!("{}: it can be read only once", path.display()))
                .hint("`init` reads the rows several times: save them in a file"));
        }
        let open = || File::open(path).map_err(|error| unreadable(path, &error));
        let dialect = survey::dialect(open()?, given).map_err(|error| error.within(path.display()))?;
        let mut table =
            Table::parse(open()?, map, key, dialect).map_err(|error| error.within(path.display()))?;
        // That `NA` is null among the numbers does not take its key from Namibia.
        let is_literal = |key: &&Seen| given.nulls.is_empty() && key.words > 0 && key.is_distinct();
        table.dialect.verbatim.extend(table.key_column.iter().filter(is_literal).map(|key| key.name.clone()));
        Ok(table)
    }

    /// Sets the columns aside that are scores in `schema`: they are no features, and their names are not taken.
    pub(super) fn set_scores_aside(&mut self, schema: &Schema) {
        let is_score = |column: &mut Seen| schema.named(&column.name).is_some_and(|column| column.is_score);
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
        let (records, cells) = (Records::open(Box::new(source), &dialect)?, dialect.cells()?);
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
        let mut columns: Vec<Seen> = header.iter().map(|name| Seen::new(name, may_be_key(name))).collect();
        let (mut rows, mut blank) = (0, 0);
        for record in records {
            let record = record?;
            if record.is_blank() {
                blank += 1;
                continue;
            }
            rows += 1;
            columns
                .iter_mut()
                .zip(record.cells())
                .for_each(|(column, cell)| column.see(cell.text.trim(), &cells));
        }
        if rows == 0 {
            return Err(Error::invalid("there are no rows under the header"));
        }
        let key = match key {
            Some(name) => chosen(&columns, name)?,
            None => guessed(&columns, map),
        };
        if key.is_made_up() {
            // Once they are numbered, blank lines are rows.
            columns.iter_mut().for_each(|column| column.empty += blank);
        }
        if let Some(unit) = dialect.time_unit {
            columns.iter_mut().for_each(|column| column.is_epoch = column.holds_times(unit));
        }
        let (columns, key_column, ignored) = usable(columns, key.name());
        Ok(Table { columns, key, key_column, ignored, scores: Vec::new(), rows, dialect })
    }
}

fn chosen(columns: &[Seen], name: &str) -> Result<Key> {
    match columns.iter().find(|column| column.name == name) {
        Some(column) if column.blanks() > 0 => {
            Err(Error::invalid(format!("the column `{name}` has empty cells: it cannot be the key")))
        }
        Some(column) => Ok(Key::Column { name: name.to_owned(), kind: column.key_kind() }),
        None => Ok(made_up(columns)),
    }
}

/// The years 1990 to 2099: numbers outside of them are not taken for times.
const USUAL_TIMES: Range<Timestamp> = Timestamp(631_152_000_000)..Timestamp(4_102_444_800_000);

/// Whether a number is written with leading zeros, with a plus, or with more digits than an integer keeps.
fn is_identifier(cell: &str) -> bool {
    let digits = cell.strip_prefix(['+', '-']).unwrap_or(cell);
    let is_whole = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_whole
        && (cell.starts_with('+')
            || (digits.len() > 1 && digits.starts_with('0'))
            || cell.parse::<i64>().is_err())
}

/// The first by likelihood of the columns that tell all rows apart.
fn guessed(columns: &[Seen], map: &str) -> Key {
    let able = columns.iter().filter(|column| column.empty == 0 && column.distinct.is_some());
    let likely =
        able.filter(|column| column.kind() != Kind::F64).min_by_key(|column| rank(&column.name, map));
    match likely {
        Some(column) => Key::Column { name: column.name.clone(), kind: column.key_kind() },
        None => made_up(columns),
    }
}

/// A key under a name that the file does not use.
fn made_up(columns: &[Seen]) -> Key {
    let mut name = "id".to_owned();
    while columns.iter().any(|column| column.name == name) {
        name.insert_str(0, "row_");
    }
    Key::Made { name }
}

/// How likely a column of this name is the key, 0 first.
fn rank(name: &str, map: &str) -> Option<usize> {
    let (name, map) = (name.to_lowercase(), map.to_lowercase());
    let singular = map.strip_suffix('s').unwrap_or(&map);
    match name.as_str() {
        "id" => Some(0),
        "key" => Some(1),
        "uuid" | "guid" | "index" | "row_id" => Some(2),
        _ => match name.strip_suffix("id").map(|stem| stem.trim_end_matches(['_', ' ', '-', '.'])) {
            Some(stem) if stem == map || stem == singular => Some(3),
            Some(stem) if stem.len() < name.len() - 2 => Some(4),
            _ => None,
        },
    }
}

/// Sets aside the key and the columns whose names no schema takes.
fn usable(columns: Vec<Seen>, key: &str) -> (Vec<Seen>, Option<Seen>, Vec<String>) {
    let (mut taken, mut of_key, mut ignored) = (Vec::new(), None, Vec::new());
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

impl Seen {
    fn new(name: &str, may_be_key: bool) -> Self {
        let name = name.trim();
        Seen {
            name: name.to_owned(),
            values: Observed::default(),
            is_epoch: false,
            is_identifier: false,
            empty: 0,
            filled: 0,
            min: f64::INFINITY,
            max: f64::NEG_INFINITY,
            words: 0,
            numbers: 0,
            fractions: 0,
            first_text: None,
            distinct: may_be_key.then(HashSet::new),
        }
    }

    fn see(&mut self, cell: &str, cells: &Cells) {
        if let Some(seen) = &mut self.distinct
            && !seen.insert(xxhash_rust::xxh3::xxh3_64(cell.as_bytes()))
        {
            self.distinct = None;
        }
        if cell.is_empty() || cells.is_null(cell) {
            self.empty += 1;
            self.words += u64::from(!cell.is_empty());
            return;
        }
        self.filled += 1;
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
        self.empty += u64::from(number.is_nan());
        self.fractions += u64::from(number.fract().abs() > 0.0);
        // Codes such as `12E345` read as numbers beyond all floats.
        self.is_identifier |= number.is_infinite() && cell.contains(['e', 'E']);
        (self.min, self.max) = (self.min.min(number), self.max.max(number));
    }

    fn holds_times(&self, unit: TimeUnit) -> bool {
        let is_usual = |number| unit.timestamp_f64(number).is_some_and(|at| USUAL_TIMES.contains(&at));
        matches!(self.kind(), Kind::I64 | Kind::F64) && is_usual(self.min) && is_usual(self.max)
    }

    /// Whether a few texts spoil a column of numbers.
    pub(super) fn is_mostly_numbers(&self) -> bool {
        self.first_text.is_some() && !self.is_identifier && self.numbers * 10 >= self.filled * 9
    }

    /// Whether more than half of its numbers are not whole.
    pub(super) fn is_mostly_fractions(&self) -> bool {
        self.fractions * 2 > self.numbers
    }

    /// Whether it begins with a time that stays a text for want of a zone.
    pub(super) fn lacks_zone(&self) -> bool {
        self.kind() != Kind::Timestamp && self.first_text.as_deref().and_then(civil).is_some()
    }

    /// Whether no two rows have the same value; known only of a column that may be the key.
    pub(super) fn is_distinct(&self) -> bool {
        self.distinct.is_some()
    }

    /// Empty cells, without words that a column of text may mean literally.
    pub(super) fn blanks(&self) -> u64 {
        self.empty - self.words
    }

    /// What the column holds, as far as the rows tell.
    pub(super) fn kind(&self) -> Kind {
        if self.is_identifier { Kind::Str } else { self.values.text_kind() }
    }

    /// Whether a model can take the column for elements of that kind: any as text, as numbers those that hold nothing else.
    pub(super) fn fills(&self, element: ElementKind) -> bool {
        element == ElementKind::Str || self.first_text.is_none() || self.kind() == Kind::Bool
    }

    /// Like [`fills`](Self::fills), but less than half of the cells may be texts: the trial names their rows.
    pub(super) fn mostly_fills(&self, element: ElementKind) -> bool {
        self.fills(element) || self.numbers * 2 > self.filled
    }

    fn key_kind(&self) -> KeyKind {
        if self.kind() == Kind::I64 && self.words == 0 { KeyKind::I64 } else { KeyKind::Str }
    }

    /// What the rows held, for a comment.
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
