//! The state machine of one replica: inputs and the time in, effects out.
//!
//! [`Core`] hands each input to the replica's present `role`. The other files add its methods for links
//! (`attached`), for disks (`durable`) and for its status (`account`), and its `prefetch` and `invariants`. A
//! `dormant` state is one without a role, with which a core may begin.

pub(super) mod account;
pub(super) mod attached;
pub(super) mod dormant;
mod durable;
mod invariants;
pub(super) mod prefetch;
pub(super) mod role;

use std::{collections::BTreeMap, sync::Arc};

use embergrid_catalog::Configuration;
use embergrid_types::{CatalogVersion, JoinId, KeyUser, MapId, Now, PartitionId, Position};

use self::role::{Role, RoleKind, not_primary};
use crate::{
    partition::{
        delivery::outbox::Backlog,
        limits::Limits,
        lookup_memory::LookupMemory,
        messages::{
            effect::Effect,
            frame::{Body, Frame},
            input::Input,
        },
        primary::{Primary, PrimaryState},
        replica::{log::Log, state::ReplicaState},
        replication::{
            env::ReplicaEnv,
            follow::{Follower, Learner},
            phase::Phase,
        },
        timing::Timing,
        upkeep::eviction::{Evicted, Eviction},
        view::View,
    },
    store::{Reader, Writer},
};

/// The parameters of a new [`Core`].
#[derive(Clone, Debug)]
pub struct Setup {
    /// The partition.
    pub partition: PartitionId,
    /// The number of partitions of the cluster.
    pub partitions: u16,
    /// Its present configuration.
    pub configuration: Arc<Configuration>,
    /// The join id of this replica.
    pub me: JoinId,
    /// Limits of its memory.
    pub limits: Limits,
    /// Timeouts and intervals.
    pub timing: Timing,
    /// Seed of the store's hash function. It determines the order of scans and nothing else.
    pub seed: u64,
}

impl Setup {
    /// All replicas of a generation begin at the same position, whenever they begin.
    fn empty_state(&self) -> ReplicaState {
        let store = Writer::new(self.me, self.configuration.epoch, self.seed);
        ReplicaState::new(self.configuration.first_position(), store, &self.limits)
    }
}

/// One replica of one partition.
///
/// It starts empty, at catalog version 0 and without a lease. Hand it an [`Input::View`] at first and after
/// every change of the catalog, and each [`Input::Lease`] of the control leader, which counts while the
/// replica is the only one in sync. After the inputs of a tick, call [`Core::flush`]. At
/// [`Core::next_deadline`], hand in [`Input::Tick`].
pub struct Core {
    pub(crate) env: ReplicaEnv,
    pub(crate) state: ReplicaState,
    pub(crate) role: Role,
}

impl Core {
    /// An empty replica that keeps nothing on disk.
    pub fn new(setup: Setup) -> Self {
        let state = setup.empty_state();
        let mut core = Core::with_state(setup, state, 0);
        if let Some(mut primary) = core.primary() {
            // There is nothing to commit and no previous primary, so this has no effects.
            primary.take_over(&mut Vec::new());
        }
        core
    }

    fn with_state(setup: Setup, mut state: ReplicaState, granted_until_us: u64) -> Self {
        let Setup { partition, partitions, configuration, me, limits, timing, .. } = setup;
        let role_kind = RoleKind::of(&configuration, me);
        let env = ReplicaEnv {
            partition,
            partitions,
            me,
            configuration,
            limits,
            timing,
            publishes: true,
            latest: Arc::default(),
            granted_until_us,
            control_lease_us: 0,
            full: Arc::default(),
            full_partitions: Arc::default(),
            full_disks: Arc::default(),
            keys: Default::default(),
            lookup_memory: None,
            fenced: 0,
            now: Now::default(),
        };
        let role = match role_kind {
            RoleKind::Primary => Role::Primary(Box::new(PrimaryState::begin(&env, &mut state))),
            RoleKind::Backup => Role::Backup(Follower::new(state.committed().seq)),
            RoleKind::Learner => Role::Learner(Learner::new()),
            RoleKind::Outside => Role::Outside,
        };
        Core { env, state, role }
    }

    /// Sets the budget in which writes reserve their long looked-up values.
    pub(crate) fn set_lookup_memory(&mut self, memory: Option<Arc<dyn LookupMemory>>) {
        self.env.lookup_memory = memory;
    }

    /// Handles one input. Appends the effects, in order.
    pub fn handle(&mut self, now: Now, input: Input, effects: &mut Vec<Effect>) {
        self.env.now = now;
        self.checked(|core| core.dispatch(input, effects));
    }

