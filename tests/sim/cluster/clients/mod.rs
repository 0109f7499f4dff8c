//! Clients: what each of them does with its session, and what it makes of the answers.

mod counters;
mod invokers;
mod lists;
mod members;
mod meters;
mod registers;
mod reviewers;
mod scored;
mod sellers;
mod shops;
mod tallies;
mod terminals;
mod visitors;

use std::{collections::BTreeMap, sync::Arc};

use embergrid_core::{
    partition::{Op, Outcome, View},
    store::Record,
};
use embergrid_types::{BatchRank, Error, Key, MapId, RequestId, Seq};

use super::{
    connection::Connection,
    draft::{Action, Draft},
};
use crate::{cluster::oracle::Oracles, dice::Dice};

/// What a client does next.
pub(crate) enum Deed {
    Read(MapId, Key),
    Write(MapId, Key, Op),
}

/// What a client works by.
pub(crate) struct Desk<'a> {
    pub(crate) dice: &'a mut Dice,
    pub(crate) view: &'a Arc<View>,
    pub(crate) oracles: &'a mut Oracles,
    /// When the call was made that is answered, and when it is.
    pub(crate) span_us: (u64, u64),
}

/// What a client is about.
pub(crate) trait Work {
    /// The next deed; none if it has to wait for an answer.
    fn next(&mut self, desk: &mut Desk<'_>) -> Option<Deed>;

    /// The turns of the last deed in its batch.
    fn take_ranks(&mut self) -> Vec<BatchRank> {
        Vec::new()
    }

    /// A row was read; none for an error.
    fn read(&mut self, _desk: &mut Desk<'_>, _key: &Key, _found: Option<Option<&Record>>) {}

    /// The last word on a write; none if nobody knows what became of it.
    fn written(&mut self, desk: &mut Desk<'_>, key: &Key, op: &Op, answer: Option<&Result<Outcome, Error>>);

    /// Whether it repeats a write until it is answered, however long that takes.
    fn is_patient(&self) -> bool;

    /// Whether the deed after the next one follows it at once.
    fn is_in_burst(&self) -> bool {
        false
    }
}

/// One client.
pub(crate) struct Client {
    pub(crate) connection: Connection,
    pub(crate) work: Box<dyn Work>,
    /// What is not answered, by number.
    pub(crate) calls: BTreeMap<u32, Call>,
    next_call: u32,
}

/// One operation whose caller waits.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) draft: Draft,
    pub(crate) asked_us: u64,
    /// The last entry of its partition that was committed then.
    pub(crate) committed: Seq,
    /// How often it was sent, and under which name if it is a write.
    pub(crate) sent: u32,
    pub(crate) id: Option<RequestId>,
}

impl Client {
    /// Somebody calls.
    pub(crate) fn call(
        &mut self,
        map: MapId,
        key: Key,
        action: Action,
        now_us: u64,
        committed: Seq,
    ) -> Draft {
        let draft = Draft { call: self.next_call, map, key, action, ranks: self.work.take_ranks() };
        let call = Call { draft: draft.clone(), asked_us: now_us, committed, sent: 0, id: None };
        self.calls.insert(draft.call, call);
        self.next_call += 1;
        draft
    }

    /// Reads and writes that are not answered.
    pub(crate) fn under_way(&self) -> (usize, usize) {
        let is_read = |call: &&Call| matches!(call.draft.action, Action::Read);
        let reads = self.calls.values().filter(is_read).count();
        (reads, self.calls.len() - reads)
    }
}

/// The clients of a run with rolling features.
pub(crate) fn terminals() -> Vec<Client> {
    clients((0..5).map(|_| Box::new(terminals::Terminal::default()) as _).collect())
}

/// The clients of a run with context.
pub(crate) fn shops() -> Vec<Client> {
    clients((0..6).map(|_| Box::new(shops::Shop::default()) as _).collect())
}

/// The clients of a run with erasures.
pub(crate) fn visitors() -> Vec<Client> {
    clients((0..7).map(|_| Box::new(visitors::Visitor::default()) as _).collect())
}

/// The clients of a run with an archive.
pub(crate) fn reviewers() -> Vec<Client> {
    clients((0..5).map(|_| Box::new(reviewers::Reviewer::default()) as _).collect())
}

/// The clients of a run with changes of a map's definition.
pub(crate) fn sellers() -> Vec<Client> {
    clients((0..5).map(|_| Box::new(sellers::Seller::default()) as _).collect())
}

/// The clients of a run with connectors.
pub(crate) fn meters() -> Vec<Client> {
    clients(vec![Box::new(meters::Meter)])
}

/// The clients of a run with an origin. Only its source writes the orders.
pub(crate) fn bystanders() -> Vec<Client> {
    clients(vec![Box::new(counters::Counters::new())])
}

/// The clients of a run with processors.
pub(crate) fn invokers() -> Vec<Client> {
    let pair = |_| [Box::new(invokers::Invoker) as Box<dyn Work>, Box::new(scored::Scored::new())];
    let chained = (0..2).map(|_| Box::new(scored::Scored::chained()) as _);
    clients((0..6).flat_map(pair).chain(chained).collect())
}

/// The clients of any other run.
pub(crate) fn all() -> Vec<Client> {
    clients(vec![
        Box::new(registers::Registers::new()),
        Box::new(registers::Registers::new()),
        Box::new(registers::Registers::new()),
        Box::new(counters::Counters::new()),
        Box::new(counters::Counters::new()),
        Box::new(tallies::Tallies::new()),
        Box::new(tallies::Tallies::new()),
        Box::new(members::Members::new()),
        Box::new(lists::Lists::new(1_000_000)),
        Box::new(lists::Lists::new(2_000_000)),
        Box::new(scored::Scored::new()),
        Box::new(scored::Scored::new()),
    ])
}

fn clients(works: Vec<Box<dyn Work>>) -> Vec<Client> {
    let client = |(at, work)| Client {
        connection: Connection::new(at, 0),
        work,
        calls: BTreeMap::new(),
        next_call: 1,
    };
    works.into_iter().enumerate().map(client).collect()
}
