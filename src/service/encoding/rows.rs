//! Converts keys, rows and scores between the node's types and the protobuf messages of the wire format.
//!
//! A row has two forms on the wire. The SDK and other nodes use it *packed*, as it is stored, with bindings
//! (which tie a model to a map) named by their ids. Other clients use columns and bindings by name. A row's
//! *lineage* says which binding and model version each of its scores comes from.

use std::{borrow::Cow, collections::HashMap};

use bytes::Bytes;
use embergrid_base::row::{Builder, ListBuf, ListKind, RowRef, Scalar, Schema, VectorRef};
use embergrid_client::wire::v1::{self, key::Payload, row::Form, value::Kind};
use embergrid_core::{
    feed::{EventKind, EventKinds},
    partition::{Cause, MapView, Outcome},
    store::{Lineage, Parts, Record},
};
use embergrid_types::{BindingId, Error, Key, KeyRef, Result, RowVersion, TimeUnit, Timestamp};

/// Decodes the key of a request.
pub fn key(wire: Option<v1::Key>) -> Result<Key> {
    let wire = wire.unwrap_or_default();
    let affinity = wire.affinity.as_deref();
    let payload = wire.payload.as_ref().ok_or_else(|| {
        Error::invalid("the request has no key").hint("give `key` one of `i64`, `str`, `bytes`, `packed`")
    })?;

    let payload = match payload {
        Payload::Packed(_) if affinity.is_some() => {
            return Err(
                Error::invalid("a packed key holds its affinity already").hint("leave `affinity` out")
            );
        }
        Payload::Packed(packed) => return Ok(Key::from_packed(packed)?),
        Payload::I64(number) => KeyRef::I64(*number),
        Payload::Str(text) => KeyRef::Str(text),
        Payload::Bytes(bytes) => KeyRef::Bytes(bytes),
    };
    Ok(Key::new(payload, affinity)?)
}

/// Encodes a key by its type, for unary calls and events.
pub fn wire_key(key: &Key) -> v1::Key {
    let payload = match key.payload() {
        KeyRef::I64(number) => Payload::I64(number),
        KeyRef::Str(text) => Payload::Str(text.to_string()),
        KeyRef::Bytes(bytes) => Payload::Bytes(Bytes::copy_from_slice(bytes)),
    };
    v1::Key { payload: Some(payload), affinity: key.affinity().map(Bytes::copy_from_slice) }
}

/// The value to store: as the client has packed it, or packed here by the map's schema for a put of this
/// mode.
pub fn value(map: &MapView, wire: Option<v1::Row>, mode: v1::PutMode) -> Result<Bytes> {
    match wire.and_then(|row| row.form) {
        Some(Form::Packed(packed)) => Ok(packed),
        Some(Form::Columns(columns)) => {
            let schema = map.map.schema().ok_or_else(|| {
                Error::invalid(format!("the map `{}` is plain: its values are bytes", map.map.name))
                    .hint("give the value as `row.packed`")
            })?;
            // Old rows that are loaded as history may set some columns that the grid otherwise generates.
            let writable = if mode == v1::PutMode::History { map.history_columns() } else { Vec::new() };
            pack(schema, &writable, &columns.values)
        }
        None => Err(Error::invalid("the request has no row").hint("give `row` one of `columns`, `packed`")),
    }
}

fn pack(schema: &Schema, writable: &[usize], values: &HashMap<String, v1::Value>) -> Result<Bytes> {
    let mut builder = Builder::new(schema).with_writable(writable);
    for (name, value) in values {
        let column = schema.require(name)?;
        let vector;
        let list;
        let scalar = match value.kind.as_ref() {
            // A missing kind is not taken for null: it may be one that only newer clients know.
            None => {
                let column = &schema.columns()[column].name;
                return Err(Error::invalid(format!("the value of the column `{column}` has no known kind"))
                    .hint("give `null` for no value; is the client newer than the node?"));
            }
            Some(Kind::Null(_)) => Scalar::Null,
            Some(Kind::Bool(value)) => Scalar::Bool(*value),
            Some(Kind::Int(value)) => Scalar::I64(*value),
            Some(Kind::Float(value)) => Scalar::F64(*value),
            Some(Kind::Str(text)) => Scalar::Str(text),
            Some(Kind::Bytes(bytes)) => Scalar::Bytes(bytes),
            Some(Kind::TimestampMs(ms)) => Scalar::Timestamp(time(name, *ms)?),
            Some(Kind::Vector(elements)) => {
                vector =
                    elements.elements.iter().flat_map(|element| element.to_le_bytes()).collect::<Vec<u8>>();
                Scalar::Vector(VectorRef::from_le_bytes(&vector))
            }
            Some(Kind::IntList(given)) => {
                list = list_of(name, ListKind::I64, given.elements.iter().copied().map(Scalar::I64))?;
                list.scalar()
            }
            Some(Kind::StrList(given)) => {
                list = list_of(name, ListKind::Str, given.elements.iter().map(|text| Scalar::Str(text)))?;
                list.scalar()
            }
        };
        builder.set(column, scalar)?;
    }
    Ok(builder.finish()?.into())
}

