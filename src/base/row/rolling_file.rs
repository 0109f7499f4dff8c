//! The checked definition of rolling features, from the `[rolling]` table of a schema file.
//!
//! A rolling feature is an aggregate over the earlier events of a row's entity, such as the sum of a card's
//! payments in the last hour. The grid stores it in a column of the row. A feature that is removed from the
//! definition is *retired*: it is no longer computed, but its column stays until it is dropped.

use std::fmt;

use embergrid_types::{Error, SchemaId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Schema, latest::Latest};

/// The most rolling features of a map.
pub const MAX_FEATURES: usize = 128;
/// The longest window, and the greatest lateness, in days.
pub const MAX_DAYS: i64 = 731;
/// The default of `keep`.
pub const DEFAULT_KEEP: u32 = 64;
/// The greatest `keep`.
pub const MAX_KEEP: u32 = 100_000;

/// The rolling features of a map. Their entity is the affinity of its keys, the column that decides a row's
/// partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rolling {
    /// The column that holds the event time.
    pub time: String,
    /// The allowed lateness in milliseconds: an event further behind its entity's newest event gets no
    /// features.
    pub lateness_ms: i64,
    /// The number of an entity's newest events that are kept one by one. Windows over them are exact.
    pub keep: u32,
    /// The treatment of events from the future.
    pub future: FutureEvents,
    /// The features, one for each window, in the order in which they were added to the map. Retired ones keep
    /// their places.
    pub features: Vec<Feature>,
    /// The map with one row for each entity.
    pub latest: Option<Latest>,
    /// The settings of `job verify`.
    #[serde(default)]
    pub verify: VerifySettings,
}

/// The settings of the jobs that compare a map's served features with recomputed ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifySettings {
    /// The interval of scheduled jobs in milliseconds; none without a schedule.
    pub every_ms: Option<i64>,
    /// The time of day in UTC from which the intervals count, in milliseconds.
    pub offset_ms: i64,
    /// The share of the entities that a job compares.
    pub sample: Finite,
    /// The share of a feature's values that may differ without an alert.
    pub max_share: Finite,
}

impl Default for VerifySettings {
    fn default() -> Self {
        VerifySettings { every_ms: None, offset_ms: 0, sample: Finite(1.0), max_share: Finite(0.001) }
    }
}

/// One aggregate over one window: a column that the grid fills.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Feature {
    /// The name of its column.
    pub name: String,
    /// The aggregate function.
    pub aggregate: Aggregate,
    /// What the function takes besides its values.
    pub arguments: Arguments,
    /// The SQL expressions that are aggregated: none to count events, and several for a sequence. A slope has
    /// its `against` as a second one.
    pub of: Vec<String>,
    /// The SQL condition that selects events; all if none.
    pub condition: Option<String>,
    /// The length of the window, in milliseconds.
    pub window_ms: i64,
    /// The number of the window's newest events that are aggregated; all if none.
    pub events: Option<u32>,
    /// Whether it is no longer computed. Its column stays.
    #[serde(default)]
    pub is_retired: bool,
    /// The schema version at which it was added, if it reuses the column of a retired feature.
    #[serde(default)]
    pub revived_at: Option<SchemaId>,
    /// Set once its column is dropped, to the [level](Self::level) that it had. It is retired then, and stays
    /// in the list only because stored window states are laid out by that.
    pub dropped_level: Option<SchemaId>,
}

/// An aggregate function. All but `sequence` skip nulls, as in SQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Aggregate {
    /// The number of events. With `of`, the number of non-null values.
    Count,
    /// The sum, or 0 if there are no values.
    Sum,
    /// The arithmetic mean.
    Mean,
    /// The smallest value.
    Min,
    /// The largest value.
    Max,
    /// The sample standard deviation.
    Stddev,
    /// The least-squares slope: the change per second, or per unit of `against`.
    Slope,
    /// The number of distinct values.
    Distinct,
    /// The value of the earliest event.
    First,
    /// The value of the latest event.
    Last,
    /// True if no event in the window has the same value as this row.
    Unseen,
    /// The quantile `q`, computed over the newest `keep` events.
    Quantile,
    /// The values of the newest `n` events, oldest first: a list for one integer or string, and otherwise a
    /// vector.
    Sequence,
}

/// The arguments of an [`Aggregate`], besides its values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Arguments {
    /// It has none.
    None,
    /// Of a decayed count, sum or mean: the age at which an event has half its weight, in milliseconds.
    HalfLife(i64),
    /// Of a quantile: its rank, from 0 to 1.
    Quantile(Finite),
    /// Of a sequence.
    Sequence {
        /// The number of its events.
        n: u32,
        /// The value for each element of the events that the window lacks. Without it, a list is shorter
        /// then, and a vector is null.
        pad: Option<Pad>,
    },
}

/// The value that fills up a sequence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Pad {
    /// For a vector, or a list of integers.
    Number(Finite),
    /// For a list of texts.
    Text(String),
}

impl Pad {
    /// The number that fills a sequence, or `None` if a text does.
    pub fn number(&self) -> Option<f64> {
        match self {
            Pad::Number(number) => Some((*number).into()),
            Pad::Text(_) => None,
        }
    }
}

/// A number that is neither NaN nor infinite.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "f64", into = "f64")]
pub struct Finite(f64);

/// It is never NaN.
impl Eq for Finite {}

impl TryFrom<f64> for Finite {
    type Error = Error;

    fn try_from(number: f64) -> Result<Self, Error> {
        let finite = number.is_finite().then_some(Finite(number));
        finite.ok_or_else(|| Error::invalid(format!("{number} is not a finite number")))
    }
}

impl From<Finite> for f64 {
    fn from(Finite(number): Finite) -> f64 {
        number
    }
}

impl fmt::Display for Aggregate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// The treatment of an event that is more than a minute ahead of the cluster's clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum FutureEvents {
    /// Reject the write.
    #[default]
    Refuse,
    /// Store the event with the current time instead.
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
        let feature = self.features.iter().rfind(|feature| feature.name == column && !feature.is_dropped());
        feature.is_some_and(|feature| feature.is_retired)
    }
}

impl Feature {
    /// The schema version at which it was added or revived; none if `schema` lacks its column.
    pub fn level(&self, schema: &Schema) -> Option<SchemaId> {
        self.dropped_level.or(self.revived_at).or_else(|| Some(schema.named(&self.name)?.since()))
    }

    /// Whether its column was dropped. Another column may have its name by now.
    pub fn is_dropped(&self) -> bool {
        self.dropped_level.is_some()
    }
}
