//! Identifiers. Each is a newtype, so that they cannot be confused.
//!
//! The *control group* is the Raft group that replicates the cluster's metadata. A *partition* is a share of
//! the keys, with a log of entries and a *configuration* that says which nodes hold its replicas.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
        #[serde(transparent)]
        #[schemars(inline, description = "")]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

/// A node: random at its first start, kept in its data directory. Written with 16 hexadecimal digits
/// everywhere.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

id!(
    /// One start of a node, counted by the control group.
    Incarnation(u64)
);
id!(
    /// One addition of a replica to a partition; replica state and peer frames are keyed by it.
    JoinId(u64)
);
id!(
    /// A map; never reused, so an entry of a dropped map cannot reach its namesake.
    MapId(u32)
);
id!(
    /// One version of a map's schema; rows carry it.
    SchemaId(u32)
);
id!(
    /// A binding, which ties a model to a map; never reused.
    BindingId(u32)
);
id!(
    /// A job, counted from 1; never reused.
    JobId(u32)
);
id!(
    /// A source or a sink; never reused.
    ConnectorId(u64)
);
id!(
    /// A split: an ordered part of a source connector's input, such as a file. Never reused.
    SplitId(u64)
);
id!(
    /// A partition: 0..partition count, which is fixed when the cluster is founded.
    PartitionId(u16)
);
id!(
    /// Rises when an operator resets a lost partition.
    Generation(u32)
);
id!(
    /// Rises with every configuration of a partition.
    Epoch(u64)
);
id!(
    /// Counts the entries of a partition from 1. May recur after a truncation; a [`Position`] never does.
    Seq(u64)
);
id!(
    /// The seq of the entry that last wrote the row. Scores alone do not change it.
    RowVersion(u64)
);
id!(
    /// The version of the cluster's metadata; each command of the control group adds one.
    CatalogVersion(u64)
);
id!(
    /// The version of the cluster's placement: rises with its members, their configurations and the term.
    PlacementVersion(u64)
);
id!(
    /// Rises with every change of the cluster's jobs.
    JobsVersion(u64)
);
id!(
    /// Rises whenever a sink reports its position.
    ConnectorsVersion(u64)
);
id!(
    /// One period in which a leader of the control group supervises the cluster. Its commands from earlier terms
    /// are rejected.
    SupervisorTerm(u64)
);
id!(
    /// One session of an SDK client, from a block of ids that the control group has reserved in advance; or the
    /// [scope of an idempotency key](SessionId::of_key).
    SessionId(u64)
);
id!(
    /// The user and a hash of a request with an idempotency key, which tell its retries from other requests;
    /// 0 for the requests of SDK sessions.
    Fingerprint(u64)
);
id!(
    /// The user that the memory of an idempotency key is charged to: the low bits of its id, or 0 without
    /// one.
    KeyUser(u16)
);

impl SessionId {
    /// The bit that is set in the ids of idempotency keys. No reserved block of session ids reaches it.
    const KEYED: u64 = 1 << 63;

    /// The session that keeps the answers of an idempotency key, from a hash of the key and its scope
    /// (protocol rule 85).
    pub fn of_key(hash: u64) -> SessionId {
        SessionId(hash | Self::KEYED)
    }

    /// Whether it belongs to an idempotency key.
    pub fn is_keyed(self) -> bool {
        self.0 & Self::KEYED != 0
    }
}

impl Fingerprint {
    /// The fingerprint of a request with this hash. It names the user, so that every replica knows whose
    /// answer it keeps.
    pub fn new(user: KeyUser, hash: u64) -> Self {
        // The user takes the top 16 bits, and the hash the other 48.
        Fingerprint(u64::from(user.0) << 48 | hash >> 16)
    }

    /// The user who has made the request.
    pub fn user(self) -> KeyUser {
        KeyUser((self.0 >> 48) as u16)
    }
}

impl JoinId {
    /// Names no replica: ids are given from 1.
    pub const NOBODY: JoinId = JoinId(0);
}

impl JobId {
    /// Names no job: ids are given from 1.
    pub const NONE: JobId = JobId(0);
}

/// A position in a partition's log. Ordered by generation, then epoch, then seq; never recurs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    /// Rises when an operator resets a lost partition.
    pub generation: Generation,
    /// The configuration under which the entry was prepared.
    pub epoch: Epoch,
    /// The entry's number within the partition.
    pub seq: Seq,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.generation, self.epoch, self.seq)
    }
}

