//! The spec of a rolling feature, under `rolling` or in a section of context windows.
//!
//! A rolling feature is a column that aggregates the earlier events of a row's entity, such as the sum of a
//! card's payments in 24 hours. `FeatureSpec::expand` validates a spec, and turns it into one [`Feature`]
//! for each of its windows, the form that the cluster stores. `FeatureSpec::of` converts one back.

use embergrid_base::row::{
    Column, Kind, MAX_VECTOR, Schema, duration,
    rolling_file::{Aggregate, Arguments, Feature, Finite, MAX_DAYS, MAX_FEATURES, Pad},
    schema_file::check_column,
};
use embergrid_types::{Error, Result, check_expression_length};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The most expressions of a sequence.
const MAX_EXPRESSIONS: usize = 256;

/// One aggregate over one or several windows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FeatureSpec {
    /// The name of the feature's column.
    pub name: String,
    /// The aggregate function.
    pub agg: Aggregate,
    /// The column or the SQL expression to aggregate. It is optional for `count`, and may be a list for
    /// `sequence`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub of: Option<Expressions>,
    /// For `slope`: the column or the SQL expression on the x axis, such as `cycle`. By default it is the
    /// event time. The slope against a time is per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub against: Option<String>,
    /// For `sequence`: the number of events, up to `keep`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub n: Option<i64>,
    /// For `sequence`: the value that fills the start if there are fewer than `n` events. Without `pad`, a
    /// list is shorter in that case, and a vector is null.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pad: Option<PadSpec>,
    /// For `quantile`: the quantile from 0 to 1, such as 0.5 for the median.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<f64>")]
    pub q: Option<Finite>,
    /// For `count`, `sum` and `mean`: turns on exponential decay. An event of this age, such as `10m`, has
    /// half the weight of a new event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub half_life: Option<String>,
    /// A SQL condition that selects the events to aggregate. By default all events are used.
    #[serde(rename = "where", skip_serializing_if = "Option::is_none")]
    pub condition: Option<String>,
    /// The length of the sliding window, such as `1h`. A list creates one column per window, such as
    /// `count_1h` and `count_7d`.
    pub over: Windows,
    /// Limits the window to this many of its newest events, up to `keep`. Only events that satisfy `where`
    /// count, but those with a null value do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub events: Option<i64>,
}

/// The values of a feature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "`of` is an expression such as \"amount\", or a list of expressions")]
pub enum Expressions {
    /// One value of each event.
    One(String),
    /// The values of each event of a sequence, in the order of its elements.
    Several(Vec<String>),
}

/// The value that fills up a sequence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "`pad` is a finite number, or a string for a sequence of strings")]
pub enum PadSpec {
    /// For a vector, or a list of integers.
    Number(#[schemars(with = "f64")] Finite),
    /// For a list of strings.
    Text(String),
}

impl PadSpec {
    fn of(pad: &Pad) -> PadSpec {
        match pad {
            Pad::Number(number) => PadSpec::Number(*number),
            Pad::Text(text) => PadSpec::Text(text.clone()),
        }
    }

    fn to_pad(&self) -> Pad {
        match self {
            PadSpec::Number(number) => Pad::Number(*number),
            PadSpec::Text(text) => Pad::Text(text.clone()),
        }
    }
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

impl FeatureSpec {
    /// The spec of a stored feature, which has a single window.
    pub(super) fn of(feature: &Feature) -> FeatureSpec {
        let mut spec = FeatureSpec {
            name: feature.name.clone(),
            agg: feature.aggregate,
            of: feature.of.first().cloned().map(Expressions::One),
            against: None,
            n: None,
            pad: None,
            q: None,
            half_life: None,
            condition: feature.condition.clone(),
            over: Windows::One(duration::format(feature.window_ms)),
            events: feature.events.map(i64::from),
        };

        match feature.arguments {
            Arguments::None => spec.against = feature.of.get(1).cloned(),
            Arguments::HalfLife(ms) => spec.half_life = Some(duration::format(ms)),
            Arguments::Quantile(q) => spec.q = Some(q),
            Arguments::Sequence { n, ref pad } => {
                spec.of = Some(Expressions::Several(feature.of.clone()));
                spec.n = Some(n.into());
                spec.pad = pad.as_ref().map(PadSpec::of);
            }
        }
        spec
    }

    /// The SQL expressions of the feature: those under `of` and `against`, and the condition.
    pub(super) fn expressions_mut(&mut self) -> impl Iterator<Item = &mut String> {
        let of = match &mut self.of {
            None => &mut [],
            Some(Expressions::One(of)) => std::slice::from_mut(of),
            Some(Expressions::Several(of)) => of.as_mut_slice(),
        };
        of.iter_mut().chain(&mut self.against).chain(&mut self.condition)
    }

    /// Checks the spec, and adds one feature for each of its windows to `features`. `keep` is the map's
    /// `rolling.keep`, which limits `events` and the length of a sequence. `what` describes the `features` in
    /// the error for too many.
    pub(super) fn expand(
        &self,
        schema: &Schema,
        keep: u32,
        what: &str,
        features: &mut Vec<Feature>,
    ) -> Result<()> {
        let of = self.values()?;
        // Limit the length before each window gets a copy of the expressions. Any user can get this far,
        // because a spec is checked before the caller's grants are.
        check_expression_length(&of.concat())?;
        for expression in self.against.iter().chain(&self.condition) {
            check_expression_length(expression)?;
        }
        if let Some(PadSpec::Text(pad)) = &self.pad {
            check_expression_length(pad)?;
        }
        let arguments = self.arguments(of.len(), keep)?;
        let windows = self.windows()?;
        let events = self.events(keep)?;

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
            // Only the name is checked here, so any type will do.
            check_column(&Column::new(&name, Kind::I64))?;
            if schema.column(&name).is_some() || features.iter().any(|other| other.name == name) {
                return Err(Error::invalid(format!("there are two columns `{name}`"))
                    .hint("a rolling feature is a column of its own: do not list it under `columns`"));
            }

            features.push(Feature {
                name,
                aggregate: self.agg,
                arguments: arguments.clone(),
                of: of.iter().chain(&self.against).cloned().collect(),
                condition: self.condition.clone(),
                window_ms,
                events,
                is_retired: false,
                revived_at: None,
                dropped_level: None,
            });
        }
        Ok(())
    }

