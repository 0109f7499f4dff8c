//! The messages between the primaries of different partitions: reads of context, and deliveries of events
//! (protocol rules 59 to 65, 92 and 93).

use bytes::Bytes;
use embergrid_base::mutant::Mutant;
use embergrid_definitions::{enrich::SectionEvent, rolling::RowId};
use embergrid_types::{
    CatalogVersion, Epoch, Generation, Key, KeyKind, MapId, Position, RowVersion, SchemaId, Seq, Timestamp,
    Turn,
};
use serde::{Deserialize, Serialize};

use crate::{
    partition::replica::positions::Monotonic,
    store::{Parts, Record},
};

/// A message from one partition to another, or to itself. It may be lost, duplicated or reordered. A primary
/// that cannot answer a request now ignores it, and the sender repeats it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Exchange {
    /// Asks for the values of one section.
    Read(Box<Read>),
    /// The answer to a read.
    Values {
        /// The read.
        id: ReadId,
        /// A packed row that has only the values; none if there will be none.
        row: Option<Bytes>,
    },
    /// The answer to a read whose looked-up values have this many bytes, which it does not allow.
    TooLong(ReadId, usize),
    /// Says that a read has arrived, and waits for its turn.
    Held(ReadId),
    /// Gives up a turn for which no read will come.
    Skip(Turn),
    /// Asks which of these rows of a map, whose events are pending at the sender, are still in flight.
    Inquire(MapId, Vec<RowId>),
    /// The rows of an inquiry whose events will be delivered.
    Confirm(MapId, Vec<RowId>),
    /// Hands over the oldest events of an outbox that the receiver has not acknowledged.
    Deliver(Delivery),
    /// Acknowledges a delivery: its events are committed.
    Delivered {
        /// The map.
        map: MapId,
        /// The number of the last event.
        upto: Position,
    },
}

/// Names the read of one section for one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadId {
    /// The generation and the epoch in which the write began to read. They fence off the answers to an
    /// earlier primary.
    pub began: (Generation, Epoch),
    /// The catalog version then. A write that starts over at a cut-over ignores the answers to its first
    /// attempt.
    pub catalog: CatalogVersion,
    /// The primary's number for the write.
    pub operation: u64,
    /// The number of the section.
    pub section: u8,
    /// Whether the read wants no values: with `read_by`, a row counts for another entity than the one that it
    /// reads.
    pub only_announces: bool,
}

/// A request for the values of one section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Read {
    /// It comes back with the answer.
    pub id: ReadId,
    /// The map that is written.
    pub map: MapId,
    /// The schema that the receiver must know.
    pub schema: SchemaId,
    /// The key of the window state, or of the row of the other map.
    pub key: Key,
    /// The event time of the row.
    pub at: Timestamp,
    /// Window features that were added after this schema are not read.
    pub ready: SchemaId,
    /// The row that is written, if the section compares its values.
    pub row: Option<Record>,
    /// Whether it counts pending events. A dry run does not.
    pub counts_pending: bool,
    /// The row's event for this window state, if it has one.
    pub announcement: Option<Announcement>,
    /// The reading row's turn, if other rows of its batch share the window state.
    pub turn: Option<Turn>,
    /// Whether it has stopped waiting for the turns before its own.
    pub is_overdue: bool,
    /// The most bytes of texts that a lookup may answer with (protocol rule 111).
    pub max_bytes: usize,
}

impl Read {
    /// About how many bytes it takes beside its own.
    pub(crate) fn payload(&self) -> usize {
        let event = self.announcement.as_ref().map_or(0, |announcement| announcement.event.len());
        self.key.packed().len() + self.row.as_ref().map_or(0, Record::size) + event
    }
}

/// An admitted event, sent ahead of its delivery.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Announcement {
    /// The event's row.
    pub row: RowId,
    /// The epoch in which the sender became the primary.
    pub tenure: Epoch,
    /// The lowest [number](OutboxEvent::number) that it can get: the position of the sender's next entry.
    pub earliest: Position,
    /// The packed event.
    pub event: Vec<u8>,
}

impl Announcement {
    /// Whether it may be of the event of its row with this number. A later announcement of the same primary
    /// is of a row that was removed and written again. That of a later primary may be a retry, which is void
    /// if the first attempt commits after all.
    pub(crate) fn may_be(&self, number: Position) -> bool {
        self.earliest <= number
            || (self.earliest.generation == number.generation && self.tenure > number.epoch)
    }
}

