//! The operation and the rows of a change event.

use std::sync::LazyLock;

use embergrid_types::{Error, Result, Timestamp, shown_name};

use super::{DELETED, is_true};
use crate::decode::{Input, Metadata, tree::Datum};

static OP_HEADER: LazyLock<Input> = LazyLock::new(|| Input::named("__op"));
static OLD_KEY_HEADER: LazyLock<Input> = LazyLock::new(|| Input::named("__debezium.oldkey"));

#[derive(Clone, Copy)]
pub(super) enum Op {
    Insert,
    /// A row of a snapshot, which need not be the first.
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

pub(super) struct Event<'a> {
    pub(super) op: Op,
    pub(super) before: Option<&'a Datum<'a>>,
    pub(super) after: Option<&'a Datum<'a>>,
    /// The whole record, unless it is flattened.
    envelope: Option<&'a Datum<'a>>,
}

impl<'a> Event<'a> {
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
        let is_deleted =
            value.member(DELETED).is_some_and(|flag| flag.field().is_ok_and(|flag| is_true(&flag)));
        // Connect's JSON converter for headers adds quotes.
        let header = || Some(str::from_utf8(metadata.header(&OP_HEADER)?).ok()?.trim_matches('"'));
        let op =
            if is_deleted { Op::Delete } else { Op::of(value.text_of("__op").or_else(header), metadata)? };
        let (before, after) =
            if matches!(op, Op::Delete) { (Some(value), None) } else { (None, Some(value)) };
        Ok(Event { op, before, after, envelope: None })
    }

    /// A number that does not fall from one change of a row to the next: PostgreSQL's LSN, or for other
    /// databases the time of the commit. A flattened record has one only by `add.fields`.
    pub(super) fn position(&self) -> Option<u64> {
        let names = ["__source_lsn", "__lsn", "__source_ts_ms"];
        u64::try_from(names.into_iter().find_map(|name| self.source_field(name))?.integer()?).ok()
    }

    /// The time of the change in its database.
    pub(super) fn time(&self) -> Option<Timestamp> {
        self.source_field("__source_ts_ms")?.integer().map(Timestamp)
    }

    /// A field of the envelope, or of a flattened record.
    fn source_field(&self, name: &str) -> Option<&'a Datum<'a>> {
        self.added_field(name).or_else(|| self.before.or(self.after)?.member(name))
    }

    /// A field of the envelope, by the name that `add.fields` would give it: `__op`, `__table`,
    /// `__source_ts_ms`.
    pub(super) fn added_field(&self, name: &str) -> Option<&'a Datum<'a>> {
        let envelope = self.envelope?;
        let name = name.strip_prefix("__")?;
        match name.split_once('_') {
            Some((block @ ("source" | "transaction"), name)) => envelope.member(block)?.member(name),
            _ => envelope.member(name).or_else(|| envelope.member("source")?.member(name)),
        }
    }
}

impl Op {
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

/// Whether a record is an unflattened event. A table may have columns of these names, but they hold no
/// records.
pub(super) fn is_envelope(value: &Datum<'_>) -> bool {
    let is_record = |name: &str| matches!(value.member(name), Some(Datum::Record(_)));
    value.text_of("op").is_some() && ["after", "before", "source"].into_iter().any(is_record)
}
