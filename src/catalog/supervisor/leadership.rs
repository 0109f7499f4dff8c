//! The state of a control leader, and the order of its proposals.

use std::collections::BTreeSet;

use embergrid_base::mutant::Mutant;
use embergrid_types::{NodeId, PartitionId, Result, SupervisorTerm};

use super::{
    Effect, LeaderEnv, ProposalId, Settings, disks, fills,
    lease_table::LeaseTable,
    link_faults::LinkFaults,
    moves, promotions,
    proposals::{Kind, Proposals},
    returns,
    transfer_budget::TransferBudget,
};
use crate::{
    cluster::{format::Format, member::Member},
    command::{Command, Response},
};

/// An upgrade waits so long for a node of the older release that is down. Then the node has to be upgraded to
/// return.
const UPGRADE_WAIT_US: u64 = 600_000_000;

/// The time from an election of this node until it is deposed.
#[derive(Debug)]
pub(super) struct Leadership {
    since_us: u64,
    /// None until the leader has raised the term, and after a proposal whose unknown outcome makes a new
    /// term necessary.
    term: Option<OwnTerm>,
    proposals: Proposals,
    leases: LeaseTable,
    link_faults: LinkFaults,
    /// Nodes whose partitions are being given to others. They get no lease meanwhile.
    moving: BTreeSet<NodeId>,
    /// When a node was last up that does not know the next format.
    outdated_us: u64,
}

/// The term that this leader has begun.
#[derive(Clone, Copy, Debug)]
struct OwnTerm {
    term: SupervisorTerm,
    /// When the leader learned that it has begun. One lease duration later all leases of earlier terms have
    /// run out.
    since_us: u64,
}

impl OwnTerm {
    /// Whether all leases of earlier terms have run out.
    fn is_free_to_move(self, env: &LeaderEnv<'_>) -> bool {
        self.since_us.saturating_add(env.settings.grant_us) <= env.now_us
            || Mutant::LeadsWithoutWaiting.is_on()
    }
}

impl Leadership {
    pub(super) fn new(now_us: u64) -> Self {
        Leadership {
            since_us: now_us,
            term: None,
            proposals: Proposals::default(),
            leases: LeaseTable::default(),
            link_faults: LinkFaults::default(),
            moving: BTreeSet::new(),
            outdated_us: now_us,
        }
    }

    pub(super) fn since_us(&self) -> u64 {
        self.since_us
    }

    pub(super) fn handle_outcome(
        &mut self,
        now_us: u64,
        proposal: ProposalId,
        answer: Result<Response>,
        settings: &Settings,
    ) {
        let Some(kind) = self.proposals.land(proposal) else { return };
        let is_refused = match answer {
            Ok(Response::Leads { term }) => {
                self.term = Some(OwnTerm { term, since_us: now_us });
                false
            }
            Ok(Response::Configured(outcomes)) => {
                self.moving.clear();
                outcomes.iter().any(Result::is_err)
            }
            Ok(_) => false,
            Err(_) => {
                self.handle_unknown_outcome(kind);
                true
            }
        };
        if is_refused {
            self.proposals.pause(kind, now_us.saturating_add(settings.retry_us));
        }
    }

    /// The outcome of a proposal is unknown. If it replaces a sole holder, it must not be applied after that
    /// holder has got leases again: a new term makes it void.
    fn handle_unknown_outcome(&mut self, kind: Kind) {
        if kind == Kind::Configure && !self.moving.is_empty() {
            self.moving.clear();
            self.term = None;
        }
    }

    pub(super) fn handle_confirmed(
        &mut self,
        env: &LeaderEnv<'_>,
        round: u64,
        confirmed: bool,
        effects: &mut Vec<Effect>,
    ) {
        let beacons = self.leases.confirmed(env, round, confirmed);
        if self.present_term(env).is_none() {
            return;
        }
        for received in beacons {
            let from = received.beacon.from;
            let stands = env.placement.catalog().member(from).is_some_and(|member| {
                member.incarnation == received.beacon.incarnation && env.placement.sole.contains(&from)
            });
            if stands && (!self.moving.contains(&from) || Mutant::GrantsWhileMoving.is_on()) {
                self.leases.grant(env, &received, effects);
            }
        }
    }

    /// This leader's term, if no other has begun since.
    fn present_term(&self, env: &LeaderEnv<'_>) -> Option<OwnTerm> {
        self.term.filter(|held| held.term == env.placement.catalog().term)
    }

