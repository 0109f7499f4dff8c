//! The model of a link (`protocol` 86 to 89): one worker has the primaries of two partitions, and another
//! their backups.
//!
//! Both partitions begin attached. The first has a third replica, for which its commits also wait, and its
//! backup has an entry that an earlier primary left. Batches, acknowledgements and frames may be lost, late,
//! overtaken or repeated, and each replica learns a configuration at any time. [`Scope`] bounds everything
//! else.
//!
//! Abstracted:
//! - Time. Every timeout and every limit of bytes may strike at any moment, so safety is checked, and
//!   progress is not. A lease and a grant are the stamp that last renewed them; rule 15 makes the grant the
//!   longer one.
//! - Conditions that only delay an `Attach` or the mark are left out.
//! - Entries are their positions, without rows. A frame has the whole log, and renews no lease.
//! - The third replica is the number of entries that it has acknowledged.
//! - A promoted replica prepares one entry, which competes with those of the old primary. The rest of a
//!   take-over, crashes, learners and hand-overs are in [the model of one partition](crate::grid).
//! - A message stays in flight until it can have no more effect. A lost message is one that is never
//!   delivered.

mod message;
mod partition;
mod properties;
mod receiver;
pub(crate) mod scope;
mod sender;
mod state;
pub(crate) mod variants;

use serde_json::{Value, json};
use stateright::{Model, Property};

use self::{
    message::{Acknowledgement, Frame},
    partition::Holder,
    scope::Scope,
    state::State,
    variants::Variant,
};
use crate::check::Subject;

const PARTITIONS: usize = 2;

/// Two workers, and one direction of the link between them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Link {
    pub(crate) scope: Scope,
    /// The broken rule, if any.
    pub(crate) variant: Option<Variant>,
}

/// One step of a worker, the network or the control group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// A primary prepares the next entry.
    Write { partition: usize },
    /// A primary attaches its partition.
    Attach { partition: usize },
    /// A primary detaches its partition of its own accord, as when that holds the mark back.
    Detach { partition: usize },
    /// The sender ends a batch.
    Send { is_stamped: bool },
    /// The sender gives up its stream, and begins another.
    TimeOut,
    /// The backups' worker closes the link, and opens it again.
    ResetReceiver,
    /// The batch at this index of those in flight arrives.
    DeliverBatch(usize),
    /// The backups' disk has one more batch.
    LogBatch,
    /// An acknowledgement arrives.
    DeliverAcknowledgement(Acknowledgement),
    /// A frame arrives.
    DeliverFrame { partition: usize, frame: Frame },
    /// The third replica acknowledges one more entry.
    ThirdAcknowledges { partition: usize },
    /// The control group begins an epoch.
    Configure { partition: usize, primary: Holder },
    /// The replica at the sender adopts a configuration.
    PrimaryLearns { partition: usize, epoch: u8 },
    /// The replica at the receiver adopts a configuration.
    BackupLearns { partition: usize, epoch: u8 },
}

impl Link {
    fn has(&self, variant: Variant) -> bool {
        self.variant == Some(variant)
    }

    fn actions_of_stream(&self, state: &State, actions: &mut Vec<Action>) {
        let State { sender, receiver, left, .. } = state;
        if left.batches > 0 && sender.has_news() {
            actions.push(Action::Send { is_stamped: false });
        }
        if left.batches > 0 && sender.stamps < self.scope.stamps {
            actions.push(Action::Send { is_stamped: true });
        }
        if sender.stream < self.scope.streams {
            actions.push(Action::TimeOut);
        }
        if receiver.logged < receiver.taken {
            actions.push(Action::LogBatch);
        }
        if left.resets > 0 && receiver.stream > 1 {
            actions.push(Action::ResetReceiver);
        }
        for (index, batch) in state.batches.iter().enumerate().filter(|(_, batch)| receiver.is_news(batch)) {
            // A gap in the last stream would begin one beyond the scope.
            if batch.stream < self.scope.streams || receiver.is_next(batch) {
                actions.push(Action::DeliverBatch(index));
            }
        }
        actions.extend(state.acknowledgements.iter().copied().map(Action::DeliverAcknowledgement));
    }
}

fn actions_of_partition(state: &State, partition: usize, actions: &mut Vec<Action>) {
    let replicas = &state.partitions[partition];
    let left = state.left;
    let primary = replicas.primary;
    let is_attached = state.sender.is_attached(partition);
    let leads = replicas.primary_in(primary.epoch) == Holder::Sender;
    let may_change = left.changes > 0 && replicas.holder == Holder::Sender;
    let is_third_behind = replicas.third.is_some_and(|third| third < primary.log.len());
    let candidates = [
        (leads && left.writes > 0, Action::Write { partition }),
        (leads && left.attaches > 0 && !is_attached && primary.is_confirmed, Action::Attach { partition }),
        (is_attached && left.detaches > 0, Action::Detach { partition }),
        (
            leads && is_third_behind && replicas.holder != Holder::Third,
            Action::ThirdAcknowledges { partition },
        ),
        (may_change, Action::Configure { partition, primary: Holder::Sender }),
        (may_change, Action::Configure { partition, primary: Holder::Receiver }),
        (may_change && replicas.third.is_some(), Action::Configure { partition, primary: Holder::Third }),
    ];
    actions.extend(candidates.into_iter().filter_map(|(is_enabled, action)| is_enabled.then_some(action)));
    let after = |epoch: u8| epoch + 1..=replicas.epoch;
    actions.extend(after(primary.epoch).map(|epoch| Action::PrimaryLearns { partition, epoch }));
    actions.extend(after(replicas.backup.epoch).map(|epoch| Action::BackupLearns { partition, epoch }));
    actions.extend(replicas.frames.iter().map(|&frame| Action::DeliverFrame { partition, frame }));
}

impl Model for Link {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::first(&self.scope)]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        self.actions_of_stream(state, actions);
        (0..PARTITIONS).for_each(|partition| actions_of_partition(state, partition, actions));
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        next.apply(action, self);
        next.normalize(self);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::of(&self.scope)
    }
}

impl Subject for Link {
    fn bounds(&self) -> Value {
        let Scope { budget, stamps, streams, has_disk, .. } = self.scope;
        json!({
            "writes": budget.writes, "batches": budget.batches, "attaches": budget.attaches,
            "detaches": budget.detaches, "changes": budget.changes, "resets": budget.resets,
            "stamps": stamps, "streams": streams, "disk": has_disk,
        })
    }

    fn is_variant(&self) -> bool {
        self.variant.is_some()
    }
}