/// Names one request for ever, so that a retry finds the first answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId {
    /// The session that sent it.
    pub session: SessionId,
    /// Counts the session's requests from 1, over all partitions.
    pub number: u64,
}

/// A BLAKE3 digest: of a model's bytes, or of an access token.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Digest(pub [u8; 32]);

impl Digest {
    /// The digest of `bytes`.
    pub fn of(bytes: &[u8]) -> Self {
        Digest(*blake3::hash(bytes).as_bytes())
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A `MapId` also names the internal tables that belong to a map. The map's own id has the low 24 bits, the
/// next 7 name a part of the map, and the highest marks a hidden table.
///
/// A *window state* is the stored summary of the events of one entity, such as a card. A *section* is one
/// read from other partitions that the map's writes make, such as of the window states of merchants.
impl MapId {
    /// The most maps that a cluster ever creates.
    pub const MAX_MAPS: u32 = 1 << 24;
    /// The number of parts that can name a section; the four highest parts are other tables. Section numbers
    /// are never reused, so this bounds the sections of a map, retired ones included.
    pub const SECTION_NUMBERS: usize = 123;
    /// The ids from this one on name hidden tables: window states, outboxes, the watermarks of deliveries and
    /// of sources, and the positions of jobs.
    pub const HIDDEN: MapId = MapId(1 << 31);
    /// The table of the watermarks of all sources, the last offsets that a partition has applied. No map has
    /// the id 0.
    pub const WATERMARKS: MapId = Self::HIDDEN;
    /// The table of the positions of all update jobs.
    pub const JOB_POSITIONS: MapId = MapId(Self::HIDDEN.0 + Self::MAX_MAPS);
    const QUEUED_LABELS: u8 = 124;
    const UNARCHIVED_CHANGES: u8 = 125;
    const DELIVERY_WATERMARKS: u8 = 126;
    const OUTBOX: u8 = 127;

    /// The table in which a store keeps the window states of this map's entities, or of this section's.
    pub fn window_states(self) -> MapId {
        MapId(self.0 | Self::HIDDEN.0)
    }

    /// The id under which the window states of a section of this map's context are defined and changed.
    pub fn section(self, number: u8) -> MapId {
        self.part(number.min(Self::SECTION_NUMBERS as u8 - 1) + 1)
    }

    /// The table of this map's events that wait for their delivery to other partitions.
    pub fn outbox(self) -> MapId {
        self.part(Self::OUTBOX).window_states()
    }

    /// The table that holds, for each partition, the number of the last event of this map that was delivered
    /// from there. It also has the times of expired events.
    pub fn delivery_watermarks(self) -> MapId {
        self.part(Self::DELIVERY_WATERMARKS).window_states()
    }

    /// The table of the changes of this map's stored rows that its archive does not have yet.
    pub fn unarchived_changes(self) -> MapId {
        self.part(Self::UNARCHIVED_CHANGES).window_states()
    }

    /// The table of the labels that wait until their rows are recalled from this map's archive.
    pub fn queued_labels(self) -> MapId {
        self.part(Self::QUEUED_LABELS).window_states()
    }

    /// The hidden tables that a map may get only with their first record, and loses when it is dropped.
    pub fn lazy_tables(self) -> [MapId; 3] {
        [self.delivery_watermarks(), self.unarchived_changes(), self.queued_labels()]
    }

    /// Whether this is the [outbox](MapId::outbox) of a map.
    pub fn is_outbox(self) -> bool {
        self == self.outbox()
    }

    /// Whether backups have this table. [Outboxes](MapId::outbox) and
    /// [unarchived changes](MapId::unarchived_changes) refer to the log, and mean nothing in another cluster.
    pub fn is_backed_up(self) -> bool {
        !self.is_outbox() && self != self.unarchived_changes()
    }

    /// The same table or section of another map.
    pub fn with_owner(self, owner: MapId) -> MapId {
        MapId(self.0 - self.owner().0 + owner.0)
    }

    /// The map that this table or section belongs to.
    pub fn owner(self) -> MapId {
        MapId(self.0 % Self::MAX_MAPS)
    }

    fn part(self, part: u8) -> MapId {
        MapId(self.owner().0 + u32::from(part) * Self::MAX_MAPS)
    }
}
