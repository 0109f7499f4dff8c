//! Compiles the `[rolling]` section of a map, which defines *rolling features*: aggregates over the earlier
//! events of an entity, such as a card's payments in the last hour. They are read from the entity's *window
//! state*, a packed summary of those events. Compilation takes two steps.
//!
//! [`with_features`] type-checks the features, and adds a column for each to the schema. [`Plan::compile`]
//! then groups the features into *series*: features that aggregate the same value under the same condition
//! share one part of an entity's window state, whatever their windows.
//!
//! Stored window states identify a series by its position. So a later schema only appends series, and a
//! series whose features are all *retired* (removed from the definition) keeps its place, empty. That
//! holds even after their columns, and the columns that they have read, are dropped.

use std::sync::Arc;

use embergrid_base::row::{
    ADMITTED, CREATED, Column, Kind, Schema,
    rolling_file::{Aggregate, Arguments, DEFAULT_KEEP, Feature, Rolling},
};
use embergrid_types::{Error, KeyKind, Result, SchemaId, cold_sort_by_key};

use super::{
    EntityKind, Layout, Plan,
    feedback::score_inputs,
    layout::{SampleKind, Series, SeriesKind},
    plan::{FeaturePlan, SeriesPlan},
    provenance::{provenance_of, was_added_traced},
    sequence,
    timeline::EXACT_RECENT_EVENTS,
};
use crate::expr::{Expr, Predicate, Scope};

/// Extends the schema of a map file by the columns that the grid fills: one for each feature, [`CREATED`] and
/// [`ADMITTED`]. They go between the columns that clients write and the scores, which models compute.
///
/// # Errors
/// `invalid` if an expression is wrong, reads a derived column, or has a type that its aggregate does not
/// take.
pub fn with_features(schema: &Schema, key: Option<KeyKind>, rolling: &Rolling) -> Result<Schema> {
    let (written, scores) = schema.columns().split_at(schema.data_columns());
    let mut columns = written.to_vec();
    for feature in &rolling.features {
        columns.push(feature_column(feature, schema, key)?);
    }
    columns.extend([Column::derived(CREATED, Kind::I64), Column::derived(ADMITTED, Kind::I64)]);
    columns.extend_from_slice(scores);
    Schema::new(schema.id(), columns)
}

/// The column of a feature. The errors are those of [`with_features`].
pub(crate) fn feature_column(feature: &Feature, schema: &Schema, key: Option<KeyKind>) -> Result<Column> {
    let kind = expressions(feature, schema, key)
        .and_then(|(values, _)| column_kind(feature, &values))
        .map_err(|error| error.within(format_args!("rolling feature `{}`", feature.name)))?;
    Ok(Column::derived(&feature.name, kind))
}

/// The columns that the `of` (the aggregated values) and the `where` of a feature read.
pub(crate) fn feature_inputs(feature: &Feature, schema: &Schema, key: Option<KeyKind>) -> Result<Vec<usize>> {
    let (values, condition) = expressions(feature, schema, key)?;
    Ok(values.iter().flat_map(Expr::columns).chain(condition.iter().flat_map(Predicate::columns)).collect())
}

/// Compiles the `of` and the `where` of a feature.
fn expressions(
    feature: &Feature,
    schema: &Schema,
    key: Option<KeyKind>,
) -> Result<(Vec<Expr>, Option<Predicate>)> {
    let scope = Scope::feature(schema, key);
    let values = feature.of.iter().map(|text| Expr::parse(text, &scope)).collect::<Result<Vec<_>>>()?;
    let condition = feature.condition.as_deref().map(|text| Predicate::parse(text, &scope)).transpose()?;

    // `unseen` also evaluates its `of` on the row that reads it, and that row is not scored yet.
    let is_score = |column: &usize| schema.columns()[*column].is_score;
    if feature.aggregate == Aggregate::Unseen
        && let Some(score) = values.iter().flat_map(Expr::columns).find(is_score)
    {
        return Err(Error::invalid(format!(
            "`unseen` needs the row's own value of `{}`, which a binding writes only afterwards",
            schema.columns()[score].name
        ))
        .hint("use `count` with a `where` for the value in question"));
    }
    Ok((values, condition))
}

/// The type of the column of a feature that aggregates these values.
fn column_kind(feature: &Feature, values: &[Expr]) -> Result<Kind> {
    // The second value of a slope is its `against`. Unlike the first, it may be a time.
    if let (Aggregate::Slope, [of, against]) = (feature.aggregate, values)
        && against.kind() == Some(Kind::Timestamp)
    {
        return aggregate_kind(feature.aggregate, of);
    }

    let kinds =
        || values.iter().map(|value| aggregate_kind(feature.aggregate, value)).collect::<Result<Vec<_>>>();
    match &feature.arguments {
        // A feature without a value counts events.
        Arguments::None => Ok(kinds()?.first().copied().unwrap_or(Kind::I64)),
        Arguments::HalfLife(_) | Arguments::Quantile(_) => kinds().map(|_| Kind::F64),
        Arguments::Sequence { n, pad } => {
            let kind = match sequence::list_kind(values) {
                Some(list) => Kind::List(list),
                None => Kind::Vector(n * kinds()?.len() as u32),
            };
            if let Some(pad) = pad {
                sequence::check_pad(pad, kind)?;
            }
            Ok(kind)
        }
    }
}

