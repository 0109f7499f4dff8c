//! Schema files.

use serde::{Deserialize, Serialize};
use toml::Spanned;

use super::{
    Column, Expiry, Kind, MAX_COLUMNS, Schema,
    rolling_file::{Rolling, Section},
};
use crate::types::{Error, KeyKind, Result, SchemaId, check_name, is_deceptive, read_toml, shown_name};

/// What a schema file says.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MapFile {
    /// The map's name.
    pub map: String,
    /// The name of the key, as files with rows call it; a feature map has one.
    pub key_name: Option<String>,
    /// What the keys are; `None` for a plain map that takes any.
    pub key_kind: Option<KeyKind>,
    /// A feature map's columns, under schema id 0 until the catalog gives one; `None` for a plain map.
    pub schema: Option<Schema>,
    /// What becomes of a write that there is no room for.
    #[serde(default)]
    pub when_full: WhenFull,
    /// The rolling features. The catalog adds their columns to the schema.
    #[serde(default)]
    pub rolling: Option<Rolling>,
    /// When rows expire.
    #[serde(default)]
    pub expiry: Expiry,
}

/// What becomes of a write that adds bytes while a node that has to keep them is at its memory limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WhenFull {
    /// It is refused.
    #[default]
    Refuse,
    /// The map, which must be plain, is a cache: its rows that are seldom read are removed for the writes to any map.
    Evict,
}

