//! Converts the results of single operations to and from protobuf: it encodes the result of a read, and
//! decodes that of a write which another node has executed.

use embergrid_client::wire::v1::{self, reply};
use embergrid_core::{
    partition::{MapView, Outcome},
    store::Record,
};
use embergrid_types::{Key, Result, RowVersion};

use super::rows::{record, stored};

/// Encodes the result of a read.
pub(crate) fn read(map: &MapView, found: Result<Option<Record>>, only_version: bool) -> reply::Answer {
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

/// Decodes the result of a write, with its rows.
pub(crate) fn outcome(map: &MapView, key: &Key, written: v1::Written) -> Result<Outcome> {
    let record = |stored: Option<Box<v1::Stored>>| stored.map(|stored| record(map, key, &stored)).transpose();
    Ok(Outcome {
        applied: !written.skipped,
        version: (written.version > 0).then_some(RowVersion(written.version)),
        old: record(written.old)?,
        record: record(written.row)?,
        too_late: written.too_late,
        overwrote: written.overwrote,
        unordered: written.unordered,
        queued: written.queued,
        uncounted: (!written.uncounted.is_empty()).then(|| written.uncounted.into()),
        ignored: (!written.ignored.is_empty()).then(|| written.ignored.into()),
        old_omitted: written.old_omitted,
        value: (!written.value.is_empty()).then(|| written.value.into()),
    })
}
