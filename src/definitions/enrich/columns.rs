//! The columns that enrichment adds to a schema, and their types.

use embergrid_base::row::{
    BACKFILL, CONTEXT, CORRECTED, Column, Kind, LABELS_ADMITTED, LABELS_SENT, Schema,
    enrichment::{Computed, Enrichment, Lookup, Section},
    rolling_file::{Feature, Rolling},
};
use embergrid_types::{
    Error, KeyKind, Result,
    topological::{format_cycle, visit},
};

use super::{MapShape, OtherMaps};
use crate::{
    expr::{Expr, Scope},
    rolling::{
        feature_column,
        origin::{copies_text, is_copy, origin_column},
    },
};

/// The schema of a file, which has its rolling features, with the columns of its context and its computed
/// columns.
///
/// # Errors
/// `not_found` if a looked-up map does not exist. `invalid` if a column has no type: its expression is wrong,
/// it copies a column that the other map lacks, or it is part of a cycle.
/// [`Enricher::compile`](super::Enricher::compile) checks the rest.
pub fn with_columns(
    schema: &Schema,
    key: Option<KeyKind>,
    rolling: Option<&Rolling>,
    enrichment: &Enrichment,
    other: OtherMaps<'_, '_>,
) -> Result<Schema> {
    let computed: Vec<_> = enrichment.active_computed().collect();
    // The computed columns that read context fail here. The second pass reports real errors.
    let (readable, _) = with_computed(schema.clone(), key, &computed)?;
    let column_of = |feature: &Feature| {
        check_not_enriched(feature, &Scope::feature(&readable, key), enrichment)?;
        feature_column(feature, &readable, key)
    };
    let mut columns = Vec::new();
    for (_, section) in enrichment.active() {
        let added = match section {
            Section::Windows(windows) => windows.active().map(column_of).collect(),
            Section::Lookup(lookup) => other(&lookup.map).and_then(|other| lookup_columns(lookup, other)),
        };
        columns.extend(added.map_err(|error| error.within(section))?);
    }
    if !columns.is_empty() {
        columns.extend([Column::derived(CONTEXT, Kind::Str), Column::derived(BACKFILL, Kind::I64)]);
    }
    if enrichment.windows().any(|windows| windows.on.is_some()) {
        columns.push(Column::derived(LABELS_SENT, Kind::Bytes));
    }
    // Windows over a label may be added later, and will need to know when each change of it became known.
    let is_bool = |label: &String| schema.named(label).is_some_and(|column| column.kind == Kind::Bool);
    if rolling.is_some() && enrichment.labels.iter().any(is_bool) {
        columns.push(Column::derived(LABELS_ADMITTED, Kind::Str));
    }
    columns.extend(traced(schema, rolling, enrichment).map(origin_column));
    let (schema, failure) = with_computed(extended(schema, columns)?, key, &computed)?;
    failure.map_or(Ok(schema), Err)
}

/// The schema of an event map, with the column that marks corrected rows.
///
/// # Errors
/// `invalid` if the schema has too many columns.
pub fn with_event_columns(schema: &Schema) -> Result<Schema> {
    extended(schema, vec![Column::derived(CORRECTED, Kind::Timestamp)])
}

/// The features whose values keep their [origins](crate::rolling::origin). Without other entities, a row's
/// affinity says it all.
fn traced<'a>(
    schema: &Schema,
    rolling: Option<&'a Rolling>,
    enrichment: &'a Enrichment,
) -> impl Iterator<Item = &'a Feature> {
    let own = rolling.filter(|_| enrichment.windows().next().is_some()).into_iter().flat_map(Rolling::active);
    let others = enrichment.windows().flat_map(|windows| windows.active());
    own.filter(|feature| copies_text(feature, schema)).chain(others.filter(|feature| is_copy(feature)))
}