impl MapFile {
    /// A map of opaque bytes with keys of any kind.
    pub fn plain(map: impl Into<String>) -> Self {
        MapFile {
            map: map.into(),
            key_name: None,
            key_kind: None,
            schema: None,
            when_full: WhenFull::default(),
            rolling: None,
            expiry: Expiry::default(),
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    format: Spanned<u32>,
    map: Spanned<String>,
    #[serde(default)]
    kind: MapKind,
    key: Option<KeyEntry>,
    #[serde(default)]
    columns: Vec<Spanned<ColumnEntry>>,
    #[serde(default)]
    scores: Vec<Spanned<ScoreEntry>>,
    #[serde(default)]
    when_full: WhenFull,
    ttl: Option<Spanned<String>>,
    max_idle: Option<Spanned<String>>,
    rolling: Option<Section>,
}

#[derive(Default, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum MapKind {
    #[default]
    Feature,
    Plain,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyEntry {
    name: String,
    #[serde(rename = "type")]
    kind: KeyKind,
    affinity: Option<Spanned<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ColumnEntry {
    name: String,
    #[serde(rename = "type")]
    kind: Kind,
    #[serde(default)]
    nullable: bool,
    min: Option<f64>,
    max: Option<f64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ScoreEntry {
    name: String,
    #[serde(rename = "type")]
    kind: Kind,
}

/// Reads a schema file's text; `name` is the file's name for messages.
pub fn parse(name: &str, text: &str) -> Result<MapFile> {
    let file: File = read_toml(name, text)?;
    let at = |offset: usize| format!("{name}:{}", line_at(text, offset));
    if *file.format.get_ref() != 1 {
        return Err(Error::invalid(format!("format {} is unknown", file.format.get_ref()))
            .hint("this version reads `format = 1`")
            .within(at(file.format.span().start)));
    }
    check_name("map", file.map.get_ref()).map_err(|error| error.within(at(file.map.span().start)))?;
    if let Some(key) = &file.key {
        check_letters("key", &key.name).map_err(|error| error.within(name))?;
    }
    let schema = match (file.kind, &file.key) {
        (MapKind::Plain, _) if file.columns.is_empty() && file.scores.is_empty() => None,
        (MapKind::Plain, _) => {
            return Err(Error::invalid("a plain map has no columns")
                .hint("leave out `columns` and `scores`, or write `kind = \"feature\"`")
                .within(name));
        }
        (MapKind::Feature, Some(key)) => Some(schema(&file.columns, &file.scores, &key.name, name, at)?),
        (MapKind::Feature, None) => {
            return Err(Error::invalid("the key `key` is missing")
                .hint("write for example `key = { name = \"id\", type = \"i64\" }`")
                .within(name));
        }
    };
    if schema.is_some() && file.when_full == WhenFull::Evict {
        return Err(Error::invalid("a feature map does not evict rows")
            .hint("leave out `when_full`, or write `kind = \"plain\"`")
            .within(name));
    }
    let schema = match file.key.as_ref().and_then(|key| key.affinity.as_ref()) {
        Some(column) => Some(
            mark_affinity(schema, column.get_ref()).map_err(|error| error.within(at(column.span().start)))?,
        ),
        None => schema,
    };
    let rolling = match (&file.rolling, &schema) {
        (Some(section), Some(schema)) => Some(section.check(schema, at)?),
        (Some(_), None) => return Err(Error::invalid("a plain map has no rolling features").within(name)),
        (None, _) => None,
    };
    let expiry = Expiry { ttl_ms: expiry_ms(file.ttl, at)?, max_idle_ms: expiry_ms(file.max_idle, at)? };
    let (key_name, key_kind) = file.key.map(|key| (key.name, key.kind)).unzip();
    Ok(MapFile {
        map: file.map.into_inner(),
        key_name,
        key_kind,
        schema,
        when_full: file.when_full,
        rolling,
        expiry,
    })
}

fn expiry_ms(setting: Option<Spanned<String>>, at: impl Fn(usize) -> String) -> Result<Option<u64>> {
    let Some(text) = setting else { return Ok(None) };
    Expiry::parse_ms(text.get_ref()).map(Some).map_err(|error| error.within(at(text.span().start)))
}

fn mark_affinity(schema: Option<Schema>, column: &str) -> Result<Schema> {
    let schema = schema.ok_or_else(|| Error::invalid("a plain map has no column for an affinity"))?;
    let mut columns = schema.columns().to_vec();
    columns[schema.require(column)?].is_affinity = true;
    Schema::new(schema.id(), columns)
}

/// Refuses a name that reads as another one where it is shown.
fn check_letters(what: &str, name: &str) -> Result<()> {
    if !name.contains(is_deceptive) {
        return Ok(());
    }
    Err(Error::invalid(format!("`{}` cannot name a {what}", shown_name(name)))
        .hint("names have no control characters, those of text direction included"))
}

fn line_at(text: &str, offset: usize) -> usize {
    1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count()
}

fn schema(
    columns: &[Spanned<ColumnEntry>],
    scores: &[Spanned<ScoreEntry>],
    key: &str,
    name: &str,
    at: impl Fn(usize) -> String,
) -> Result<Schema> {
    let entries = columns.iter().map(|entry| (entry.span().start, Column::from(entry.get_ref())));
    let entries =
        entries.chain(scores.iter().map(|entry| (entry.span().start, Column::from(entry.get_ref()))));
    let mut checked: Vec<Column> = Vec::new();
    for (offset, column) in entries.take(MAX_COLUMNS + 1) {
        if column.name == key {
            return Err(Error::invalid(format!("the column `{key}` has the name of the key"))
                .hint("the key is not a column")
                .within(at(offset)));
        }
        if checked.iter().any(|other| other.name == column.name) {
            return Err(Error::invalid(format!("there are two columns `{}`", column.name)).within(at(offset)));
        }
        // The column by itself: whatever is wrong with it has this line.
        check_column(&column).map_err(|error| error.within(at(offset)))?;
        checked.push(column);
    }
    Schema::new(SchemaId(0), checked).map_err(|error| error.within(name))
}

/// Refuses a column that no schema file may have, whatever the others are.
pub fn check_column(column: &Column) -> Result<()> {
    check_letters("column", &column.name)?;
    Schema::new(SchemaId(0), vec![column.clone()]).map(drop)
}

impl From<&ColumnEntry> for Column {
    fn from(entry: &ColumnEntry) -> Self {
        let column = Column::new(entry.name.clone(), entry.kind).range(entry.min, entry.max);
        if entry.nullable { column.nullable() } else { column }
    }
}

impl From<&ScoreEntry> for Column {
    fn from(entry: &ScoreEntry) -> Self {
        Column::score(entry.name.clone(), entry.kind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = r#"format = 1
map = "screening"
kind = "feature"
key = { name = "id", type = "i64" }
columns = [
  { name = "mean_radius",  type = "f64", min = 0.0 },
  { name = "diagnosis", type = "str", nullable = true },
  { name = "shape", type = "vector<f32,3>", nullable = true },
]
scores = [{ name = "malignant", type = "f32" }]
"#;

    fn refusal(from: &str, to: &str) -> String {
        assert!(GOOD.contains(from), "{from}");
        parse("s.toml", &GOOD.replace(from, to)).unwrap_err().to_string()
    }

    #[test]
    fn reads_a_feature_map() {
        let file = parse("s.toml", GOOD).unwrap();
        assert_eq!((file.map.as_str(), file.key_name.as_deref()), ("screening", Some("id")));
        assert_eq!(file.key_kind, Some(KeyKind::I64));
        assert_eq!(
            file.schema.unwrap().columns(),
            [
                Column::new("mean_radius", Kind::F64).range(0.0, None),
                Column::new("diagnosis", Kind::Str).nullable(),
                Column::new("shape", Kind::Vector(3)).nullable(),
                Column::score("malignant", Kind::F32),
            ]
        );
    }

    #[test]
    fn reads_a_plain_map() {
        let file = parse("s.toml", "format = 1\nmap = \"cache\"\nkind = \"plain\"\n").unwrap();
        assert_eq!(file, MapFile::plain("cache"));
        let text = "format = 1\nmap = \"cache\"\nkind = \"plain\"\nwhen_full = \"evict\"\n";
        let evicting = MapFile { when_full: WhenFull::Evict, ..MapFile::plain("cache") };
        assert_eq!(parse("s.toml", text).unwrap(), evicting);
    }

    #[test]
    fn expiry_is_read_and_written() {
        let lines = "ttl = \"3650d\"\nmax_idle = \"90s\"\n";
        let expiry = parse("s.toml", &format!("{GOOD}{lines}")).unwrap().expiry;
        assert_eq!(expiry, Expiry { ttl_ms: Some(315_360_000_000), max_idle_ms: Some(90_000) });
        assert_eq!(expiry.to_toml(), lines);
    }

    #[test]
    fn refusals_name_the_line() {
        for (from, to, expected) in [
            ("format = 1", "format = 2", "s.toml:1: format 2 is unknown (this version reads `format = 1`)"),
            ("\"screening\"", "\"a b\"", "s.toml:2: `a b` cannot name a map"),
            ("scores =", "score =", "s.toml:10: there is no key `score` (did you mean `scores`?)"),
            ("min = 0.0", "minn = 0.0", "s.toml:6: there is no key `minn` (did you mean `min`?)"),
            (
                "min = 0.0",
                "min = 1.0, max = 0.0",
                "s.toml:6: the column `mean_radius` has a min of 1 above its max of 0",
            ),
            ("\"str\"", "\"string\"", "s.toml:7: "),
            ("\"malignant\"", "\"diagnosis\"", "s.toml:10: there are two columns `diagnosis`"),
            (
                "\"diagnosis\"",
                "\"id\"",
                "s.toml:7: the column `id` has the name of the key (the key is not a column)",
            ),
            ("\"diagnosis\"", "\"\"", "s.toml:7: a column's name has 0 bytes, not 1 to 128"),
            // On a terminal it reads `fraud_tnuoma`.
            (
                "\"diagnosis\"",
                "\"fraud_\\u202eamount\"",
                "s.toml:7: `fraud_\\u202eamount` cannot name a column (names have no control characters",
            ),
            ("\"id\"", "\"i\\u2066d\"", "s.toml: `i\\u2066d` cannot name a key"),
            ("\"feature\"", "\"plain\"", "s.toml: a plain map has no columns"),
            ("format = 1", "format = 1\nttl = \"0s\"", "s.toml:2: rows would expire at once"),
            ("format = 1", "format = 1\nmax_idle = \"5\"", "s.toml:2: `5` is not a length of time"),
            ("key = {", "# {", "s.toml: the key `key` is missing"),
            ("format = 1", "format = 1\nwhen_full = \"evict\"", "s.toml: a feature map does not evict rows"),
        ] {
            let refusal = refusal(from, to);
            assert!(refusal.starts_with(expected), "{refusal:?} lacks {expected:?}");
        }
    }
}
