//! What of an effect of a node goes into the hash.

use embergrid_base::types::NodeId;
use embergrid_core::feed;
use embergrid_core::worker::Forward;

use super::Trace;
use crate::cluster::process::Out;

impl Trace {
    /// A node does something to the world.
    pub(crate) fn effect(&mut self, node: NodeId, out: &Out) {
        self.add(node);
        self.add_kind(out);
        match out {
            // What is sent is in the event of its arrival, with all that it says.
            Out::Frames { to, frames } => self.add((to, frames.len())),
            Out::Reply { origin, answer, at_once, is_early } => {
                self.add((origin, at_once, is_early));
                self.add_answer(answer);
            }
            Out::Forward(Forward { partition, to, request, placement }) => {
                self.add((partition, to, placement));
                self.add_request(request);
            }
            Out::Published { partition, entry } => {
                self.add(partition);
                self.add_entry(entry);
            }
            Out::Explain(partition, ticket, reasons) => {
                self.add((partition, reasons.as_bytes()));
                self.add_text(ticket);
            }
            Out::Score(tasks) => {
                for (partition, task) in tasks {
                    self.add((partition, &task.row[..]));
                    self.add_text(task.ticket);
                }
            }
            Out::Feed { partition, effect: feed::Effect::Deliver { to, message } } => {
                self.add((partition, to));
                self.add_news(message);
            }
            Out::Feed { .. }
            | Out::Invoked(..)
            | Out::Send { .. }
            | Out::Needless { .. }
            | Out::Propose { .. }
            | Out::Differ(_) => {
                self.add_text(out);
            }
            Out::Offered(partition, log) => self.add((partition, log.committed)),
            Out::Confirm { round } => self.add(round),
        }
    }
}
