//! Proposals: routes commands to the leader, retries them, and classifies their failures.
//!
//! A command is a change of the catalog, the cluster's metadata. Any node may propose one. [`Group::propose`]
//! sends it to the leader, where [`Group::commit`] checks it and appends it to the Raft log. The proposer
//! then waits until it has applied the entry itself, so that it reads its own change.
//!
//! An attempt that times out may still commit. Retries therefore carry the same id, which the state machine
//! applies at most once. If a retry is rejected after such an attempt, the proposer commits a *withdrawal* of
//! the id. That returns the response of the earlier attempt if it took effect, and otherwise ensures that it
//! never will.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{pin::pin, sync::Arc, time::Duration};

use embergrid_catalog::{Catalog, Command, Response, Restart, Step, Submission, SubmissionId};
use embergrid_net::{Call, Net};
use embergrid_types::{Backoff, CallError, Error, NodeId, Result};
use openraft::{
    LinearizerOption, ReadPolicy,
    async_runtime::WatchReceiver,
    errors::{ClientWriteError, RaftError},
    metrics::WaitError,
};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::{
    data_dir::random,
    disk_space,
    group::{Group, failed},
    json::Json,
    leadership::leader_replaced,
    raft::Payload,
};

/// The time for which a proposal is retried.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for committing a command. A leader without a quorum would wait forever.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for applying a committed command on this node.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for which the leader waits for a majority to confirm it. openraft's default, the lease of 300 ms,
/// is too short on a busy machine.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(750);
/// The timeout of a [`Ping`].
const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// The delays between attempts. A change of leader ends a delay early.
const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(200));
/// The maximum size of a command: a log entry must fit into one message.
const MAX_COMMAND_BYTES: usize = 8 << 20;

/// The outcome of one attempt to propose a command.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Outcome {
    /// The entry at `index` has applied it.
    Applied { index: u64, response: Result<Response> },
    /// It was rejected before it reached the log.
    Rejected(Error),
    /// The receiver is not the leader. It names the leader if it knows one.
    Elsewhere(Option<NodeId>, Error),
    /// It may or may not be applied.
    Unknown(Error),
}

/// Asks the leader to propose a command.
#[derive(Serialize, Deserialize)]
struct Propose(Json<Submission>);

impl Call for Propose {
    const NAME: &'static str = "control.propose";
    type Answer = Outcome;
}

/// A round trip to the leader, which shows that the caller still receives packets.
#[derive(Serialize, Deserialize)]
struct Ping;

impl Call for Ping {
    const NAME: &'static str = "control.ping";
    type Answer = ();
}

/// Registers the handler of proposals from other nodes.
pub(super) fn answer(group: &Arc<Group>, net: &Net) {
    // `belongs` rejects a peer from another cluster.
    group.answer(net, async |group, from, Ping| group.belongs(from));
    group.answer(net, async |group, from, Propose(Json(submission))| {
        group.belongs(from)?;
        Ok(group.commit(submission).await)
    });
}

impl Group {
    /// Proposes a command through the leader, and waits until it is applied on this node.
    ///
    /// It is retried under one id until its outcome is known, and takes effect at most once (protocol rule
    /// 54).
    pub(super) async fn propose(&self, command: Command) -> Result<Response> {
        // The state machine keeps only recent responses. `after` lets it tell whether the one for this id may
        // have been evicted.
        let after = self.raft.metrics().borrow_watched().last_applied.map_or(0, |applied| applied.index);
        let id = SubmissionId { nonce: random(), after };
        let mut submission = Submission::Once(id, command);

        let mut timeout = pin!(sleep(TIMEOUT));
        let mut backoff = RETRY;
        // The leader that the last attempt was referred to.
        let mut hint = None;
        // The error of the first attempt that may have reached the log.
        let mut doubt: Option<Error> = None;
        // The rejection that has led to a withdrawal.
        let mut rejection = None;
        loop {
            let mut leadership = self.leadership.clone();
            leadership.mark_unchanged();
            let why = match self.attempt(submission.clone(), hint.take()).await {
                Outcome::Applied { response: Ok(Response::Withdrawn), .. } => {
                    return Err(
                        rejection.unwrap_or_else(|| Error::internal("another node has withdrawn the change"))
                    );
                }
                Outcome::Applied { index, response } => {
                    return self.applied(index, response).await.map_err(Error::from)?;
                }
                // The leader may reject a retry because the first attempt took effect. A withdrawal through
                // the log finds out.
                Outcome::Rejected(error) if doubt.is_some() && rejection.is_none() => {
                    submission = Submission::Withdrawal(id);
                    rejection = Some(error);
                    continue;
                }
                Outcome::Rejected(error) => return Err(doubt.unwrap_or(error)),
                Outcome::Unknown(error) => doubt.get_or_insert_with(|| in_doubt(error)).clone(),
                Outcome::Elsewhere(leader, error) => {
                    hint = leader;
                    error
                }
            };

            tokio::select! {
                biased;
                () = &mut timeout => return Err(doubt.unwrap_or(why)),
                () = sleep(backoff.next_delay(random())) => {}
                Ok(()) = leadership.changed() => {}
            }
        }
    }

