//! Compiles the labels, the context and the computed columns of a map into an [`Enricher`].
//!
//! The *context* is the values that a write reads from other partitions. It consists of *sections*, each of
//! which reads either the rolling windows of another entity, such as a payment's merchant, or a row of
//! another map (a *lookup*). Most of this file checks which columns their expressions read, for two reasons:
//!
//! - A *label*, such as `is_fraud`, becomes known only after its row was scored. If it reached a model's
//!   inputs, the model would be trained on what it cannot know when it serves. So only windows whose events
//!   are the changes of a label (those with `on`) may read labels.
//! - The events and the keys of sections are evaluated when a row is first written, before the grid has
//!   filled its own columns. So they read only what clients write.
//!
//! A section or a feature that the user has removed is *retired*, and keeps its place in the definition.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::sync::Arc;

use embergrid_base::row::{
    BACKFILL, CONTEXT, Kind, Schema, enrichment as definition,
    enrichment::{Computed, Enrichment},
    label::BoolLabel,
    rolling_file::{Aggregate, Arguments, Feature, Rolling},
};
use embergrid_types::{Error, KeyKind, MapId, Result, shown_name, topological::depths};

use super::{
    ComputedColumns, ContextColumns, Enricher, Label, Labels, Lookup, NamedWindows, Progress, Section,
    SectionKind, Windows, WindowsLookup,
    columns::{copied, cycle_error, filled_by_grid},
};
use crate::{
    expr::{Expr, Scope},
    rolling::feature_inputs,
};

/// The parts of a map's definition that enrichment depends on.
#[derive(Clone, Copy, Debug)]
pub struct MapShape<'a> {
    /// The map's id.
    pub id: MapId,
    /// The type of its keys, or `None` if it takes keys of any type.
    pub key: Option<KeyKind>,
    /// Its schema, or `None` for a plain map, which has no columns.
    pub schema: Option<&'a Arc<Schema>>,
    /// The rolling features of its own entity.
    pub rolling: Option<&'a Rolling>,
    /// Its labels, context and computed columns.
    pub enrichment: &'a Enrichment,
}

/// Finds a map by its name, or fails with `not_found`.
pub type OtherMaps<'f, 'a> = &'f dyn Fn(&str) -> Result<MapShape<'a>>;

impl Enricher {
    /// Compiles the enrichment of a map, or returns `None` if it has none. The map's schema must already have
    /// the columns that [`with_columns`](super::with_columns) adds.
    ///
    /// # Errors
    /// `invalid` if an expression, of a rolling feature too, reads a column that it may not read, if an
    /// entity or a key has the wrong type, or if a map cannot be looked up.
    pub fn compile(map: MapShape<'_>, partitions: u16, other: OtherMaps<'_, '_>) -> Result<Option<Enricher>> {
        let enrichment = map.enrichment;
        let Some(schema) = map.schema else { return Ok(None) };
        if enrichment.is_empty() {
            return Ok(None);
        }

        // The computed columns come first, because windows over a label may read them.
        let mut compiler = Compiler { map, schema, computed: ComputedColumns::default() };
        let (computed, computed_from_scores) = ComputedColumns::split(schema, compiler.computed_layers()?);
        compiler.computed = computed;
        compiler.check_features(map.rolling.into_iter().flat_map(Rolling::active), Trigger::DecidedRow)?;
        let labels = compiler.labels()?;
        let sections = compiler.sections(other)?;

        let context = match (schema.column(CONTEXT), schema.column(BACKFILL)) {
            (Some(status), Some(progress)) => Some(ContextColumns { status, progress }),
            _ => None,
        };
        Ok(Some(Enricher {
            map: map.id,
            schema: schema.clone(),
            labels,
            sections,
            computed: compiler.computed,
            computed_from_scores,
            context,
            deadline_us: u64::from(enrichment.deadline_ms) * 1000,
            progress: Progress { sent: enrichment.level(schema), filled: enrichment.ready },
            partitions,
        }))
    }
}

