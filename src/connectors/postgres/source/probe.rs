//! The replication stream, for `tests/fuzz`.

use bytes::Bytes;

use super::{Reading, changes::Changes, replication::Event, rows::Domains};
use crate::{
    decode::{Mapping, Probe},
    postgres::table::Table,
};
use embergrid_base::types::{Key, Offset, Result};
use embergrid_core::partition::RecordOp;

impl Probe {
    /// Decodes messages of `pgoutput`, up to a `TRUNCATE` or the first that is malformed.
    pub fn pgoutput(&self, messages: &[&[u8]]) -> Result<Vec<Result<(Key, RecordOp)>>> {
        let table =
            Table { id: 0, name: String::new(), is_partitioned: false, comment: None, columns: Vec::new() };
        let reading =
            Reading { source: &self.0, table, mapping: Mapping::new(&self.0)?, domains: Domains::default() };
        let mut changes = Changes::new(&reading, Offset::new(0), None, 0);
        for message in messages {
            if changes.obstacle.is_some()
                || changes.handle(Event::Data(Bytes::copy_from_slice(message))).is_err()
            {
                break;
            }
        }
        Ok(changes.items.into_iter().map(|item| item.decoded.map(Self::parts)).collect())
    }
}
