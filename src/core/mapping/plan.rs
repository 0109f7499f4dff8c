//! Compiles a source's `where`, `columns` and `set` against its map.

use std::sync::Arc;

use embergrid_api::resource::source::{SourceSpec, Tombstones, WriteMode};
use embergrid_base::row::{Column, Kind, Patcher};
use embergrid_catalog::{DeleteEffect, Map};
use embergrid_definitions::expr::{FieldPath, RecordExpr};
use embergrid_types::{Error, KeyKind, Result, nearest, shown_name};

use super::{
    FieldWatch, Input, Mapping, Part, Stream, Target,
    origin::{Formula, Operand, Origin, Place},
    watch::Watched,
};
use crate::partition::MapView;

/// The name in `columns` of a key that has no name in its map.
const UNNAMED_KEY: &str = "key";

impl Mapping {
    /// Fails if `columns` does not fit the map, or if the map is plain: fields alone make no value for it.
    pub fn new(spec: &SourceSpec, view: &MapView, watch: &Arc<FieldWatch>) -> Result<Self> {
        let mapping = Self::of_any_map(spec, view, watch)?;
        if mapping.is_plain() {
            return Err(Error::invalid(format!(
                "the map `{}` is plain, and this source's records need a map with columns",
                view.map.name
            ))
            .hint("a plain map takes only records of `json`, `csv`, `text` or `protobuf`, without an `envelope`"));
        }
        Ok(mapping)
    }

    /// As [`Mapping::new`], for a caller that has the bytes of each record and so can write to a plain map.
    pub fn of_any_map(spec: &SourceSpec, view: &MapView, watch: &Arc<FieldWatch>) -> Result<Self> {
        let map = &*view.map;
        let key_name = map.key_name.as_deref().unwrap_or(UNNAMED_KEY);
        check_columns(spec, map, key_name)?;
        let mut planner = Planner { spec, inputs: Vec::new() };
        let mut key = planner.origin(key_name, true)?;
        check_key(&key, key_name, map.key_kind)?;
        let model_inputs = if spec.write == WriteMode::Put { view.model_inputs.clone() } else { Vec::new() };
        let written = map.schema().map_or(&[][..], |schema| &schema.columns()[..schema.data_columns()]);
        let columns =
            written.iter().enumerate().map(|(at, column)| planner.column(column, model_inputs.contains(&at)));
        let mut columns = columns.collect::<Result<Vec<_>>>()?;
        let affinity = map.schema().and_then(|schema| schema.affinity()).and_then(|at| columns[at].as_mut());
        for origin in affinity.into_iter().chain([&mut key]) {
            if let Origin::Formula(formula) = origin {
                formula.is_key = true;
            }
        }
        let filter = spec.filter.as_deref().map(RecordExpr::parse_condition).transpose()?;
        let is_computed_time = |at: &usize| {
            written[*at].kind == Kind::Timestamp && matches!(columns[*at], Some(Origin::Formula(_)))
        };
        let mut mapping = Mapping {
            filter: filter.map(|filter| planner.formula(filter)),
            is_expected: written.iter().map(|column| planner.is_expected(map, &column.name)).collect(),
            inputs: planner.inputs,
            key,
            key_name: key_name.to_owned(),
            key_kind: map.key_kind,
            stream: Stream::of(spec),
            computed_times: (0..columns.len()).filter(is_computed_time).collect(),
            columns,
            model_inputs,
            labels: (0..written.len()).filter(|at| is_label(map, &written[*at].name)).collect(),
            delete_label: spec.delete_label.as_ref().and_then(|label| map.schema()?.column(label)),
            nested_files: spec.path.clone().filter(|pattern| pattern.contains('/') || pattern.contains("**")),
            events_outlive_rows: map.is_event_map() && map.may_have_lost_rows(),
            puts_events: map.is_event_map() && spec.write == WriteMode::Put,
            deletes: DeleteEffect::of(spec, map),
            watch: watch.clone(),
            target: Target::new(map, spec.write)?,
        };
        mapping.watch_fields(map, watch);
        Ok(mapping)
    }

