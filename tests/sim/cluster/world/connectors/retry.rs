//! Retries of dead letters (`connectors::retry`), at their worst: all nodes run them at once, and none ever
//! removes a letter.

use embergrid_core::{
    ingest::{Postmark, Retry, Ruling},
    partition::{RecordOp, SourceBatch, SourceRecord},
    store::Record,
    worker::Input,
};
use embergrid_types::{NodeId, Offset, SplitId};

use crate::{
    cluster::{clock, events::Arrival, world::World},
    readings::SOURCE,
};

/// A retry takes one of so many latest letters of a split.
const RECENT_LETTERS: u64 = 3;

impl World {
    pub(super) fn postmark(&self, at_us: u64) -> Postmark {
        let catalog = self.control.latest();
        Postmark::new(catalog, &self.view.maps[&self.sourced_map()].map, clock::elapsed(at_us))
    }

    /// Sometimes judges a letter, and sends its record.
    pub(super) fn retry_letter(&mut self, node: NodeId) {
        if self.is_calm || !self.dice.percent(20) {
            return;
        }
        let logs = &self.connectors.topic.logs;
        let letters = &logs[self.dice.below(logs.len() as u64) as usize].garbled;
        let Some(&reading) = letters.iter().nth_back(self.dice.below(RECENT_LETTERS) as usize) else {
            return;
        };
        let source = self.process_of(node).catalog().sources()[SOURCE].clone();
        let map = &self.view.maps[&source.connector.map];
        let key = reading.key();
        let partition = self.oracles.partition_of(&key);
        let Some(stored) = self.read_at_primary(node, partition, map.map.id, &key) else { return };
        let op = RecordOp::Put(reading.pack(map.map.schema().unwrap()).into());
        let retry = Retry {
            stored: self.postmark(0),
            now: self.postmark(self.now_us),
            is_current: false,
            is_reread: false,
            removes_rows: !map.map.is_event_map(),
        };
        if retry.judge(map, &op, stored.as_ref()) == Ruling::Write {
            let record = SourceRecord::new(SplitId(0), Offset::ZERO, key, op);
            let batch = SourceBatch::retry(&source, record, stored.as_ref().map(Record::row_version));
            self.call(node, partition, |reply_to| {
                Arrival::Post(Input::Source(partition, reply_to, batch).into())
            });
        }
    }
}
