//! Hashes of requests, replies and other messages.

use embergrid_core::{
    feed,
    partition::{Op, Request},
    store::Record,
    worker::Input,
};
use embergrid_types::Error;

use super::Trace;
use crate::cluster::{
    draft::{Reply, What},
    process::Message,
};

impl Trace {
    pub(super) fn add_row(&mut self, row: Option<&Record>) {
        self.add(row.map(|row| row.digest(0)));
    }

    /// Hashes the result of a call.
    pub(crate) fn add_result<'a>(&mut self, answer: Result<&'a What, &'a Error>) {
        match answer {
            Ok(What::Found(row)) => self.add_row(row.as_ref()),
            Ok(What::Written(outcome)) => self.add_encoded(outcome),
            Err(error) => self.add_encoded(error),
        }
    }

    pub(super) fn add_reply(&mut self, reply: &Reply) {
        self.add((reply.tag, reply.about));
        self.add_result(reply.answer.as_ref().map(|done| &done.what));
    }

    pub(super) fn add_request(&mut self, request: &Request) {
        let Request {
            reply_to,
            id,
            acknowledged_below,
            fingerprint,
            map,
            key,
            op,
            deadline_us,
            precedence,
            ranks,
            is_bulk,
        } = request;
        self.add((reply_to, id, acknowledged_below, map, key.packed(), deadline_us, is_bulk));
        self.add_encoded((fingerprint, precedence, ranks));
        self.add_kind(op);
        match op {
            Op::Put { value, mode, want_old, ttl } => self.add_encoded((value, mode, want_old, ttl)),
            Op::Remove { expected, want_old } => self.add((expected, want_old)),
            Op::RemoveUnchanged { version, value_hash } => self.add((version, value_hash)),
            Op::Update(update) => self.add(update.text()),
            Op::Patch(patch) => self.add_encoded(patch),
            Op::Invoke(invocation) => self.add_encoded(invocation),
            Op::SetTtl { ttl } => self.add_encoded(ttl),
            Op::Features { at, entity } => self.add((at, entity)),
        }
    }

    /// Hashes a message for a worker.
    pub(super) fn add_message(&mut self, message: &Message) {
        self.add_kind(message);
        match message {
            Message::Compact(partition) => self.add(partition),
            Message::Input(input) => self.add_input(input),
            other => self.add_text(other),
        }
    }

    pub(super) fn add_input(&mut self, input: &Input) {
        self.add_kind(input);
        match input {
            Input::Request(partition, request) => {
                self.add(partition);
                self.add_request(request);
            }
            Input::Placement(catalog) => self.add((catalog.version, catalog.placement)),
            Input::View(view) => self.add(view.version),
            Input::Source(partition, reply_to, batch) => {
                self.add((partition, reply_to));
                self.add_encoded(batch);
            }
            // Its results are hashed with the entry that stores them.
            Input::Job(partition, batch) => {
                self.add((partition, batch.reply_to, batch.map.map.id));
                self.add_kind(&batch.work);
            }
            // Its content was hashed when it was sent.
            Input::Peer(from, _) => self.add(from),
            Input::LogRead(read, entries) => self.add_encoded((read.partition, entries)),
            other => self.add_text(other),
        }
    }

    /// Hashes a message for a subscriber.
    pub(super) fn add_news(&mut self, message: &feed::Message) {
        self.add_kind(message);
        match message {
            feed::Message::Snapshot { events } => events.iter().for_each(|event| self.add_event(event)),
            feed::Message::SnapshotEnd { at } => self.add(at),
            feed::Message::Changes { after, upto, events } => {
                self.add((after, upto));
                events.iter().for_each(|event| self.add_event(event));
            }
            feed::Message::Opened { attempt } => self.add(attempt),
            feed::Message::Overrun | feed::Message::CreditsWanted => {}
            feed::Message::Blocked { credits } | feed::Message::Unused { credits } => self.add(credits),
        }
    }

    fn add_event(&mut self, event: &feed::Event) {
        self.add_kind(&event.kind);
        self.add((event.version, event.at));
        self.add_row(Some(&event.row));
    }
}
