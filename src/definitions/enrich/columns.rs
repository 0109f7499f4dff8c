//! Extends the schema of a map with the columns that its enrichment fills, and infers their types.
//!
//! The user declares only the columns that clients write, and enrichment is what the grid adds to them. The
//! map's *context* is the values that a write reads from other partitions, and each *section* is one such
//! read. It adds a column for each window feature of another entity, such as a payment's merchant, or the
//! copies that a lookup takes from another map. Each computed column adds one more, and some hidden columns
//! hold the grid's own bookkeeping.
//!
//! This runs when a map is defined or changed. [`Enricher::compile`](super::Enricher::compile) then works on
//! the finished schema.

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
        provenance::{copies_text, is_copy, provenance_column},
    },
};

/// Adds the columns of the context and the computed columns to a declared `schema`, which already has those
/// of its rolling features. `other` finds the maps that it looks up.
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
    // The types depend on each other: a window over a label (a column whose value becomes known later, such
    // as `is_fraud`) may aggregate a computed column, and a computed column may read a window. So the
    // computed columns take two passes. In this first one, those that read context fail and are skipped. The
    // second pass reports the real errors.
    let computed: Vec<_> = enrichment.active_computed().collect();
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
            Section::Dropped => continue,
        };
        columns.extend(added.map_err(|error| error.within(section))?);
    }

    // Add the hidden columns, each only if the map needs it.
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
    columns.extend(traced(schema, rolling, enrichment).map(provenance_column));

    let (schema, failure) = with_computed(extended(schema, columns)?, key, &computed)?;
    match failure {
        Some(error) => Err(error),
        None => Ok(schema),
    }
}

/// Adds the hidden column with the time of a row's latest correction. It is for an event map, whose rows are
/// fixed by their first write unless they are explicitly corrected.
///
/// # Errors
/// `invalid` if the schema has too many columns.
pub fn with_event_columns(schema: &Schema) -> Result<Schema> {
    extended(schema, vec![Column::derived(CORRECTED, Kind::Timestamp)])
}

/// The features that copy a value from another row, like `last`, and keep its
/// [provenance](crate::rolling::provenance) in a hidden column. By that, the erasure of an entity finds the
/// copies of its values.
fn traced<'a>(
    schema: &Schema,
    rolling: Option<&'a Rolling>,
    enrichment: &'a Enrichment,
) -> impl Iterator<Item = &'a Feature> {
    // The map's own features copy only from rows of the same entity, the affinity of their keys. If rows have
    // no other entity, the key already tells where a copy came from.
    let has_other_entities = enrichment.windows().next().is_some();
    let traced_rolling = if has_other_entities { rolling } else { None };

    let own = traced_rolling.into_iter().flat_map(Rolling::active);
    let others = enrichment.windows().flat_map(|windows| windows.active());
    own.filter(|feature| copies_text(feature, schema)).chain(others.filter(|feature| is_copy(feature)))
}

/// Rejects a feature that reads a context column, or one that is computed from context. `scope` does not have
/// those yet, so the error would otherwise call them unknown.
fn check_not_enriched(feature: &Feature, scope: &Scope<'_>, enrichment: &Enrichment) -> Result<()> {
    match unknown_inputs(feature, scope).find(|name| is_enriched(name, enrichment)) {
        Some(name) => Err(filled_by_grid(&name).within(format_args!("rolling feature `{}`", feature.name))),
        None => Ok(()),
    }
}

/// Rejects a feature of `[rolling]` that reads a computed column. The declared `schema` does not have those
/// yet, so the error would otherwise call them unknown.
///
/// # Errors
/// `invalid` for such a feature.
pub fn check_reads_no_computed(
    schema: &Schema,
    key: Option<KeyKind>,
    rolling: &Rolling,
    enrichment: &Enrichment,
) -> Result<()> {
    let scope = Scope::feature(schema, key);
    let is_computed = |name: &String| enrichment.active_computed().any(|computed| computed.name == *name);
    for feature in rolling.active() {
        if let Some(name) = unknown_inputs(feature, &scope).find(is_computed) {
            return Err(Error::invalid(format!("a feature cannot read the computed column `{name}`"))
                .hint("write the column's expression in `of` or `where` instead")
                .within(format_args!("rolling feature `{}`", feature.name)));
        }
    }
    Ok(())
}

/// For each expression of a feature, the first name in it that `scope` does not have.
fn unknown_inputs(feature: &Feature, scope: &Scope<'_>) -> impl Iterator<Item = String> {
    feature.of.iter().chain(&feature.condition).filter_map(|text| Expr::unknown_column(text, scope))
}