    #[inline]
    fn dispatch(&mut self, input: Input, effects: &mut Vec<Effect>) {
        let input = match input {
            Input::Frame(frame) => return self.handle_frame(frame, effects),
            Input::Configuration(configuration) => return self.configure(configuration, effects),
            Input::Full(nodes) => {
                self.env.full = nodes;
                return;
            }
            Input::FullPartitions(partitions) => {
                self.env.full_partitions = partitions;
                return;
            }
            Input::Keys(limit) => {
                self.env.keys = limit;
                return;
            }
            Input::FullDisks(nodes) => {
                self.env.full_disks = nodes;
                return;
            }
            Input::Written(receipt) => {
                self.state.persistence.confirm(receipt);
                Input::Written(receipt)
            }
            Input::View(view) => {
                if view.version <= self.env.latest.version {
                    return;
                }
                self.env.latest = view.clone();
                Input::View(view)
            }
            Input::Lease { until_us } => {
                self.env.control_lease_us = until_us;
                Input::Lease { until_us }
            }
            input => input,
        };
        match self.primary() {
            Some(mut primary) => primary.handle(input, effects),
            None => self.decline(&input, effects),
        }
    }

    /// Turns [`Effect::Publish`] on or off. It is on at first, and costs the unpacking of each entry.
    pub fn set_publishing(&mut self, is_on: bool) {
        self.env.publishes = is_on;
    }

    /// Has a primary that serves remove rows of a cache, in one entry. Other replicas remove none.
    pub fn evict(&mut self, now: Now, eviction: Eviction, effects: &mut Vec<Effect>) -> Evicted {
        self.env.now = now;
        self.primary().map(|mut primary| primary.evict(eviction, effects)).unwrap_or_default()
    }

    /// Ends a tick: appends the frames and proposals that are due. Call it once after many [`Core::handle`].
    pub fn flush(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.env.now = now;
        self.checked(|Core { env, state, role }| match role {
            Role::Primary(primary) => Primary { env, state, primary }.flush(effects),
            Role::Backup(follower) => follower.flush(env, state, effects),
            Role::Learner(learner) => learner.flush(env, state, effects),
            Role::Outside => {}
        });
    }

    /// Whether [`Core::flush`] could have an effect.
    pub fn is_to_flush(&self) -> bool {
        match &self.role {
            Role::Primary(primary) => primary.peers.is_one_detached() || primary.has_deliveries(),
            Role::Backup(follower) => follower.has_to_flush(),
            Role::Learner(learner) => learner.has_to_flush(),
            Role::Outside => false,
        }
    }

    /// When to hand in [`Input::Tick`] and to flush at the latest, on the clock of `mono_us`.
    pub fn next_deadline(&self) -> Option<u64> {
        match &self.role {
            _ if self.state.persistence.has_writes() => Some(0),
            Role::Primary(primary) => primary.next_deadline(&self.env, &self.state),
            _ => None,
        }
    }

    /// The only timer that a context read can start, and so the only way in which it changes
    /// [`Core::next_deadline`].
    pub(crate) fn deadline_of_reads(&self) -> Option<u64> {
        match &self.role {
            Role::Primary(primary) => primary.maintenance.in_flight.sweep_us,
            _ => None,
        }
    }

    fn handle_frame(&mut self, frame: Frame, effects: &mut Vec<Effect>) {
        if !self.env.admits(&frame) {
            self.env.fenced += 1;
            return;
        }
        self.unpack_tail();
        match frame.body {
            Body::Beacon { sent_us, .. } => {
                self.env.grant();
                self.env.tell_primary(Body::Lease { sent_us }, effects);
            }
            Body::Survey { end } => return self.answer_survey(end, effects),
            _ => {}
        }
        let Core { env, state, role } = self;
        match role {
            Role::Primary(primary) => {
                Primary { env, state, primary }.handle_frame(frame.from, frame.body, effects);
            }
            Role::Backup(follower) => follower.handle(frame.body, env, state, effects),
            Role::Learner(learner) => learner.handle(frame.body, env, state, effects),
            Role::Outside => {}
        }
    }

    /// Refuses an input that only a primary can handle. The end of a session is remembered for a later
    /// primary.
    fn decline(&mut self, input: &Input, effects: &mut Vec<Effect>) {
        let error = || not_primary(self.env.partition, &self.env.configuration);
        effects.push(match input {
            Input::Request(request) => Effect::Reply { origin: request.origin, answer: Err(error()) },
            Input::Job(batch) => Effect::WorkReply(batch.origin, Err(error())),
            Input::Source(origin, _) => Effect::WorkReply(*origin, Err(error())),
            Input::EndSession(session) => return self.state.leave_session(*session),
            _ => return,
        });
    }

