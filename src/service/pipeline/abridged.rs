//! Shortens the row in the reply to a forwarded write, if the client will not get that row.
//!
//! A write is *forwarded* if the client has sent it to a node that does not lead its partition. That node
//! reads only the row's scores, its decisions and the status column `CONTEXT`, so the other texts, bytes
//! and lists can be emptied. This matters because a short request can make a long row, by patching it or
//! copying columns from another map, and the replies of a batch must fit into one message.

use embergrid_base::row::{CONTEXT, Kind, ListRef, Scalar, Schema, with_scores};
use embergrid_core::store::{Parts, Record};

/// Shorter rows are not worth a copy.
const MIN_BYTES: usize = 4 << 10;

/// A copy of a long row in which the texts, bytes and lists that the forwarding node does not read are empty;
/// none if the row stays as it is.
pub(super) fn abridged(schema: &Schema, record: &Record) -> Option<Record> {
    if record.size() < MIN_BYTES {
        return None;
    }

    let unread =
        schema.columns().iter().enumerate().filter(|(_, column)| !column.is_score && column.name != CONTEXT);
    let emptied: Vec<_> = unread
        .filter_map(|(index, column)| match column.kind {
            Kind::Str => Some((index, Scalar::Str(""))),
            Kind::Bytes => Some((index, Scalar::Bytes(&[]))),
            Kind::List(kind) => Some((index, Scalar::List(ListRef::empty(kind)))),
            _ => None,
        })
        .collect();
    Some(Record::new(&Parts {
        value: &with_scores(schema, record.value(), &emptied).ok()?,
        ..record.parts()
    }))
}

#[cfg(test)]
mod tests {
    use embergrid_base::row::{Column, Editor, RowRef};
    use embergrid_types::SchemaId;

    use super::*;

    #[test]
    fn a_long_row_keeps_its_scores_and_stays_valid() {
        let columns = vec![
            Column::new("text", Kind::Str),
            Column::new("blob", Kind::Bytes),
            Column::score("decision", Kind::Str),
        ];
        let schema = Schema::new(SchemaId(1), columns).unwrap();
        let long = "x".repeat(MIN_BYTES);
        let mut row = Editor::blank(&schema);
        row.set_all(&[
            (0, Scalar::Str(&long)),
            (1, Scalar::Bytes(long.as_bytes())),
            (2, Scalar::Str("decline")),
        ])
        .unwrap();
        let short = abridged(&schema, &Record::of(b"key", &row.finish().unwrap())).unwrap();
        let values = RowRef::new(&schema, short.value()).unwrap().values();
        assert!(values.eq([Scalar::Str(""), Scalar::Bytes(&[]), Scalar::Str("decline")]));
        assert_eq!(abridged(&schema, &short), None);
    }
}
