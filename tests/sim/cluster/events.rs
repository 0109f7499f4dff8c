//! What can happen.

use embergrid_core::{
    feed::{Delivery, SubscriberId},
    partition::WorkReply,
    store::{Reader, Record},
    worker::{Forward, Input, supervision},
};
use embergrid_types::{Error, Generation, Incarnation, Key, MapId, NodeId, PartitionId, SessionId};

use super::{
    channel::{ChannelId, Packet},
    control::{Answer, Asked, Asker},
    draft::{Reply, Sent, What},
    faults::{Flap, Swap},
    oracle::reads::Expected,
    process::Message,
    stream::{StreamEvent, StreamId},
    target::Transaction,
};

pub(crate) enum Event {
    /// Something reaches a node, whichever start of it is there.
    Arrives(NodeId, Arrival),
    /// Something happens within one start of a node.
    Within(NodeId, Incarnation, Inner),
    Control(ControlEvent),
    Client(usize, ClientEvent),
    Stream(StreamId, StreamEvent),
    Subscriber(usize, SubscriberEvent),
    /// A process begins.
    PowerOn(NodeId),
    /// It asks for its start to be recorded.
    Start {
        node: NodeId,
        life: u64,
    },
    /// Its node starts, as recorded in the log at an index.
    Boot {
        node: NodeId,
        life: u64,
        incarnation: Incarnation,
        index: usize,
    },
    /// By number.
    Trouble(u32),
    /// A partition gets another primary.
    Swap(Swap),
    /// A process ends, for so long.
    Crash {
        node: NodeId,
        back_us: u64,
    },
    /// A process that drains ends when nobody needs it any more, or at that time; and for so long.
    Stop {
        node: NodeId,
        life: u64,
        until_us: u64,
        back_us: u64,
    },
    /// A node whose streams hang is cut off, in a way that falls out by that roll.
    Strand {
        node: NodeId,
        roll: u64,
        for_us: u64,
    },
    /// Two nodes hear each other no longer.
    Part {
        a: NodeId,
        b: NodeId,
        for_us: u64,
    },
    /// A full disk has free space again.
    FreeDisk(NodeId),
    /// Cuts end.
    Mend,
    /// A link that flaps changes.
    Flap(Flap),
    /// Another leader of the control group is elected.
    Elect,
    /// The weather clears.
    Clear,
    Operator,
    /// The operator and the guards look at the candidates.
    Rollout,
    /// Update jobs take their next steps.
    Update,
    /// The operator of erasures and their passes take a turn.
    Erase,
    /// The archivers take a turn.
    Archive,
    /// The operator who changes a definition, and the passes of its jobs, take a turn.
    Alter,
    /// The operator of backups takes the next step.
    Backup,
    /// The job that backfills features has its turn.
    Backfill(PartitionId),
    /// The topic gets records.
    Produce,
    /// A commit reaches the target of the sink with that index.
    Transaction(usize, Transaction),
}

/// What comes over the network.
pub(crate) enum Arrival {
    Post(Message),
    /// The messages of a channel that are due.
    Ordered(ChannelId),
    /// A message of a worker that keeps no order with others.
    Unordered(ChannelId, Packet),
    Heard(supervision::Message),
    /// What another node passes on.
    Passed(Batch),
    /// What another node had taken for its own, until it handed over its role. It waits here for the
    /// placement, until then. Its reply address is the slot under which its answer is owed.
    Forwarded {
        from: NodeId,
        forwarded: Forward,
        until_us: u64,
    },
    /// A source's batch, and the generation that its partition had when the reader began.
    Records(Input, Generation),
}

/// Operations of a session that another node is to carry out.
pub(crate) struct Batch {
    pub(crate) number: u64,
    pub(crate) from: NodeId,
    pub(crate) session: SessionId,
    pub(crate) acknowledged_below: u64,
    pub(crate) ops: Vec<Sent>,
}

/// A read that a node carries out.
#[derive(Clone)]
pub(crate) struct Read {
    /// Under which its answer is owed.
    pub(crate) slot: u64,
    pub(crate) partition: PartitionId,
    pub(crate) map: MapId,
    pub(crate) key: Key,
}

/// What happens within a node.
pub(crate) enum Inner {
    Work,
    Wake(u64),
    SupervisorTick(u64),
    Beat,
    /// The workers send heartbeats to their subscribers.
    Heartbeat,
    /// The next request of a subscriber's session arrives.
    FeedRequest(SubscriberId),
    /// The threads of the storage have a turn.
    Disk,
    /// The sync ends that the worker waits for.
    Synced,
    Post(Message),
    /// The row is looked up.
    Look {
        read: Read,
        reader: Reader,
    },
    /// And only then the clock.
    Check {
        read: Read,
        reader: Reader,
        found: Option<Record>,
        expected: Expected,
    },
    /// A proposal is answered, as of a length of the log, which must be here by then.
    Answer {
        by: Asker,
        answer: Answer,
        index: usize,
        until_us: u64,
    },
    Confirmed {
        round: u64,
        confirmed: bool,
        index: usize,
    },
    TakeLead {
        term: u64,
    },
    Deposed,
    /// Whether the session of a stream can be taken up.
    Greet {
        stream: StreamId,
        until_us: u64,
    },
    /// Whether there is news of the primaries for a client.
    TellPlaces(StreamId),
    /// A batch that was passed on comes back, or is lost.
    Returned {
        batch: u64,
        replies: Vec<Reply>,
    },
    Lost {
        batch: u64,
    },
    /// What was forwarded is answered.
    Paid {
        slot: u64,
        answer: Result<What, Error>,
    },
    /// The tasks of connectors have a turn.
    Connectors,
    /// The call of a source is answered.
    Called {
        tag: u64,
        answer: Result<WorkReply, Error>,
    },
}

/// What happens within the control group.
pub(crate) enum ControlEvent {
    /// A proposal reaches whoever leads.
    Propose(Box<Asked>),
    /// A majority has it.
    Commit { number: u64, term: u64 },
    /// Whether the leader is well, and who is behind.
    Look,
    /// A node applies what is committed.
    Learn(NodeId),
    /// Whether a node leads.
    Evaluate { node: NodeId, incarnation: Incarnation, round: u64 },
}

pub(crate) enum ClientEvent {
    Think,
    /// The clock of that connection.
    Tick(u64),
    /// That connection opens a stream to a node.
    Reach(u64, NodeId),
    /// That connection looks for any node, at a place in the list of addresses.
    Seek(u64, usize),
}

pub(crate) enum SubscriberEvent {
    /// A client looks for a node to subscribe at.
    Connect,
    /// The subscription with that number opens the parts that are due.
    Retry(u64),
    /// It checks for silent parts.
    Check(u64),
    /// It learns that a session with a node has ended.
    Disconnected(u64, NodeId),
    /// A delivery from a node arrives in the session with that id.
    Delivery(NodeId, SubscriberId, Delivery),
}
