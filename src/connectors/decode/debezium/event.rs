//! Finds the operation and the rows in one of Debezium's change events.
//!
//! An event has one of two shapes. An *envelope* is `{"op": "u", "before": {..}, "after": {..}, "source":
//! {..}}`. A *flattened* record is only the row, to which Debezium's option `add.fields` may add parts of the
//! envelope under names such as `__op`. The source reads those parts by these names in either shape.

use std::sync::LazyLock;

use embergrid_types::{Error, Result, Timestamp, shown_name};

use super::{DELETED, is_true};
use crate::decode::{Input, Metadata, tree::Datum};

/// The header in which a flattened record may have its operation.
static OP_HEADER: LazyLock<Input> = LazyLock::new(|| Input::named("__op"));
/// The header by which Debezium says that an insert is half of a change of the primary key.
static OLD_KEY_HEADER: LazyLock<Input> = LazyLock::new(|| Input::named("__debezium.oldkey"));

/// The operation of an event.
#[derive(Clone, Copy)]
pub(super) enum Op {
    Insert,
    /// A row of a snapshot of the table. That need not be the first snapshot, so the map may have the row.
    Read,
    Update,
    /// The second half of an update of the primary key, which Debezium writes as a delete and an insert.
    NewKey,
    /// An insert or an update: a flattened record that does not say which.
    Upsert,
    Delete,
    /// A null value. Kafka Connect may write it as the JSON text `null`.
    Tombstone,
    Truncate,
    /// A logical decoding message, which concerns no row.
    Message,
}

/// A change event, in either shape.
pub(super) struct Event<'a> {
    pub(super) op: Op,
    /// The row before the change, if the event has it.
    pub(super) before: Option<&'a Datum<'a>>,
    /// The row after the change, if the event has it.
    pub(super) after: Option<&'a Datum<'a>>,
    /// The whole record, unless it is flattened.
    envelope: Option<&'a Datum<'a>>,
}

impl<'a> Event<'a> {
    /// Reads the event in the parsed value of a record.
    pub(super) fn of(metadata: &Metadata<'_>, value: &'a Datum<'a>) -> Result<Self> {
        if value.is_null() {
            return Ok(Event { op: Op::Tombstone, before: None, after: None, envelope: None });
        }
        if !matches!(value, Datum::Record(_)) {
            return Err(Error::invalid("the record is a single value, and not a change from Debezium"));
        }

        if is_envelope(value) {
            let row = |name: &str| value.member(name).filter(|row| matches!(row, Datum::Record(_)));
            let op = Op::of(value.text_of("op"), metadata)?;
            return Ok(Event { op, before: row("before"), after: row("after"), envelope: Some(value) });
        }

        // A flattened record is the old row of a delete, and the new row of any other operation.
        match Op::of_flattened(value, metadata)? {
            Op::Delete => Ok(Event { op: Op::Delete, before: Some(value), after: None, envelope: None }),
            op => Ok(Event { op, before: None, after: Some(value), envelope: None }),
        }
    }

    /// A number that does not fall from one change of a row to the next: PostgreSQL's LSN, or for other
    /// databases the time of the commit. A flattened record has one only by `add.fields`.
    pub(super) fn position(&self) -> Option<u64> {
        let names = ["__source_lsn", "__lsn", "__source_ts_ms"];
        let position = names.into_iter().find_map(|name| self.source_field(name))?.integer()?;
        u64::try_from(position).ok()
    }

    /// The time of the change in its database.
    pub(super) fn time(&self) -> Option<Timestamp> {
        self.source_field("__source_ts_ms")?.integer().map(Timestamp)
    }

    /// A field that describes the change, from the envelope or else from the flattened row.
    fn source_field(&self, name: &str) -> Option<&'a Datum<'a>> {
        if let Some(field) = self.added_field(name) {
            return Some(field);
        }
        let row = self.before.or(self.after)?;
        row.member(name)
    }

    /// A field of the envelope, by the name that `add.fields` would give it: `__op`, `__table`,
    /// `__source_ts_ms`.
    pub(super) fn added_field(&self, name: &str) -> Option<&'a Datum<'a>> {
        let envelope = self.envelope?;
        let name = name.strip_prefix("__")?;

        match name.split_once('_') {
            Some((block @ ("source" | "transaction"), name)) => envelope.member(block)?.member(name),
            // Without a prefix, `__op` is in the envelope itself, and `__table` in its block `source`.
            _ => envelope.member(name).or_else(|| envelope.member("source")?.member(name)),
        }
    }
}

impl Op {
    /// The operation of a flattened record, from its field `__deleted`, or else its field or header `__op`.
    fn of_flattened(row: &Datum<'_>, metadata: &Metadata<'_>) -> Result<Self> {
        if let Some(flag) = row.member(DELETED)
            && flag.field().is_ok_and(|flag| is_true(&flag))
        {
            return Ok(Op::Delete);
        }

        let code = row.text_of("__op").or_else(|| op_header(metadata));
        Op::of(code, metadata)
    }

    /// The operation for one of Debezium's one-letter codes, or for a record without one.
    fn of(code: Option<&str>, metadata: &Metadata<'_>) -> Result<Self> {
        Ok(match code {
            None | Some("c") if metadata.header(&OLD_KEY_HEADER).is_some() => Op::NewKey,
            None => Op::Upsert,
            Some("c") => Op::Insert,
            Some("r") => Op::Read,
            Some("u") => Op::Update,
            Some("d") => Op::Delete,
            Some("t") => Op::Truncate,
            Some("m") => Op::Message,
            Some(other) => {
                let error =
                    Error::invalid(format!("`{}` is not an operation of Debezium", shown_name(other)));
                return Err(error.hint("expected `c`, `r`, `u`, `d`, `t` or `m`"));
            }
        })
    }
}

/// The code in the header `__op`, without the quotes that Kafka Connect's JSON converter for headers adds.
fn op_header<'m>(metadata: &Metadata<'m>) -> Option<&'m str> {
    let header = str::from_utf8(metadata.header(&OP_HEADER)?).ok()?;
    Some(header.trim_matches('"'))
}

/// Whether a record is an envelope, and not flattened. A table may have columns with the names of the
/// envelope's members, but those hold no records.
pub(super) fn is_envelope(value: &Datum<'_>) -> bool {
    let is_record = |name: &str| matches!(value.member(name), Some(Datum::Record(_)));
    value.text_of("op").is_some() && ["after", "before", "source"].into_iter().any(is_record)
}