    /// Watches each field whose lack need not make a dead letter.
    fn watch_fields(&mut self, map: &Map, watch: &FieldWatch) {
        let add = |operand: &mut Operand, column, is_expected, may_stop| {
            operand.gaps =
                Some(watch.add(Watched { name: operand.name.clone(), column, is_expected, may_stop }));
        };
        for operand in self.filter.iter_mut().flat_map(|filter| &mut filter.operands) {
            // No record need have the field of `deleted_at IS NULL`.
            let is_expected = !operand.is_optional;
            add(operand, None, is_expected, false);
        }
        for operand in self.key.operands_mut().iter_mut().filter(|operand| operand.is_optional) {
            add(operand, None, true, false);
        }
        let is_put = self.is_put();
        let Some(schema) = map.schema() else { return };
        for (at, (column, origin)) in schema.columns().iter().zip(&mut self.columns).enumerate() {
            let may_lack = column.nullable || !(is_put || column.is_affinity);
            let may_stop = is_put && map.enrichment.label_of(schema, &column.name).is_some();
            let origin = origin.iter_mut().filter(|origin| may_lack || origin.formula().is_some());
            for operand in origin.flat_map(Origin::operands_mut) {
                add(operand, Some(at), self.is_expected[at], may_stop);
            }
        }
    }
}

/// Collects the inputs of a mapping.
struct Planner<'a> {
    spec: &'a SourceSpec,
    inputs: Vec<Input>,
}

impl Planner<'_> {
    /// The origin of a column; none if `set` leaves it out.
    fn column(&mut self, column: &Column, is_model_input: bool) -> Result<Option<Origin>> {
        let is_named = column.is_affinity || self.is_set(&column.name);
        let is_required =
            is_named || is_model_input || (self.spec.write == WriteMode::Put && !column.nullable);
        (is_named || self.spec.set.is_none()).then(|| self.origin(&column.name, is_required)).transpose()
    }

    fn is_set(&self, column: &str) -> bool {
        self.spec.set.iter().flatten().any(|name| name == column)
    }

    /// Whether the status should warn when no record has the fields of a column.
    fn is_expected(&self, map: &Map, column: &str) -> bool {
        self.spec.columns.contains_key(column)
            || self.is_set(column)
            || (self.spec.write == WriteMode::Put && !is_label(map, column))
    }

    /// The entry of `columns` for a column or the key, or else the field of its name.
    fn origin(&mut self, name: &str, is_required: bool) -> Result<Origin> {
        let Some(text) = self.spec.columns.get(name) else {
            return Ok(Origin::Path(self.operand(&FieldPath::named(name), is_required)));
        };
        let expr = RecordExpr::parse(text)?;
        Ok(match expr.as_field() {
            Some(path) => Origin::Path(self.operand(path, true)),
            None => Origin::Formula(Box::new(self.formula(expr))),
        })
    }

    fn formula(&mut self, expr: RecordExpr) -> Formula {
        let fields = expr.fields().iter().zip(expr.optional_fields());
        let operands = Vec::from_iter(fields.map(|(path, is_optional)| self.operand(path, !is_optional)));
        for index in expr.numeric_fields().into_iter().filter_map(|at| operands[at].input()) {
            self.inputs[index].is_number = true;
        }
        Formula { groups: expr.field_groups(), expr, operands, is_key: false }
    }

    fn operand(&mut self, path: &FieldPath, is_required: bool) -> Operand {
        let input = Input { is_required, ..Input::new(self.inputs.len(), path.steps.clone()) };
        let (name, place) = match path.part {
            Part::Value => (input.name.clone(), Place::Input(self.add(input))),
            part => (
                path.steps.iter().fold(part.name().to_owned(), |name, step| format!("{name}{step}")),
                Place::Metadata(part, input),
            ),
        };
        Operand { name: name.into(), place, is_optional: !is_required, gaps: None }
    }

    /// Adds an input, unless one has its name already. Returns the index.
    fn add(&mut self, input: Input) -> usize {
        let Some(known) = self.inputs.iter_mut().find(|known| known.name == input.name) else {
            self.inputs.push(input);
            return self.inputs.len() - 1;
        };
        known.is_required |= input.is_required;
        // `a.b` also finds the field `"a.b"`.
        if input.path.len() > known.path.len() {
            known.path = input.path;
        }
        known.index
    }
}