    /// Proposes a command to the current leader, without retries.
    pub(super) async fn propose_once(&self, command: Command) -> std::result::Result<Response, CallError> {
        match self.attempt(command.into(), None).await {
            Outcome::Applied { index, response } => {
                self.applied(index, response).await?.map_err(CallError::NotDone)
            }
            Outcome::Rejected(error) | Outcome::Elsewhere(_, error) => Err(CallError::NotDone(error)),
            Outcome::Unknown(error) => Err(CallError::Unknown(error)),
        }
    }

    /// Makes one attempt: locally on the leader, otherwise at `hint` or the known leader.
    async fn attempt(&self, submission: Submission, hint: Option<NodeId>) -> Outcome {
        if let Err(fatal) = &self.raft.metrics().borrow_watched().running_state {
            return Outcome::Rejected(failed(fatal));
        }

        // Checked before sending: even the leader may be unable to decode a newer format.
        if let Some(command) = submission.command()
            && let Err(error) = self.catalog().check_format(command)
        {
            return Outcome::Rejected(error);
        }
        if self.leads() {
            return self.commit(submission).await;
        }

        let no_leader = || {
            Error::unavailable("the control group has no leader at the moment").hint("try again in a moment")
        };
        let term = self.leadership.borrow().term;
        // The target must be among the connected peers.
        let seen = self.seen();
        let to = hint.or_else(|| self.leader()).filter(|node| seen.contains_key(node));
        let (Some(to), Some(net)) = (to, &self.net) else { return Outcome::Elsewhere(None, no_leader()) };

        let needs_ping = submission.command().is_some_and(blames_silence);
        let proposal = Propose(Json(submission));
        let call = async {
            // A node that sends but does not receive finds all its backups silent. If it could remove them,
            // it would be left with the last copies, and no other node could take over (protocol rule 107).
            if needs_ping && let Err(error) = net.call(to, &Ping, PING_TIMEOUT).await {
                return Ok(Outcome::Elsewhere(None, error));
            }
            net.call(to, &proposal, COMMIT_TIMEOUT + APPLY_TIMEOUT).await
        };

        // The connection to a paused or partitioned leader times out long after a new leader is elected.
        let answer = tokio::select! {
            answer = call => answer,
            () = leader_replaced(self.leadership.clone(), to, term) => {
                Err(Error::unavailable(format!("node {to} is no longer the leader of the control group")))
            }
        };

        match answer {
            Ok(Outcome::Elsewhere(leader, error)) => {
                Outcome::Elsewhere(leader.filter(|leader| *leader != to), error)
            }
            Ok(outcome) => outcome,
            Err(error) => Outcome::Unknown(error),
        }
    }

    /// Waits until a committed command is applied on this node. The outer error says that the wait has
    /// failed, and the inner result is the command's `response`.
    async fn applied(
        &self,
        index: u64,
        response: Result<Response>,
    ) -> std::result::Result<Result<Response>, CallError> {
        self.wait_applied(index, APPLY_TIMEOUT).await.map(|()| response).map_err(|error| {
            let why = "the change is committed, but not applied on this node yet";
            CallError::Unknown(Error { message: format!("{why}: {}", error.message).into(), ..error })
        })
    }

    /// Waits until this node has applied the log up to `index`.
    pub(super) async fn wait_applied(&self, index: u64, within: Duration) -> Result<()> {
        let wait = self.raft.wait(Some(within));
        let applied = wait.applied_index_at_least(Some(index), "a command is applied here").await;
        applied.map(drop).map_err(|error| match error {
            WaitError::Timeout(..) => Error::deadline(error.to_string()),
            WaitError::ShuttingDown => failed(error),
        })
    }

