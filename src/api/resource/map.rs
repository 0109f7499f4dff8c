//! The resource kind `map`: the spec that users write, and the status that the cluster reports.
//!
//! A *feature map* has rows with typed columns, and a *plain map* holds bytes. [`MapSpec::check`] validates a
//! spec, and turns it into a [`MapFile`], the form that the cluster works with. Each error carries the path
//! of the offending key, so that the parser can name its line. [`MapSpec::of`] converts back, for get and
//! list. The tables `rolling` and `context` have modules of their own.
//!
//! Besides the columns that clients write, a map may have *scores*, which a binding fills from a model, and
//! *derived* columns, which the grid computes before that. A *label* is a written column whose value becomes
//! known after the row was scored.

use std::collections::BTreeMap;

use embergrid_base::row::{
    Column, Expiry, Kind, MAX_COLUMNS, Schema, duration,
    enrichment::Enrichment,
    label::time_columns,
    schema_file::{MapFile, WhenFull, check_column, check_letters},
    size,
};
use embergrid_types::{Error, KeyKind, Result, SchemaId, shown_name};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Spec, SpecError,
    archive::{ArchiveSpec, ArchiveStatus},
    context::{self, ComputedSpec, ContextSpec},
    file::parse_one,
    rolling::RollingSpec,
};

/// The result of a check whose error names the offending key of a spec.
pub(super) type Checked<T> = std::result::Result<T, SpecError>;

/// A map stores rows by key. You can add, widen and drop columns while the map has rows. The key, `kind`,
/// `when_full` and `rolling.time` can change only while the map is empty.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MapSpec {
    /// The type of the map's values.
    #[serde(default)]
    pub kind: ValueKind,
    /// The key of the rows. A plain map may omit it, and then accepts keys of any type.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<KeySpec>,
    /// If true, each row is an event: after the first write, only its labels can change. Otherwise each write
    /// replaces the row. A map with `rolling` always holds events.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub events: bool,
    /// The columns that clients write. A map without columns is a set of keys, such as a block list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<ColumnSpec>,
    /// Up to 128 columns that Embergrid computes from other columns. If you remove one from the list, stored
    /// rows keep their values and new rows get null.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub computed: Vec<ComputedSpec>,
    /// The columns that bindings write. A binding adds its columns automatically. List a column here to
    /// choose its type, or to use it in a rolling feature, a computed column, `rolling.latest` or a lookup.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scores: Vec<ScoreSpec>,
    /// The memory limit of the map in the whole cluster, such as `2 GiB`. It covers rows and the state of
    /// rolling features, but not backup replicas. Each node enforces its share. By default there is no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_memory: Option<String>,
    /// The action to take when a node reaches its memory limit, or the map reaches `max_memory`.
    #[serde(default)]
    pub when_full: WhenFull,
    /// The time to live (TTL) of a row after it is written, such as `90d`. By default rows do not expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl: Option<String>,
    /// A row expires if it is not read or written for this long, such as `12h`. By default rows do not
    /// expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_idle: Option<String>,
    /// If true, a second user must approve every change to the map, its bindings, their model versions, and
    /// the maps that it looks up. The cluster must have users.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub requires_approval: bool,
    /// Rolling features: aggregates over the recent events of an entity, such as a card's payments in the
    /// last hour.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rolling: Option<RollingSpec>,
    /// Features that come from other entities, such as the merchant of a payment, or from other maps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub context: Option<ContextSpec>,
    /// An archive, which keeps the map's events as Parquet files after they have left memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archive: Option<ArchiveSpec>,
}

impl Spec for MapSpec {
    const KIND: &'static str = "map";
    const NAME_KEY: Option<&'static str> = Some("map");
    type Status = MapStatus;
}

/// The type of a map's values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ValueKind {
    /// Rows with typed columns.
    #[default]
    Feature,
    /// Raw bytes, as in a cache.
    Plain,
}

impl ValueKind {
    /// `feature` or `plain`.
    pub fn name(self) -> &'static str {
        match self {
            ValueKind::Feature => "feature",
            ValueKind::Plain => "plain",
        }
    }
}

