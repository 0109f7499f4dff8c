//! Protobuf encoding of answers, and decoding of answers from other nodes.

use bytes::Bytes;
use embergrid_base::row::{RowRef, Scalar, Schema};
use embergrid_client::wire::v1::{self, reply};
use embergrid_core::{
    partition::{Cause, MapView, Outcome},
    store::{self, Parts, Record},
};
use embergrid_types::{BindingId, Key, Result, RowVersion};

/// Encodes the decisions of the row that a write has stored.
pub fn decisions(map: &MapView, outcome: &Outcome) -> Vec<v1::DecisionValue> {
    let values = outcome.record.iter().flat_map(|record| map.decisions(record));
    values
        .map(|(column, value)| v1::DecisionValue { column: column.to_owned(), value: value.to_owned() })
        .collect()
}

/// Encodes the result of a read.
pub(super) fn read(map: &MapView, found: Result<Option<Record>>, only_version: bool) -> reply::Answer {
    match found {
        Ok(Some(record)) if only_version => {
            let version = record.row_version().0;
            reply::Answer::Stored(v1::Stored { version, ..Default::default() })
        }
        Ok(Some(record)) => reply::Answer::Stored(stored(map, &record)),
        Ok(None) => reply::Answer::Absent(v1::Absent {}),
        Err(error) => reply::Answer::Error(error.into()),
    }
}

/// Encodes a row as it is stored.
pub fn stored(map: &MapView, record: &Record) -> v1::Stored {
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
    v1::Stored {
        value: Bytes::copy_from_slice(record.value()),
        version,
        lineage,
        unscored: unscored(map, record),
    }
}

/// Encodes the reasons for a row's null scores.
pub fn unscored(map: &MapView, record: &Record) -> Vec<v1::Unscored> {
    let encoded = map.unscored(record).map(|unscored| {
        let cause = match unscored.cause {
            Cause::Pending => v1::UnscoredCause::Pending,
            Cause::Refused(_) => v1::UnscoredCause::Refused,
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

/// Decodes a row from another node, and checks its value against the schema.
pub fn record(map: &MapView, key: &Key, stored: &v1::Stored) -> Result<Record> {
    if let Some(schema) = map.map.schema() {
        // A row without a version may lack required columns: a purge has left only its scores.
        match stored.version {
            0 => RowRef::trusted(schema, &stored.value)?,
            _ => RowRef::new(schema, &stored.value)?,
        };
    }
    let lineage = stored.lineage.iter().map(|from| match from.model_version {
        store::Lineage::REFUSED => {
            let unscored = stored.unscored.iter().find(|unscored| unscored.binding_id == from.binding);
            store::Lineage::refused(BindingId(from.binding), unscored.map_or("", |unscored| &unscored.reason))
        }
        version => store::Lineage {
            kept_from: (from.row_version != stored.version).then_some(RowVersion(from.row_version)),
            ..store::Lineage::scored(BindingId(from.binding), version, from.revision)
        },
    });
    Ok(Record::new(&Parts {
        key: key.packed(),
        value: &stored.value,
        row_version: RowVersion(stored.version),
        expires_at: None,
        source_mark: None,
        unscored: stored.unscored.iter().any(|unscored| unscored.cause() == v1::UnscoredCause::Pending),
        lineage: lineage.collect(),
    }))
}

/// Decodes the result of a write, with its rows.
pub(super) fn outcome(map: &MapView, key: &Key, written: v1::Written) -> Result<Outcome> {
    let record = |stored: Option<Box<v1::Stored>>| stored.map(|stored| record(map, key, &stored)).transpose();
    Ok(Outcome {
        applied: !written.skipped,
        version: (written.version > 0).then_some(RowVersion(written.version)),
        old: record(written.old)?,
        record: record(written.row)?,
        too_late: written.too_late,
        overwrote: written.overwrote,
        unordered: written.unordered,
        uncounted: (!written.uncounted.is_empty()).then(|| written.uncounted.into()),
        ignored: (!written.ignored.is_empty()).then(|| written.ignored.into()),
        old_omitted: written.old_omitted,
        value: (!written.value.is_empty()).then(|| written.value.into()),
    })
}

/// The score columns of a binding: their names, and their values in the row. A deleted binding has none.
pub fn named_scores<'a>(
    schema: &'a Schema,
    row: RowRef<'a>,
    map: &'a MapView,
    binding: BindingId,
) -> impl Iterator<Item = (&'a str, Scalar<'a>)> {
    let columns = map.owner(binding).into_iter().flat_map(move |owner| owner.columns_under(binding));
    columns.filter_map(move |at| Some((schema.columns().get(at)?.name.as_str(), row.value(at))))
}
