//! The `[rolling]` section of a schema file: aggregates over the earlier events of a row's entity.

use std::fmt;

use serde::{Deserialize, Serialize};
use toml::Spanned;

use super::{
    Kind, Schema,
    duration::{self, DAY_MS},
};
use crate::types::{Error, Result, SchemaId, shown_name};

/// The most rolling features of a map.
pub const MAX_FEATURES: usize = 128;
/// The longest window, and the greatest lateness, in days.
pub const MAX_DAYS: i64 = 731;
/// The default of `keep`.
pub const DEFAULT_KEEP: u32 = 64;
/// The greatest `keep`.
pub const MAX_KEEP: u32 = 100_000;

/// The rolling features of a map. Their entity is the affinity of its keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rolling {
    /// The column that holds the event time.
    pub time: String,
    /// How much older than its entity's newest event an event may be and still get features, in milliseconds.
    pub lateness_ms: i64,
    /// The number of an entity's newest events that are kept one by one. Windows over them are exact.
    pub keep: u32,
    /// The treatment of events from the future.
    pub future: FutureEvents,
    /// The features, one for each window, in the order in which they were added to the map. Retired ones keep their places.
    pub features: Vec<Feature>,
}

/// One aggregate over one window: a column that the grid fills.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Feature {
    /// The name of its column.
    pub name: String,
    /// The aggregate function.
    pub aggregate: Aggregate,
    /// The SQL expression that is aggregated; none to count events.
    pub of: Option<String>,
    /// The SQL condition that selects events; all if none.
    pub condition: Option<String>,
    /// The length of the window, in milliseconds.
    pub window_ms: i64,
    /// Whether it is no longer computed. Its column stays.
    #[serde(default)]
    pub is_retired: bool,
    /// If it takes up the column of a retired feature: when it was added, in the order of schemas.
    #[serde(default)]
    pub revived_at: Option<SchemaId>,
}

/// An aggregate function. Each skips nulls, as in SQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Aggregate {
    /// The number of events, or of their values.
    Count,
    /// The sum; 0 without values.
    Sum,
    /// The arithmetic mean.
    Mean,
    /// The least value.
    Min,
    /// The greatest value.
    Max,
    /// The sample standard deviation; null with fewer than two values.
    Stddev,
    /// The number of different values.
    Distinct,
    /// The value of the earliest event.
    First,
    /// The value of the latest event.
    Last,
    /// Whether no event has the value that this one has.
    Unseen,
}

impl fmt::Display for Aggregate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// The treatment of an event that is more than a minute ahead of the cluster's clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FutureEvents {
    /// It is refused.
    #[default]
    Refuse,
    /// Its time is replaced by the present one, in the stored row too.
    Now,
}

impl FutureEvents {
    /// The name in a schema file.
    pub fn name(self) -> &'static str {
        match self {
            FutureEvents::Refuse => "refuse",
            FutureEvents::Now => "now",
        }
    }
}

impl Rolling {
    /// The features that are computed.
    pub fn active(&self) -> impl Iterator<Item = &Feature> {
        self.features.iter().filter(|feature| !feature.is_retired)
    }

    /// Whether a column is that of a feature which is no longer computed.
    pub fn is_retired(&self, column: &str) -> bool {
        self.features.iter().rfind(|feature| feature.name == column).is_some_and(|feature| feature.is_retired)
    }

    /// The section as the schema file of a map with these columns has it.
    pub fn to_toml(&self, schema: &Schema) -> String {
        let entity = toml::Value::from(schema.affinity().map_or("", |at| &schema.columns()[at].name));
        let time = toml::Value::from(self.time.as_str());
        let (lateness, keep) = (duration::format(self.lateness_ms), self.keep);
        let future = self.future.name();
        let features: String = self.active().map(Feature::to_toml).collect();
        format!(
            "[rolling]\nentity = {entity}\ntime = {time}\nlateness = \"{lateness}\"\nkeep = {keep}\n\
             future = \"{future}\"\nfeatures = [\n{features}]\n"
        )
    }
}

impl Feature {
    /// Whether a schema file would write both alike.
    pub fn is_defined_as(&self, other: &Feature) -> bool {
        (&self.name, self.aggregate, &self.of, &self.condition, self.window_ms)
            == (&other.name, other.aggregate, &other.of, &other.condition, other.window_ms)
    }

    /// Its line in the list of features.
    fn to_toml(&self) -> String {
        let entries = [
            ("name", Some(self.name.clone())),
            ("agg", Some(self.aggregate.to_string())),
            ("of", self.of.clone()),
            ("where", self.condition.clone()),
            ("over", Some(duration::format(self.window_ms))),
        ];
        let entries = entries
            .into_iter()
            .filter_map(|(key, text)| Some(format!("{key} = {}", toml::Value::from(text?))));
        format!("  {{ {} }},\n", entries.collect::<Vec<_>>().join(", "))
    }
}