/// The key of a map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KeySpec {
    /// The name of the key column, as used in queries and data files.
    pub name: String,
    /// The type of the keys.
    #[serde(rename = "type")]
    pub kind: KeyKind,
    /// A column that becomes part of the key and chooses the partition. Rows with the same value are stored
    /// on the same node. The default is `rolling.entity`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affinity: Option<String>,
    /// If true, rows are indexed by `affinity`, so a query for one value does not scan the map.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub index: bool,
}

/// A column that clients write.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ColumnSpec {
    /// The name of the column.
    pub name: String,
    /// `bool`, `i32`, `i64`, `f32`, `f64`, `str`, `bytes`, `timestamp`, `vector<f32,N>`, `list<i64>` or
    /// `list<str>`.
    #[serde(rename = "type")]
    #[schemars(with = "String")]
    pub kind: Kind,
    /// Whether the column may be null.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub nullable: bool,
    /// If true, the column is a label: a value that you learn after the row was scored, such as a chargeback.
    /// A `bool` label adds the columns `NAME_at` and `NAME_changes`, which record when it changed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub label: bool,
    /// If false, the value is passed to the models and then discarded, so stored rows have null. Only for
    /// `bytes` and `str` columns. The default is true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stored: Option<bool>,
    /// The smallest value that clients may write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min: Option<f64>,
    /// The largest value that clients may write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<f64>,
}

/// A column that a binding writes. It is null until then.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScoreSpec {
    /// The name of the column.
    pub name: String,
    /// The type of the column, with the same choices as in `columns`.
    #[serde(rename = "type")]
    #[schemars(with = "String")]
    pub kind: Kind,
}

/// The parts of a map that its spec does not list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MapStatus {
    /// The type of each column that `rolling`, `context` and `computed` have added.
    #[schemars(with = "BTreeMap<String, String>")]
    pub rolling_columns: BTreeMap<String, Kind>,
    /// The bindings that score the map.
    pub bindings: Vec<String>,
    /// A token that changes whenever the key, the columns or the event time column change. Send it in the
    /// HTTP header `If-Map-Layout` to make a request fail after such a change.
    pub layout: String,
    /// The unique ID of the map. If you drop the map and create it again, it gets a new ID.
    pub uid: String,
    /// The state of the map's archive, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<ArchiveStatus>,
}

impl MapSpec {
    /// Parses and checks a schema file. `place` names it in errors.
    pub fn parse_file(place: &str, text: &str) -> Result<MapFile> {
        parse_one(place, text, |name, spec: MapSpec| spec.check(name))
    }

    /// The spec of a map with these settings. Derived columns and the times of labels are left out, and so is
    /// all that is retired.
    pub fn of(file: &MapFile) -> MapSpec {
        let columns = || file.schema.iter().flat_map(Schema::columns);
        let affinity = columns().find(|column| column.is_affinity).map(|column| column.name.clone());

        let data = |Column { name, kind, nullable, is_stored, min, max, .. }: &Column| ColumnSpec {
            name: name.clone(),
            kind: *kind,
            nullable: *nullable && *is_stored,
            label: file.enrichment.labels.contains(name),
            stored: if *is_stored { None } else { Some(false) },
            min: *min,
            max: *max,
        };
        // The user has declared neither the generated columns, nor those that hold the times of a label.
        let is_declared = |column: &&Column| {
            let label =
                file.schema.as_ref().and_then(|schema| file.enrichment.label_of(schema, &column.name));
            !column.is_generated() && label.is_none_or(|label| label == column.name)
        };
        let score = |column: &Column| ScoreSpec { name: column.name.clone(), kind: column.kind };
        let time = |ms: u64| duration::format(ms.cast_signed());

        let rolling = match (&file.rolling, &affinity) {
            (Some(rolling), Some(entity)) => Some(RollingSpec::of(rolling, entity.clone())),
            _ => None,
        };
        let key = match (&file.key_name, file.key_kind) {
            (Some(name), Some(kind)) => {
                Some(KeySpec { name: name.clone(), kind, affinity, index: file.has_affinity_index })
            }
            _ => None,
        };

        MapSpec {
            kind: if file.schema.is_some() { ValueKind::Feature } else { ValueKind::Plain },
            events: file.events,
            columns: columns().filter(is_declared).map(data).collect(),
            computed: ComputedSpec::all(&file.enrichment),
            context: ContextSpec::of(&file.enrichment),
            scores: columns().filter(|column| column.is_score).map(score).collect(),
            max_memory: file.max_memory.map(size::format),
            when_full: file.when_full,
            ttl: file.expiry.ttl_ms.map(time),
            max_idle: file.expiry.max_idle_ms.map(time),
            requires_approval: file.requires_approval,
            archive: file.archive.as_ref().map(ArchiveSpec::of),
            rolling,
            key,
        }
    }

