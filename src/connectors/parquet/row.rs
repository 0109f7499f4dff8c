//! Decodes the rows of one Parquet file into writes, by a source's mapping.
//!
//! The [`Mapping`] says how the key and the columns of a map are computed from the fields of a record, its
//! *inputs*. [`RowDecoder`] looks up each input once in the file's footer, and finds its *place*: where that
//! value is among the file's columns. A [`Row`] then serves the inputs from a decoded batch, or from values
//! that were restored from a temporary file.

use bytes::Bytes;
use embergrid_base::row::{Scalar, SortKey, scalar_to_json};
use embergrid_row_files::parquet::{Batch, Footer, Place, Value};
use embergrid_types::{Error, Result, nearest};

use super::OP;
use crate::{
    decode::{Change, Field, Fields, Input, Mapping, Metadata, Old, Step},
    definition::SourceDefinition,
    sink::Op,
    source::Decoded,
};

/// Longer values are left out of a dead letter, the stored copy of a row that could not be written.
const MAX_SHOWN_BYTES: usize = 16 << 10;

/// A mapping, bound to the columns of a file.
pub(super) struct RowDecoder {
    mapping: Mapping,
    /// The distinct places that the mapping reads.
    places: Vec<Place>,
    /// For each input of the mapping: the index of its place, and the rest of its path, which leads into the
    /// value there. `None` if the file lacks the input.
    inputs: Vec<Option<(usize, Vec<Step>)>>,
    /// The index of the place of `__op`, the kind of change, in a file that a sink has written.
    op: Option<usize>,
    path: String,
    /// Stands for the file in `@id`, the metadata field that identifies each row.
    id: String,
}

impl RowDecoder {
    /// Fails with `invalid` if the file lacks a required field.
    pub(super) fn new(source: &SourceDefinition, footer: &mut Footer, path: &str, id: &str) -> Result<Self> {
        let mapping = source.mapping()?;
        let mut places = Vec::new();
        let mut inputs = Vec::new();
        for input in mapping.inputs() {
            if let Some((place, rest)) = locate(footer, input)? {
                inputs.push(Some((add_place(&mut places, place), rest)));
                continue;
            }

            if mapping.expects_in(path, input) {
                return Err(no_column(footer, input));
            }
            // The file has a struct of this name. If the input counted as absent, an expression such as
            // `refund IS NULL` would be true in every row.
            if mapping.is_operand(input) && first_member(footer, input).is_some() {
                return Err(no_column(footer, input));
            }
            mapping.check_case(path, input, footer.names())?;
            inputs.push(None);
        }

        // With a key that is made of metadata, such as `@id`, each change is a row of its own, even a
        // deletion. `__op` is then not interpreted.
        let op = match footer.find(OP) {
            Some(field) if mapping.is_key_a_field() => Some(add_place(&mut places, Place::of(field))),
            _ => None,
        };
        Ok(RowDecoder { mapping, places, inputs, op, path: path.to_owned(), id: id.to_owned() })
    }

    /// Whether the rows are read as the changes that a sink has written.
    pub(super) fn is_change_log(&self) -> bool {
        self.op.is_some()
    }

    /// The fields of the file that the decoder reads.
    pub(super) fn fields(&self) -> impl Iterator<Item = usize> {
        self.places.iter().flat_map(Place::fields)
    }

    /// The fields that [`Row::sort_key`] reads. `time` is the index of the map's column of event times.
    pub(super) fn sort_fields(&self, time: usize) -> impl Iterator<Item = usize> {
        let inputs = self.mapping.sort_inputs(time).filter_map(|input| self.inputs[input.index].as_ref());
        inputs.flat_map(|(place, _)| self.places[*place].fields())
    }

    /// The row with this index in the file.
    pub(super) fn row<'a>(&'a self, batch: &'a Batch, index: u64) -> Row<'a> {
        Row { decoder: self, number: index + 1, values: Values::Batch(batch) }
    }

    /// A row with the [values](Row::values) that it had in its batch.
    pub(super) fn restored<'a>(&'a self, number: u64, values: Vec<Result<Value<'a>>>) -> Row<'a> {
        Row { decoder: self, number, values: Values::Restored(values) }
    }
}

/// Adds a place unless it is known, and returns its index.
fn add_place(places: &mut Vec<Place>, place: Place) -> usize {
    if let Some(index) = places.iter().position(|known| *known == place) {
        return index;
    }
    places.push(place);
    places.len() - 1
}

/// Finds the place of an input, and the rest of its path. Returns `None` if the file lacks the input.
fn locate(footer: &mut Footer, input: &Input) -> Result<Option<(Place, Vec<Step>)>> {
    let Some((field, mut rest)) = input.splits().find_map(|(name, path)| Some((footer.find(name)?, path)))
    else {
        return Ok(None);
    };
    let place = footer.locate(field, &mut rest)?;
    if place.is_none() && rest.is_empty() {
        return Err(not_a_value(input).hint("name one of its members or elements"));
    }
    Ok(place.map(|place| (place, rest.to_vec())))
}

