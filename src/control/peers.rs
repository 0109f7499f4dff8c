//! The Raft transport: openraft's RPCs over the peer network.
//!
//! The first half of the file has the messages and their handlers. These reject nodes of other clusters, pass
//! each request to openraft, and tell the election timer of contact with the leader. The second half is the
//! client through which openraft sends. It sends no entries, heartbeats or snapshots while the flag
//! `may_send` is clear, which is how a leader is made to fall silent so that another one is elected.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use embergrid_net::{Call, Lane, Net, Peer, Raw};
use embergrid_types::{Class, Error, NodeId, Result};
use openraft::{
    BasicNode, RaftNetwork, RaftNetworkFactory,
    error::{InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, Unreachable},
    network::{Backoff, RPCOption},
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
        VoteRequest, VoteResponse,
    },
};
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;

use super::{
    data_dir::random,
    group::Group,
    json::Json,
    raft::{LogId, SnapshotMeta, Types, Vote},
};

/// The delay before an unreachable node is retried: below a heartbeat interval. With a longer delay, a node
/// that has come back could time out and start an election.
const RETRY_DELAY: Duration = Duration::from_millis(60);
/// The timeout of an AppendEntries request that carries entries.
const APPEND_TIMEOUT: Duration = Duration::from_secs(5);

/// Raft's AppendEntries: log entries, or a heartbeat.
#[derive(Serialize, Deserialize)]
struct Append(Json<AppendEntriesRequest<Types>>);

/// An [`Append`] without entries, on the connection that carries the other heartbeats.
#[derive(Serialize, Deserialize)]
struct Heartbeat(Append);

/// Raft's RequestVote.
#[derive(Serialize, Deserialize)]
struct RequestVote(Json<VoteRequest<u64>>);

/// Raft's InstallSnapshot: one chunk of a snapshot.
#[derive(Serialize, Deserialize)]
struct Install {
    vote: Json<Vote>,
    meta: Json<SnapshotMeta>,
    offset: u64,
    data: Raw,
    done: bool,
}

type Answer<T, E = RaftError<u64>> = Json<std::result::Result<T, E>>;

impl Call for Append {
    const NAME: &'static str = "control.append";
    type Answer = Answer<AppendEntriesResponse<u64>>;
}

impl Call for Heartbeat {
    const NAME: &'static str = "control.heartbeat";
    const LANE: Lane = Lane::Data;
    type Answer = <Append as Call>::Answer;
}

impl Call for RequestVote {
    const NAME: &'static str = "control.vote";
    type Answer = Answer<VoteResponse<u64>>;
}

impl Call for Install {
    const NAME: &'static str = "control.snapshot";
    type Answer = Answer<InstallSnapshotResponse<u64>, RaftError<u64, InstallSnapshotError>>;
}

/// Registers the handlers of the Raft RPCs.
pub(super) fn answer(group: &Arc<Group>, net: &Net) {
    group.answer(net, async |group, from, request: Append| append(&group, from, request).await);
    group.answer(net, async |group, from, Heartbeat(request)| append(&group, from, request).await);
    group.answer(net, async |group, from, RequestVote(Json(request))| {
        group.belongs(from)?;
        Ok(Json(group.raft.vote(request).await))
    });
    group.answer(net, async |group, from, install: Install| {
        group.belongs(from)?;

        let request = InstallSnapshotRequest {
            vote: install.vote.0,
            meta: install.meta.0,
            offset: install.offset,
            data: install.data.0.into(),
            done: install.done,
        };

        let vote = request.vote;
        let answer = group.raft.install_snapshot(request).await;
        // Unless this node knows a higher vote, the chunk counts as contact with the leader.
        if answer.as_ref().is_ok_and(|answer| answer.vote <= vote) {
            group.election_timer.lock().heard(random());
        }
        Ok(Json(answer))
    });
}

/// Handles AppendEntries, and updates the election timer.
async fn append(
    group: &Group,
    from: Peer,
    Append(Json(request)): Append,
) -> Result<<Append as Call>::Answer> {
    group.belongs(from)?;
    group.check_leader_log(&request)?;

    let committed = request.leader_commit;
    let answer = group.raft.append_entries(request).await;

    // A restarted node's log may be an old copy. It is verified once it has all that a leader has committed.
    if matches!(answer, Ok(AppendEntriesResponse::Success)) && group.log.last() >= committed {
        group.election_timer.lock().verified();
    }
    if !matches!(answer, Err(_) | Ok(AppendEntriesResponse::HigherVote(_))) {
        group.election_timer.lock().heard(random());
    }
    Ok(Json(answer))
}

/// Creates a [`PeerClient`] for each node. Without a network, all their calls fail.
#[derive(Clone)]
pub(super) struct Peers {
    net: Option<Net>,
    may_send: Arc<AtomicBool>,
}