    /// Checks everything but expressions and the maps that are looked up, and returns the definition of the
    /// map `name`.
    pub fn check(&self, name: &str) -> Checked<MapFile> {
        let stated_affinity = self.key.as_ref().and_then(|key| key.affinity.as_ref());
        let affinity = match (stated_affinity, &self.rolling) {
            (Some(column), _) => Some((column, "key.affinity")),
            (None, Some(rolling)) if self.kind == ValueKind::Feature => {
                Some((&rolling.entity, "rolling.entity"))
            }
            (None, _) => None,
        };

        if let Some(key) = &self.key {
            check_letters("key", &key.name)?;
            check_index(key, affinity.is_some()).map_err(SpecError::at("key.index"))?;
        }

        let mut schema = self.schema()?;
        if schema.is_some() && self.when_full == WhenFull::Evict {
            let error = Error::invalid("a feature map does not evict rows");
            return Err(error.hint("leave out `when_full`, or write `kind = \"plain\"`").into());
        }
        if schema.is_none() && self.events {
            let error = Error::invalid("a plain map cannot hold events");
            return Err(error.hint("leave out `events`, or write `kind = \"feature\"`").into());
        }

        if let Some((column, path)) = affinity {
            schema = Some(mark_affinity(schema, column).map_err(SpecError::at(path))?);
        }

        let rolling = match (&self.rolling, &schema) {
            (Some(rolling), Some(schema)) => Some(rolling.check(schema)?),
            (Some(_), None) => return Err(Error::invalid("a plain map has no rolling features").into()),
            (None, _) => None,
        };
        let enrichment = match &schema {
            Some(schema) => context::check(name, self, schema, rolling.as_ref())?,
            None if self.context.is_none() && self.computed.is_empty() => Enrichment::default(),
            None => return Err(Error::invalid("a plain map has no context and no computed columns").into()),
        };

        let max_memory = self.max_memory.as_deref().map(size::parse_max_memory).transpose();
        Ok(MapFile {
            map: name.to_owned(),
            key_name: self.key.as_ref().map(|key| key.name.clone()),
            key_kind: self.key.as_ref().map(|key| key.kind),
            has_affinity_index: self.key.as_ref().is_some_and(|key| key.index),
            schema,
            when_full: self.when_full,
            events: self.events,
            rolling,
            enrichment,
            expiry: self.expiry()?,
            archive: self.archive.as_ref().map(|archive| archive.check(name, self)).transpose()?,
            max_memory: max_memory.map_err(SpecError::at("max_memory"))?,
            requires_approval: self.requires_approval,
        })
    }

    /// The values of `ttl` and `max_idle`.
    pub fn expiry(&self) -> Checked<Expiry> {
        let parse = |key: &str, text: Option<&str>| {
            text.map(Expiry::parse_ms).transpose().map_err(SpecError::at(key))
        };
        Ok(Expiry {
            ttl_ms: parse("ttl", self.ttl.as_deref())?,
            max_idle_ms: parse("max_idle", self.max_idle.as_deref())?,
        })
    }

    /// Checks the columns and the scores, and returns their schema; `None` for a plain map.
    fn schema(&self) -> Checked<Option<Schema>> {
        let error = match (self.kind, &self.key) {
            (ValueKind::Feature, Some(key)) => return self.feature_schema(&key.name).map(Some),
            (ValueKind::Plain, _) if self.columns.is_empty() && self.scores.is_empty() => return Ok(None),
            (ValueKind::Plain, _) => Error::invalid("a plain map has no columns")
                .hint("leave out `columns` and `scores`, or write `kind = \"feature\"`"),
            (ValueKind::Feature, None) => Error::invalid("the key `key` is missing")
                .hint("write for example `key = { name = \"id\", type = \"i64\" }`"),
        };
        Err(error.into())
    }