/// Refuses a feature that reads a context column or one that is computed from it, which the scope does not
/// have yet.
fn check_not_enriched(feature: &Feature, scope: &Scope<'_>, enrichment: &Enrichment) -> Result<()> {
    let fills = |section: &Section, name: &str| match section {
        Section::Windows(windows) => windows.active().any(|feature| feature.name == name),
        Section::Lookup(lookup) => lookup.column_names().any(|column| column == name),
    };
    let is_enriched = |name: &String| {
        enrichment.active().any(|(_, section)| fills(section, name))
            || enrichment.active_computed().any(|computed| computed.name == *name)
    };
    let mut unknown =
        feature.of.iter().chain(&feature.condition).filter_map(|text| Expr::unknown_column(text, scope));
    match unknown.find(is_enriched) {
        Some(name) => Err(filled_by_grid(&name).within(format_args!("rolling feature `{}`", feature.name))),
        None => Ok(()),
    }
}

/// The error for a section that reads a column which clients do not write.
pub(super) fn filled_by_grid(column: &str) -> Error {
    Error::invalid(format!("the column `{column}` is filled by the grid"))
        .hint("a new row and a row of history lack it: read columns that clients write, or with `on` columns that are computed from those")
}

/// The schema with more derived columns, before its scores.
fn extended(schema: &Schema, added: Vec<Column>) -> Result<Schema> {
    let mut columns = schema.columns().to_vec();
    let scores = columns.iter().take_while(|column| !column.is_score).count();
    columns.splice(scores..scores, added);
    Schema::new(schema.id(), columns)
}

fn lookup_columns(lookup: &Lookup, other: MapShape<'_>) -> Result<Vec<Column>> {
    let mut columns = vec![Column::derived(&lookup.name, Kind::Bool)];
    for name in &lookup.columns {
        let (_, column) = copied(lookup, other, name)?;
        columns.push(Column::derived(lookup.copy_of(name), column.kind));
    }
    Ok(columns)
}

/// A column of the other map that a lookup copies, with its index there.
pub(super) fn copied<'a>(lookup: &Lookup, other: MapShape<'a>, name: &str) -> Result<(usize, &'a Column)> {
    let schema = other.schema.ok_or_else(|| {
        Error::invalid(format!("the map `{}` is plain: it has no columns to copy", lookup.map))
            .hint("leave out `columns`: the lookup then says whether the key exists")
    })?;
    let within = |error: Error| error.within(format_args!("in the map `{}`", lookup.map));
    let at = schema.require(name).map_err(within)?;
    other.enrichment.check_not_label(schema, at).map_err(within)?;
    Ok((at, &schema.columns()[at]))
}

/// Adds each computed column after those that it reads, because its type depends on theirs. Skips those that
/// fail, and returns the first of their errors.
fn with_computed(
    mut schema: Schema,
    key: Option<KeyKind>,
    computed: &[&Computed],
) -> Result<(Schema, Option<Error>)> {
    let mut failure = None;
    let mut has_failed = vec![false; computed.len()];
    let visited = visit(computed.len(), |at| {
        let Computed { name, expression, .. } = computed[at];
        let scope = Scope::feature(&schema, key);
        let unknown = Expr::unknown_column(expression, &scope);
        let awaited = unknown.and_then(|unknown| computed.iter().position(|other| other.name == unknown));
        if awaited.is_some_and(|awaited| !has_failed[awaited]) {
            return awaited;
        }
        match kind(expression, &scope).and_then(|kind| extended(&schema, vec![Column::derived(name, kind)])) {
            Ok(extended) => schema = extended,
            Err(error) => {
                has_failed[at] = true;
                failure.get_or_insert_with(|| error.within(computed[at]));
            }
        }
        None
    });
    visited.map_err(|cycle| cycle_error(&cycle, computed))?;
    Ok((schema, failure))
}

fn kind(expression: &str, scope: &Scope<'_>) -> Result<Kind> {
    let kind = Expr::parse(expression, scope)?.kind();
    kind.ok_or_else(|| Error::invalid(format!("`{expression}` is always null")))
}

/// The error for computed columns that read each other. `cycle` has indexes into `computed`.
pub(super) fn cycle_error(cycle: &[usize], computed: &[&Computed]) -> Error {
    Error::invalid(format!("computed columns form a cycle: {}", format_cycle(cycle, |at| &computed[at].name)))
        .hint("a computed column cannot read itself, directly or through others")
}
