//! The table `rolling` of a map's spec.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{SpecError, latest::LatestSpec};
use embergrid_base::{
    row::{
        Column, Kind, Schema, duration,
        rolling_file::{
            Aggregate, DEFAULT_KEEP, Feature, FutureEvents, MAX_DAYS, MAX_FEATURES, MAX_KEEP, Rolling,
        },
        schema_file::check_column,
    },
    types::{Error, Result, check_expression_length, shown_name},
};

/// Aggregates over the earlier events of a row's entity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RollingSpec {
    /// The column of the entity, which is the affinity of the key.
    pub entity: String,
    /// The column of the event time.
    pub time: String,
    /// An event that is older than its entity's newest by more than this gets no features.
    #[serde(default = "default_lateness")]
    pub lateness: String,
    /// Windows over so many of an entity's newest events are exact.
    #[serde(default = "default_keep")]
    pub keep: i64,
    /// The treatment of an event from the future.
    #[serde(default)]
    pub future: FutureEvents,
    /// The features. One that is left out is retired: stored rows keep its values, and new rows have null.
    #[serde(default)]
    pub features: Vec<FeatureSpec>,
    /// A second map with the newest event of each entity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latest: Option<LatestSpec>,
}

fn default_lateness() -> String {
    "1h".to_owned()
}

fn default_keep() -> i64 {
    DEFAULT_KEEP.into()
}

/// One aggregate over one or several windows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FeatureSpec {
    /// The name of its column.
    pub name: String,
    /// The aggregate function.
    pub agg: Aggregate,
    /// The SQL expression that is aggregated. Only `count` may omit it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub of: Option<String>,
    /// The SQL condition that selects events. By default all count.
    #[serde(rename = "where", skip_serializing_if = "Option::is_none")]
    pub condition: Option<String>,
    /// The window.
    pub over: Windows,
}

/// The windows of a feature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "`over` is a window such as \"24h\", or a list of windows")]
pub enum Windows {
    /// A length of time, such as `24h`.
    One(String),
    /// One column for each, with the length appended to the name.
    Several(Vec<String>),
}

impl RollingSpec {
    /// The spec of the features that are not retired, with one entry for each window.
    pub(super) fn of(rolling: &Rolling, entity: String) -> RollingSpec {
        RollingSpec {
            entity,
            time: rolling.time.clone(),
            lateness: duration::format(rolling.lateness_ms),
            keep: rolling.keep.into(),
            future: rolling.future,
            features: rolling.active().map(FeatureSpec::of).collect(),
            latest: rolling.latest.as_ref().map(LatestSpec::of),
        }
    }

    /// Checks everything but the expressions against the map's columns.
    pub(super) fn check(&self, schema: &Schema) -> std::result::Result<Rolling, SpecError> {
        check_entity(schema, &self.entity).map_err(SpecError::at("rolling.entity"))?;
        check_time(schema, &self.time).map_err(SpecError::at("rolling.time"))?;
        let lateness_ms =
            duration::parse(&self.lateness, MAX_DAYS).map_err(SpecError::at("rolling.lateness"))?;
        let keep = check_keep(self.keep).map_err(SpecError::at("rolling.keep"))?;
        let mut features = Vec::new();
        for (at, spec) in self.features.iter().enumerate() {
            spec.expand(schema, "rolling features", &mut features)
                .map_err(|error| error.within(format_args!("feature `{}`", shown_name(&spec.name))))
                .map_err(SpecError::at(format!("rolling.features.{at}")))?;
        }
        let latest = self.latest.as_ref().map(|latest| latest.check(self)).transpose()?;
        Ok(Rolling { time: self.time.clone(), lateness_ms, keep, future: self.future, features, latest })
    }
}

impl FeatureSpec {
    pub(super) fn of(feature: &Feature) -> FeatureSpec {
        FeatureSpec {
            name: feature.name.clone(),
            agg: feature.aggregate,
            of: feature.of.clone(),
            condition: feature.condition.clone(),
            over: Windows::One(duration::format(feature.window_ms)),
        }
    }

    /// Adds one feature for each window. `what` names the `features` in the error for too many.
    pub(super) fn expand(&self, schema: &Schema, what: &str, features: &mut Vec<Feature>) -> Result<()> {
        if self.of.is_none() && self.agg != Aggregate::Count {
            return Err(Error::invalid(format!("`{}` needs a value to aggregate", self.agg))
                .hint("name a column or an expression, for example `of = \"amount\"`"));
        }
        // Each window gets a copy of the expressions, and a spec is checked before the caller's grants are.
        for expression in self.of.iter().chain(&self.condition) {
            check_expression_length(expression)?;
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
            return Err(Error::invalid(format!("a map has at most {MAX_FEATURES} {what}")));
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
            check_column(&Column::new(&name, Kind::I64))?;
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