    /// Builds the schema of a feature map: the columns, each label followed by its times, and then the
    /// scores.
    fn feature_schema(&self, key: &str) -> Checked<Schema> {
        // Each column is paired with its path in the spec, for errors. One column beyond the limit is enough
        // for `Schema::new` to reject them.
        let mut data = Vec::new();
        for (index, spec) in self.columns.iter().enumerate().take(MAX_COLUMNS + 1) {
            let path = format!("columns.{index}");
            let column = Column::new(&spec.name, spec.kind).range(spec.min, spec.max);
            let column = if spec.stored == Some(false) { column.unstored() } else { column };
            let times = self.label_times(spec, key).map_err(SpecError::at(&path))?;
            data.push((path.clone(), if spec.nullable { column.nullable() } else { column }));
            data.extend(times.into_iter().map(|time| (path.clone(), time)));
        }

        let scores = self.scores.iter().enumerate();
        let scores =
            scores.map(|(index, spec)| (format!("scores.{index}"), Column::score(&spec.name, spec.kind)));

        let mut checked = Vec::new();
        for (path, column) in data.into_iter().chain(scores).take(MAX_COLUMNS + 1) {
            check_next_column(&column, key, &checked).map_err(SpecError::at(path))?;
            checked.push(column);
        }
        Ok(Schema::new(SchemaId(0), checked)?)
    }

    /// Checks a column that may be a label. For a `bool` label, returns the columns that record the times of
    /// its changes (`NAME_at` and `NAME_changes`), except those that the spec lists itself.
    fn label_times(&self, column: &ColumnSpec, key: &str) -> Result<Vec<Column>> {
        if column.label && !column.nullable {
            return Err(Error::invalid(format!("the label `{}` is not nullable", shown_name(&column.name)))
                .hint("it is null until it becomes known: declare it with `nullable = true`"));
        }
        if !column.label || column.kind != Kind::Bool {
            return Ok(Vec::new());
        }

        time_columns(&column.name)
            .into_iter()
            .filter_map(|time| self.label_time(column, time, key).transpose())
            .collect()
    }

    /// Returns one time column of a label; `None` if the spec lists a suitable column of that name. Fails if
    /// the key or an unsuitable column has the name.
    fn label_time(
        &self,
        column: &ColumnSpec,
        (name, kind): (String, Kind),
        key: &str,
    ) -> Result<Option<Column>> {
        match self.columns.iter().take(MAX_COLUMNS).find(|other| other.name == name) {
            None if name != key => Ok(Some(Column::new(name, kind).nullable())),
            Some(listed) if listed.kind == kind && listed.nullable && !listed.label => Ok(None),
            _ => Err(Error::invalid(format!(
                "the label `{}` needs the name `{}` for its time",
                shown_name(&column.name),
                shown_name(&name)
            ))
            .hint(format!("leave that column out, declare it as a nullable {kind}, or rename the label"))),
        }
    }
}

fn check_index(key: &KeySpec, has_affinity: bool) -> Result<()> {
    if key.index && !has_affinity {
        return Err(Error::invalid("the key has no affinity to index")
            .hint("name a column with `affinity`, or leave out `index`"));
    }
    Ok(())
}

/// Checks a column by itself, and that neither the key nor an `earlier` column has its name.
fn check_next_column(column: &Column, key: &str, earlier: &[Column]) -> Result<()> {
    if column.name == key {
        return Err(Error::invalid(format!("the column `{key}` has the name of the key"))
            .hint("the key is not a column"));
    }
    if earlier.iter().any(|other| other.name == column.name) {
        return Err(Error::invalid(format!("there are two columns `{}`", column.name)));
    }
    check_column(column)?;
    check_exact_bounds(column)
}

