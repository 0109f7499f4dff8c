//! Rule 46: a restarted primary surveys the other copies before it serves.

use std::sync::Arc;

use embergrid_catalog::{Configuration, FormerHolder, Replica};
use embergrid_types::{
    CatalogVersion, Epoch, Generation, JoinId, NodeId, Now, PartitionId, Position, Seq, Timestamp,
};

use crate::{
    partition::{
        Body, Core, Dormant, Effect, Entry, Frame, Input, Limits, Proposal, Setup, Standing, Timing,
        replica::state::ReplicaState,
    },
    store::Writer,
};

const EPOCH: Epoch = Epoch(5);
const NOTHING: [Proposal; 0] = [];

fn at(epoch: u64, seq: u64) -> Position {
    Position { generation: Generation(1), epoch: Epoch(epoch), seq: Seq(seq) }
}

/// The only in-sync replica, on node 1, after a restart. Nodes 2 and 3 are former holders, and have left in
/// this order.
struct Restarted {
    core: Core,
    now_us: u64,
}

impl Restarted {
    /// With these uncommitted entries on its disk.
    fn with_tail(tail: &[Position]) -> Self {
        let me = Replica { join: JoinId(1), node: NodeId(1) };
        let limits = Limits::default();
        let former =
            |node| FormerHolder { node: NodeId(node), is_awaited: true, offer: None, divergence: None };
        let configuration = Configuration {
            former: [2, 3].map(former).into(),
            ..Configuration::sole(Generation(1), EPOCH, me)
        };
        let mut state =
            ReplicaState::new(configuration.first_position(), Writer::new(me.join, EPOCH, 7), &limits);
        for &position in tail {
            let time = Timestamp(0);
            let view = CatalogVersion::default();
            state.tail.push(Entry { position, time, view, answered: None, changes: Default::default() });
        }
        let configuration = Arc::new(configuration);
        let timing = Timing::default();
        let setup = Setup {
            partition: PartitionId(0),
            partitions: 1,
            configuration,
            me: me.join,
            limits,
            timing,
            seed: 7,
        };
        Restarted { core: Core::durable(setup, Some(Dormant { state }), 0), now_us: 0 }
    }

    fn answer(&mut self, node: u64, committed: Position, standing: Standing) -> Vec<Proposal> {
        self.input(Input::Frame(Frame {
            partition: PartitionId(0),
            generation: Generation(1),
            epoch: EPOCH,
            from: JoinId::NOBODY,
            to: JoinId(1),
            body: Body::Surveyed { node: NodeId(node), committed: Some(committed), standing },
        }))
    }

    /// Lets the wait for silent nodes end.
    fn outwait(&mut self) -> Vec<Proposal> {
        self.now_us += Timing::default().survey_us;
        self.input(Input::Tick)
    }

    fn input(&mut self, input: Input) -> Vec<Proposal> {
        let now = Now { mono_us: self.now_us, wall: Timestamp(0) };
        let mut effects = Vec::new();
        self.core.handle(now, input, &mut effects);
        self.core.flush(now, &mut effects);
        let proposal = |effect| match effect {
            Effect::Propose { change, .. } => Some(change),
            _ => None,
        };
        effects.into_iter().filter_map(proposal).collect()
    }
}

#[test]
fn it_is_verified_once_every_copy_has_answered() {
    let mut primary = Restarted::with_tail(&[at(2, 1)]);
    assert_eq!(primary.answer(2, at(2, 1), Standing::NotAhead), NOTHING);
    assert!(!primary.core.is_verified());
    assert_eq!(primary.answer(3, at(2, 1), Standing::NotAhead), NOTHING);
    assert!(primary.core.is_verified());
}

#[test]
fn an_answer_after_the_proposal_to_go_on_does_not_verify_it() {
    let mut primary = Restarted::with_tail(&[at(2, 1)]);
    primary.answer(2, at(2, 1), Standing::NotAhead);
    assert_eq!(primary.outwait(), [Proposal::Waive { end: at(2, 1) }]);
    primary.answer(3, at(2, 1), Standing::NotAhead);
    assert!(!primary.core.is_verified());
}

#[test]
fn it_yields_to_the_last_holder_that_is_ahead() {
    let mut primary = Restarted::with_tail(&[at(2, 1)]);
    assert_eq!(primary.answer(2, at(2, 2), Standing::Ahead), NOTHING);
    assert_eq!(
        primary.answer(3, at(3, 2), Standing::Ahead),
        [Proposal::Yield { node: NodeId(3), is_stale: true }]
    );
    assert!(!primary.core.is_verified());
}

#[test]
fn it_yields_to_an_earlier_holder_if_the_last_stays_silent() {
    let mut primary = Restarted::with_tail(&[at(2, 1)]);
    primary.answer(2, at(2, 2), Standing::Ahead);
    assert_eq!(primary.outwait(), [Proposal::Yield { node: NodeId(2), is_stale: true }]);
}

#[test]
fn a_tail_of_a_later_epoch_does_not_outweigh_what_was_committed_instead() {
    let mut primary = Restarted::with_tail(&[at(3, 1)]);
    assert_eq!(
        primary.answer(3, at(2, 1), Standing::NotAhead),
        [Proposal::Yield { node: NodeId(3), is_stale: true }]
    );
}