impl MapShape<'_> {
    /// Compiles only [`Enricher::computed_from_scores`]. The errors are those of [`Enricher::compile`].
    pub fn computed_from_scores(self) -> Result<ComputedColumns> {
        let Some(schema) = self.schema else { return Ok(ComputedColumns::default()) };

        let compiler = Compiler { map: self, schema, computed: ComputedColumns::default() };
        let (_, from_scores) = ComputedColumns::split(schema, compiler.computed_layers()?);
        Ok(from_scores)
    }
}

/// The occasion of the events that a feature aggregates.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trigger {
    /// A new row has been scored and decided, for the map's own entity.
    DecidedRow,
    /// A new row is admitted, in a section without `on`.
    NewRow,
    /// A label turns true, in a section with `on`.
    Label,
}

struct Compiler<'a> {
    map: MapShape<'a>,
    schema: &'a Arc<Schema>,
    /// The computed columns that read no score.
    computed: ComputedColumns,
}

impl Compiler<'_> {
    fn labels(&self) -> Result<Labels> {
        let mut labels = Vec::new();
        for name in &self.map.enrichment.labels {
            let column = self.schema.require(name)?;
            labels.push(Label { column, dated: BoolLabel::of(self.schema, name) });
        }
        Ok(Labels(labels))
    }

    fn sections(&self, other: OtherMaps<'_, '_>) -> Result<Vec<Section>> {
        // The number of a section is its index here, and is never reused.
        let defined = &self.map.enrichment.sections;
        if defined.len() > MapId::SECTION_NUMBERS {
            return Err(Error::invalid(format!(
                "a map may have at most {} tables of context windows and lookups, including those that \
                 were removed",
                MapId::SECTION_NUMBERS
            ))
            .hint("load its rows into a new map"));
        }

        let mut sections = Vec::new();
        for (section, number) in defined.iter().zip(0..) {
            let compiled = match section {
                // Retired windows are compiled too, because their layout is needed to read the summaries of
                // events (window states) that are still stored.
                definition::Section::Windows(windows) => self.windows(number, windows),
                definition::Section::Dropped => continue,
                definition::Section::Lookup(lookup) if lookup.is_retired => continue,
                definition::Section::Lookup(lookup) => {
                    other(&lookup.map).and_then(|other| self.lookup(number, lookup, other))
                }
            };
            sections.push(compiled.map_err(|error| error.within(section))?);
        }
        Ok(sections)
    }

    fn windows(&self, number: u8, windows: &definition::Windows) -> Result<Section> {
        // A row is counted for `entity`, and reads the windows of `key`. They differ only with `read_by`, as
        // when a transfer is counted for its receiver and reads what its sender has received.
        let entity = self.map.column_or_expression(&windows.entity)?;
        let key = self.map.column_or_expression(windows.read_by.as_ref().unwrap_or(&windows.entity))?;

        // A retired section is not checked, because the columns that it has read may be labels by now.
        let is_active = windows.active().next().is_some();
        if is_active {
            let trigger = if windows.on.is_some() { Trigger::Label } else { Trigger::NewRow };
            self.check_written(entity.columns().chain(key.columns()))?;
            self.check_features(windows.active(), trigger)?;
        }
        check_entity(&entity, &key)?;

        let on = windows.on.as_deref().map(|name| self.bool_label(name)).transpose()?;
        let plan = Arc::new(self.map.section_plan(windows)?);
        let kind = SectionKind::Windows(Windows {
            id: self.map.id.section(number),
            entity,
            computed: self.computed.needed_for(self.schema, plan.inputs()),
            horizons: plan.series_horizons(&self.map.enrichment.horizons),
            plan,
            on,
        });
        Ok(Section { number, name: windows.entity.clone(), key, kind })
    }

    fn bool_label(&self, name: &str) -> Result<BoolLabel> {
        BoolLabel::of(self.schema, name)
            .ok_or_else(|| Error::invalid(format!("`{name}` is not a label of type bool")))
    }

    fn lookup(&self, number: u8, lookup: &definition::Lookup, other: MapShape<'_>) -> Result<Section> {
        if let Some(windows) = other.looked_up_windows(lookup)? {
            return self.windows_lookup(number, lookup, other, windows);
        }
        if other.schema.is_some_and(|schema| schema.affinity().is_some()) {
            return Err(Error::invalid(format!("the key of the map `{}` has an affinity", lookup.map)).hint(
                "a lookup finds a row by its key alone: look up a map without an affinity, or read this \
                     map's features with `windows = \"MAP.ENTITY\"`",
            ));
        }

        let key = self.map.column_or_expression(&lookup.key)?;
        self.check_written(key.columns())?;
        check_key(&key, lookup, other.key)?;

        let found = self.schema.require(&lookup.name)?;
        let kind = SectionKind::Lookup(Lookup {
            map: other.id,
            schema: other.schema.cloned(),
            found,
            columns: self.copied_columns(lookup, other)?,
            is_static: lookup.is_static,
            level: lookup.revived_at.unwrap_or(self.schema.columns()[found].since()),
        });
        Ok(Section { number, name: lookup.name.clone(), key, kind })
    }

    fn windows_lookup(
        &self,
        number: u8,
        lookup: &definition::Lookup,
        other: MapShape<'_>,
        windows: NamedWindows,
    ) -> Result<Section> {
        let key = self.map.column_or_expression(&lookup.key)?;
        self.check_written(key.columns())?;
        check_key(&key, lookup, Some(windows.lookup_key_kind()))?;

        let kind = SectionKind::WindowsLookup(Box::new(WindowsLookup {
            windows,
            found: self.schema.require(&lookup.name)?,
            columns: self.copied_columns(lookup, other)?,
            has_event_time: self.map.rolling.is_some(),
        }));
        Ok(Section { number, name: lookup.name.clone(), key, kind })
    }

    /// The columns of the other map that a lookup copies, each with the column of its copy in this one.
    fn copied_columns(
        &self,
        lookup: &definition::Lookup,
        other: MapShape<'_>,
    ) -> Result<Vec<(usize, usize)>> {
        let mut columns = Vec::with_capacity(lookup.columns.len());
        for name in &lookup.columns {
            let (original, _) = copied(lookup, other, name)?;
            let copy = self.schema.require(&lookup.copy_of(name))?;
            columns.push((original, copy));
        }
        Ok(columns)
    }

    /// Compiles the computed columns, and sorts them into layers: each comes one layer after the last
    /// computed column that it reads.
    fn computed_layers(&self) -> Result<Vec<Vec<(usize, Expr)>>> {
        let computed: Vec<&Computed> = self.map.enrichment.active_computed().collect();
        let mut compiled = Vec::with_capacity(computed.len());
        for &column in &computed {
            compiled.push(self.computed_column(column).map_err(|error| error.within(column))?);
        }

        // The edges of the dependency graph are indices into `compiled`, and not into the schema.
        let index_of = |read: usize| compiled.iter().position(|(column, _)| *column == read);
        let reads: Vec<Vec<usize>> = compiled
            .iter()
            .map(|(_, expression)| expression.columns().filter_map(index_of).collect())
            .collect();
        let depths = depths(&reads).map_err(|cycle| cycle_error(&cycle, &computed))?;

        let layer_count = depths.iter().max().map_or(0, |deepest| deepest + 1);
        let mut layers = vec![Vec::new(); layer_count];
        for (column, depth) in compiled.into_iter().zip(depths) {
            layers[depth].push(column);
        }
        Ok(layers)
    }

    /// Compiles one computed column. Returns its index in the schema, and its expression.
    fn computed_column(&self, computed: &Computed) -> Result<(usize, Expr)> {
        let expression = self.parse(&computed.expression)?;
        for index in expression.columns() {
            self.map.enrichment.check_not_label(self.schema, index)?;

            let column = &self.schema.columns()[index];
            if column.is_hidden() {
                return Err(Error::invalid(format!("the column `{}` is hidden", column.name)).hint(
                    "a computed column can read written columns, rolling features, context, scores and other \
                     computed columns",
                ));
            }
        }
        Ok((self.schema.require(&computed.name)?, expression))
    }

    fn check_features<'f>(
        &self,
        features: impl Iterator<Item = &'f Feature>,
        trigger: Trigger,
    ) -> Result<()> {
        let labels = self.labels()?;
        for feature in features {
            if trigger == Trigger::Label {
                check_reversible(feature)?;
            }
            self.check_inputs(feature, trigger, &labels)
                .map_err(|error| error.within(format_args!("rolling feature `{}`", feature.name)))?;
        }
        Ok(())
    }

    /// Rejects a feature that reads a column which its events do not have.
    fn check_inputs(&self, feature: &Feature, trigger: Trigger, labels: &Labels) -> Result<()> {
        let inputs = feature_inputs(feature, self.schema, self.map.key)?;
        let (scores, inputs): (Vec<usize>, Vec<usize>) =
            inputs.into_iter().partition(|column| self.schema.columns()[*column].is_score);
        if trigger != Trigger::DecidedRow
            && let Some(score) = scores.first()
        {
            return Err(score_in_section(&self.schema.columns()[*score].name));
        }

        // The event of a label may also read labels, and columns that are computed from written ones.
        // `unseen` may not, because it also evaluates its expression on the new row that is being scored.
        if trigger == Trigger::Label && feature.aggregate != Aggregate::Unseen {
            let roots = self.computed.roots(inputs);
            self.check_written(roots.into_iter().filter(|column| !labels.contains(*column)))?;
        } else {
            self.check_written(inputs.into_iter())?;
        }

        self.check_null_tests(feature, labels)
    }

    /// Rejects a test such as `is_refunded IS NULL`. An event reads a `bool` label as true or false, so the
    /// test would never hold.
    fn check_null_tests(&self, feature: &Feature, labels: &Labels) -> Result<()> {
        for text in feature.of.iter().chain(&feature.condition) {
            let expression = self.parse(text)?;
            if let Some(label) =
                labels.iter().find(|label| label.dated.is_some() && expression.tests_for_null(label.column))
            {
                let name = &self.schema.columns()[label.column].name;
                return Err(Error::invalid(format!(
                    "the label `{name}` is never null in a window: it is false until it turns true"
                ))
                .hint(format!("write `{name}` or `not {name}`")));
            }
        }
        Ok(())
    }

    /// Rejects columns that have no value yet when a row is first written: those that the grid fills, and
    /// labels.
    fn check_written(&self, columns: impl Iterator<Item = usize>) -> Result<()> {
        for index in columns {
            let column = &self.schema.columns()[index];
            if column.is_generated() {
                return Err(filled_by_grid(&column.name));
            }
            self.map.enrichment.check_not_label(self.schema, index)?;
        }
        Ok(())
    }

    fn parse(&self, text: &str) -> Result<Expr> {
        Expr::parse(text, &Scope::feature(self.schema, self.map.key))
    }
}

