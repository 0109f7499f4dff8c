//! Reads the fields of a source's JSON records, without building a tree of each record.
//!
//! The source's [`Mapping`], which builds a row from a record, names the paths that it needs: its *inputs*.
//! They are compiled into a trie of member names. One pass over the text follows that trie, keeps each wanted
//! value in a *slot*, and skips all other members.
//!
//! That pass does not keep enough for some rarer inputs: elements of arrays, JSON within strings, and values
//! that are wanted as written, such as an object or a long number for a `str` column. Each of those takes a
//! second pass over the text.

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
    /// The use of each input, by the input's index.
    uses: Vec<Use>,
    /// The length of [`Members::slots`].
    slots: usize,
}

/// The ways in which the key, the columns and the expressions use one input. They decide whether it needs a
/// second pass.
struct Use {
    /// For a path of several names, such as `a.b`, the slot of the nested member. The input's own slot is for
    /// a top-level member named `a.b`, which takes precedence.
    nested: Option<usize>,
    /// The narrowest kind of float among its columns. A large integer must fit that without rounding.
    float: Kind,
    /// Whether a column of type `str` reads it, and so needs all digits of a float.
    is_text: bool,
    /// Whether a `str` column or an expression reads it. They take an object or an array as its JSON text.
    is_whole: bool,
    /// Whether its path leads into an array, like `items[1].sku`. The trie has no such paths.
    has_elements: bool,
    /// Whether the key reads it, which takes an integer of any length as text.
    is_key: bool,
}

/// A trie of the inputs' paths: one member of a record, and the members within it that are read.
#[derive(Default)]
struct Node {
    name: String,
    /// Present if the path of an input ends at this member.
    leaf: Option<Leaf>,
    children: Vec<Node>,
    /// The index in `children` for each name.
    by_name: HashMap<String, usize>,
}

/// The end of an input's path.
#[derive(Clone, Copy)]
struct Leaf {
    /// The index in [`Members::slots`].
    slot: usize,
    /// Whether the elements of an array are kept, for a vector or a list. Otherwise an empty array stands in
    /// for it.
    depth: Depth,
    /// Whether a `bytes` column reads the value, so that a string stands for base64.
    is_base64: bool,
}

/// The values of one record.
struct Members<'a> {
    /// The values that the first pass has kept. First comes, for each input, the top-level member of exactly
    /// its name. Then comes Debezium's `__deleted`, and then the nested members.
    slots: Vec<Option<Field<'a>>>,
    /// Finds the integers of more than 64 bits, which the parser has rounded to floats.
    wide: WideIntegers<'a>,
    uses: &'a [Use],
    /// The record's text, for a second pass.
    text: &'a str,
    /// Whether the record has a string where a path goes on, as `{"a": "{\"b\": 1}"}` has for `a.b`.
    has_embedded: bool,
}

impl Use {
    fn of(mapping: &Mapping, input: &Input, nested: Option<usize>) -> Self {
        let is_single_precision = |kind: &Kind| matches!(kind, Kind::F32 | Kind::Vector(_));
        let is_text = mapping.kinds(input).any(|kind| kind == Kind::Str);
        Use {
            nested,
            float: mapping.kinds(input).find(is_single_precision).unwrap_or(Kind::F64),
            is_text,
            is_whole: is_text || mapping.is_operand(input),
            has_elements: member_names(&input.path).is_none(),
            is_key: mapping.id_inputs().any(|id| id.index == input.index),
        }
    }
}

impl JsonReader {
    pub(super) fn new(mapping: &Mapping) -> Self {
        let mut root = Node::default();
        let mut uses = Vec::new();
        // The slots of nested members come after those of the inputs and that of `__deleted`.
        let deleted_slot = mapping.inputs().len();
        let mut slots = deleted_slot + 1;

        for input in mapping.inputs() {
            let is_array = mapping.kinds(input).any(|kind| matches!(kind, Kind::Vector(_) | Kind::List(_)));
            let leaf = Leaf {
                slot: input.index,
                depth: if is_array { Depth::Array } else { Depth::Scalar },
                is_base64: mapping.kinds(input).any(|kind| kind == Kind::Bytes),
            };
            root.child(&input.name).leaf = Some(leaf);

            let mut nested = None;
            if let Some(names) = member_names(&input.path)
                && names.len() > 1
            {
                let mut node = &mut root;
                for name in names {
                    node = node.child(name);
                }
                node.leaf = Some(Leaf { slot: slots, ..leaf });
                nested = Some(slots);
                slots += 1;
            }
            uses.push(Use::of(mapping, input, nested));
        }

        // Debezium can flatten a delete into a row of dummy values with `__deleted: true`, which must not be
        // stored.
        if debezium::overlooks_deletes(mapping) {
            let leaf = Leaf { slot: deleted_slot, depth: Depth::Scalar, is_base64: false };
            root.child(debezium::DELETED).leaf = Some(leaf);
        }

        JsonReader { root, uses, slots }
    }

    /// Parses a record, and passes its fields to `convert`.
    pub(super) fn read<T>(&self, record: &[u8], convert: &dyn Fn(&dyn Fields) -> Result<T>) -> Result<T> {
        let text = json_object(record).ok_or_else(|| Error::invalid("the record is not a JSON object"))?;

        let deleted_slot = self.uses.len();
        let convert_unless_deleted = |members: &Members<'_>| -> Result<T> {
            if let Some(deleted) = &members.slots[deleted_slot] {
                debezium::reject_delete(deleted)?;
            }
            convert(members)
        };

