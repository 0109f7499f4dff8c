//! Compiles the labels, the context and the computed columns of a map, and checks which columns each of them
//! reads.

use std::sync::Arc;

use embergrid_base::row::{
    BACKFILL, CONTEXT, Kind, Schema, enrichment as definition,
    enrichment::{Computed, Enrichment},
    label::BoolLabel,
    rolling_file::{Aggregate, Arguments, Feature, Rolling},
};
use embergrid_types::{Error, KeyKind, MapId, Result, shown_name, topological::depths};

use super::{
    ComputedColumns, ContextColumns, Enricher, Label, Labels, Lookup, Progress, Section, SectionKind,
    Windows,
    columns::{copied, cycle_error, filled_by_grid},
};
use crate::{
    expr::{Expr, Scope},
    rolling::feature_inputs,
};

/// A map as far as enrichment depends on it.
#[derive(Clone, Copy, Debug)]
pub struct MapShape<'a> {
    /// Its id.
    pub id: MapId,
    /// The type of its keys; any type if none.
    pub key: Option<KeyKind>,
    /// Its schema; none for a plain map.
    pub schema: Option<&'a Arc<Schema>>,
    /// Its rolling features.
    pub rolling: Option<&'a Rolling>,
    /// Its labels, context and computed columns.
    pub enrichment: &'a Enrichment,
}

/// Finds a map by its name, or fails with `not_found`.
pub type OtherMaps<'f, 'a> = &'f dyn Fn(&str) -> Result<MapShape<'a>>;

impl Enricher {
    /// Compiles the enrichment of a map whose schema has its columns (see
    /// [`with_columns`](super::with_columns)); none if it has none.
    ///
    /// # Errors
    /// `invalid` if an expression, of a rolling feature too, reads a column that it may not read, if an
    /// entity or a key has the wrong type, or if a map cannot be looked up.
    pub fn compile(map: MapShape<'_>, partitions: u16, other: OtherMaps<'_, '_>) -> Result<Option<Enricher>> {
        let enrichment = map.enrichment;
        let Some(schema) = map.schema.filter(|_| !enrichment.is_empty()) else { return Ok(None) };
        let mut compiler = Compiler { map, schema, computed: ComputedColumns::default() };
        compiler.computed = compiler.computed()?;
        compiler.check_features(map.rolling.into_iter().flat_map(Rolling::active), false)?;
        Ok(Some(Enricher {
            map: map.id,
            schema: schema.clone(),
            labels: compiler.labels()?,
            sections: compiler.sections(other)?,
            computed: compiler.computed,
            context: schema
                .column(CONTEXT)
                .zip(schema.column(BACKFILL))
                .map(|(status, progress)| ContextColumns { status, progress }),
            deadline_us: u64::from(enrichment.deadline_ms) * 1000,
            progress: Progress { sent: enrichment.level(schema), filled: enrichment.ready },
            partitions,
        }))
    }
}

struct Compiler<'a> {
    map: MapShape<'a>,
    schema: &'a Arc<Schema>,
    computed: ComputedColumns,
}

