//! Hashes of the effects of a node.

use embergrid_core::{
    feed,
    partition::{Decided, MapView, ProcessorTask, ReasonsTask, ScoreTask, Served},
    worker::{Effect, Forward, Garbage, supervision},
};
use embergrid_types::NodeId;

use super::Trace;
use crate::cluster::process::Out;

impl Trace {
    /// Hashes an effect of a worker, also one that the simulated node ignores.
    pub(crate) fn worker_effect(&mut self, effect: &Effect) {
        self.add_kind(effect);
        match effect {
            // The timeline is only a measurement, on which no decision depends.
            Effect::Reply { reply_to, answer, timeline: _ } => {
                self.add(reply_to);
                self.add_encoded(answer);
            }
            Effect::WorkReply(reply_to, reply) => self.add_text((reply_to, reply)),
            Effect::Explain(partition, ReasonsTask { ticket, map, binding, revision, record }) => {
                self.add((partition, ticket, map, binding, revision, record.digest(0)));
            }
            Effect::Score(
                partition,
                ScoreTask { ticket, binding, map, key, row, waiter, counts_for_drift },
            ) => {
                self.add((
                    partition,
                    ticket,
                    binding.id,
                    binding.revision,
                    &binding.model,
                    key.packed(),
                    row,
                    *waiter as u8,
                    counts_for_drift,
                ));
                self.add_view(map);
            }
            Effect::Invoke(partition, task) => {
                // Its private fields show in its features.
                let ProcessorTask { ticket, processor, invocation, map, key, row, now, deadline_us, .. } =
                    &**task;
                self.add((partition, ticket, processor.version, key.packed(), now, deadline_us));
                self.add_encoded((invocation, row));
                self.add_text(task.with_features(|features| format!("{features:?}")).ok());
                self.add_view(map);
            }
            Effect::Forward(Forward { partition, to, request, placement }) => {
                self.add((partition, to, placement));
                self.add_request(request);
            }
            Effect::Propose(proposed) => self.add_text(proposed),
            Effect::Read(partition, reader) => {
                self.add((partition, reader.as_ref().map(|reader| reader.epoch())))
            }
            Effect::Feed(to, feed::Delivery::Message(partition, message)) => {
                self.add((partition, to));
                self.add_news(message);
            }
            Effect::Feed(to, delivery) => self.add_encoded((to, delivery)),
            // The content is hashed at its first commit, and an oracle compares all others with that.
            Effect::Committed(partition, entry) => self.add((partition, entry.position)),
            Effect::Free(Garbage::Replica(replica)) => self.add(replica.committed()),
            Effect::Free(Garbage::Entries(_)) => {}
            Effect::ReadLog(read) => self.add_text(read),
            Effect::Differ(difference) => self.add_text(difference),
            Effect::Untimely(map, how) => self.add_text((map.id, how)),
            Effect::Incident(map, incident) => self.add_text((map.id, incident)),
            Effect::Decided(Decided { decider, index, .. }) => {
                self.add((decider.binding, decider.revision, index))
            }
            Effect::Served(Served { map, record, by, .. }) => {
                self.add(record.digest(0));
                if let Some(by) = by {
                    self.add_kind(by);
                }
                self.add_view(map);
            }
            Effect::Labelled(label) => self.add_text(label),
            Effect::LinkTimeout => {}
            Effect::Fill(kind) => self.add_kind(kind),
        }
    }

    /// Hashes an effect of a node's supervision.
    pub(crate) fn supervision_effect(&mut self, effect: &supervision::Effect) {
        use supervision::Effect;
        self.add_kind(effect);
        match effect {
            Effect::Placement(catalog) => self.add((catalog.version, catalog.placement)),
            Effect::Lease { until_us } => self.add(until_us),
            Effect::Full(nodes) | Effect::FullDisks(nodes) => self.add(nodes),
            Effect::ClockStepped { .. } => self.add_text(effect),
            // These are hashed as outputs of the node.
            Effect::Send { .. } | Effect::Propose { .. } | Effect::Confirm { .. } => {}
        }
    }

    fn add_view(&mut self, view: &MapView) {
        self.add((view.map.id, view.map.schema().map(|schema| schema.id())));
        view.bindings.iter().for_each(|binding| self.add((binding.id, binding.revision)));
    }

    /// Hashes an output of a node.
    pub(crate) fn output(&mut self, node: NodeId, out: &Out) {
        self.add(node);
        self.add_kind(out);
        match out {
            Out::Peer(channel, _, message) if channel.to == node => self.add_encoded(message),
            // The content is hashed as a packet.
            Out::Peer(channel, ..) => self.add(channel.to),
            Out::Send { to, message } => self.add_encoded((to, message)),
            Out::Propose { by, command } => {
                self.add_text(by);
                self.add_encoded(command);
            }
            Out::Confirm { round } => self.add(round),
            Out::Offered(partition, log) => self.add_encoded((partition, log.committed, &log.tail)),
            // These are made from effects of the worker.
            Out::Reply { .. }
            | Out::WorkReply(..)
            | Out::Forward(_)
            | Out::Published { .. }
            | Out::Explain(..)
            | Out::Invoked(..)
            | Out::Score(_)
            | Out::Feed(..)
            | Out::Needless { .. }
            | Out::Reported(..)
            | Out::Differ(_) => {}
        }
    }
}