/// The section as it is written.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Section {
    entity: Spanned<String>,
    time: Spanned<String>,
    lateness: Option<Spanned<String>>,
    keep: Option<Spanned<i64>>,
    #[serde(default)]
    future: FutureEvents,
    features: Vec<Spanned<FeatureEntry>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FeatureEntry {
    name: String,
    agg: Aggregate,
    of: Option<String>,
    #[serde(rename = "where")]
    condition: Option<String>,
    over: Windows,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "`over` is a window such as \"24h\", or a list of windows")]
enum Windows {
    One(String),
    /// Each adds its length to the feature's name.
    Several(Vec<String>),
}

impl Section {
    /// Checks all but the expressions against the map's columns. `at` names the line of an offset in the file.
    pub(super) fn check(&self, schema: &Schema, at: impl Fn(usize) -> String) -> Result<Rolling> {
        let line_of = |text: &Spanned<String>| at(text.span().start);
        check_entity(schema, self.entity.get_ref()).map_err(|error| error.within(line_of(&self.entity)))?;
        check_time(schema, self.time.get_ref()).map_err(|error| error.within(line_of(&self.time)))?;
        let lateness_ms = match &self.lateness {
            Some(text) => {
                duration::parse(text.get_ref(), MAX_DAYS).map_err(|error| error.within(line_of(text)))?
            }
            None => DAY_MS / 24,
        };
        let keep = match &self.keep {
            Some(keep) => check_keep(*keep.get_ref()).map_err(|error| error.within(at(keep.span().start)))?,
            None => DEFAULT_KEEP,
        };
        let mut features = Vec::new();
        for entry in &self.features {
            entry.get_ref().expand(schema, &mut features).map_err(|error| {
                let feature = shown_name(&entry.get_ref().name);
                error.within(format_args!("{}: feature `{feature}`", at(entry.span().start)))
            })?;
        }
        Ok(Rolling { time: self.time.get_ref().clone(), lateness_ms, keep, future: self.future, features })
    }
}

impl FeatureEntry {
    /// Adds one feature for each window.
    fn expand(&self, schema: &Schema, features: &mut Vec<Feature>) -> Result<()> {
        if self.of.is_none() && self.agg != Aggregate::Count {
            return Err(Error::invalid(format!("`{}` needs a value to aggregate", self.agg))
                .hint("name a column or an expression, for example `of = \"amount\"`"));
        }
        let windows = match &self.over {
            Windows::One(window) => std::slice::from_ref(window),
            Windows::Several(windows) if windows.is_empty() => {
                return Err(
                    Error::invalid("`over` lists no window").hint("write for example `over = \"24h\"`")
                );
            }
            Windows::Several(windows) => windows,
        };
        if features.len() + windows.len() > MAX_FEATURES {
            return Err(Error::invalid(format!("a map has at most {MAX_FEATURES} rolling features")));
        }
        for window in windows {
            let window_ms = duration::parse(window, MAX_DAYS)?;
            if window_ms == 0 {
                return Err(Error::invalid("a window of 0 holds no event").hint("write for example \"10m\""));
            }
            let name = match self.over {
                Windows::One(_) => self.name.clone(),
                Windows::Several(_) => format!("{}_{window}", self.name),
            };
            super::schema_file::check_column(&super::Column::new(&name, Kind::I64))?;
            if schema.column(&name).is_some() || features.iter().any(|other| other.name == name) {
                return Err(Error::invalid(format!("there are two columns `{name}`"))
                    .hint("a rolling feature is a column of its own: do not list it under `columns`"));
            }
            let (of, condition) = (self.of.clone(), self.condition.clone());
            features.push(Feature {
                name,
                aggregate: self.agg,
                of,
                condition,
                window_ms,
                is_retired: false,
                revived_at: None,
            });
        }
        Ok(())
    }
}

fn check_keep(keep: i64) -> Result<u32> {
    u32::try_from(keep).ok().filter(|keep| (1..=MAX_KEEP).contains(keep)).ok_or_else(|| {
        Error::invalid(format!("`keep` is {keep}, not 1 to {MAX_KEEP}"))
            .hint("write the most events that an entity has in its longest window and the lateness")
    })
}

fn check_entity(schema: &Schema, entity: &str) -> Result<()> {
    if schema.affinity() == Some(schema.require(entity)?) {
        return Ok(());
    }
    Err(Error::invalid(format!("the entity `{entity}` is not the affinity of the key")).hint(format!(
        "write `key = {{ .., affinity = \"{entity}\" }}`, which keeps the events of an entity in one partition"
    )))
}

fn check_time(schema: &Schema, time: &str) -> Result<()> {
    let column = &schema.columns()[schema.require(time)?];
    if column.kind == Kind::Timestamp && !column.nullable {
        return Ok(());
    }
    Err(Error::invalid(format!("the column `{time}` cannot hold the time of events"))
        .hint("that takes a column of the type `timestamp` which is not nullable"))
}
