//! JSON records: one pass over the text keeps the members that the mapping reads, and skips the others.
//!
//! The rarer values take a second pass each: elements of arrays, JSON within strings, and values that are
//! wanted as written.

use std::{cell::Cell, collections::HashMap, fmt};

use embergrid_base::row::{Depth, Kind, Scalar, WideIntegers, with_bare_words};
use embergrid_core::mapping::{Name, in_text, json_object};
use embergrid_types::{Error, Result};
use serde::de::{self, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use super::{Field, Fields, Input, Mapping, Step, debezium};

/// Finds the inputs of a mapping in JSON objects.
pub(super) struct JsonReader {
    root: Node,
    /// By the index of the input.
    uses: Vec<Use>,
    /// The length of [`Members::slots`].
    slots: usize,
}

/// The demands of an input's readers.
struct Use {
    /// The slot of the nested member, if its path has several names.
    nested: Option<usize>,
    /// The narrowest kind of float among its columns.
    float: Kind,
    /// Whether a column of type `str` reads it, and so needs all digits of a float.
    is_text: bool,
    /// Whether an object or an array is read as its JSON.
    is_whole: bool,
    has_elements: bool,
    /// Whether the key reads it, which takes an integer of any length as text.
    is_key: bool,
}

/// A trie of the inputs' paths: one member of a record, and the members within it that are read.
#[derive(Default)]
struct Node {
    name: String,
    leaf: Option<Leaf>,
    children: Vec<Node>,
    by_name: HashMap<String, usize>,
}

/// The end of an input's path.
#[derive(Clone, Copy)]
struct Leaf {
    /// The index in [`Members::slots`].
    slot: usize,
    depth: Depth,
    /// Whether a string stands for bytes.
    is_base64: bool,
}

/// The values of one record.
struct Members<'a> {
    /// For each input the member of exactly its name, then Debezium's `__deleted`, and then the nested
    /// members.
    slots: Vec<Option<Field<'a>>>,
    wide: WideIntegers<'a>,
    uses: &'a [Use],
    text: &'a str,
    /// Whether a string has stood where a path goes on.
    has_embedded: bool,
}

impl Use {
    fn of(mapping: &Mapping, input: &Input, nested: Option<usize>) -> Self {
        let is_single = |kind: &Kind| matches!(kind, Kind::F32 | Kind::Vector(_));
        let is_text = mapping.kinds(input).any(|kind| kind == Kind::Str);
        Use {
            nested,
            float: mapping.kinds(input).find(is_single).unwrap_or(Kind::F64),
            is_text,
            is_whole: is_text || mapping.is_operand(input),
            has_elements: members(&input.path).is_none(),
            is_key: mapping.id_inputs().any(|id| id.index == input.index),
        }
    }
}

impl JsonReader {
    pub(super) fn new(mapping: &Mapping) -> Self {
        let mut root = Node::default();
        let mut uses = Vec::new();
        let mut slots = mapping.inputs().len() + 1;
        for input in mapping.inputs() {
            let is_vector = mapping.kinds(input).any(|kind| matches!(kind, Kind::Vector(_)));
            let leaf = Leaf {
                slot: input.index,
                depth: if is_vector { Depth::Vector } else { Depth::Scalar },
                is_base64: mapping.kinds(input).any(|kind| kind == Kind::Bytes),
            };
            root.child(&input.name).leaf = Some(leaf);
            let mut nested = None;
            if let Some(members) = members(&input.path).filter(|members| members.len() > 1) {
                members.into_iter().fold(&mut root, Node::child).leaf = Some(Leaf { slot: slots, ..leaf });
                (nested, slots) = (Some(slots), slots + 1);
            }
            uses.push(Use::of(mapping, input, nested));
        }
        if debezium::overlooks_deletes(mapping) {
            let leaf = Leaf { slot: uses.len(), depth: Depth::Scalar, is_base64: false };
            root.child(debezium::DELETED).leaf = Some(leaf);
        }
        JsonReader { root, uses, slots }
    }

    /// Parses a record, and passes its fields to `convert`.
    pub(super) fn read<T>(&self, record: &[u8], convert: &dyn Fn(&dyn Fields) -> Result<T>) -> Result<T> {
        let text = json_object(record).ok_or_else(|| Error::invalid("the record is not a JSON object"))?;
        let convert = |members: &Members<'_>| match &members.slots[self.uses.len()] {
            Some(deleted) => debezium::refuse_delete(deleted).and_then(|()| convert(members)),
            None => convert(members),
        };
        with_bare_words(text, |text| Ok(convert(&self.parse(text)?)))
            .map_err(|error| Error::invalid(format!("the record is not a JSON object: {error}")))?
    }

    fn parse<'a>(&'a self, text: &'a [u8]) -> serde_json::Result<Members<'a>> {
        // UTF-8 is validated once, not string by string.
        let text = str::from_utf8(text).map_err(<serde_json::Error as de::Error>::custom)?;
        let mut json = serde_json::Deserializer::from_str(text);
        let mut slots = Vec::from_iter((0..self.slots).map(|_| None));
        let has_embedded = Cell::new(false);
        Seed { node: &self.root, slots: &mut slots, has_embedded: &has_embedded }.deserialize(&mut json)?;
        json.end()?;
        Ok(Members {
            slots,
            wide: WideIntegers::of(text.as_bytes()),
            uses: &self.uses,
            text,
            has_embedded: has_embedded.get(),
        })
    }
}

/// The names of a path that has only members.
fn members(path: &[Step]) -> Option<Vec<&str>> {
    path.iter().map(|step| if let Step::Member(name) = step { Some(name.as_str()) } else { None }).collect()
}

