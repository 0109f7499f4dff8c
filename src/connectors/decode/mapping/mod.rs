//! Maps the fields of a record to the key and the columns of a row.

use std::{ops::Range, sync::Arc};

use super::{
    Field, Fields, Input, Metadata, check_size,
    field::{NoFields, Property},
    json::{self, JsonReader},
};
use crate::{definition::SourceDefinition, source::Decoded};
use embergrid_api::resource::source::{SourceSpec, WriteMode};
use embergrid_base::{
    row::{
        Builder, Column, Kind, MAX_ROW_BYTES, Patcher, RowRef, Scalar, Schema, require_affinity,
        require_inputs, text::set_elements, with_affinity,
    },
    types::{Error, Key, KeyKind, Result, TimeUnit, nearest, shown_name},
};
use embergrid_core::{catalog::Map, partition::RecordOp};

/// The name in `columns` of a key that has no name in its map.
const UNNAMED_KEY: &str = "key";
const TOMBSTONE_HINT: &str =
    "the key of a tombstone must identify its row: write a JSON object or an Avro record of key and affinity";

/// The fields of the key and of each column of a source's map.
pub(crate) struct Mapping {
    inputs: Vec<Input>,
    /// The fields that `columns` or `set` names.
    named: Vec<String>,
    key: Origin,
    key_name: String,
    key_kind: Option<KeyKind>,
    /// The origin of each column that clients write, by the column's index; none if `set` leaves it out.
    columns: Vec<Option<Origin>>,
    /// For each of those, its field, if the status should warn when no record has it.
    expected: Vec<Option<Arc<str>>>,
    model_inputs: Vec<usize>,
    time_unit: Option<TimeUnit>,
    target: Target,
}

/// The part of a record that a value comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// The field at this index of [`Mapping::inputs`].
    Input(usize),
    Property(Property),
}

/// The write that a record becomes.
enum Target {
    Plain,
    Put(Arc<Schema>),
    Update(Arc<Schema>, Patcher),
}

impl Mapping {
    /// Fails if `columns` does not fit the map, or if the map is plain: fields alone make no value for it.
    pub(crate) fn new(source: &SourceDefinition) -> Result<Self> {
        let mapping = Self::of_any_map(source)?;
        if mapping.is_plain() {
            return Err(Error::invalid(format!(
                "the map `{}` is plain, and this source's records need a map with columns",
                source.map.map.name
            ))
            .hint("a plain map takes only records of `json`, `csv`, `text` or `protobuf`"));
        }
        Ok(mapping)
    }

    /// As [`Mapping::new`], for a caller that has the bytes of each record and so can write to a plain map.
    pub(super) fn of_any_map(source: &SourceDefinition) -> Result<Self> {
        let (spec, map) = (&source.entry.spec, &*source.map.map);
        let key_name = map.key_name.as_deref().unwrap_or(UNNAMED_KEY);
        check_columns(spec, map, key_name)?;
        if map.key_kind == Some(KeyKind::I64)
            && spec.columns.get(key_name).is_some_and(|field| field == "@id")
        {
            return Err(Error::invalid(format!("`@id` is text, and the key `{key_name}` is of type i64"))
                .hint("take the key from a field, or use a map with keys of type str"));
        }
        let is_put = spec.write == WriteMode::Put;
        let model_inputs = if is_put { source.map.model_inputs.clone() } else { Vec::new() };
        let mut inputs = Vec::new();
        let mut origin = |name: &str, is_required: bool| {
            let field = spec.columns.get(name);
            match field.and_then(|field| Property::named(field)) {
                Some(property) => Origin::Property(property),
                None => add_input(&mut inputs, field.map_or(name, String::as_str), is_required),
            }
        };
        let key = origin(key_name, true);
        let is_listed = |name: &String| spec.set.as_ref().is_some_and(|set| set.contains(name));
        let written = map.schema().map_or(&[][..], |schema| &schema.columns()[..schema.data_columns()]);
        let columns = written.iter().enumerate().map(|(at, column)| {
            let is_required =
                column.is_affinity || (is_put && !column.nullable) || model_inputs.contains(&at);
            (column.is_affinity || spec.set.is_none() || is_listed(&column.name))
                .then(|| origin(&column.name, is_required))
        });
        let columns: Vec<_> = columns.collect();
        let expected = written.iter().zip(&columns).map(|(Column { name, .. }, origin)| {
            let is_label = map.schema().is_some_and(|schema| map.enrichment.label_of(schema, name).is_some());
            let is_expected = if is_put { !is_label } else { is_listed(name) };
            origin
                .and(spec.columns.get(name).or(is_expected.then_some(name)))
                .map(|field| field.as_str().into())
        });
        let expected = expected.collect();
        Ok(Mapping {
            inputs,
            named: spec.columns.values().chain(spec.set.iter().flatten()).cloned().collect(),
            key,
            key_name: key_name.to_owned(),
            key_kind: map.key_kind,
            columns,
            expected,
            model_inputs,
            time_unit: spec.time_unit()?,
            target: Target::new(map, spec.write)?,
        })
    }

