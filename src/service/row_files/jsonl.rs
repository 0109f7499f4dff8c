//! One JSON object a line.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader},
};

use serde::de::IgnoredAny;
use serde_json::{Map, Value};

use super::{Fault, Line, Parsed, Shape, Source, bounded::Bounded, export};
use embergrid_base::{
    row::{EmptyKeys, WideIntegers, from_json, parse_json, require_inputs},
    types::{Error, Key, Result, nearest},
};

/// The rows of a JSONL file. Blank lines are passed over.
pub(super) struct Lines {
    reader: BufReader<Bounded<Source<'static>>>,
    text: Vec<u8>,
    number: u64,
    shape: Shape,
    empty_keys: EmptyKeys,
    ended: bool,
}

impl Lines {
    pub(super) fn new(source: Source<'static>, shape: &Shape) -> Self {
        Lines {
            reader: BufReader::new(Bounded::new(source)),
            text: Vec::new(),
            number: 0,
            shape: shape.clone(),
            empty_keys: EmptyKeys::default(),
            ended: false,
        }
    }

    fn line(&mut self) -> Parsed {
        let text = without_bom(&self.text);
        let mut object: Map<String, Value> =
            parse_json(text).map_err(|error| Error::invalid(format!("not a JSON object: {error}")))?;
        let key = self.key(&object)?;
        if self.shape.schema.column(&self.shape.key).is_none() {
            object.remove(&self.shape.key);
        }
        let is_export = object.contains_key(export::VERSION);
        object.retain(|name, _| !self.shape.skips(name, is_export));
        require_inputs(&self.shape.schema, &self.shape.model_inputs, |_, name| object.contains_key(name))
            .map_err(Fault::File)?;
        let wide = WideIntegers::of(text);
        object.iter().try_for_each(|(name, value)| wide.check(name, value))?;
        if !is_export {
            self.empty_keys.check(&key)?;
        }
        let key = match object.remove(export::AFFINITY) {
            None | Some(Value::Null) => key,
            Some(Value::String(text)) => export::with_affinity(key, &text)?,
            Some(other) => return Err(Error::invalid(format!("the affinity {other} is not a text")).into()),
        };
        Ok(Line { number: self.number, key, row: from_json(self.shape.builder(), &object)? })
    }

    /// The columns that the last line names, by index.
    pub(super) fn columns(&self) -> Vec<usize> {
        let members: BTreeMap<String, IgnoredAny> = parse_json(without_bom(&self.text)).unwrap_or_default();
        let is_export = members.contains_key(export::VERSION);
        let names = members.keys().filter(|name| !self.shape.skips(name, is_export));
        names.filter_map(|name| self.shape.schema.column(name)).collect()
    }

    fn key(&self, object: &Map<String, Value>) -> Result<Key> {
        let text = match object.get(&self.shape.key) {
            Some(Value::String(text)) => text.clone(),
            // A float may have been rounded.
            Some(Value::Number(number)) if !number.is_f64() => number.to_string(),
            Some(other) => {
                return Err(Error::invalid(format!("column `{}`: {other} is not a key", self.shape.key))
                    .hint("a key is a string, or an integer of up to 64 bits"));
            }
            None => {
                let error = Error::invalid(format!("there is no `{}` for the key", self.shape.key));
                return Err(match nearest(&self.shape.key, object.keys().map(String::as_str)) {
                    Some(near) => error.hint(format!("did you mean `--key {near}`?")),
                    None => error,
                });
            }
        };
        Key::parse(&text, self.shape.key_kind, None)
            .map_err(|error| error.within(format_args!("column `{}`", self.shape.key)))
    }
}

fn without_bom(text: &[u8]) -> &[u8] {
    text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text)
}

impl Iterator for Lines {
    type Item = Parsed;

    fn next(&mut self) -> Option<Parsed> {
        while !self.ended {
            self.text.clear();
            self.number += 1;
            self.reader.get_mut().renew();
            match self.reader.read_until(b'\n', &mut self.text) {
                Ok(0) => self.ended = true,
                Ok(_) if self.text.trim_ascii().is_empty() => {}
                Ok(_) => return Some(self.line().map_err(|fault| fault.at_line(self.number))),
                Err(error) => {
                    self.ended = true;
                    return Some(Err(Fault::File(Error::invalid(error.to_string())).at_line(self.number)));
                }
            }
        }
        None
    }
}