    /// The expressions under `of`, if their number fits the aggregate.
    fn values(&self) -> Result<&[String]> {
        match (&self.of, self.agg) {
            (None, Aggregate::Count) => Ok(&[]),
            (None, agg) => Err(Error::invalid(format!("`{agg}` needs a value to aggregate"))
                .hint("name a column or an expression, for example `of = \"amount\"`")),
            (Some(Expressions::One(of)), _) => Ok(std::slice::from_ref(of)),
            (Some(Expressions::Several(of)), Aggregate::Sequence) => match of.len() {
                1..=MAX_EXPRESSIONS => Ok(of),
                len => Err(Error::invalid(format!(
                    "`of` lists {len} values, but must list 1 to {MAX_EXPRESSIONS}"
                ))),
            },
            (Some(Expressions::Several(_)), agg) => {
                Err(Error::invalid(format!("`{agg}` aggregates one value, and `of` is a list"))
                    .hint("write a feature for each value; only `sequence` takes a list"))
            }
        }
    }

    fn windows(&self) -> Result<&[String]> {
        match &self.over {
            Windows::One(window) => Ok(std::slice::from_ref(window)),
            Windows::Several(windows) if windows.is_empty() => {
                Err(Error::invalid("`over` lists no window").hint("write for example `over = \"24h\"`"))
            }
            Windows::Several(windows) => Ok(windows),
        }
    }

    fn events(&self, keep: u32) -> Result<Option<u32>> {
        let Some(events) = self.events else { return Ok(None) };
        if self.agg == Aggregate::Sequence {
            return Err(Error::invalid("`sequence` takes no `events`")
                .hint("remove it: `n` is the number of a sequence's events"));
        }
        check_kept("events", events, keep).map(Some)
    }

    /// Checks the keys that only some aggregates take. `values` is the number of expressions under `of`.
    fn arguments(&self, values: usize, keep: u32) -> Result<Arguments> {
        use Aggregate::{Count, Mean, Quantile, Sequence, Slope, Sum};

        let keys: [(&str, bool, &[Aggregate]); 5] = [
            ("against", self.against.is_some(), &[Slope]),
            ("n", self.n.is_some(), &[Sequence]),
            ("pad", self.pad.is_some(), &[Sequence]),
            ("q", self.q.is_some(), &[Quantile]),
            ("half_life", self.half_life.is_some(), &[Count, Sum, Mean]),
        ];
        for (key, is_set, aggregates) in keys {
            if is_set && !aggregates.contains(&self.agg) {
                let names = aggregates.iter().map(|agg| format!("`{agg}`")).collect::<Vec<_>>().join(", ");
                return Err(Error::invalid(format!("`{}` takes no `{key}`", self.agg))
                    .hint(format!("remove it: it applies to {names}")));
            }
        }

        match self.agg {
            Sequence => Ok(Arguments::Sequence {
                n: check_n(self.n, values, keep)?,
                pad: self.pad.as_ref().map(PadSpec::to_pad),
            }),
            Quantile => check_q(self.q).map(Arguments::Quantile),
            _ => self.half_life.as_deref().map_or(Ok(Arguments::None), check_half_life),
        }
    }
}

/// Checks the value of `key`, a number of events that have to be kept one by one.
fn check_kept(key: &str, events: i64, keep: u32) -> Result<u32> {
    match u32::try_from(events) {
        Ok(events) if (1..=keep).contains(&events) => Ok(events),
        _ => {
            Err(Error::invalid(format!("`{key}` is {events}, but must be from 1 to `keep`, which is {keep}"))
                .hint("for more events, raise `keep` under [rolling]"))
        }
    }
}

/// Checks the length of a sequence, whose `n` events of `values` elements each must fit into one vector.
fn check_n(n: Option<i64>, values: usize, keep: u32) -> Result<u32> {
    let n = n.ok_or_else(|| {
        Error::invalid("`sequence` needs `n`, the number of its events").hint("write for example `n = 15`")
    })?;
    let n = check_kept("n", n, keep)?;

    match n as usize * values {
        elements if elements <= MAX_VECTOR as usize => Ok(n),
        elements => Err(Error::invalid(format!(
            "the sequence has {elements} elements, more than the limit of {MAX_VECTOR} for a vector"
        ))
        .hint("lower `n`, or list fewer values under `of`")),
    }
}

fn check_q(q: Option<Finite>) -> Result<Finite> {
    q.filter(|q| (0.0..=1.0).contains(&f64::from(*q))).ok_or_else(|| {
        Error::invalid("`quantile` needs `q`, a number from 0 to 1")
            .hint("write `q = 0.5` for the median, or `q = 0.95` for the 95th percentile")
    })
}

fn check_half_life(text: &str) -> Result<Arguments> {
    match duration::parse(text, MAX_DAYS)? {
        0 => Err(Error::invalid("`half_life` is 0").hint("write for example \"10m\"")),
        ms => Ok(Arguments::HalfLife(ms)),
    }
}
