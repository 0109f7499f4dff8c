//! Configuration changes on their way from a node's primaries to the control group: batched, each proposed
//! once.
//!
//! A primary repeats its proposal while it has no answer. Where answers take long, one change is asked for
//! many times by the time that a command leaves: it is proposed once all the same, for the longer an entry of
//! the control log, the longer the next answer takes. A refusal goes back as often as the change was asked
//! for: primaries count their proposals.

use std::collections::{BTreeMap, HashMap};

use embergrid_catalog::{Catalog, Command, ConfigurationChange, MAX_CONFIGURATION_CHANGES, Response};
use embergrid_types::{Epoch, Generation, JoinId, PartitionId};

use crate::partition::Proposal;

/// The most commands in flight. Several are allowed because a primary that hands over serves nobody until
/// that is decided, so it should not wait for earlier proposals. Changes that arrive at the limit are batched
/// into the next command, so a few commands remove a hanging node from all its partitions.
const UNDER_WAY: usize = 4;

/// A configuration change that a primary proposes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Proposed {
    /// The partition.
    pub partition: PartitionId,
    /// The generation that it is about.
    pub generation: Generation,
    /// The epoch that it is about: the change is a compare-and-set on it.
    pub epoch: Epoch,
    /// The change.
    pub change: Proposal,
}

/// One copy of a proposed change that will never take effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The partition.
    pub partition: PartitionId,
    /// The epoch in which it was proposed.
    pub epoch: Epoch,
    /// The replica that it is about.
    pub join: JoinId,
}

/// Names a command under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BatchId(u64);

/// The outcome of a command.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// It was applied.
    Applied(Response),
    /// It never will be.
    NotTaken,
    /// Nobody knows. The primaries learn it from the epoch, or propose again.
    Unknown,
}

/// The consequences of an outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settled {
    /// To be handed to the workers.
    pub refused: Vec<Refused>,
    /// Replicas that were removed because they did not keep up.
    pub removed: usize,
    /// Replicas that were removed because their disks were behind.
    pub stale: usize,
}

/// The proposals of a node's primaries.
#[derive(Debug, Default)]
pub struct Proposals {
    waiting: Vec<Proposed>,
    under_way: BTreeMap<BatchId, Batch>,
    last: u64,
}

impl Proposals {
    /// A primary proposes a change.
    pub fn add(&mut self, proposed: Proposed) {
        self.waiting.push(proposed);
    }

    /// The next command to propose; none if nothing waits, or too many are under way. Call it again after
    /// each [`add`](Self::add) and each [`settle`](Self::settle).
    pub fn next_command(&mut self, catalog: &Catalog) -> Option<(BatchId, Command)> {
        while self.under_way.len() < UNDER_WAY && !self.waiting.is_empty() {
            let count = self.waiting.len().min(MAX_CONFIGURATION_CHANGES);
            let batch = Batch::of(self.waiting.drain(..count), catalog);
            if let Some(command) = batch.command() {
                self.last += 1;
                let id = BatchId(self.last);
                self.under_way.insert(id, batch);
                return Some((id, command));
            }
        }
        None
    }

    /// A command is not under way any more.
    pub fn settle(&mut self, id: BatchId, outcome: Outcome) -> Settled {
        let Some(batch) = self.under_way.remove(&id) else { return Settled::default() };
        match outcome {
            Outcome::Applied(Response::Configured(outcomes)) => {
                batch.settled(|at| outcomes.get(at).is_some_and(Result::is_err))
            }
            Outcome::NotTaken => batch.settled(|_| true),
            Outcome::Applied(_) | Outcome::Unknown => Settled::default(),
        }
    }
}

/// The changes of one command, each once.
#[derive(Debug, Default)]
struct Batch {
    changes: Vec<Proposed>,
    /// The number of times that each change was proposed.
    copies: HashMap<Proposed, usize>,
}

impl Batch {
    fn of(asked: impl Iterator<Item = Proposed>, catalog: &Catalog) -> Self {
        let mut batch = Batch::default();
        for proposed in asked.filter(|proposed| !proposed.is_past(catalog)) {
            let copies = batch.copies.entry(proposed).or_default();
            *copies += 1;
            if *copies == 1 {
                batch.changes.push(proposed);
            }
        }
        batch
    }

    /// The command, unless nothing is left to propose.
    fn command(&self) -> Option<Command> {
        let changes = self.changes.iter().map(Proposed::change);
        (!self.changes.is_empty()).then(|| Command::Configure(changes.collect()))
    }

    /// The outcome is known; `is_refused` tells it of each change.
    fn settled(&self, is_refused: impl Fn(usize) -> bool) -> Settled {
        let mut settled = Settled::default();
        for (at, proposed) in self.changes.iter().enumerate() {
            let Proposed { partition, epoch, change, .. } = *proposed;
            match change {
                Proposal::Remove { .. } => settled.removed += usize::from(!is_refused(at)),
                Proposal::RemoveStale { .. } => settled.stale += usize::from(!is_refused(at)),
                Proposal::Admit { join } | Proposal::HandOver { join } if is_refused(at) => {
                    let copies = self.copies.get(proposed).copied().unwrap_or_default();
                    settled.refused.extend(std::iter::repeat_n(Refused { partition, epoch, join }, copies));
                }
                _ => {}
            }
        }
        settled
    }
}

impl Proposed {
    fn change(&self) -> ConfigurationChange {
        let Proposed { partition, generation, epoch, change } = *self;
        ConfigurationChange { partition, generation, epoch, step: change.step() }
    }

    /// Whether the partition has moved on: the change will never take effect, and its primary learns why from
    /// the epoch.
    fn is_past(&self, catalog: &Catalog) -> bool {
        catalog
            .configuration(self.partition)
            .is_some_and(|present| (self.generation, self.epoch) < (present.generation, present.epoch))
    }
}