    /// Checks and commits a command, on the leader.
    pub(super) async fn commit(&self, submission: impl Into<Submission>) -> Outcome {
        let submission = submission.into();
        if !self.leads() {
            let error =
                Error::unavailable(format!("node {} is not the leader of the control group", self.me.id));
            return Outcome::Elsewhere(self.leader(), error);
        }

        if let Err(error) = check_size(&submission) {
            return Outcome::Rejected(error);
        }
        if self.disk.space.is_full() {
            return Outcome::Rejected(disk_space::full());
        }

        // A withdrawal has no command to check.
        let Some(command) = submission.command() else { return self.write(submission).await };
        // A partitioned leader sees all other nodes as silent. If such a command reached their logs, the next
        // leader would commit it. So confirm the quorum first.
        if blames_silence(command)
            && let Err(error) = self.confirmed().await
        {
            return Outcome::Elsewhere(None, error);
        }

        // Taking a node out of service is checked against the up-to-date catalog.
        if let Command::DrainNode { node, .. } | Command::BeginRestart(Restart { node, .. }) = *command {
            return self.admit(&submission, |catalog| catalog.check_drain(node)).await;
        }

        if !is_metadata(command) {
            return self.write(submission).await;
        }
        if let Err(error) = self.reserve_space().await {
            return Outcome::Rejected(error);
        }
        self.admit(&submission, |catalog| self.admission.judge(catalog, command)).await
    }

    /// Checks a command against the up-to-date catalog, and commits it. Such commands run one at a time, so
    /// that the check still holds when the command is applied.
    async fn admit(&self, submission: &Submission, judge: impl FnOnce(&Catalog) -> Result<()>) -> Outcome {
        let _one_at_a_time = self.admitting.lock().await;
        match self.confirmed().await.map(|catalog| judge(&catalog)) {
            Ok(Ok(())) => self.write(submission.clone()).await,
            Ok(Err(rejected)) => Outcome::Rejected(rejected),
            Err(error) => Outcome::Elsewhere(None, error),
        }
    }

    /// Renews the disk space that is preallocated for essential commands, such as failovers. If that fails,
    /// changes of resources are rejected, so that they do not use it up.
    async fn reserve_space(&self) -> Result<()> {
        let space = Arc::clone(&self.disk.space);
        let reserved = tokio::task::spawn_blocking(move || space.reserve()).await;
        if matches!(reserved, Ok(Ok(()))) { Ok(()) } else { Err(disk_space::full()) }
    }

    /// A linearizable read of the catalog. A newly elected leader may not have applied all committed entries
    /// yet.
    ///
    /// While a write is blocked on a full disk, all of Raft is blocked, and no confirmation would come. If
    /// this node is the only voter, it then returns its catalog without one, as it is its own quorum.
    pub(super) async fn confirmed(&self) -> Result<Arc<Catalog>> {
        tokio::select! {
            biased;
            () = self.disk.space.filled(), if self.is_own_quorum() => Ok(self.catalog()),
            confirmed = self.confirmed_by_quorum() => confirmed,
        }
    }

    fn is_own_quorum(&self) -> bool {
        self.leads() && self.voter_sets().iter().all(|voters| voters.iter().eq([&self.me.id]))
    }

    async fn confirmed_by_quorum(&self) -> Result<Arc<Catalog>> {
        // `ReadIndex` counts only responses to messages sent after this call, so it relies on no clock.
        let fresh = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(CONFIRM_TIMEOUT);
        match timeout(COMMIT_TIMEOUT, self.raft.ensure_linearizable(fresh)).await {
            Ok(Ok(_)) => Ok(self.catalog()),
            Ok(Err(RaftError::Fatal(fatal))) => Err(failed(fatal)),
            Ok(Err(RaftError::APIError(error))) => Err(Error::unavailable(format!(
                "no quorum of the control group confirms its leader: {error}"
            ))),
            Err(_) => Err(Error::deadline("the control group has not confirmed its leader in time")),
        }
    }

    /// Appends a submission to the Raft log without further checks, and waits for its response.
    async fn write(&self, submission: Submission) -> Outcome {
        let outcome = self.write_once(submission.clone()).await;
        if !matches!(outcome, Outcome::Elsewhere(..)) {
            return outcome;
        }

        // openraft rejects a write unless a majority has responded within the lease of 300 ms. One slow fsync
        // is enough for that, as is an election just won. A confirmation renews the lease.
        match self.confirmed().await {
            Ok(_) => self.write_once(submission).await,
            Err(_) => outcome,
        }
    }