impl Peers {
    pub(super) fn new(net: Option<Net>) -> Peers {
        Peers { net, may_send: Arc::new(AtomicBool::new(true)) }
    }

    /// The flag that allows this node to send AppendEntries and InstallSnapshot requests.
    pub(super) fn may_send(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.may_send)
    }

    fn net(&self) -> Result<Net> {
        self.net.clone().ok_or_else(|| Error::unavailable("a node without a network has no peers"))
    }

    /// The network for the requests of a leader; an error while this leader must be silent.
    fn net_of_leader(&self) -> Result<Net> {
        if !self.may_send.load(Ordering::Relaxed) {
            return Err(Error::unavailable("this leader has no quorum"));
        }
        self.net()
    }
}

/// The RPC client for one node. The network authenticates that node by its certificate.
pub(super) struct PeerClient {
    peers: Peers,
    to: NodeId,
    in_flight: Option<InFlight>,
}

/// An AppendEntries request in flight. openraft cancels a request after the heartbeat timeout and sends it
/// again, so a large entry would never arrive. The request therefore runs in its own task, and an identical
/// retry waits for that task.
struct InFlight {
    /// Identifies the request: the leader's vote, the preceding entry and the last entry.
    extent: (Vote, Option<LogId>, LogId),
    answer: JoinHandle<Outcome<AppendEntriesResponse<u64>>>,
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.answer.abort();
    }
}

type Outcome<T, E = RaftError<u64>> = std::result::Result<T, RPCError<u64, BasicNode, E>>;

impl RaftNetworkFactory<Types> for Peers {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, _node: &BasicNode) -> PeerClient {
        PeerClient { peers: self.clone(), to: NodeId(target), in_flight: None }
    }
}

/// Makes one call, and converts its errors for openraft.
async fn call<C, T, E>(net: Result<Net>, to: NodeId, request: &C, within: Duration) -> Outcome<T, E>
where
    C: Call<Answer = Answer<T, E>>,
    E: std::error::Error,
{
    let answer = match net {
        Ok(net) => net.call(to, request, within).await,
        Err(error) => Err(error),
    };
    match answer {
        Ok(Json(answer)) => answer.map_err(|error| RPCError::RemoteError(RemoteError::new(to.0, error))),
        Err(error) if error.class == Class::Deadline => {
            Err(RPCError::Network(NetworkError::new(&TransportError(error))))
        }
        // Other errors are unlikely to clear at once. `Unreachable` makes openraft back off.
        Err(error) => Err(RPCError::Unreachable(Unreachable::new(&TransportError(error)))),
    }
}

/// Wraps a network error for openraft.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct TransportError(Error);

impl RaftNetwork<Types> for PeerClient {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Outcome<AppendEntriesResponse<u64>> {
        let Some(last) = request.entries.last().map(|entry| entry.log_id) else {
            // A request without entries is a heartbeat. It takes the heartbeats' connection if that is up.
            let net = self.peers.net_of_leader();
            let request = Append(Json(request));
            if net.as_ref().is_ok_and(|net| net.reaches(self.to, Heartbeat::LANE)) {
                return call(net, self.to, &Heartbeat(request), option.hard_ttl()).await;
            }
            return call(net, self.to, &request, option.hard_ttl()).await;
        };

        let extent = (request.vote, request.prev_log_id, last);
        let in_flight = match self.in_flight.take() {
            Some(in_flight) if in_flight.extent == extent => self.in_flight.insert(in_flight),
            _ => {
                let net = self.peers.net_of_leader();
                let to = self.to;
                let answer =
                    tokio::spawn(async move { call(net, to, &Append(Json(request)), APPEND_TIMEOUT).await });
                self.in_flight.insert(InFlight { extent, answer })
            }
        };

        // If openraft cancels this future, the task stays in `self` for the retry.
        let answer = (&mut in_flight.answer).await;
        self.in_flight = None;
        match answer {
            Ok(answer) => answer,
            Err(ended) => Err(RPCError::Unreachable(Unreachable::new(&ended))),
        }
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<Types>,
        option: RPCOption,
    ) -> Outcome<InstallSnapshotResponse<u64>, RaftError<u64, InstallSnapshotError>> {
        let install = Install {
            vote: Json(request.vote),
            meta: Json(request.meta),
            offset: request.offset,
            data: Raw(request.data.into()),
            done: request.done,
        };
        call(self.peers.net_of_leader(), self.to, &install, option.hard_ttl()).await
    }

    async fn vote(&mut self, request: VoteRequest<u64>, option: RPCOption) -> Outcome<VoteResponse<u64>> {
        call(self.peers.net(), self.to, &RequestVote(Json(request)), option.hard_ttl()).await
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(RETRY_DELAY))
    }
}
