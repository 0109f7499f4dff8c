//! The entry that a call of a processor works on: its row, and the changes that the call has made so far.
//!
//! A processor is a user's WebAssembly module. The methods of [`Entry`] implement the functions that it
//! imports, and exchange values with it as MessagePack. A `get_*` method leaves its value in a buffer, which
//! the module then copies with `read_result`. Changes are only collected here: the partition applies them
//! after the call has ended.

use std::{mem, sync::Arc};

use embergrid_api::resource::processor::MAX_VALUE_BYTES;
use embergrid_base::{
    row,
    row::{Builder, Kind, MAX_ROW_BYTES, RowRef, Scalar, Schema, Writer},
};
use embergrid_core::{
    partition::{ProcessorOutput, ProcessorTask, RowEdit},
    store::Record,
};
use embergrid_types::{Error, KeyRef, Result};
use rmpv::ValueRef;

use super::msgpack;

/// For the fuel that an import is charged, each column counts as this many bytes.
const COLUMN_WEIGHT: usize = 16;

/// The state of one call outside of the module's memory.
pub(super) struct Entry {
    pub(super) task: Box<ProcessorTask>,
    /// The changes and the reply so far. A written row may lack values until the call ends.
    output: ProcessorOutput,
    /// The MessagePack value of the last `get_*`.
    pub(super) result: Vec<u8>,
    /// The error that the call ends with, if the module has rejected it.
    pub(super) rejection: Option<Error>,
}

impl Entry {
    pub(super) fn new(task: Box<ProcessorTask>) -> Self {
        Entry { task, output: ProcessorOutput::default(), result: Vec::new(), rejection: None }
    }

    /// The row with the changes of this call.
    fn row(&self) -> Option<&[u8]> {
        match &self.output.edit {
            RowEdit::Keep => self.stored(),
            RowEdit::Write(value) => Some(value),
            RowEdit::Remove => None,
        }
    }

    fn stored(&self) -> Option<&[u8]> {
        self.task.row.as_ref().map(Record::value)
    }

    /// The work to read or write the row, in bytes.
    pub(super) fn row_weight(&self) -> usize {
        let weight = |kind: Kind| COLUMN_WEIGHT + kind.fixed_bytes().unwrap_or(0);
        let columns = self.task.map.map.schema().map_or(&[][..], |schema| schema.columns());

        // Texts are copied as a whole, but lists are converted element by element, as vectors are.
        let has_lists = columns.iter().any(|column| matches!(column.kind, Kind::List(_)));
        let row_bytes = self.row().map_or(0, <[u8]>::len);
        let contents = if has_lists { row_bytes } else { row_bytes / 16 };
        columns.iter().map(|column| weight(column.kind)).sum::<usize>() + contents
    }

    pub(super) fn get_key(&mut self) {
        self.result = msgpack::encode(&match self.task.key.payload() {
            KeyRef::I64(number) => number.into(),
            KeyRef::Str(text) => text.into(),
            KeyRef::Bytes(bytes) => bytes.into(),
        });
    }

    pub(super) fn get_argument(&mut self) -> Result<()> {
        msgpack::from_json(&self.task.invocation.argument).map(|argument| self.result = argument)
    }

    /// `names` is an array of the wanted columns, or empty for all. Those that the grid fills have their
    /// stored values.
    pub(super) fn get_row(&mut self, names: &[u8]) -> Result<()> {
        let Some(schema) = self.task.map.map.schema() else {
            self.result = msgpack::encode(&self.row().map_or(ValueRef::Nil, ValueRef::Binary));
            return Ok(());
        };

        let columns = columns(schema, names)?;
        let row = read(schema, self.row())?;
        let stored = read(schema, self.stored())?;

        let member = |at: usize| {
            let source = if at < schema.data_columns() { row } else { stored };
            (schema.columns()[at].name.as_str(), source.map_or(Scalar::Null, |row| row.value(at)))
        };
        self.result =
            msgpack::encode(&row.map_or(ValueRef::Nil, |_| msgpack::map(columns.into_iter().map(member))));
        Ok(())
    }

    /// `names` is as for [`get_row`](Self::get_row).
    pub(super) fn get_features(&mut self, names: &[u8]) -> Result<()> {
        self.result = self.task.with_features(|features| -> Result<_> {
            let schema = self.task.map.map.schema_to_update()?;
            let name = |at: usize| schema.columns()[at].name.as_str();
            let wanted =
                if names.is_empty() { features.keys().copied().collect() } else { columns(schema, names)? };

            if let Some(other) = wanted.iter().find(|at| !features.contains_key(at)) {
                return Err(Error::invalid(format!(
                    "the column `{}` is not a rolling feature",
                    name(*other)
                )));
            }
            Ok(msgpack::encode(&msgpack::map(wanted.iter().map(|at| (name(*at), features[at])))))
        })??;
        Ok(())
    }

    pub(super) fn read_result(&self, buffer: &mut [u8]) -> Result<()> {
        let needed = self.result.len();
        let given = buffer.len();
        let short = || {
            Error::invalid(format!(
                "the result has {needed} bytes, but the buffer of `read_result` only {given}"
            ))
        };
        buffer.get_mut(..needed).ok_or_else(short)?.copy_from_slice(&self.result);
        Ok(())
    }

    pub(super) fn set_row(&mut self, encoded: &[u8]) -> Result<()> {
        let value = msgpack::decode(encoded)?;
        let row = match self.task.map.map.schema() {
            Some(schema) => self.with_columns(schema, &value)?,
            None => plain_value(&value)?,
        };
        self.output.edit = RowEdit::Write(row.into());
        Ok(())
    }

