//! One JSON object a line.

use std::io::{BufRead, BufReader, Read};

use serde_json::{Map, Value};

use super::{Line, Parsed, Shape, bounded::Bounded, export};
use embergrid_base::{
    row::{from_json, parse_json},
    types::{Error, Key, Result, nearest},
};

/// The rows of a JSONL file. Blank lines are passed over.
#[derive(Debug)]
pub(super) struct Lines<R> {
    reader: BufReader<Bounded<R>>,
    text: Vec<u8>,
    number: u64,
    shape: Shape,
    ended: bool,
}

impl<R: Read> Lines<R> {
    pub(super) fn new(source: R, shape: &Shape) -> Self {
        Lines {
            reader: BufReader::new(Bounded::new(source)),
            text: Vec::new(),
            number: 0,
            shape: shape.clone(),
            ended: false,
        }
    }

    fn line(&self) -> Result<Line> {
        let text = self.text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&self.text);
        let mut object: Map<String, Value> =
            parse_json(text).map_err(|error| Error::invalid(format!("not a JSON object: {error}")))?;
        let key = self.key(&object)?;
        if self.shape.schema.column(&self.shape.key).is_none() {
            object.remove(&self.shape.key);
        }
        let is_export = object.contains_key(export::VERSION);
        object.retain(|name, _| !self.shape.skips(name, is_export));
        let key = match object.remove(export::AFFINITY) {
            None | Some(Value::Null) => key,
            Some(Value::String(text)) => export::with_affinity(key, &text)?,
            Some(other) => return Err(Error::invalid(format!("the affinity {other} is not a text"))),
        };
        Ok(Line { number: self.number, key, row: from_json(&self.shape.schema, &object)? })
    }

    fn key(&self, object: &Map<String, Value>) -> Result<embergrid_base::types::Key> {
        let text = match object.get(&self.shape.key) {
            Some(Value::String(text)) => text.clone(),
            Some(Value::Number(number)) => number.to_string(),
            Some(other) => {
                return Err(Error::invalid(format!("column `{}`: {other} is not a key", self.shape.key)));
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

impl<R: Read> Iterator for Lines<R> {
    type Item = Parsed;

    fn next(&mut self) -> Option<Parsed> {
        while !self.ended {
            self.text.clear();
            self.number += 1;
            self.reader.get_mut().renew();
            match self.reader.read_until(b'\n', &mut self.text) {
                Ok(0) => self.ended = true,
                Ok(_) if self.text.trim_ascii().is_empty() => {}
                Ok(_) => {
                    let number = self.number;
                    return Some(self.line().map_err(|error| error.within(format_args!("line {number}"))));
                }
                Err(error) => {
                    self.ended = true;
                    return Some(Err(Error::invalid(format!("line {}: {error}", self.number))));
                }
            }
        }
        None
    }
}