/// Rejects an `i64` column with a bound beyond 2^53 - 1. Bounds are held as `f64`, so a larger integer may
/// have been rounded when it was read.
fn check_exact_bounds(column: &Column) -> Result<()> {
    const MAX_EXACT: f64 = 9_007_199_254_740_991.0;
    if column.kind != Kind::I64
        || [column.min, column.max].iter().flatten().all(|bound| bound.abs() <= MAX_EXACT)
    {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "the column `{}` has a bound that cannot be represented exactly",
        column.name
    ))
    .hint(format!("use one from -{MAX_EXACT} to {MAX_EXACT}, or leave it out")))
}

/// Marks `column` as the affinity: the part of the key that decides a row's partition.
fn mark_affinity(schema: Option<Schema>, column: &str) -> Result<Schema> {
    let schema = schema.ok_or_else(|| Error::invalid("a plain map has no column for an affinity"))?;
    let mut columns = schema.columns().to_vec();
    columns[schema.require(column)?].is_affinity = true;
    Schema::new(schema.id(), columns)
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

    fn rejection(from: &str, to: &str) -> String {
        assert!(GOOD.contains(from), "{from}");
        MapSpec::parse_file("s.toml", &GOOD.replace(from, to)).unwrap_err().to_string()
    }

    #[test]
    fn reads_a_feature_map() {
        let file = MapSpec::parse_file("s.toml", GOOD).unwrap();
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
        let file = MapSpec::parse_file("s.toml", "format = 1\nmap = \"cache\"\nkind = \"plain\"\n").unwrap();
        assert_eq!(file, MapFile::plain("cache"));
        let text = "format = 1\nmap = \"cache\"\nkind = \"plain\"\nwhen_full = \"evict\"\n";
        let evicting = MapFile { when_full: WhenFull::Evict, ..MapFile::plain("cache") };
        assert_eq!(MapSpec::parse_file("s.toml", text).unwrap(), evicting);
    }

    #[test]
    fn expiry_is_read_and_written() {
        let lines = "ttl = \"3650d\"\nmax_idle = \"90s\"\n";
        let expiry = MapSpec::parse_file("s.toml", &format!("{GOOD}{lines}")).unwrap().expiry;
        assert_eq!(expiry, Expiry { ttl_ms: Some(315_360_000_000), max_idle_ms: Some(90_000) });
        assert_eq!(expiry.to_toml(), lines);
    }

    #[test]
    fn rejections_name_the_line() {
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
            (
                "\"f64\", min = 0.0",
                "\"i64\", min = -9007199254740993",
                "s.toml:6: the column `mean_radius` has a bound that cannot be represented exactly",
            ),
            ("\"str\"", "\"string\"", "s.toml:7: "),
            ("\"malignant\"", "\"diagnosis\"", "s.toml:10: there are two columns `diagnosis`"),
            (
                "\"diagnosis\"",
                "\"id\"",
                "s.toml:7: the column `id` has the name of the key (the key is not a column)",
            ),
            ("\"diagnosis\"", "\"\"", "s.toml:7: a column's name has 0 bytes, but must have 1 to 128"),
            // On a terminal it reads `fraud_tnuoma`.
            (
                "\"diagnosis\"",
                "\"fraud_\\u202eamount\"",
                "s.toml:7: `fraud_\\u202eamount` cannot name a column (a name cannot have control characters",
            ),
            ("\"id\"", "\"i\\u2066d\"", "s.toml: `i\\u2066d` cannot name a key"),
            ("\"feature\"", "\"plain\"", "s.toml: a plain map has no columns"),
            ("format = 1", "format = 1\nttl = \"0s\"", "s.toml:2: rows would expire at once"),
            ("format = 1", "format = 1\nmax_memory = \"much\"", "s.toml:2: `much` is not a size"),
            ("format = 1", "format = 1\nmax_memory = \"0 GB\"", "s.toml:2: the map could hold no row"),
            ("format = 1", "format = 1\nmax_idle = \"5\"", "s.toml:2: `5` is not a length of time"),
            ("key = {", "# {", "s.toml: the key `key` is missing"),
            ("format = 1", "format = 1\nwhen_full = \"evict\"", "s.toml: a feature map does not evict rows"),
        ] {
            let rejection = rejection(from, to);
            assert!(rejection.starts_with(expected), "{rejection:?} lacks {expected:?}");
        }
    }
}
