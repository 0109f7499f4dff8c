//! Paths through messages, repeated fields and maps.

use std::borrow::Cow;

use embergrid_types::Result;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, Value};

use super::value::{self, is_json};
use crate::decode::{Field, Step};

/// A path that is resolved against a message type.
pub(super) struct Path {
    hops: Vec<Hop>,
    /// The steps into a string or a `Struct`, which only a record can resolve.
    rest: Vec<Step>,
}

/// A field, or one of its values.
struct Hop {
    field: FieldDescriptor,
    pick: Pick,
    /// The type of the picked value.
    kind: Kind,
}

enum Pick {
    Whole,
    Index(usize),
    Entry(MapKey),
}

impl Path {
    /// `None` if no message of the type can have a value there.
    pub(super) fn resolve(root: &MessageDescriptor, mut steps: &[Step]) -> Option<Self> {
        let mut hops = Vec::new();
        let mut message = root.clone();
        loop {
            let hop = Hop::resolve(&message, &mut steps)?;
            let kind = hop.kind.clone();
            hops.push(hop);
            match kind {
                _ if steps.is_empty() => break,
                Kind::Message(inner) if !is_json(&inner) => message = inner,
                Kind::Message(_) | Kind::String | Kind::Bytes => break,
                _ => return None,
            }
        }
        Some(Path { hops, rest: steps.to_vec() })
    }

    /// `None` if a field on the way is not set. With `takes_defaults`, one that declares a default has that.
    pub(super) fn read<'a>(
        &self,
        mut message: &'a DynamicMessage,
        takes_defaults: bool,
    ) -> Result<Option<Field<'a>>> {
        let Some((last, parents)) = self.hops.split_last() else { return Ok(None) };
        for parent in parents {
            let Some(Cow::Borrowed(Value::Message(inner))) = parent.get(message, false) else {
                return Ok(None);
            };
            message = inner;
        }
        last.get(message, takes_defaults)
            .map_or(Ok(None), |found| value::field(found, &last.kind).follow(&self.rest))
    }
}

impl Hop {
    /// Takes the step of a field, and that of its element or entry.
    fn resolve(message: &MessageDescriptor, steps: &mut &[Step]) -> Option<Self> {
        let Step::Member(name) = steps.split_off_first()? else { return None };
        let field = message.get_field_by_name(name).or_else(|| message.get_field_by_json_name(name))?;
        let step = if field.is_list() || field.is_map() { steps.split_off_first() } else { None };
        let (pick, kind) = match (step, field.kind()) {
            (None, kind) => (Pick::Whole, kind),
            (Some(step), Kind::Message(entry)) if field.is_map() => {
                (Pick::Entry(map_key(&entry.get_field(1)?.kind(), step)?), entry.get_field(2)?.kind())
            }
            (Some(Step::Element(number)), kind) => (Pick::Index(number - 1), kind),
            (Some(Step::Member(_)), _) => return None,
        };
        Some(Hop { field, pick, kind })
    }

    fn get<'a>(&self, message: &'a DynamicMessage, takes_default: bool) -> Option<Cow<'a, Value>> {
        let field = &self.field;
        let is_unset =
            (field.supports_presence() || field.is_list() || field.is_map()) && !message.has_field(field);
        if is_unset && !(takes_default && field.field_descriptor_proto().default_value.is_some()) {
            return None;
        }
        match (&self.pick, message.get_field(field)) {
            (Pick::Whole, value) => Some(value),
            (Pick::Index(index), Cow::Borrowed(Value::List(list))) => list.get(*index).map(Cow::Borrowed),
            (Pick::Entry(key), Cow::Borrowed(Value::Map(map))) => map.get(key).map(Cow::Borrowed),
            _ => None,
        }
    }
}

fn map_key(kind: &Kind, step: &Step) -> Option<MapKey> {
    let text = match step {
        Step::Member(name) => name.clone(),
        Step::Element(number) => number.to_string(),
    };
    Some(match kind {
        Kind::Bool => MapKey::Bool(text.parse().ok()?),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => MapKey::I32(text.parse().ok()?),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => MapKey::I64(text.parse().ok()?),
        Kind::Uint32 | Kind::Fixed32 => MapKey::U32(text.parse().ok()?),
        Kind::Uint64 | Kind::Fixed64 => MapKey::U64(text.parse().ok()?),
        _ => MapKey::String(text),
    })
}
