//! Runs the [`bootstrap`](super::bootstrap) protocol, by which nodes without a cluster form one.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use openraft::BasicNode;
use serde::{Deserialize, Serialize};

use super::{
    birth::{Plan, plan},
    disk::{Batch, Fact, blocking},
    folder::{random, random_bytes},
    group::{Group, failed},
    handle::{Options, Started},
    opened::broken,
    proposal::Outcome,
    start::Search,
};
use crate::net::{Call, Net};
use embergrid_base::types::{Error, NodeId, Result};
use embergrid_core::catalog::{ClusterKey, Command, Founding, Node, Response};

/// The timeout of the calls in this module.
const ANSWERING: Duration = Duration::from_secs(2);
/// The number of consecutive polls for which a node defers to one with a lower id.
const FOLLOWS: u32 = 15;
/// A promise is released after its recipient has been unreachable for this many polls. Either that node is
/// gone, together with any cluster that it has bootstrapped, or the cluster id will keep the two clusters
/// apart.
const LOST_LOOKS: u32 = 150;

/// Requests a promise to join the cluster that the caller wants to bootstrap.
#[derive(Serialize, Deserialize)]
struct Count {
    round: u64,
}

/// A granted promise: the description of the promising node, and the id of its start.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Counted {
    node: Node,
    start: u64,
}

impl Call for Count {
    const NAME: &'static str = "control.count";
    type Answer = Option<Counted>;
}

/// Asks whether a bootstrap round of the receiver is still active.
#[derive(Serialize, Deserialize)]
struct Reckon {
    round: u64,
}

impl Call for Reckon {
    const NAME: &'static str = "control.reckon";
    type Answer = bool;
}

/// Registers the handlers of the bootstrap calls.
pub(super) fn answer(group: &Arc<Group>, net: &Net) {
    group.answer(net, async |group, from, Count { round }| {
        if group.cluster() != 0 || !group.birth.lock().count_on(from.node, round) {
            return Ok(None);
        }
        Ok(Some(Counted { node: group.me.clone(), start: group.start }))
    });
    group.answer(net, async |group, _, Reckon { round }| Ok(group.birth.lock().reckons(round)));
}

impl Group {
    /// Takes one bootstrap step. Returns this node's start if it has bootstrapped the cluster.
    pub(super) async fn look_for_birth(
        &self,
        options: &Options,
        search: &mut Search,
    ) -> Result<Option<Started>> {
        let expected = match options.expect {
            Some(1) => return self.found_alone(options, search).await,
            None if !options.has_seeds => return self.found_alone(options, search).await,
            None => {
                search.waits_for = "a cluster to join: none was found at the seeds".to_owned();
                return self.check_whom_it_counts_on(search).await;
            }
            Some(expected) => usize::try_from(expected).unwrap_or(usize::MAX),
        };
        if self.birth.lock().counts_on().is_some() {
            return self.check_whom_it_counts_on(search).await;
        }
        let seen = self.seen();
        let others = match plan(self.me.id, expected, seen.keys().copied()) {
            Plan::Ask(others) => others,
            Plan::Wait(missing) => {
                let nodes = if missing == 1 { "node" } else { "nodes" };
                search.waits_for = format!("{missing} more {nodes} to form a cluster of {expected}");
                return Ok(None);
            }
            Plan::Follow(first) => {
                search.waits_for = format!("node {first} to bootstrap a cluster of {expected}");
                search.followed += u32::from(search.is_timed);
                if search.followed < FOLLOWS {
                    return Ok(None);
                }
                search.followed = 0;
                seen.into_keys().collect()
            }
        };
        let counted = self.ask_to_count(&others).await;
        if counted.len() + 1 < expected || !self.birth.lock().found() {
            self.birth.lock().give_up();
            search.waits_for = format!("{} nodes to agree to form a cluster with this one", expected - 1);
            return Ok(None);
        }
        self.found(options, counted).await.map(Some)
    }

    async fn found_alone(&self, options: &Options, search: &mut Search) -> Result<Option<Started>> {
        let is_free = self.birth.lock().found_alone();
        match is_free {
            true => self.found(options, Vec::new()).await.map(Some),
            false => self.check_whom_it_counts_on(search).await,
        }
    }

    /// Requests promises from `others`, and returns those that are granted.
    async fn ask_to_count(&self, others: &[NodeId]) -> Vec<Counted> {
        let (Some(round), Some(net)) = (self.birth.lock().ask(), &self.net) else { return Vec::new() };
        let mut counted = Vec::new();
        for other in others {
            match net.call(*other, &Count { round }, ANSWERING).await {
                Ok(Some(answer)) if answer.node.id == *other => counted.push(answer),
                _ => {}
            }
        }
        counted
    }

    /// Releases this node's promise if its recipient has abandoned the round or is gone.
    async fn check_whom_it_counts_on(&self, search: &mut Search) -> Result<Option<Started>> {
        let (Some((on, round)), Some(net)) = (self.birth.lock().counts_on(), &self.net) else {
            return Ok(None);
        };
        search.waits_for = format!("node {on} to bootstrap the cluster");
        if self.seen().contains_key(&on) {
            search.unseen = 0;
            if net.call(on, &Reckon { round }, ANSWERING).await == Ok(false) {
                self.birth.lock().release(on, round);
            }
        } else {
            search.unseen += u32::from(search.is_timed);
            if search.unseen > LOST_LOOKS {
                search.unseen = 0;
                self.birth.lock().release(on, round);
            }
        }
        Ok(None)
    }

    /// Bootstraps a cluster. No other node learns of it before that is complete, so an interruption is
    /// harmless.
    pub(super) async fn found(&self, options: &Options, others: Vec<Counted>) -> Result<Started> {
        let administrator = self.first_administrator(options).await?;
        let cluster = random();
        self.settle(cluster);
        let voters = BTreeMap::from([(self.me.id.0, BasicNode::new(&self.me.peer_address))]);
        self.raft.initialize(voters).await.map_err(failed)?;
        self.lead().await?;
        let named = others.iter().map(|other| (other.node.id, other.start)).collect();
        self.name(named).await?;
        let founding = Founding {
            cluster,
            key: Some(ClusterKey::new(random_bytes()?)),
            partition_count: options.partition_count,
            backup_count: options.backup_count,
            min_in_sync: options.min_in_sync,
            node: self.me.clone(),
            others: others.into_iter().map(|other| other.node).collect(),
            administrator,
        };
        let started = match self.decide(Command::Found(founding)).await {
            Outcome::Applied { response: Ok(Response::Started { incarnation, new_generation }), .. } => {
                Started { node: self.me.id, incarnation, new_generation }
            }
            Outcome::Applied { response: Err(error), .. }
            | Outcome::Refused(error)
            | Outcome::Elsewhere(_, error)
            | Outcome::Unknown(error) => return Err(error),
            Outcome::Applied { .. } => {
                return Err(Error::internal("failed to bootstrap the cluster: unexpected response"));
            }
        };
        tracing::info!("bootstrapped the cluster {cluster:016x}");
        if let Some(net) = &self.net {
            net.introduce(started.incarnation, cluster);
        }
        Ok(started)
    }

    /// Persists the starts that the bootstrap records for other nodes, in case this node restarts before they
    /// learn of it.
    async fn name(&self, named: BTreeMap<NodeId, u64>) -> Result<()> {
        let kept = named.clone();
        let written =
            blocking(&self.disk, move |disk| disk.write(&Batch::default().fact(Fact::Named, &kept)?)).await;
        written.map_err(|fault| broken(fault, self.disk.file().as_deref()))?;
        *self.named.lock() = named;
        Ok(())
    }
}