/// The type of an aggregate of one value, or an error if the aggregate does not take such values.
fn aggregate_kind(aggregate: Aggregate, value: &Expr) -> Result<Kind> {
    let kind = value.kind().ok_or_else(|| Error::invalid(format!("`{}` is always null", value.text())))?;
    let misfit =
        || Error::invalid(format!("`{aggregate}` does not take `{}`, which is {kind}", value.text()));
    match (aggregate, kind) {
        (_, Kind::Vector(_) | Kind::List(_)) => Err(misfit()),
        (Aggregate::Count | Aggregate::Distinct, _) => Ok(Kind::I64),
        (Aggregate::Unseen, _) => Ok(Kind::Bool),
        (Aggregate::First | Aggregate::Last, _) | (Aggregate::Min | Aggregate::Max, Kind::Timestamp) => {
            Ok(kind)
        }
        (_, Kind::Bool | Kind::I64 | Kind::F64) => Ok(Kind::F64),
        _ => {
            Err(misfit()
                .hint("it takes numbers; count, distinct, first, last and unseen take other values too, and a sequence of one value takes a string"))
        }
    }
}

/// The kind of series that a feature needs.
fn series_kind(feature: &Feature) -> SeriesKind {
    if let Some(n) = feature.events {
        let sample = match feature.aggregate {
            Aggregate::Distinct | Aggregate::Unseen => SampleKind::Hash,
            Aggregate::First | Aggregate::Last => SampleKind::Value,
            Aggregate::Slope => SampleKind::Point,
            _ => SampleKind::Number,
        };
        return SeriesKind::Recent { n, sample };
    }

    match (feature.aggregate, &feature.arguments) {
        (_, &Arguments::HalfLife(half_life_ms)) => SeriesKind::Decayed { half_life_ms },
        (_, &Arguments::Sequence { n, .. }) => SeriesKind::Recent { n, sample: SampleKind::Elements },
        (Aggregate::Count, _) if feature.of.is_empty() => SeriesKind::Times,
        (Aggregate::Distinct | Aggregate::Unseen, _) => SeriesKind::Set,
        (Aggregate::First, _) => SeriesKind::First,
        (Aggregate::Last, _) => SeriesKind::Last,
        (Aggregate::Slope, _) => SeriesKind::Points,
        _ => SeriesKind::Numbers,
    }
}

/// The number of events that a series with these active features keeps one by one, given the map's `keep`.
fn series_keep(kind: SeriesKind, features: &[Located<'_>], keep: u32) -> usize {
    match kind {
        // `last` ignores the map's `keep`. Its value does not depend on a window's old edge, and many kept
        // texts would make the window state too large.
        SeriesKind::Last => DEFAULT_KEEP as usize,
        // The quantile of a late event reads `keep` events before those that have overtaken it.
        SeriesKind::Numbers
            if features.iter().any(|located| located.feature.aggregate == Aggregate::Quantile) =>
        {
            keep as usize + EXACT_RECENT_EVENTS
        }
        _ => keep as usize,
    }
}

/// A feature with its place in the history of the schema.
struct Located<'a> {
    feature: &'a Feature,
    /// The schema that added the feature, or that revived it after it was retired.
    since: SchemaId,
}

impl Located<'_> {
    /// Whether the series of this feature serves another one too. A feature that is added later gets a series
    /// of its own, which is backfilled while the others stay as they are.
    fn serves(&self, other: &Located<'_>) -> bool {
        let has_values = match (series_kind(self.feature), series_kind(other.feature)) {
            // A series of numbers also has the time of every event, which is all that a plain count needs.
            (SeriesKind::Numbers, SeriesKind::Times) => true,
            (own, wanted) => own == wanted && self.feature.of == other.feature.of,
        };
        has_values && self.since == other.since && self.feature.condition == other.feature.condition
    }
}

/// Groups the features by series, in an order to which later schemas only append. The first feature of a
/// group defines its series.
fn group<'a>(schema: &Schema, rolling: &'a Rolling) -> Result<Vec<Vec<Located<'a>>>> {
    let mut features = Vec::with_capacity(rolling.features.len());
    for feature in &rolling.features {
        let since = feature
            .level(schema)
            .ok_or_else(|| Error::invalid(format!("there is no column `{}`", feature.name)))?;
        features.push(Located { feature, since });
    }

    // Plain counts come last among the features of their schema, so that they can join a series of numbers.
    cold_sort_by_key(&mut features, |located| (located.since, located.feature.of.is_empty()));

    let mut groups: Vec<Vec<Located<'a>>> = Vec::new();
    for located in features {
        match groups.iter_mut().find(|group| group[0].serves(&located)) {
            Some(group) => group.push(located),
            None => groups.push(vec![located]),
        }
    }
    Ok(groups)
}