/// Whether the column of this name is filled by a section, or is a computed column.
fn is_enriched(name: &str, enrichment: &Enrichment) -> bool {
    let is_context = enrichment.active().any(|(_, section)| match section {
        Section::Windows(windows) => windows.active().any(|feature| feature.name == name),
        Section::Lookup(lookup) => lookup.column_names().any(|column| column == name),
        Section::Dropped => false,
    });
    is_context || enrichment.active_computed().any(|computed| computed.name == name)
}

/// The error for a section that reads a column which clients do not write.
pub(super) fn filled_by_grid(column: &str) -> Error {
    Error::invalid(format!("the column `{column}` is filled by Embergrid")).hint(
        "its value is not known yet when a row is written or loaded: read columns that clients write, or, \
         with `on`, columns that are computed from those",
    )
}

/// The schema with more derived columns, which go before its score columns.
fn extended(schema: &Schema, added: Vec<Column>) -> Result<Schema> {
    let mut columns = schema.columns().to_vec();
    let first_score = columns.iter().take_while(|column| !column.is_score).count();
    columns.splice(first_score..first_score, added);
    Schema::new(schema.id(), columns)
}

/// The columns that a lookup adds: one that says whether the row was found, and one for each copied column.
fn lookup_columns(lookup: &Lookup, other: MapShape<'_>) -> Result<Vec<Column>> {
    // A lookup of windows copies features, which are columns of the other map too. But it cannot read every
    // column, and this error lists those that it can.
    other.looked_up_windows(lookup)?;

    let mut columns = vec![Column::derived(&lookup.name, Kind::Bool)];
    for name in &lookup.columns {
        let (_, column) = copied(lookup, other, name)?;
        columns.push(Column::derived(lookup.copy_of(name), column.kind));
    }
    Ok(columns)
}

/// Finds the column `name`, which a lookup copies from the other map, with its index there. Rejects a label,
/// whose value must not leak into the inputs of a model.
pub(super) fn copied<'a>(lookup: &Lookup, other: MapShape<'a>, name: &str) -> Result<(usize, &'a Column)> {
    let schema = other.schema.ok_or_else(|| {
        Error::invalid(format!("the map `{}` is plain: it has no columns to copy", lookup.map))
            .hint("leave out `columns`: the lookup then says whether the key exists")
    })?;

    let in_other_map = |error: Error| error.within(format_args!("in the map `{}`", lookup.map));
    let index = schema.require(name).map_err(in_other_map)?;
    other.enrichment.check_not_label(schema, index).map_err(in_other_map)?;
    Ok((index, &schema.columns()[index]))
}

/// Adds the computed columns to a schema, each after those that it reads, because its type depends on theirs.
///
/// A column whose expression is invalid is skipped, and the first such error is returned beside the schema.
/// Only a cycle makes the whole call fail.
fn with_computed(
    mut schema: Schema,
    key: Option<KeyKind>,
    computed: &[&Computed],
) -> Result<(Schema, Option<Error>)> {
    let mut failure = None;
    let mut has_failed = vec![false; computed.len()];

    // `visit` is a depth-first search. The closure either finishes a column and returns `None`, or returns a
    // column that it needs first, and is called again after that one.
    let visited = visit(computed.len(), |index| {
        let Computed { name, expression, .. } = computed[index];
        let scope = Scope::feature(&schema, key);
        if let Some(unknown) = Expr::unknown_column(expression, &scope)
            && let Some(needed) = computed.iter().position(|other| other.name == unknown)
            && !has_failed[needed]
        {
            return Some(needed);
        }

        let column = kind(expression, &scope).map(|kind| Column::derived(name, kind));
        match column.and_then(|column| extended(&schema, vec![column])) {
            Ok(extended) => schema = extended,
            Err(error) => {
                has_failed[index] = true;
                failure.get_or_insert_with(|| error.within(computed[index]));
            }
        }
        None
    });

    visited.map_err(|cycle| cycle_error(&cycle, computed))?;
    Ok((schema, failure))
}

/// The type of a computed column's expression.
fn kind(expression: &str, scope: &Scope<'_>) -> Result<Kind> {
    let kind = Expr::parse(expression, scope)?.kind();
    kind.ok_or_else(|| Error::invalid(format!("`{expression}` is always null")))
}

/// The error for computed columns that read each other. `cycle` has indexes into `computed`.
pub(super) fn cycle_error(cycle: &[usize], computed: &[&Computed]) -> Error {
    Error::invalid(format!(
        "computed columns form a cycle: {}",
        format_cycle(cycle, |index| &computed[index].name)
    ))
    .hint("a computed column cannot read itself, directly or through others")
}