impl Compiler<'_> {
    fn labels(&self) -> Result<Labels> {
        let label = |name: &String| {
            let column = self.schema.require(name)?;
            Ok(Label { column, dated: BoolLabel::of(self.schema, name) })
        };
        self.map.enrichment.labels.iter().map(label).collect::<Result<_>>().map(Labels)
    }

    fn sections(&self, other: OtherMaps<'_, '_>) -> Result<Vec<Section>> {
        let defined = &self.map.enrichment.sections;
        if defined.len() > MapId::SECTION_NUMBERS {
            return Err(Error::invalid(format!(
                "a map may have {} sections of context, retired ones included",
                MapId::SECTION_NUMBERS
            ))
            .hint("load its rows into a new map"));
        }
        let mut sections = Vec::new();
        for (section, number) in defined.iter().zip(0..) {
            let compiled = match section {
                definition::Section::Windows(windows) => self.windows(number, windows),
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
        let entity = self.map.column_or_expression(&windows.entity)?;
        let key = self.map.column_or_expression(windows.read_by.as_ref().unwrap_or(&windows.entity))?;
        // The columns that a retired section has read may be labels by now.
        if windows.active().next().is_some() {
            self.check_written(entity.columns().chain(key.columns()))?;
            self.check_features(windows.active(), windows.on.is_some())?;
        }
        if key_kind(&entity).is_none() {
            return Err(Error::invalid(format!(
                "expected an entity of the type str, i64 or bytes, got {}",
                kind_name(&entity)
            ))
            .hint("cast it, for example `cast(zip as bigint)`"));
        }
        if key.kind() != entity.kind() {
            return Err(Error::invalid(format!(
                "`entity` is {}, but `read_by` is {}",
                kind_name(&entity),
                kind_name(&key)
            ))
            .hint(
                "both name the same kind of entity: cast one of them, for example `cast(sender as varchar)`",
            ));
        }
        let label = |name| {
            BoolLabel::of(self.schema, name)
                .ok_or_else(|| Error::invalid(format!("`{name}` is not a label of type bool")))
        };
        let on = windows.on.as_deref().map(label).transpose()?;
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

    fn lookup(&self, number: u8, lookup: &definition::Lookup, other: MapShape<'_>) -> Result<Section> {
        if other.schema.is_some_and(|schema| schema.affinity().is_some()) {
            return Err(Error::invalid(format!("the key of the map `{}` has an affinity", lookup.map))
                .hint("a lookup finds a row by its key alone: look up a map without an affinity"));
        }
        let key = self.map.column_or_expression(&lookup.key)?;
        self.check_written(key.columns())?;
        check_key(&key, lookup, other.key)?;
        let copy =
            |name: &String| Ok((copied(lookup, other, name)?.0, self.schema.require(&lookup.copy_of(name))?));
        let found = self.schema.require(&lookup.name)?;
        let kind = SectionKind::Lookup(Lookup {
            map: other.id,
            schema: other.schema.cloned(),
            found,
            columns: lookup.columns.iter().map(copy).collect::<Result<_>>()?,
            is_static: lookup.is_static,
            level: lookup.revived_at.unwrap_or(self.schema.columns()[found].since()),
        });
        Ok(Section { number, name: lookup.name.clone(), key, kind })
    }

    fn computed(&self) -> Result<ComputedColumns> {
        let computed: Vec<&Computed> = self.map.enrichment.active_computed().collect();
        let compile = |column: &&Computed| self.computed_column(column).map_err(|error| error.within(column));
        let compiled = computed.iter().map(compile).collect::<Result<Vec<_>>>()?;
        let index = |read: usize| compiled.iter().position(|(column, _)| *column == read);
        let reads: Vec<Vec<usize>> =
            compiled.iter().map(|(_, expression)| expression.columns().filter_map(index).collect()).collect();
        let depths = depths(&reads).map_err(|cycle| cycle_error(&cycle, &computed))?;
        let mut layers = vec![Vec::new(); depths.iter().max().map_or(0, |deepest| deepest + 1)];
        for (column, depth) in compiled.into_iter().zip(depths) {
            layers[depth].push(column);
        }
        Ok(ComputedColumns::new(self.schema, layers))
    }

    fn computed_column(&self, computed: &Computed) -> Result<(usize, Expr)> {
        let expression = self.parse(&computed.expression)?;
        for at in expression.columns() {
            self.map.enrichment.check_not_label(self.schema, at)?;
            let column = &self.schema.columns()[at];
            if column.is_score || column.is_hidden() {
                let what = if column.is_score { "a score" } else { "hidden" };
                return Err(Error::invalid(format!("the column `{}` is {what}", column.name))
                    .hint("a computed column reads written, rolling, context and other computed columns"));
            }
        }
        Ok((self.schema.require(&computed.name)?, expression))
    }

    /// Features whose event is a label may read labels, and columns that are computed from written ones.
    /// `unseen` may not: it also evaluates the row that is scored.
    fn check_features<'f>(
        &self,
        mut features: impl Iterator<Item = &'f Feature>,
        is_on_label: bool,
    ) -> Result<()> {
        let labels = self.labels()?;
        features.try_for_each(|feature| {
            if is_on_label {
                check_reversible(feature)?;
            }
            let reads_labels = is_on_label && feature.aggregate != Aggregate::Unseen;
            let is_checked = |at: &usize| !(reads_labels && labels.contains(*at));
            feature_inputs(feature, self.schema, self.map.key)
                .map(|inputs| if reads_labels { Vec::from_iter(self.computed.roots(inputs)) } else { inputs })
                .and_then(|inputs| self.check_written(inputs.into_iter().filter(is_checked)))
                .and_then(|()| self.check_null_tests(feature, &labels))
                .map_err(|error| error.within(format_args!("rolling feature `{}`", feature.name)))
        })
    }

    /// Refuses a test for null of a `bool` label, which an event reads as true or false.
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

    /// Refuses columns that have no value yet when a row is first written.
    fn check_written(&self, mut columns: impl Iterator<Item = usize>) -> Result<()> {
        columns.try_for_each(|at| match &self.schema.columns()[at] {
            column if column.is_generated() => Err(filled_by_grid(&column.name)),
            _ => self.map.enrichment.check_not_label(self.schema, at),
        })
    }

    fn parse(&self, text: &str) -> Result<Expr> {
        Expr::parse(text, &Scope::feature(self.schema, self.map.key))
    }
}

/// Refuses an aggregate over labels whose result may rest on any one old label, so that a single reversal
/// would leave it unknown (protocol rule 94). `last` rests on the newest labels, which are kept individually.
/// The tiles of labels have no weights for a half-life.
fn check_reversible(Feature { name, aggregate, arguments, .. }: &Feature) -> Result<()> {
    use Aggregate::{First, Max, Min, Quantile, Sequence};
    let aggregate = match (aggregate, arguments) {
        (Min | Max | First | Quantile | Sequence, _) => aggregate.to_string(),
        (_, Arguments::HalfLife(_)) => "half_life".to_owned(),
        _ => return Ok(()),
    };
    Err(Error::invalid(format!(
        "the feature `{name}` cannot use `{aggregate}` in a section with `on`: a label that is taken back could not be subtracted"
    ))
    .hint("for the time or a value of the latest label, use `last`; for large or small values, use `count` with a `where` such as `amount > 500`, or `mean`"))
}

/// Refuses a key of another type than the other map's. `expected` is none if that map takes keys of any type.
fn check_key(key: &Expr, lookup: &definition::Lookup, expected: Option<KeyKind>) -> Result<()> {
    let Some(expected) = expected else {
        return Err(Error::invalid(format!(
            "the map `{}` declares no type of key, so the lookup would miss keys that were written as another type",
            lookup.map
        ))
        .hint("create it with a key, such as `key = { name = \"id\", type = \"i64\" }`; a list needs no columns"));
    };
    if key_kind(key) == Some(expected) {
        return Ok(());
    }
    let (expected, hint) = match expected {
        KeyKind::I64 => ("i64", "cast it: `cast(.. as bigint)`"),
        KeyKind::Str => ("str", "cast it: `cast(.. as varchar)`"),
        KeyKind::Bytes => ("bytes", "name a column of that type"),
    };
    Err(Error::invalid(format!(
        "the map `{}` has keys of the type {expected}, but `{}` is {}",
        lookup.map,
        shown_name(&lookup.key),
        kind_name(key)
    ))
    .hint(hint))
}

/// None if the values of the expression cannot be keys.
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
