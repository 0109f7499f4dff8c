//! Scoring within a worker: the rows of one tick form the batches.

use std::sync::Arc;

use super::{Driver, Message, Tag};
use crate::{
    runtime::{drift::Drawn, shared::Shared},
    scoring::Batch,
};
use embergrid_base::types::{Error, Now, PartitionId, Result};
use embergrid_core::{
    binding::{Mode, Scores},
    partition::ScoreTask,
    worker::Input,
};

impl Driver {
    /// Adds a row to the tick's batches.
    pub(super) fn gather(&mut self, shared: &Shared, partition: PartitionId, task: &ScoreTask) {
        let (row, drawn) = ((partition, task.ticket), shared.drift.draw(task));
        let added = match task.map.map.schema() {
            Some(schema) => self.batcher.add(
                &shared.models,
                &task.binding,
                schema,
                &task.key,
                &task.row,
                (row, drawn.clone()),
            ),
            None => Err(Error::internal("a plain map has a binding")),
        };
        if let Err(error) = added {
            shared.meters.refused(&task.binding, &error);
            Drawn::complete(drawn, None);
            self.unscorable.push((row, error));
        }
    }

    /// Runs the tick's batches until none is left: a score can unblock the next write to the same key.
    pub(super) fn run_batches(&mut self, shared: &Arc<Shared>, now: Now) {
        loop {
            let batches: Vec<Batch<Tag>> = self.batcher.take().collect();
            if batches.is_empty() {
                return;
            }
            for batch in batches {
                let cost_us = batch.model().cost_us(batch.rows());
                if cost_us > shared.inline_us {
                    self.run_on_pool(shared, batch, cost_us);
                } else {
                    self.hand_back(shared, now, shared.run_batch(batch, now.mono_us));
                }
            }
        }
    }

    pub(super) fn hand_back(&mut self, shared: &Arc<Shared>, now: Now, scores: Vec<(Tag, Result<Scores>)>) {
        for (((partition, ticket), drawn), result) in scores {
            Drawn::complete(drawn, result.as_ref().ok());
            self.handle_input(shared, now, Input::Scored(partition, ticket, result));
        }
    }

    fn run_on_pool(&self, shared: &Arc<Shared>, batch: Batch<Tag>, cost_us: u64) {
        let (number, node, since_us) = (self.number, shared.clone(), shared.clock.mono_us());
        // Writes are answered before their asynchronous scores, so throttling would not shorten that backlog.
        let awaited_us = if batch.binding().mode == Mode::Sync { cost_us } else { 0 };
        shared.pool.run_counted(awaited_us, move || {
            if let Some(scores) = node.guard(|| node.run_batch(batch, since_us)) {
                node.post_to(number, Message::Scored(scores));
            }
        });
    }
}