/// Packs the elements that a request has for the list column `name`.
fn list_of<'e>(name: &str, kind: ListKind, elements: impl Iterator<Item = Scalar<'e>>) -> Result<ListBuf> {
    ListBuf::of(kind, elements).map_err(|error| error.within(format_args!("the column `{name}`")))
}

/// Decodes the epoch milliseconds of the field or column `name`.
///
/// # Errors
/// `invalid` if the number is more plausible in another unit.
pub fn time(name: &str, millis: i64) -> Result<Timestamp> {
    TimeUnit::require_millis(millis).map_err(|unit| {
        Error::invalid(format!("`{name}`: {millis} {unit}")).hint(
            "give epoch milliseconds; a column also takes RFC 3339 text, which can name a time near 1970",
        )
    })
}

/// Encodes a stored row by column names.
pub fn view(map: &MapView, record: &Record) -> Result<v1::RowView> {
    let mut view = v1::RowView { version: record.row_version().0, ..Default::default() };
    match map.map.schema() {
        Some(schema) => view.columns = Some(columns(RowRef::trusted(schema, record.value())?)),
        None => view.value = Some(Bytes::copy_from_slice(record.value())),
    }

    let named = |from: Lineage<'_>| {
        let (binding, model) = names(map, from.binding);
        let row_version = from.kept_from.unwrap_or(record.row_version()).0;
        v1::NamedLineage {
            binding: binding.into(),
            model: model.into(),
            model_version: from.model_version,
            revision: from.revision,
            row_version,
        }
    };
    view.lineage = record.lineage().map(named).collect();
    view.unscored = unscored(map, record);
    Ok(view)
}

fn columns(row: RowRef<'_>) -> v1::Columns {
    v1::Columns {
        values: row.named_values().map(|(name, value)| (name.to_owned(), wire_value(value))).collect(),
    }
}

/// Encodes the answer to a read of features: those of the entity `entity_name`, such as a merchant, or else
/// those of the map's own entity.
pub fn features(map: &MapView, entity_name: Option<&str>, record: &Record) -> Result<v1::Columns> {
    let features = feature_values(map, entity_name, record)?;
    Ok(v1::Columns { values: features.map(|(name, value)| (name.to_owned(), wire_value(value))).collect() })
}

/// The names and values that [`features`] encodes.
pub fn feature_values<'a>(
    map: &'a MapView,
    entity_name: Option<&str>,
    record: &'a Record,
) -> Result<impl Iterator<Item = (&'a str, Scalar<'a>)> + use<'a>> {
    let schema = map.map.schema().ok_or_else(|| Error::internal("a plain map has features"))?;
    let row = RowRef::trusted(schema, record.value())?;
    let wanted = map.feature_names(entity_name);
    Ok(row.features().filter(move |(name, _)| wanted.contains(name)))
}

fn wire_value(scalar: Scalar<'_>) -> v1::Value {
    let kind = match scalar {
        Scalar::Null => Kind::Null(true),
        Scalar::Bool(value) => Kind::Bool(value),
        Scalar::I32(value) => Kind::Int(value.into()),
        Scalar::I64(value) => Kind::Int(value),
        Scalar::F32(value) => Kind::Float(value.into()),
        Scalar::F64(value) => Kind::Float(value),
        Scalar::Str(text) => Kind::Str(text.to_string()),
        Scalar::Bytes(bytes) => Kind::Bytes(Bytes::copy_from_slice(bytes)),
        Scalar::Timestamp(at) => Kind::TimestampMs(at.0),
        Scalar::Vector(vector) => Kind::Vector(v1::Vector { elements: vector.iter().collect() }),
        Scalar::List(list) => match list.kind() {
            ListKind::I64 => Kind::IntList(v1::IntList { elements: list.integers().collect() }),
            ListKind::Str => {
                Kind::StrList(v1::StrList { elements: list.texts().map(str::to_owned).collect() })
            }
        },
    };
    v1::Value { kind: Some(kind) }
}

/// Encodes a row as it is stored, but never with the values of a dropped column.
pub fn stored(map: &MapView, record: &Record) -> v1::Stored {
    // The id of the present schema also tells a client with a former one to fetch it.
    let repacked = map.repacked_if_moved(record.value()).ok().flatten();
    let value = repacked.unwrap_or_else(|| Bytes::copy_from_slice(record.value()));

    let version = record.row_version().0;
    let lineage = record
        .lineage()
        .map(|from| v1::Lineage {
            binding: from.binding.0,
            model_version: from.model_version,
            revision: from.revision,
            row_version: from.kept_from.map_or(version, |scored| scored.0),
        })
        .collect();
    v1::Stored { value, version, lineage, unscored: unscored(map, record) }
}