    pub(crate) fn primary(&mut self) -> Option<Primary<'_>> {
        let Core { env, state, role } = self;
        match role {
            Role::Primary(primary) => Some(Primary { env, state, primary }),
            _ => None,
        }
    }

    /// The partition.
    pub fn partition(&self) -> PartitionId {
        self.env.partition
    }

    /// The configuration that the replica has adopted.
    pub fn configuration(&self) -> &Arc<Configuration> {
        &self.env.configuration
    }

    /// The replica's role.
    pub fn role_kind(&self) -> RoleKind {
        match self.role {
            Role::Primary(_) => RoleKind::Primary,
            Role::Backup(_) => RoleKind::Backup,
            Role::Learner(_) => RoleKind::Learner,
            Role::Outside => RoleKind::Outside,
        }
    }

    /// Whether it is a primary that has completed its take-over.
    pub fn is_serving(&self) -> bool {
        matches!(&self.role, Role::Primary(primary) if primary.phase == Phase::Serving)
    }

    /// A reader of the committed rows. It is valid for this tenure of the primary, while there is a lease:
    /// ask for another one after every [`Input::Configuration`].
    pub fn reader(&self) -> Reader {
        self.state.store.reader()
    }

    /// The position of the last committed entry.
    pub fn position(&self) -> Position {
        self.state.committed()
    }

    /// The position of the last entry, committed or not.
    pub fn end(&self) -> Position {
        self.state.end()
    }

    /// The last purge that it has applied.
    pub fn purged(&self) -> CatalogVersion {
        self.state.purge.enforced()
    }

    /// The retained log of committed entries.
    pub fn log(&self) -> &Log {
        &self.state.log
    }

    /// The catalog that a primary resolves operations by; at other replicas, the latest that the node has.
    pub fn view(&self) -> &Arc<View> {
        match &self.role {
            Role::Primary(primary) => &primary.view,
            _ => &self.env.latest,
        }
    }

    /// Operations between admission and reply.
    pub fn under_way(&self) -> usize {
        match &self.role {
            Role::Primary(primary) => primary.in_progress(),
            _ => 0,
        }
    }

    /// The bytes of all committed rows, and of the answers of idempotency keys: what counts against the
    /// memory limit.
    pub fn row_bytes(&self) -> u64 {
        self.state.store.bytes() + self.key_bytes()
    }

    /// The bytes of the committed rows of one map.
    pub fn bytes_of(&self, map: MapId) -> u64 {
        self.state.store.bytes_of(map)
    }

    /// About how many bytes idempotency keys and their answers take.
    pub fn key_bytes(&self) -> u64 {
        self.state.sessions.keyed_bytes() as u64
    }

    /// The bytes of each user's idempotency keys.
    pub fn key_bytes_by_user(&self) -> &BTreeMap<KeyUser, usize> {
        self.state.sessions.keyed_bytes_by_user()
    }

    /// About how many bytes the answers take that are kept for the retries of SDK sessions.
    pub fn answer_bytes(&self) -> usize {
        self.state.sessions.bytes()
    }

    /// Stored rows that lack a score they should have. Zero unless this replica is the primary.
    pub fn unscored(&self) -> usize {
        match &self.role {
            Role::Primary(primary) => primary.unscored(),
            _ => 0,
        }
    }

    /// The committed events that wait for their delivery to other partitions. None unless this replica is the
    /// primary.
    pub fn backlog(&self) -> Backlog {
        match &self.role {
            Role::Primary(primary) => primary.backlog(self.env.now.mono_us),
            _ => Backlog::default(),
        }
    }

    /// Whether it is known to lack no committed entry. After a start from disk it is not, until others have
    /// shown it.
    pub fn is_verified(&self) -> bool {
        self.state.is_verified
    }

    /// The end of the leases that it has granted, on the clock of `mono_us`. Unless it is handed the role, it
    /// does not serve before.
    pub fn granted_until_us(&self) -> u64 {
        self.env.granted_until_us
    }

    /// A checksum over all committed rows: equal on replicas that have applied the same entries.
    pub fn checksum(&self) -> u64 {
        self.state.store.checksum()
    }

    /// Whether it is a primary whose backups hold different rows, and nobody can say which are right.
    pub fn differs(&self) -> bool {
        matches!(&self.role, Role::Primary(primary) if primary.comparison.is_inconclusive)
    }

    /// Frames that were dropped because they were of another epoch, or of an unknown replica.
    pub fn fenced(&self) -> u64 {
        self.env.fenced
    }
}