    /// Makes all proposals that are due.
    pub(super) fn act(&mut self, env: &LeaderEnv<'_>, next: &mut u64, effects: &mut Vec<Effect>) {
        for kind in self.proposals.give_up(env.now_us) {
            self.handle_unknown_outcome(kind);
        }
        self.begin_term(env, next, effects);
        self.fail_one(env, next, effects);
        // A node that returns behind a bad link is drained first, so that it gets no replicas in between.
        self.propose(Kind::Link, env, next, effects, |leadership| leadership.link_faults.due(env));
        self.restore_one(env, next, effects);
        self.end_restart(env, next, effects);
        self.propose(Kind::Disk, env, next, effects, |_| disks::due(env));
        self.configure(env, next, effects);
        self.upgrade(env, next, effects);
        if self.present_term(env).is_some() {
            self.leases.ask(env, &self.moving, next, effects);
        }
    }

    fn begin_term(&mut self, env: &LeaderEnv<'_>, next: &mut u64, effects: &mut Vec<Effect>) {
        if self.present_term(env).is_none() {
            self.propose(Kind::Lead, env, next, effects, |_| Some(Command::Lead));
        }
    }

    fn fail_one(&mut self, env: &LeaderEnv<'_>, next: &mut u64, effects: &mut Vec<Effect>) {
        self.propose(Kind::Fail, env, next, effects, |_| {
            let mut others = env.placement.others_up(env.me);
            let silent = others.find(|member| !env.present.contains(&member.node.id))?;
            Some(Command::FailNode { node: silent.node.id, incarnation: silent.incarnation })
        });
    }

    fn restore_one(&mut self, env: &LeaderEnv<'_>, next: &mut u64, effects: &mut Vec<Effect>) {
        let is_back = |member: &&Member| {
            !member.is_up() && (member.node.id == env.me || env.detector.is_steady(env.now_us, member))
        };
        self.propose(Kind::Return, env, next, effects, |_| {
            let back = env.placement.catalog().members().find(is_back)?;
            Some(Command::ReturnNode { node: back.node.id, incarnation: back.incarnation })
        });
    }

    fn end_restart(&mut self, env: &LeaderEnv<'_>, next: &mut u64, effects: &mut Vec<Effect>) {
        self.propose(Kind::EndRestart, env, next, effects, |_| {
            env.restart_timer.over(env).map(Command::EndRestart)
        });
    }

    fn configure(&mut self, env: &LeaderEnv<'_>, next: &mut u64, effects: &mut Vec<Effect>) {
        let held = self.present_term(env);
        self.propose(Kind::Configure, env, next, effects, |leadership| {
            let mut changes = match held {
                Some(held) if held.is_free_to_move(env) => {
                    promotions::due(env, held.term, &leadership.leases, &mut leadership.moving)
                }
                _ => Vec::new(),
            };
            let mut budget = TransferBudget::of(env);
            changes.extend(returns::due(env, &mut budget));
            changes.extend(fills::due(env, &mut budget));
            let changed: BTreeSet<PartitionId> = changes.iter().map(|change| change.partition).collect();
            let moves = moves::due(env, &mut budget);
            changes.extend(moves.into_iter().filter(|change| !changed.contains(&change.partition)));
            (!changes.is_empty()).then_some(Command::Configure(changes))
        });
    }

    /// Puts the next format in force once every node knows it (rule 44).
    fn upgrade(&mut self, env: &LeaderEnv<'_>, next: &mut u64, effects: &mut Vec<Effect>) {
        let catalog = env.placement.catalog();
        if catalog.outdated().any(|member| member.is_up() || member.node.id == env.me) {
            self.outdated_us = env.now_us;
        } else if catalog.outdated().next().is_none() || self.outdated_us + UPGRADE_WAIT_US <= env.now_us {
            self.propose(Kind::Upgrade, env, next, effects, |_| {
                Some(Command::Upgrade(Format(catalog.format.0 + 1)))
            });
        }
    }

    fn propose(
        &mut self,
        kind: Kind,
        env: &LeaderEnv<'_>,
        next: &mut u64,
        effects: &mut Vec<Effect>,
        command: impl FnOnce(&mut Self) -> Option<Command>,
    ) {
        if self.proposals.is_free(kind, env.now_us)
            && let Some(command) = command(self)
        {
            self.proposals.propose(kind, command, (env.now_us, env.settings, next), effects);
        }
    }
}