impl Node {
    /// The child of this name, which is added if it is missing.
    fn child(&mut self, name: &str) -> &mut Node {
        let at = *self.by_name.entry(name.to_owned()).or_insert(self.children.len());
        if at == self.children.len() {
            self.children.push(Node { name: name.to_owned(), ..Node::default() });
        }
        &mut self.children[at]
    }

    /// The index of a child. Most writers keep the order of the columns, so trying `expected` first saves the
    /// hash.
    #[inline]
    fn find(&self, name: &str, expected: usize) -> Option<usize> {
        let is_expected = self.children.get(expected).is_some_and(|child| child.name == name);
        if is_expected { Some(expected) } else { self.by_name.get(name).copied() }
    }
}

impl Members<'_> {
    /// Whether a value has lost none of the digits that its readers need.
    #[inline]
    fn is_exact(&self, input: &Input, value: Scalar<'_>) -> bool {
        // Only a float beyond `i64` can be an integer that the parser has rounded.
        let Scalar::F64(number) = value else { return true };
        !self.uses[input.index].is_text && number.abs() < i64::MAX as f64
    }

    /// The second pass for an input.
    #[cold]
    fn as_written(&self, input: &Input) -> Result<Option<Field<'static>>> {
        match self.slots[input.index] {
            Some(_) => in_text(self.text, &[Step::Member(input.name.clone())]),
            None => in_text(self.text, &input.path),
        }
    }

    /// The field of an input that may be nested, or that the parser may have rounded or cut.
    #[inline(never)]
    fn checked(&self, input: &Input) -> Result<Option<Field<'_>>> {
        let Use { nested, float, is_whole, has_elements, is_key, .. } = self.uses[input.index];
        let field = self.slots[input.index].as_ref().or_else(|| self.slots[nested?].as_ref());
        match field {
            None if has_elements || (self.has_embedded && input.path.len() > 1) => {
                return self.as_written(input);
            }
            Some(Field::Scalar(value @ Scalar::F64(_))) if self.is_exact(input, *value) => {}
            Some(Field::Scalar(Scalar::F64(_)) | Field::Json(Value::Array(_) | Value::Object(_)))
                if is_whole =>
            {
                return self.as_written(input);
            }
            Some(Field::Scalar(Scalar::F64(_)))
                if is_key
                    && let Some(Field::Text(digits)) = self.as_written(input)?
                    && !digits.contains(['.', 'e', 'E']) =>
            {
                return Ok(Some(Field::Text(digits)));
            }
            Some(Field::Scalar(Scalar::F64(number))) => {
                self.wide.check(&input.name, float, &Value::from(*number))?
            }
            Some(Field::Json(value)) => self.wide.check(&input.name, float, value)?,
            _ => {}
        }
        Ok(field.cloned())
    }
}

impl Fields for Members<'_> {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        match self.slots[input.index] {
            Some(Field::Scalar(value)) if self.is_exact(input, value) => Ok(Some(Field::Scalar(value))),
            _ => self.checked(input),
        }
    }
}

/// Reads the value of one member into its slots.
struct Seed<'s, 'de> {
    node: &'s Node,
    slots: &'s mut [Option<Field<'de>>],
    has_embedded: &'s Cell<bool>,
}

impl<'de> Seed<'_, 'de> {
    #[inline]
    fn keep<E>(self, field: Field<'de>) -> std::result::Result<(), E> {
        if let Some(leaf) = self.node.leaf {
            self.slots[leaf.slot] = Some(field);
        }
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for Seed<'_, 'de> {
    type Value = ();

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, json: D) -> std::result::Result<(), D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Seed<'_, 'de> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    /// The members of a null object are null.
    fn visit_unit<E: de::Error>(self) -> std::result::Result<(), E> {
        for node in &self.node.children {
            Seed { node, slots: &mut *self.slots, has_embedded: self.has_embedded }.visit_unit::<E>()?;
        }
        self.keep(Field::Scalar(Scalar::Null))
    }

    fn visit_bool<E>(self, value: bool) -> std::result::Result<(), E> {
        self.keep(Field::Scalar(Scalar::Bool(value)))
    }

    fn visit_i64<E>(self, value: i64) -> std::result::Result<(), E> {
        self.keep(Field::Scalar(Scalar::I64(value)))
    }

    fn visit_u64<E>(self, value: u64) -> std::result::Result<(), E> {
        self.keep(Field::unsigned(value))
    }

    fn visit_f64<E>(self, value: f64) -> std::result::Result<(), E> {
        self.keep(Field::Scalar(Scalar::F64(value)))
    }

    fn visit_borrowed_str<E: de::Error>(self, text: &'de str) -> std::result::Result<(), E> {
        match self.node.leaf {
            Some(Leaf { is_base64: true, .. }) => self.visit_str(text),
            _ => self.keep(Field::Scalar(Scalar::Str(text))),
        }
    }

    fn visit_str<E>(self, text: &str) -> std::result::Result<(), E> {
        // An object within a string has escapes, so it is never borrowed.
        self.has_embedded.update(|has| has || !self.node.children.is_empty());
        self.keep(Field::Json(text.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, array: A) -> std::result::Result<(), A::Error> {
        let value = self.node.leaf.map_or(Depth::Scalar, |leaf| leaf.depth).visit_seq(array)?;
        self.keep(Field::Json(value))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> std::result::Result<(), A::Error> {
        let mut expected = 0;
        while let Some(Name(name)) = members.next_key()? {
            let Some(at) = self.node.find(&name, expected) else {
                members.next_value::<IgnoredAny>()?;
                continue;
            };
            members.next_value_seed(Seed {
                node: &self.node.children[at],
                slots: &mut *self.slots,
                has_embedded: self.has_embedded,
            })?;
            expected = at + 1;
        }
        self.keep(Field::Json(Map::new().into()))
    }
}