    /// The fields that it reads, without metadata.
    pub(crate) fn inputs(&self) -> &[Input] {
        &self.inputs
    }

    /// The put or the update, as the source says, that a record stands for. It has passed all checks of a client's write.
    pub(crate) fn write(&self, metadata: &Metadata<'_>, fields: &dyn Fields) -> Result<Decoded> {
        match &self.target {
            Target::Put(schema) => self.put(schema, metadata, fields),
            Target::Update(schema, patcher) => self.update(schema, patcher, metadata, fields),
            Target::Plain => Err(Error::internal("a plain map needs the bytes of the record")),
        }
    }

    /// As [`Mapping::write`]; the value in a plain map is `record` itself.
    pub(super) fn write_record(
        &self,
        metadata: &Metadata<'_>,
        fields: &dyn Fields,
        record: &[u8],
    ) -> Result<Decoded> {
        if !self.is_plain() {
            return self.write(metadata, fields);
        }
        if record.len() > MAX_ROW_BYTES {
            return Err(Error::invalid(format!(
                "the value has {} bytes, more than the limit of {MAX_ROW_BYTES}",
                record.len()
            )));
        }
        Ok(Decoded {
            key: self.key(self.key, metadata, fields)?,
            op: RecordOp::Put(record.to_vec().into()),
            absent: Vec::new(),
            has_time_in_1970: false,
        })
    }

    /// The removal of the record's row. Only the key and the affinity are read.
    pub(crate) fn remove(&self, metadata: &Metadata<'_>, fields: &dyn Fields) -> Result<Decoded> {
        self.removal(self.key(self.key, metadata, fields)?, metadata, fields)
    }

    /// The removal of the row that `@key` identifies, for a record without a value.
    pub(crate) fn tombstone(&self, metadata: &Metadata<'_>) -> Result<Decoded> {
        match metadata.key.filter(|_| self.is_key_a_field()) {
            Some(key) if json::object(key).is_some() => {
                check_size(key)?;
                JsonReader::new(self).read(key, &|fields| self.remove(metadata, fields))
            }
            // The output of a serializer may well be UTF-8, and would silently match no row.
            Some([first, ..]) if first.is_ascii_control() && self.key_kind != Some(KeyKind::Bytes) => {
                Err(Error::invalid("the key of the tombstone is binary").hint(TOMBSTONE_HINT))
            }
            _ => {
                let key = self.key(Origin::Property(Property::Key), metadata, &NoFields)?;
                self.removal(key, metadata, &NoFields).map_err(|error| error.hint(TOMBSTONE_HINT))
            }
        }
    }

    /// The removal of the row with this key, for a tombstone whose key is a single value.
    #[cfg(feature = "kafka")]
    pub(crate) fn remove_key(&self, metadata: &Metadata<'_>, key: Field<'_>) -> Result<Decoded> {
        let removal = key.into_key(self.key_kind).and_then(|key| self.removal(key, metadata, &NoFields));
        removal.map_err(|error| error.hint(TOMBSTONE_HINT))
    }

    /// Whether the row's key is a field of the record, and not one of its properties.
    pub(crate) fn is_key_a_field(&self) -> bool {
        matches!(self.key, Origin::Input(_))
    }

    /// Whether the lack of an input deserves a warning.
    #[cfg(feature = "postgres")]
    pub(crate) fn warns_without(&self, input: &Input) -> bool {
        self.expected.iter().flatten().any(|field| **field == input.name)
    }