    async fn write_once(&self, submission: Submission) -> Outcome {
        let written = tokio::select! {
            written = timeout(COMMIT_TIMEOUT, self.raft.client_write(Payload(submission))) => written,
            () = self.disk.space.filled() => {
                let hint = "free some space there: the change is then applied, unless the node stops first";
                return Outcome::Unknown(disk_space::full().hint(hint));
            }
        };

        match written {
            Ok(Ok(written)) => Outcome::Applied {
                index: written.log_id.index,
                response: written
                    .data
                    .unwrap_or_else(|| Err(Error::internal("the control group returned no response"))),
            },
            // openraft returns this error only before it appends the entry.
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                let error = Error::unavailable(format!(
                    "node {} does not lead a quorum of the control group",
                    self.me.id
                ));
                Outcome::Elsewhere(forward.leader_id.map(NodeId), error)
            }
            // A command that has reached the log may still be committed after a loss of leadership.
            Ok(Err(RaftError::APIError(error))) => Outcome::Unknown(Error::unavailable(format!(
                "the control group failed to commit the change: {error}"
            ))),
            Ok(Err(RaftError::Fatal(fatal))) => Outcome::Unknown(failed(fatal)),
            Err(_) => {
                Outcome::Unknown(Error::deadline("a quorum of the control group has not answered in time"))
            }
        }
    }
}

/// Adds a hint to the error of a command whose outcome stays unknown.
fn in_doubt(error: Error) -> Error {
    match error.hint {
        Some(_) => error,
        None => error.hint("the change may still be applied: check whether it was before you retry"),
    }
}

/// Whether the command removes a node or a replica because its proposer does not hear from it.
fn blames_silence(command: &Command) -> bool {
    match command {
        Command::FailNode { .. } => true,
        Command::Configure(changes) => {
            changes.iter().any(|change| matches!(change.step, Step::Remove { .. }))
        }
        _ => false,
    }
}

/// Whether the command changes the definitions of data and its processing, such as maps and models, as
/// opposed to nodes, placement, users or jobs. Only such commands pass the admission check, and must leave
/// the disk reserve alone.
fn is_metadata(command: &Command) -> bool {
    match command {
        Command::Apply(_) | Command::Delete { .. } => command.changes_data_resources(),
        Command::AddModel { .. }
        | Command::RemoveModel { .. }
        | Command::AddProcessor { .. }
        | Command::RemoveProcessor { .. }
        | Command::Rollout(_)
        | Command::Review(_)
        | Command::ForgetRevisions { .. }
        | Command::SetReference { .. }
        | Command::Restore(_) => true,
        // This command changes nothing, and exists for the upgrade test.
        #[cfg(feature = "next-release")]
        Command::Canary => false,
        Command::Found(_)
        | Command::RecordUser(_)
        | Command::OpenBackup { .. }
        | Command::CloseBackup(_)
        | Command::EndBackup { .. }
        | Command::Archive { .. }
        | Command::StartNode { .. }
        | Command::FailNode { .. }
        | Command::ReturnNode { .. }
        | Command::DrainNode { .. }
        | Command::BeginRestart(_)
        | Command::EndRestart(_)
        | Command::FailDisk { .. }
        | Command::RestoreDisk { .. }
        | Command::SetLinkFault { .. }
        | Command::ForgetNode { .. }
        | Command::Lead
        | Command::Upgrade(_)
        | Command::Configure(_)
        | Command::ResetLost { .. }
        | Command::Resolve(_)
        | Command::ResetTime
        | Command::Freeze { .. }
        | Command::Unfreeze { .. }
        | Command::StartJob(_)
        | Command::BeginPurge { .. }
        | Command::EnforcePurge(_)
        | Command::Job(..)
        | Command::RotateToken { .. }
        | Command::RevokeUser { .. }
        | Command::AddAuthority { .. }
        | Command::SwitchAuthority
        | Command::Connector(_)
        | Command::GrantSessions { .. } => false,
    }
}

fn check_size(submission: &Submission) -> Result<()> {
    let bytes = serde_json::to_vec(submission)
        .map_err(|error| Error::internal(format!("failed to encode a command: {error}")))?
        .len();
    if bytes > MAX_COMMAND_BYTES {
        return Err(Error::invalid(format!("the definition is too large: {bytes} bytes"))
            .hint(format!("the limit is {MAX_COMMAND_BYTES} bytes")));
    }
    Ok(())
}