/// The error for windows of another entity that read a score or a decision (protocol rule 118).
///
/// The rows of a batch count each other there before any of them is decided. A decision would follow at its
/// commit, whose time no row records. So a backfill would count decisions that the live window did not have.
fn score_in_section(column: &str) -> Error {
    Error::invalid(format!("the column `{column}` is a score or a decision, which only [rolling] can count"))
        .hint(
            "move the feature to [rolling]; for another entity, write the outcome to a label such as \
         `was_declined`, and count that with `on`",
        )
}

/// Rejects an aggregate over labels from which a label that is taken back could not be subtracted (protocol
/// rule 94).
///
/// A window keeps only its newest labels individually, and summarizes the older ones. A `max` may rest on any
/// one old label, so a single reversal would leave it unknown. `last` is allowed, because it rests on the
/// newest labels. A half-life is not, because the summaries have no weights. Nor is `events`, because an
/// older label would have to take the place of one that is taken back.
fn check_reversible(Feature { name, aggregate, arguments, events, .. }: &Feature) -> Result<()> {
    use Aggregate::{First, Max, Min, Quantile, Sequence, Slope};

    let aggregate = match (aggregate, arguments) {
        (Min | Max | First | Slope | Quantile | Sequence, _) => aggregate.to_string(),
        (_, Arguments::HalfLife(_)) => "half_life".to_owned(),
        _ if events.is_some() => "events".to_owned(),
        _ => return Ok(()),
    };

    Err(Error::invalid(format!(
        "the feature `{name}` cannot use `{aggregate}` in a window with `on`: a label that is taken back \
         could not be subtracted"
    ))
    .hint(
        "for the time or a value of the latest label, use `last`; for large or small values, \
         use `count` with a `where` such as `amount > 500`, or `mean`",
    ))
}