impl Plan {
    /// Adapts the plan to events that are labels: facts such as a chargeback, which become known later and
    /// can be taken back.
    #[must_use]
    pub fn over_labels(mut self) -> Plan {
        for series in &mut Arc::make_mut(&mut self.layout).series {
            series.is_of_labels = true;
        }
        self
    }

    /// Adapts the plan to events that other partitions deliver. Those arrive in any order, so the series
    /// whose results depend on the order sort the events of one time by value. That gives the same result
    /// live as in a replay.
    #[must_use]
    pub(crate) fn over_deliveries(mut self) -> Plan {
        for (series, plan) in Arc::make_mut(&mut self.layout).series.iter_mut().zip(&self.series) {
            series.sorts_ties_as = match series.kind {
                SeriesKind::Recent { sample: SampleKind::Number | SampleKind::Point, .. } => Some(Kind::F64),
                SeriesKind::Recent { sample: SampleKind::Hash, .. } => Some(Kind::Bytes),
                SeriesKind::Recent { sample: SampleKind::Elements, .. } => {
                    plan.features.first().map(|feature| feature.kind)
                }
                SeriesKind::First
                | SeriesKind::Last
                | SeriesKind::Recent { sample: SampleKind::Value, .. } => {
                    plan.of.first().and_then(Expr::kind)
                }
                _ => None,
            };
        }
        self
    }

    /// Compiles the features of a map whose schema has their columns: see [`with_features`].
    pub fn compile(schema: &Arc<Schema>, key: Option<KeyKind>, rolling: &Rolling) -> Result<Plan> {
        let mut layout = Vec::new();
        let mut series = Vec::new();
        for mut group in group(schema, rolling)? {
            let mut kind = series_kind(group[0].feature);
            let since = group[0].since;
            let is_traced = was_added_traced(group[0].feature, schema, since);

            cold_sort_by_key(&mut group, |located| located.feature.window_ms);
            let mut windows_ms: Vec<i64> = group.iter().map(|located| located.feature.window_ms).collect();
            windows_ms.dedup();
            // The windows decide how the series is packed, so even those of retired features stay while any
            // feature is active.
            group.retain(|located| !located.feature.is_retired);
            if group.is_empty() {
                windows_ms.clear();
            }

            // Only an active feature is compiled, because a retired one may read a dropped column. All have
            // the same condition, and the same values unless they are plain counts.
            let with_values = group.iter().find(|located| !located.feature.of.is_empty());
            let (of, condition) = match with_values.or(group.first()) {
                Some(located) => expressions(located.feature, schema, key)?,
                None => (Vec::new(), None),
            };

            // A sequence that is a list keeps each value as it is. `series_kind` cannot know that: it also
            // places retired features, whose values have no type any more.
            if let SeriesKind::Recent { sample: sample @ SampleKind::Elements, .. } = &mut kind
                && sequence::list_kind(&of).is_some()
            {
                *sample = SampleKind::Value;
            }

            layout.push(Series {
                kind,
                windows_ms,
                keep: series_keep(kind, &group, rolling.keep),
                is_of_labels: false,
                is_traced,
                sorts_ties_as: None,
            });

            let mut features = Vec::with_capacity(group.len());
            for Located { feature, .. } in group {
                let column = schema.require(&feature.name)?;
                features.push(FeaturePlan {
                    column,
                    provenance: provenance_of(schema, column),
                    kind: schema.columns()[column].kind,
                    aggregate: (!feature.of.is_empty()).then_some(feature.aggregate),
                    arguments: feature.arguments.clone(),
                    window_ms: feature.window_ms,
                });
            }
            series.push(SeriesPlan { since, kind, of, condition, keep: rolling.keep as usize, features });
        }

        let retired = (0..schema.columns().len())
            .filter(|column| rolling.is_retired(&schema.columns()[*column].name))
            .flat_map(|column| std::iter::once(column).chain(provenance_of(schema, column)));
        let active = series.iter().flat_map(|series| &series.features).flat_map(FeaturePlan::columns);
        Ok(Plan {
            columns: active.chain(retired).collect(),
            score_inputs: score_inputs(&series, schema),
            schema: schema.clone(),
            layout: Arc::new(Layout { series: layout, lateness_ms: rolling.lateness_ms }),
            series,
            time: schema.require(&rolling.time)?,
            created: schema.require(CREATED)?,
            admitted: schema.require(ADMITTED)?,
            future: rolling.future,
            entities: Vec::new(),
        })
    }

    /// Sets the kinds of entity that the provenance of a copied value names, so that an erasure can find the
    /// value.
    #[must_use]
    pub fn tracing(self, entities: Vec<EntityKind>) -> Plan {
        Plan { entities, ..self }
    }
}