    /// The fields of the key and the affinity.
    #[cfg(feature = "postgres")]
    pub(crate) fn key_fields(&self) -> impl Iterator<Item = &str> {
        let affinity = self.schema().and_then(Schema::affinity).and_then(|at| self.columns[at]);
        [self.key].into_iter().chain(affinity).filter_map(|origin| match origin {
            Origin::Input(at) => Some(self.inputs[at].name.as_str()),
            Origin::Property(_) => None,
        })
    }

    pub(super) fn is_plain(&self) -> bool {
        matches!(self.target, Target::Plain)
    }

    /// The types of the columns that read an input.
    pub(crate) fn kinds(&self, input: &Input) -> impl Iterator<Item = Kind> {
        let (origin, columns) = (Origin::Input(input.index), self.schema().map_or(&[][..], Schema::columns));
        self.columns
            .iter()
            .zip(columns)
            .filter(move |(from, _)| **from == Some(origin))
            .map(|(_, to)| to.kind)
    }

    /// The value of an optional field that is not set, in an encoding without null: an update leaves its column alone.
    pub(super) fn unset(&self) -> Option<Field<'static>> {
        (!matches!(self.target, Target::Update(..))).then_some(Field::Scalar(Scalar::Null))
    }

    /// Whether a header or a file must have an input: it is required, or `columns` names it.
    pub(crate) fn expects(&self, input: &Input) -> bool {
        input.is_required || self.named.contains(&input.name)
    }

    /// Looks up each input in `owner`, such as a header. Fails if it lacks one that is required or that `columns` names.
    pub(super) fn resolve<T>(
        &self,
        owner: &str,
        find: impl Fn(&Input) -> Option<T>,
    ) -> Result<Vec<Option<T>>> {
        let resolve = |input: &Input| match find(input) {
            None if self.expects(input) => {
                Err(Error::invalid(format!("{owner} has no field `{}`", shown_name(&input.name)))
                    .hint("add it, or name the right field in the source's `columns`"))
            }
            found => Ok(found),
        };
        self.inputs.iter().map(resolve).collect()
    }

    fn schema(&self) -> Option<&Schema> {
        match &self.target {
            Target::Plain => None,
            Target::Put(schema) | Target::Update(schema, _) => Some(schema),
        }
    }

    fn put(&self, schema: &Schema, metadata: &Metadata<'_>, fields: &dyn Fields) -> Result<Decoded> {
        let key = self.key(self.key, metadata, fields)?;
        let mut builder = Builder::new(schema).with_time_unit(self.time_unit);
        let mut absent = Vec::new();
        for at in 0..self.columns.len() {
            if !self.set(&mut builder, at, metadata, fields)? {
                absent.push(at);
            }
        }
        self.require_named_fields(schema, &absent)?;
        let row = builder.finish()?;
        if !absent.is_empty() {
            require_inputs(schema, &self.model_inputs, |at, _| absent.binary_search(&at).is_err())?;
        }
        let values = RowRef::trusted(schema, &row)?;
        let (key, has_time_in_1970) = (with_affinity(key, values)?, self.has_time_in_1970(values));
        let absent = self.expected_fields(absent.into_iter());
        Ok(Decoded { key, op: RecordOp::Put(row.into()), absent, has_time_in_1970 })
    }

    /// Names the field of an absent column if that is required, and `columns` has given it another name.
    fn require_named_fields(&self, schema: &Schema, absent: &[usize]) -> Result<()> {
        for &at in absent {
            if let Some(Origin::Input(index)) = self.columns[at]
                && let (Input { name, is_required: true, .. }, column) =
                    (&self.inputs[index], &schema.columns()[at].name)
                && name != column
            {
                return Err(Error::invalid(format!(
                    "the column `{column}` is missing: the record has no `{name}`"
                ))
                .hint("check the source's `columns`"));
            }
        }
        Ok(())
    }

    fn update(
        &self,
        schema: &Schema,
        patcher: &Patcher,
        metadata: &Metadata<'_>,
        fields: &dyn Fields,
    ) -> Result<Decoded> {
        let key = self.key(self.key, metadata, fields)?;
        let mut builder = Builder::new(patcher.schema()).with_time_unit(self.time_unit);
        let mut assigned = Vec::new();
        for at in 0..self.columns.len() {
            if self.set(&mut builder, at, metadata, fields)? {
                assigned.push(at);
            }
        }
        let (key, patch) = patcher.patch(key, &assigned, builder.finish()?)?;
        require_affinity(schema, &key)
            .map_err(|error| error.hint("an update needs the key and the affinity"))?;
        let absent =
            self.expected_fields((0..self.columns.len()).filter(|at| assigned.binary_search(at).is_err()));
        let has_time_in_1970 = self.has_time_in_1970(RowRef::trusted(schema, &patch.values)?);
        Ok(Decoded { key, op: RecordOp::Update(Box::new(patch)), absent, has_time_in_1970 })
    }

    /// A `time_unit` that is too fine moves present times into January 1970. Zero is a common placeholder.
    fn has_time_in_1970(&self, row: RowRef<'_>) -> bool {
        const JANUARY_1970: Range<i64> = 1..31 * 86_400_000;
        let is_early =
            |at| matches!(row.value(at), Scalar::Timestamp(time) if JANUARY_1970.contains(&time.0));
        self.time_unit.is_some() && (0..self.columns.len()).any(is_early)
    }

    fn expected_fields(&self, columns: impl Iterator<Item = usize>) -> Vec<Arc<str>> {
        columns.filter_map(|at| self.expected[at].clone()).collect()
    }

    fn removal(&self, mut key: Key, metadata: &Metadata<'_>, fields: &dyn Fields) -> Result<Decoded> {
        if let Some(schema) = self.schema()
            && let Some(at) = schema.affinity()
        {
            let mut builder = Builder::new(schema).with_time_unit(self.time_unit);
            self.set(&mut builder, at, metadata, fields)?;
            key = with_affinity(key, RowRef::trusted(schema, &builder.finish_partial()?)?)?;
        }
        Ok(Decoded { key, op: RecordOp::Remove, absent: Vec::new(), has_time_in_1970: false })
    }

    /// The key, without its affinity.
    fn key(&self, origin: Origin, metadata: &Metadata<'_>, fields: &dyn Fields) -> Result<Key> {
        let (name, field) = match origin {
            Origin::Input(at) => (self.inputs[at].name.as_str(), fields.get(&self.inputs[at])?),
            Origin::Property(property) => (property.name(), property.get(metadata)),
        };
        let field = field.ok_or_else(|| {
            Error::invalid(format!("the key is missing: the record has no `{name}`")).hint(format!(
                "name the key's field in the source, as in `columns = {{ {} = \"@id\" }}`",
                self.key_name
            ))
        })?;
        field.into_key(self.key_kind).map_err(|error| error.within(format_args!("field `{name}`")))
    }

    /// Sets the column `at`, and returns whether the record has its field.
    fn set(
        &self,
        builder: &mut Builder<'_>,
        at: usize,
        metadata: &Metadata<'_>,
        fields: &dyn Fields,
    ) -> Result<bool> {
        let Some(origin) = self.columns[at] else { return Ok(false) };
        let field = match origin {
            Origin::Input(index) => {
                let input = &self.inputs[index];
                let field = fields.get(input)?;
                if field.is_none()
                    && let Some(cells) = fields.elements(input)
                {
                    return set_elements(builder, at, cells).map(|()| true);
                }
                field
            }
            Origin::Property(property) => property.get_as(builder.schema().columns()[at].kind, metadata)?,
        };
        field.map_or(Ok(false), |field| field.set(builder, at).map(|()| true))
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

/// Adds a field to `inputs`, unless another column reads it already.
fn add_input(inputs: &mut Vec<Input>, name: &str, is_required: bool) -> Origin {
    let index = inputs.iter().position(|input| input.name == name).unwrap_or(inputs.len());
    match inputs.get_mut(index) {
        Some(input) => input.is_required |= is_required,
        None => inputs.push(Input { index, name: name.to_owned(), is_required }),
    }
    Origin::Input(index)
}

/// Checks that each entry of `columns` and `set` names the key or a column that clients write, and that an unnamed key has an entry.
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
                let (name, map) = (shown_name(name), &map.name);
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