/// Rejects an `entity` whose values cannot be keys, and a `key` of another type to read its windows by.
fn check_entity(entity: &Expr, key: &Expr) -> Result<()> {
    if key_kind(entity).is_none() {
        return Err(Error::invalid(format!(
            "expected an entity of the type str, i64 or bytes, got {}",
            kind_name(entity)
        ))
        .hint("cast it, for example `cast(zip as bigint)`"));
    }

    if key.kind() != entity.kind() {
        return Err(Error::invalid(format!(
            "`entity` is {}, but `read_by` is {}",
            kind_name(entity),
            kind_name(key)
        ))
        .hint("both must have the same type: cast one of them, for example `cast(sender as varchar)`"));
    }
    Ok(())
}

/// Rejects a lookup whose `key` is of another type than the keys of the other map, or than the entities of
/// its windows. `expected` is `None` if that map takes keys of any type.
fn check_key(key: &Expr, lookup: &definition::Lookup, expected: Option<KeyKind>) -> Result<()> {
    let Some(expected) = expected else {
        return Err(Error::invalid(format!(
            "the map `{}` declares no type of key, \
             so the lookup would miss keys that were written as another type",
            lookup.map
        ))
        .hint(
            "create it with a key, such as `key = { name = \"id\", type = \"i64\" }`; \
             a list needs no columns",
        ));
    };
    if key_kind(key) == Some(expected) {
        return Ok(());
    }

    let (expected, hint) = match expected {
        KeyKind::I64 => ("i64", "cast it: `cast(.. as bigint)`"),
        KeyKind::Str => ("str", "cast it: `cast(.. as varchar)`"),
        KeyKind::Bytes => ("bytes", "name a column of that type"),
    };
    let subject = match lookup.windows_name() {
        Some(name) => format!("the windows `{name}` have entities"),
        None => format!("the map `{}` has keys", lookup.map),
    };
    Err(Error::invalid(format!(
        "{subject} of the type {expected}, but `{}` is {}",
        shown_name(&lookup.key),
        kind_name(key)
    ))
    .hint(hint))
}

/// The type of key that an expression gives, or `None` if its values cannot be keys.
fn key_kind(expression: &Expr) -> Option<KeyKind> {
    match expression.kind()? {
        Kind::I64 => Some(KeyKind::I64),
        Kind::Str => Some(KeyKind::Str),
        Kind::Bytes => Some(KeyKind::Bytes),
        _ => None,
    }
}

fn kind_name(expression: &Expr) -> String {
    expression.kind().map_or_else(|| "null".to_owned(), |kind| kind.to_string())
}
