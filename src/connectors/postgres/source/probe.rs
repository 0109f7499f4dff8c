//! Lets `tests/fuzz` feed arbitrary bytes to the decoder of the replication stream, without a server.

use bytes::Bytes;
use embergrid_core::partition::RecordOp;
use embergrid_types::{Key, Offset, Result};

use super::{
    changes::{Changes, Obstacle},
    publication::Publication,
    reading::Reading,
    relations::{Role, Scope},
    replication::Event,
    rows::Domains,
};
use crate::{decode::Probe, postgres::table::Table};

impl Probe {
    /// Decodes messages of `pgoutput` into writes to the map, up to the first message that is malformed.
    /// Every table that they mention counts as part of the source's table.
    pub fn pgoutput(&self, messages: &[&[u8]]) -> Result<Vec<Result<(Key, RecordOp)>>> {
        let table =
            Table { id: 0, name: String::new(), is_partitioned: false, comment: None, columns: Vec::new() };
        let reading = Reading {
            source: &self.0,
            table,
            members: Vec::new(),
            publication: Publication::default(),
            mapping: self.0.mapping()?,
            domains: Domains::default(),
        };

        let mut changes = Changes::new(&reading, Offset::new(0), Scope::default());
        for message in messages {
            if changes.handle(Event::Data(Bytes::copy_from_slice(message))).is_err() {
                break;
            }
            while changes.is_committing() {
                changes.release_deletes()?;
            }
            if let Some(Obstacle::UnknownTable(id)) = changes.obstacle.take() {
                changes.relations.set_role(id, Role::Member);
            }
        }

        let decoded = changes.reconciler.queue.items.into_iter().filter_map(|item| item.decoded.transpose());
        Ok(decoded.map(|decoded| decoded.map(Some).and_then(Self::parts)).collect())
    }
}
