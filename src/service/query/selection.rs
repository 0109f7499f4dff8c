//! The [`Scanner`] for queries that return the stored rows that satisfy a condition: whole, with their
//! versions and the provenance of their scores, or only their keys. It runs at the primary of each partition,
//! which encodes the rows as the client gets them.

use std::sync::Arc;

use embergrid_api::report::query::QueryKind;
use embergrid_client::wire::v1::{self, keyed_row};
use embergrid_core::{filter::RowFilter, partition::MapView, store::Record};
use embergrid_definitions::expr::{Predicate, StepBudget};
use embergrid_net::Raw;
use embergrid_types::{Key, Result, Timestamp};
use prost::Message;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::{
    distributed::DistributedScan,
    scanner::{LocalNode, PageSize, Scanner},
};
use crate::encoding::rows::{self, stored};

/// The cost of encoding one byte of a selected row, in steps (units of work of about a nanosecond).
const ENCODE_STEPS: u64 = 4;

/// The form in which a query returns rows.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum RowForm {
    /// By column names.
    Columns,
    /// As they are stored, for the SDK.
    Packed,
    /// Only their packed keys.
    Keys,
}

/// A running scan for stored rows.
pub(super) struct RowScan {
    pub(super) pages: DistributedScan<Selection>,
    /// The number of rows that may still be returned.
    pub(super) limit: u64,
}

impl RowScan {
    /// Returns the next rows, or `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<v1::QueryReply>> {
        while let Some(RowPage { mut reply, .. }) = self.pages.next(self.limit).await? {
            reply.rows.truncate(usize::try_from(self.limit).unwrap_or(usize::MAX));
            if !reply.rows.is_empty() {
                self.limit -= reply.rows.len() as u64;
                return Ok(Some(reply));
            }
        }
        Ok(None)
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct SelectionSpec {
    /// A SQL condition; all rows if it is blank.
    pub(super) condition: String,
    /// The value of `now()` in the condition, the same on every node.
    pub(super) now: Timestamp,
    pub(super) form: RowForm,
}

/// Selects the rows that a query returns, and their format.
pub(super) struct Selection {
    map: Arc<MapView>,
    form: RowForm,
    filter: RowFilter,
}

impl Scanner for Selection {
    const NAME: &'static str = "server.query";
    const KIND: QueryKind = QueryKind::Rows;
    type Spec = SelectionSpec;
    type Page = RowPage;

    fn compile(_: LocalNode<'_>, map: &Arc<MapView>, spec: &SelectionSpec) -> Result<Self> {
        let text = Some(spec.condition.as_str()).filter(|text| !text.trim().is_empty());
        Ok(Selection {
            filter: RowFilter::compile_at(&map.map, text, spec.now)?,
            map: map.clone(),
            form: spec.form,
        })
    }

    fn condition(&self) -> Option<&Predicate> {
        self.filter.predicate()
    }

    fn is_blocking(&self) -> bool {
        false
    }

    fn text(spec: &SelectionSpec) -> &str {
        &spec.condition
    }

    fn bytes(page: &RowPage) -> usize {
        page.bytes + size_of_val(page.reply.rows.as_slice())
    }

    fn add(&self, page: &mut RowPage, record: &Record, steps: &StepBudget) -> Result<PageSize> {
        if self.filter.matches(record, steps)? {
            let row = self.encode(record)?;
            let bytes = row.encoded_len();
            steps.spend(ENCODE_STEPS * bytes as u64);
            page.bytes += bytes;
            page.reply.rows.push(row);
        }
        Ok(PageSize { rows: page.reply.rows.len() as u64, bytes: page.bytes })
    }
}

impl Selection {
    fn encode(&self, record: &Record) -> Result<v1::KeyedRow> {
        let (key, row) = match self.form {
            RowForm::Columns => {
                let view = rows::view(&self.map, record)?;
                (rows::wire_key(&Key::from_packed(record.key())?), Some(keyed_row::Row::View(view)))
            }
            RowForm::Packed => {
                (rows::packed_key(record), Some(keyed_row::Row::Stored(stored(&self.map, record))))
            }
            RowForm::Keys => (rows::packed_key(record), None),
        };
        Ok(v1::KeyedRow { key: Some(key), row })
    }
}

/// Rows, which travel between nodes as protobuf.
#[derive(Default)]
pub(super) struct RowPage {
    pub(super) reply: v1::QueryReply,
    bytes: usize,
}

impl Serialize for RowPage {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        Raw(self.reply.encode_to_vec().into()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for RowPage {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        let Raw(encoded) = Raw::deserialize(deserializer)?;
        Ok(RowPage { bytes: encoded.len(), reply: Message::decode(encoded).map_err(de::Error::custom)? })
    }
}