/// If the input names a struct, such as `total`, returns its first member, such as `total.value`.
fn first_member<'a>(footer: &'a Footer, input: &Input) -> Option<&'a str> {
    footer.names().find(|name| name.strip_prefix(&input.name).is_some_and(|rest| rest.starts_with('.')))
}

fn not_a_value(input: &Input) -> Error {
    Error::invalid(format!("`{}` is not a single value in the file", input.name))
}

fn no_column(footer: &Footer, input: &Input) -> Error {
    if let Some(member) = first_member(footer, input) {
        return not_a_value(input).hint(format!("name one of its members, such as `{member}`"));
    }
    let error = Error::invalid(format!("the file has no column `{}`", input.name));
    match nearest(&input.name, footer.names()) {
        Some(near) => {
            error.hint(format!("did you mean `{near}`? Name it in the source's `columns` or `where`"))
        }
        None => error.hint("name the file's column in the source's `columns` or `where`"),
    }
}

/// One row of a file.
pub(super) struct Row<'a> {
    decoder: &'a RowDecoder,
    /// The row's number in the file, from 1.
    pub(super) number: u64,
    values: Values<'a>,
}

enum Values<'a> {
    Batch(&'a Batch),
    Restored(Vec<Result<Value<'a>>>),
}

impl Row<'_> {
    /// The row's write or removal, or `None` if the source's `where` drops it.
    pub(super) fn decode(&self) -> Result<Option<Decoded>> {
        let RowDecoder { mapping, op, .. } = self.decoder;
        let change = match op.map(|op| self.value(op)) {
            Some(Ok(Value::Scalar(Scalar::Str(op)))) if op == Op::Delete.name() => {
                Change::Delete(Old::Row(self))
            }
            Some(Ok(Value::Scalar(Scalar::Str(op)))) if op == Op::Update.name() => {
                Change::Update { old: Old::Unknown, new: self }
            }
            _ => return self.with_metadata(|metadata| mapping.write(metadata, self)),
        };
        self.with_metadata(|metadata| mapping.change(metadata, change).single())
    }

    /// The row's key and its event time, from the map's column `time`. Returns `None` if either is invalid.
    pub(super) fn sort_key(&self, time: usize) -> Option<SortKey> {
        self.with_metadata(|metadata| self.decoder.mapping.sort_key(time, metadata, self))
    }

    /// All values that the mapping reads.
    pub(super) fn values(&self) -> impl Iterator<Item = Result<Value<'_>>> {
        (0..self.decoder.places.len()).map(|place| self.value(place))
    }

    /// The readable inputs as a JSON object, for a dead letter or a dry run.
    pub(super) fn to_json(&self) -> Bytes {
        let mut members = serde_json::Map::new();
        for input in self.decoder.mapping.inputs() {
            let Ok(Some(field)) = self.get(input) else { continue };
            let value = match field {
                Field::Scalar(Scalar::Str(text)) if text.len() > MAX_SHOWN_BYTES => continue,
                Field::Scalar(Scalar::Bytes(bytes)) if bytes.len() > MAX_SHOWN_BYTES => continue,
                Field::Scalar(Scalar::Vector(vector)) if vector.as_le_bytes().len() > MAX_SHOWN_BYTES => {
                    continue;
                }
                Field::Json(json) if json.to_string().len() > MAX_SHOWN_BYTES => continue,
                Field::Json(json) => json,
                field => {
                    let Some(scalar) = field.as_scalar() else { continue };
                    scalar_to_json(scalar)
                }
            };
            members.insert(input.name.clone(), value);
        }
        serde_json::Value::Object(members).to_string().into()
    }

    fn with_metadata<T>(&self, read: impl FnOnce(&Metadata<'_>) -> T) -> T {
        let id = format_args!("{}:{}", self.decoder.id, self.number);
        read(&Metadata { id: Some(&id), ..Metadata::of(&self.decoder.path) })
    }

    fn value(&self, place: usize) -> Result<Value<'_>> {
        match &self.values {
            Values::Batch(batch) => batch.value_at(&self.decoder.places[place], self.number - 1),
            Values::Restored(values) => values[place].clone(),
        }
    }
}

impl Fields for Row<'_> {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        let Some((place, rest)) = &self.decoder.inputs[input.index] else { return Ok(None) };
        let field = match self.value(*place)? {
            Value::Scalar(scalar) => Field::Scalar(scalar),
            Value::Text(text) => Field::Text(text.into()),
            Value::Array(array) => Field::Json(array),
        };
        field.follow(rest)
    }
}