        // Python writes a bare `NaN` or `Infinity`. If parsing fails, `with_bare_words` tries again on a copy
        // with those replaced. The fields borrow from that copy, so they are converted within the closure,
        // and the outer error is the parser's.
        with_bare_words(text, |text| Ok(convert_unless_deleted(&self.parse(text)?)))
            .map_err(|error| Error::invalid(format!("the record is not a JSON object: {error}")))?
    }

    /// The first pass over a record.
    fn parse<'a>(&'a self, text: &'a [u8]) -> serde_json::Result<Members<'a>> {
        // UTF-8 is validated once, not string by string.
        let text = str::from_utf8(text).map_err(<serde_json::Error as de::Error>::custom)?;

        let mut json = serde_json::Deserializer::from_str(text);
        let mut slots: Vec<Option<Field<'a>>> = (0..self.slots).map(|_| None).collect();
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

/// The names of the members along a path. `None` if the path also leads into an array.
fn member_names(path: &[Step]) -> Option<Vec<&str>> {
    path.iter()
        .map(|step| match step {
            Step::Member(name) => Some(name.as_str()),
            Step::Element(_) => None,
        })
        .collect()
}

impl Node {
    /// The child of this name, which is added if it is missing.
    fn child(&mut self, name: &str) -> &mut Node {
        let index = *self.by_name.entry(name.to_owned()).or_insert(self.children.len());
        if index == self.children.len() {
            self.children.push(Node { name: name.to_owned(), ..Node::default() });
        }
        &mut self.children[index]
    }

    /// The index of the child of this name. Most writers keep the order of the columns, so trying the index
    /// `expected` first saves hashing the name.
    #[inline]
    fn find(&self, name: &str, expected: usize) -> Option<usize> {
        let is_expected = self.children.get(expected).is_some_and(|child| child.name == name);
        if is_expected { Some(expected) } else { self.by_name.get(name).copied() }
    }
}

impl Members<'_> {
    /// Whether a parsed value has lost none of the digits that its readers need.
    #[inline]
    fn is_exact(&self, input: &Input, value: Scalar<'_>) -> bool {
        let Scalar::F64(number) = value else { return true };

        // A `str` column needs the digits of every float. For other readers, only a float beyond `i64` is
        // suspect, because it may be an integer that the parser has rounded.
        !self.uses[input.index].is_text && number.abs() < i64::MAX as f64
    }

    /// The second pass, which finds the value of one input in the record's text.
    #[cold]
    fn as_written(&self, input: &Input) -> Result<Option<Field<'static>>> {
        match self.slots[input.index] {
            Some(_) => in_text(self.text, &[Step::Member(input.name.clone())]),
            None => in_text(self.text, &input.path),
        }
    }

    /// The slow path of `get`, for an input that may be nested, or that the first pass may have rounded or
    /// emptied.
    #[inline(never)]
    fn checked(&self, input: &Input) -> Result<Option<Field<'_>>> {
        let Use { nested, float, is_whole, has_elements, is_key, .. } = self.uses[input.index];
        let field = self.slots[input.index].as_ref().or_else(|| self.slots[nested?].as_ref());

        match field {
            // The first pass looks neither into arrays nor into the JSON within strings.
            None if has_elements || (self.has_embedded && input.path.len() > 1) => {
                return self.as_written(input);
            }
            Some(Field::Scalar(value @ Scalar::F64(_))) if self.is_exact(input, *value) => {}
            // The reader needs the digits of a float, or the content of an array or an object.
            Some(Field::Scalar(Scalar::F64(_)) | Field::Json(Value::Array(_) | Value::Object(_)))
                if is_whole =>
            {
                return self.as_written(input);
            }
            // An integer of more than 64 bits can still be a key, as text.
            Some(Field::Scalar(Scalar::F64(_)))
                if is_key
                    && let Some(Field::Text(digits)) = self.as_written(input)?
                    && !digits.contains(['.', 'e', 'E']) =>
            {
                return Ok(Some(Field::Text(digits)));
            }
            // For a column, such an integer is rejected if it would be rounded, also within a vector.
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

/// The visitor of the first pass. It reads the value of the member `node`, and those within it, into their
/// slots.
struct Seed<'s, 'de> {
    node: &'s Node,
    slots: &'s mut [Option<Field<'de>>],
    has_embedded: &'s Cell<bool>,
}

impl<'de> Seed<'_, 'de> {
    /// Stores the member's value, if an input ends here.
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
            // Only a string that is kept as `Field::Json` is decoded from base64.
            Some(Leaf { is_base64: true, .. }) => self.visit_str(text),
            _ => self.keep(Field::Scalar(Scalar::Str(text))),
        }
    }

    fn visit_str<E>(self, text: &str) -> std::result::Result<(), E> {
        // An object within a string has escaped quotes, so it always arrives here, and never as a borrowed
        // string.
        if !self.node.children.is_empty() {
            self.has_embedded.set(true);
        }
        self.keep(Field::Json(text.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, array: A) -> std::result::Result<(), A::Error> {
        let value = self.node.leaf.map_or(Depth::Scalar, |leaf| leaf.depth).visit_seq(array)?;
        self.keep(Field::Json(value))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> std::result::Result<(), A::Error> {
        let mut expected = 0;
        while let Some(Name(name)) = members.next_key()? {
            let Some(index) = self.node.find(&name, expected) else {
                members.next_value::<IgnoredAny>()?;
                continue;
            };
            members.next_value_seed(Seed {
                node: &self.node.children[index],
                slots: &mut *self.slots,
                has_embedded: self.has_embedded,
            })?;
            expected = index + 1;
        }

        // An empty object stands in for this one. A reader that needs its content takes the second pass.
        self.keep(Field::Json(Map::new().into()))
    }
}