impl Stream {
    fn of(spec: &SourceSpec) -> Self {
        match spec {
            SourceSpec { table: Some(_), .. } => Stream::Table,
            SourceSpec { envelope: Some(_), .. } => Stream::Changes,
            SourceSpec { tombstones: Tombstones::Remove, .. } => Stream::Upserts,
            _ => Stream::Records,
        }
    }
}

impl Target {
    fn new(map: &Map, write: WriteMode) -> Result<Self> {
        match (map.schema(), write) {
            (None, WriteMode::Put) => Ok(Target::Plain),
            (None, WriteMode::Update) => Err(Error::invalid(format!(
                "the map `{}` is plain: its values have no columns to update",
                map.name
            ))
            .hint("leave out `write = \"update\"`")),
            (Some(schema), WriteMode::Put) => Ok(Target::Put(schema.clone())),
            (Some(schema), WriteMode::Update) => {
                Ok(Target::Update(schema.clone(), Patcher::new(schema.clone())?))
            }
        }
    }
}

/// Whether a column is a label, or holds the times of one.
fn is_label(map: &Map, column: &str) -> bool {
    map.schema().is_some_and(|schema| map.enrichment.label_of(schema, column).is_some())
}

fn check_key(key: &Origin, name: &str, kind: Option<KeyKind>) -> Result<()> {
    if key.operands().is_empty() {
        return Err(Error::invalid(format!(
            "the key `{name}` is a constant, so all records would share one row"
        ))
        .hint("write the name of a field without single quotes"));
    }
    if kind == Some(KeyKind::I64) && matches!(key, Origin::Path(operand) if operand.part() == Part::Id) {
        return Err(Error::invalid(format!("`@id` is text, and the key `{name}` is of type i64"))
            .hint("take the key from a field, or use a map with keys of type str"));
    }
    Ok(())
}

/// Checks that each entry of `columns` and `set` names the key or a column that clients write, and that an
/// unnamed key has an entry.
fn check_columns(spec: &SourceSpec, map: &Map, key_name: &str) -> Result<()> {
    let columns = map.schema().map_or(&[][..], |schema| schema.columns());
    let renamed = spec.columns.keys().filter(|name| *name != key_name).map(|name| ("columns", name));
    for (setting, name) in renamed.chain(spec.set.iter().flatten().map(|name| ("set", name))) {
        match columns.iter().find(|column| column.name == *name) {
            Some(column) if column.is_generated() => {
                return Err(Error::invalid(format!(
                    "`{setting}` names `{name}`, which only the grid writes"
                ))
                .hint("leave it out"));
            }
            Some(_) => {}
            None => {
                let names = columns
                    .iter()
                    .map(|column| column.name.as_str())
                    .chain((setting == "columns").then_some(key_name));
                let hint = match nearest(name, names) {
                    Some(near) => format!("did you mean `{near}`?"),
                    None if setting == "set" => "list columns of the map, without its key".to_owned(),
                    None => format!("write `COLUMN = \"FIELD\"`, or `{key_name} = \"FIELD\"` for the key"),
                };
                let name = shown_name(name);
                let map = &map.name;
                return Err(Error::invalid(format!(
                    "`{setting}` names `{name}`, but the map `{map}` has no such column"
                ))
                .hint(hint));
            }
        }
    }
    if map.key_name.is_none() && !spec.columns.contains_key(UNNAMED_KEY) {
        return Err(Error::invalid(format!(
            "the key of the map `{}` has no name, and so no field",
            map.name
        ))
        .hint("name a field, `@key` or `@id`, as in `columns = { key = \"@key\" }`"));
    }
    Ok(())
}