/// Events of one map, from one partition for another.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Delivery {
    /// The map.
    pub map: MapId,
    /// The catalog version that the receiver must have cut over to.
    pub catalog: CatalogVersion,
    /// The generation and the epoch of the sender. They fence off the announcements of earlier primaries.
    pub sent_in: (Generation, Epoch),
    /// The events, oldest first. Those of one entry are never split.
    pub events: Vec<OutboxEvent>,
}

/// An event as a record of the [outbox](MapId::outbox).
///
/// ```text
/// key     bytes: the position of the entry that wrote it: generation (4), epoch (8), seq (8); its index in that entry (4); its row (8)
/// value   section (1); the length of the entity's packed key (2), and that key; the packed event
/// ```
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct OutboxEvent(pub Record);

/// The bytes of a packed position.
pub(crate) const POSITION_BYTES: usize = 20;

impl OutboxEvent {
    /// The `index`-th event of the entry at `position`.
    pub(crate) fn new(position: Position, index: u32, row: RowId, event: &SectionEvent) -> Self {
        const ROW_AT: usize = 1 + POSITION_BYTES + size_of::<u32>();
        let mut key = [KeyKind::Bytes as u8; ROW_AT + size_of::<RowId>()];
        key[1..=POSITION_BYTES].copy_from_slice(position.pack().as_ref());
        key[1 + POSITION_BYTES..ROW_AT].copy_from_slice(&index.to_be_bytes());
        key[ROW_AT..].copy_from_slice(&row.0.to_le_bytes());
        let entity = event.entity.packed();
        let value =
            [&[event.section], &(entity.len() as u16).to_le_bytes()[..], entity, &event.event].concat();
        let row_version = RowVersion(position.seq.0);
        OutboxEvent(Record::new(&Parts { row_version, ..Parts::of(&key, &value) }))
    }

    /// Its number: the position of the entry that wrote it.
    #[inline]
    pub fn number(&self) -> Position {
        self.0.key().get(1..).and_then(Position::unpack).unwrap_or_default()
    }

    /// The row that it is an event of.
    pub fn row(&self) -> RowId {
        RowId(self.0.key().last_chunk().map_or(0, |id| u64::from_le_bytes(*id)))
    }

    /// The number of the section, the packed key of the entity, and the packed event. None if the record is
    /// malformed.
    pub fn parts(&self) -> Option<(u8, &[u8], &[u8])> {
        let (&[section, low, high], rest) = self.0.value().split_first_chunk()?;
        let (entity, event) = rest.split_at_checked(u16::from_le_bytes([low, high]).into())?;
        Some((section, entity, event))
    }
}

/// The number of an event. It is packed so that the order of the bytes is that of the positions.
impl Monotonic for Position {
    fn is_above(&self, mark: &Self) -> bool {
        if Mutant::MarksWithoutGeneration.is_on() { self.seq > mark.seq } else { self > mark }
    }

    fn pack(&self) -> impl AsRef<[u8]> {
        let mut packed = [0; POSITION_BYTES];
        packed[..4].copy_from_slice(&self.generation.0.to_be_bytes());
        packed[4..12].copy_from_slice(&self.epoch.0.to_be_bytes());
        packed[12..].copy_from_slice(&self.seq.0.to_be_bytes());
        packed
    }

    fn unpack(packed: &[u8]) -> Option<Position> {
        let (generation, rest) = packed.split_first_chunk()?;
        let (epoch, rest) = rest.split_first_chunk()?;
        Some(Position {
            generation: Generation(u32::from_be_bytes(*generation)),
            epoch: Epoch(u64::from_be_bytes(*epoch)),
            seq: Seq(u64::from_be_bytes(*rest.first_chunk()?)),
        })
    }
}

impl Exchange {
    /// About how many bytes it takes on the wire, beside its own.
    pub(crate) fn payload(&self) -> usize {
        match self {
            Exchange::Read(read) => size_of::<Read>() + read.payload(),
            Exchange::Inquire(_, rows) | Exchange::Confirm(_, rows) => size_of_val(&**rows),
            Exchange::Values { row, .. } => row.as_ref().map_or(0, Bytes::len),
            Exchange::Deliver(delivery) => delivery.events.iter().map(|event| event.0.size()).sum(),
            Exchange::TooLong(..) | Exchange::Held(_) | Exchange::Skip(_) | Exchange::Delivered { .. } => 0,
        }
    }
}