    /// The packed row with these columns set. A new row takes its affinity, the value that decides its
    /// partition, from the key.
    fn with_columns(&self, schema: &Schema, columns: &ValueRef<'_>) -> Result<Vec<u8>> {
        let before = read(schema, self.row())?;
        let mut builder = Builder::new(schema);
        let mut is_set = vec![false; schema.data_columns()];

        for (name, value) in msgpack::members(columns)? {
            let at = schema.require(name)?;
            let is_set = is_set.get_mut(at).ok_or_else(|| {
                Error::invalid(format!("Embergrid fills the column `{name}`, and processors cannot set it"))
                    .hint("leave it out; in Rust, mark its field with `#[serde(skip_serializing)]`")
            })?;
            // A timestamp that is written back unchanged counts as not set. Otherwise the check for a wrong
            // unit could reject a value that the row already has.
            let old_value = before.map(|row| row.value(at));
            *is_set = !matches!(old_value, Some(Scalar::Timestamp(old)) if *value == old.0.into());
            if *is_set {
                msgpack::set_column(&mut builder, at, value)?;
            }
        }

        for at in (0..schema.data_columns()).filter(|at| !is_set[*at]) {
            let kept = before.map_or_else(|| self.initial_value(schema, at), |row| row.value(at));
            if !kept.is_null() {
                builder.set(at, kept)?;
            }
        }

        let after = builder.finish_partial()?;
        match before {
            // A *missing* value is one that should be there but could not be had. A processor reads it as
            // null, and writing that null back must leave it missing.
            Some(before) => row::keep_missing(before, after, |at| before.lacks(at)),
            None => Ok(after),
        }
    }

    /// The value of a column that the processor has not set in a new row: the key's affinity for the affinity
    /// column, and null for all others.
    fn initial_value(&self, schema: &Schema, column: usize) -> Scalar<'_> {
        let affinity = self.task.key.affinity();
        if schema.affinity() != Some(column) {
            return Scalar::Null;
        }
        let Some(text) = affinity.and_then(|affinity| str::from_utf8(affinity).ok()) else {
            return Scalar::Null;
        };

        match text.parse::<i64>() {
            Ok(number) if schema.columns()[column].kind != Kind::Str => Scalar::I64(number),
            _ => Scalar::Str(text),
        }
    }

    pub(super) fn remove_row(&mut self) {
        self.output.edit = RowEdit::Remove;
    }

    pub(super) fn set_reply(&mut self, encoded: &[u8]) -> Result<()> {
        let json = match msgpack::decode(encoded)? {
            ValueRef::Nil => None,
            value => Some(msgpack::to_json(&value)?),
        };
        Self::check_reply_size(json.as_ref().map_or(0, String::len))?;
        self.output.value = json.map(Arc::new);
        Ok(())
    }

    pub(super) fn check_reply_size(bytes: usize) -> Result<()> {
        if bytes <= MAX_VALUE_BYTES {
            return Ok(());
        }
        Err(Error::invalid(format!("it returns {bytes} bytes, more than the limit of {MAX_VALUE_BYTES}"))
            .hint("return less, or store it in the row"))
    }

    /// Ends the call. A written row is checked like a client's.
    pub(super) fn finish(self) -> Result<ProcessorOutput> {
        if let Some(rejection) = self.rejection {
            return Err(rejection);
        }

        if let (RowEdit::Write(value), Some(schema)) = (&self.output.edit, self.task.map.map.schema()) {
            let row = RowRef::trusted(schema, value)?;
            row::check(schema, row, Writer::Client)?;
            row::with_affinity(self.task.key, row)
                .map_err(|error| error.hint("the affinity is a part of the key, and cannot change"))?;
        }
        Ok(self.output)
    }
}

fn read<'a>(schema: &'a Schema, row: Option<&'a [u8]>) -> Result<Option<RowRef<'a>>> {
    row.map(|row| RowRef::trusted(schema, row)).transpose()
}

/// The indices of the columns in the MessagePack array `names`, without duplicates. If `names` is empty,
/// these are all columns but the internal ones.
fn columns(schema: &Schema, names: &[u8]) -> Result<Vec<usize>> {
    if names.is_empty() {
        return Ok((0..schema.columns().len()).filter(|at| !schema.columns()[*at].is_internal()).collect());
    }
    let ValueRef::Array(names) = msgpack::decode(names)? else {
        return Err(Error::invalid("expected an array with the names of columns"));
    };

    let mut columns =
        names.iter().map(|name| schema.require(msgpack::text(name)?)).collect::<Result<Vec<_>>>()?;
    let mut is_named = vec![false; schema.columns().len()];
    columns.retain(|at| !mem::replace(&mut is_named[*at], true));
    Ok(columns)
}

/// The value to store in a plain map, which has no schema and holds bytes.
fn plain_value(value: &ValueRef<'_>) -> Result<Vec<u8>> {
    let bytes = msgpack::bytes(value).ok_or_else(|| {
        Error::invalid("the map is plain: its values are bytes, and have no columns")
            .hint("create the map with a schema")
    })?;
    match bytes.len() {
        ..=MAX_ROW_BYTES => Ok(bytes),
        len => {
            Err(Error::invalid(format!("the value has {len} bytes, more than the limit of {MAX_ROW_BYTES}")))
        }
    }
}
