//! Follows a source's paths, such as `items[1].sku`, through Protobuf messages, repeated fields and maps.
//!
//! A path is resolved against the message type once, into a [`Hop`] for each field on the way. So a wrong
//! name is found when the source is defined, and reading a record needs no search by name.

use std::borrow::Cow;

use embergrid_types::Result;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, Value};

use super::value::{self, is_json};
use crate::decode::{Field, Step};

/// A path that is resolved against a message type.
pub(super) struct Path {
    hops: Vec<Hop>,
    /// The remaining steps, which lead into the JSON of a string, of bytes or of a `Struct`. The type says
    /// nothing about that, so they are resolved in each record.
    rest: Vec<Step>,
}

/// The move from a message to one of its fields, or to one element or entry of that field.
struct Hop {
    field: FieldDescriptor,
    pick: Pick,
    /// The type of the picked value.
    kind: Kind,
    /// Whether the field has a value if it is not set.
    has_default: bool,
}

/// The part of a field that a hop leads to.
enum Pick {
    Whole,
    /// An element of a repeated field, counted from 0.
    Index(usize),
    /// The value under a key of a map.
    Entry(MapKey),
}

impl Path {
    /// Resolves `steps` against the type `root`. `None` if no message of that type can have a value there.
    pub(super) fn resolve(root: &MessageDescriptor, mut steps: &[Step]) -> Option<Self> {
        let mut hops = Vec::new();
        let mut message = root.clone();
        loop {
            let hop = Hop::resolve(&message, &mut steps)?;
            let kind = hop.kind.clone();
            hops.push(hop);
            if steps.is_empty() {
                break;
            }

            match kind {
                Kind::Message(inner) if !is_json(&inner) => message = inner,
                // These may hold JSON, into which the remaining steps lead.
                Kind::Message(_) | Kind::String | Kind::Bytes => break,
                _ => return None,
            }
        }
        Some(Path { hops, rest: steps.to_vec() })
    }

    /// Lets a repeated field at the end of the path have the empty list as its default. The encoding omits
    /// a field without elements, which would otherwise count as unset.
    pub(super) fn defaulting_to_empty(mut self) -> Self {
        if let Some(last) = self.hops.last_mut() {
            last.has_default |= last.field.is_list();
        }
        self
    }

    /// Reads the value at this path. `None` if a field on the way is not set. With `takes_defaults`, the last
    /// field instead has its default, if it has one.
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

        let Some(found) = last.get(message, takes_defaults) else { return Ok(None) };
        value::field(found, &last.kind).follow(&self.rest)
    }
}

impl Hop {
    /// Consumes the step that names a field of `message`. For a repeated field or a map, also consumes the
    /// next step, which picks an element or an entry.
    fn resolve(message: &MessageDescriptor, steps: &mut &[Step]) -> Option<Self> {
        let Step::Member(name) = steps.split_off_first()? else { return None };
        let field = message.get_field_by_name(name).or_else(|| message.get_field_by_json_name(name))?;

        let step = if field.is_list() || field.is_map() { steps.split_off_first() } else { None };
        let (pick, kind) = match (step, field.kind()) {
            (None, kind) => (Pick::Whole, kind),
            // An entry of a map is a message with the key as field 1 and the value as field 2.
            (Some(step), Kind::Message(entry)) if field.is_map() => {
                let key = map_key(&entry.get_field(1)?.kind(), step)?;
                (Pick::Entry(key), entry.get_field(2)?.kind())
            }
            // A path counts elements from 1.
            (Some(Step::Element(number)), kind) => (Pick::Index(number - 1), kind),
            (Some(Step::Member(_)), _) => return None,
        };
        let has_default = field.field_descriptor_proto().default_value.is_some();
        Some(Hop { field, pick, kind, has_default })
    }

    /// The value that this hop leads to. A default is owned, and any other value is borrowed from the
    /// message.
    fn get<'a>(&self, message: &'a DynamicMessage, takes_default: bool) -> Option<Cow<'a, Value>> {
        // An empty list or map counts as unset. A scalar without presence, like a plain `int32` in proto3,
        // never does, because the encoding omits its zero.
        let field = &self.field;
        let can_be_unset = field.supports_presence() || field.is_list() || field.is_map();
        let is_unset = can_be_unset && !message.has_field(field);
        if is_unset && !(takes_default && self.has_default) {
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

/// Converts a step, such as `.color` or `[7]`, to a key of a map whose keys are of type `kind`.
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