/// Encodes the reasons for a row's null scores.
pub fn unscored(map: &MapView, record: &Record) -> Vec<v1::Unscored> {
    let encoded = map.unscored(record).map(|unscored| {
        let cause = match unscored.cause {
            Cause::Pending => v1::UnscoredCause::Pending,
            Cause::Rejected(_) => v1::UnscoredCause::Rejected,
            Cause::BeforeBinding => v1::UnscoredCause::BeforeBinding,
            Cause::AwaitingBackfill => v1::UnscoredCause::AwaitingBackfill,
        };
        v1::Unscored {
            binding: unscored.binding.name.to_string(),
            binding_id: unscored.binding.id.0,
            columns: map.null_columns(unscored.binding, record).map(str::to_owned).collect(),
            cause: cause.into(),
            reason: unscored.cause.reason().to_owned(),
        }
    });
    encoded.collect()
}

/// Encodes the decisions of the row that a write has stored.
pub fn decisions(map: &MapView, outcome: &Outcome) -> Vec<v1::DecisionValue> {
    let values = outcome.record.iter().flat_map(|record| map.decisions(record));
    values
        .map(|(column, value)| v1::DecisionValue { column: column.to_owned(), value: value.to_owned() })
        .collect()
}

/// Decodes a row from another node, and checks its value against the schema.
pub fn record(map: &MapView, key: &Key, stored: &v1::Stored) -> Result<Record> {
    if let Some(schema) = map.map.schema() {
        // A row without a version may lack required columns, so it is not fully checked. It comes from an
        // answer that was kept for retries, of which an erasure has left only the scores.
        match stored.version {
            0 => RowRef::trusted(schema, &stored.value)?,
            _ => RowRef::new(schema, &stored.value)?,
        };
    }

    let lineage = stored.lineage.iter().map(|from| match from.model_version {
        Lineage::REJECTED => {
            let unscored = stored.unscored.iter().find(|unscored| unscored.binding_id == from.binding);
            Lineage::rejected(BindingId(from.binding), unscored.map_or("", |unscored| &unscored.reason))
        }
        version => Lineage {
            kept_from: (from.row_version != stored.version).then_some(RowVersion(from.row_version)),
            ..Lineage::scored(BindingId(from.binding), version, from.revision)
        },
    });

    Ok(Record::new(&Parts {
        key: key.packed(),
        value: &stored.value,
        row_version: RowVersion(stored.version),
        expires_at: None,
        source_tag: None,
        unscored: stored.unscored.iter().any(|unscored| unscored.cause() == v1::UnscoredCause::Pending),
        lineage: lineage.collect(),
    }))
}

/// The scores in a row, by names.
pub fn named_scores(map: &MapView, record: &Record) -> Result<Vec<v1::NamedScore>> {
    let Some(schema) = map.map.schema() else { return Ok(Vec::new()) };
    let row = RowRef::trusted(schema, record.value())?;
    let named = |from: Lineage<'_>| {
        let values = score_values(schema, row, map, from.binding);
        let (binding, model) = names(map, from.binding);
        v1::NamedScore {
            binding: binding.into(),
            values: values.map(|(name, value)| (name.to_string(), wire_value(value))).collect(),
            model: model.into(),
            model_version: from.model_version,
        }
    };
    Ok(record.lineage().map(named).collect())
}

/// The score columns of a binding: their names, and their values in the row. A deleted binding has none.
pub(super) fn score_values<'a>(
    schema: &'a Schema,
    row: RowRef<'a>,
    map: &'a MapView,
    binding: BindingId,
) -> impl Iterator<Item = (&'a str, Scalar<'a>)> {
    let columns = map.owner(binding).into_iter().flat_map(move |owner| owner.columns_under(binding));
    columns.filter_map(move |at| Some((schema.columns().get(at)?.name.as_str(), row.value(at))))
}

/// The names of a binding and its model; for a binding that was deleted, its number.
pub(super) fn names(map: &MapView, id: BindingId) -> (Cow<'_, str>, &str) {
    match map.owner(id) {
        Some(binding) => (Cow::Borrowed(&binding.name), binding.model_under(id)),
        None => (Cow::Owned(format!("#{id}")), ""),
    }
}

/// Encodes a stored row's key as the SDK reads it.
pub fn packed_key(record: &Record) -> v1::Key {
    v1::Key { payload: Some(Payload::Packed(Bytes::copy_from_slice(record.key()))), affinity: None }
}

/// Decodes the kinds of events that a subscriber asks for; all if it names none.
pub fn event_kinds(wire: &[i32]) -> Result<EventKinds> {
    let kind = |number: &i32| match v1::EventKind::try_from(*number).unwrap_or_default() {
        v1::EventKind::Snapshot => Ok(EventKind::Snapshot),
        v1::EventKind::Added => Ok(EventKind::Added),
        v1::EventKind::Updated => Ok(EventKind::Updated),
        v1::EventKind::Removed => Ok(EventKind::Removed),
        v1::EventKind::Unspecified => {
            Err(Error::invalid(format!("this node does not know the kind of event {number}"))
                .hint("is the client newer than the node?"))
        }
    };
    if wire.is_empty() { Ok(EventKinds::ALL) } else { wire.iter().map(kind).collect() }
}
