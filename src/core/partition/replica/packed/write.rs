//! Packs log entries into bytes. The head of the parent module describes the format.
//!
//! For the network and the disk, a [`Packer`] copies every row into its buffer. For the retained log, which
//! stays in memory, it copies only short rows, and shares the others through reference-counted [`Handle`]s.

use embergrid_types::{Fingerprint, MapId, Position, RowVersion, codec};
use serde::Serialize;

use super::{Details, Handle, MAX_INLINE_BYTES, MAX_NUMBER_BYTES, flag, kind};
use crate::{
    partition::{
        replica::{
            entry::{Answered, Change, Entry},
            window_states::WindowChange,
        },
        request::Outcome,
    },
    store::Record,
};

/// An entry with at least this many changes is a bulk entry, such as those of jobs.
const BULK_CHANGES: usize = 16;

/// Appends packed entries to a buffer.
pub(crate) struct Packer<'a> {
    out: &'a mut Vec<u8>,
    /// The rows that are shared instead of copied. `None` if all rows are copied.
    handles: Option<&'a mut Vec<Handle>>,
    /// Whether the entry has so many changes that copies of its new rows would crowd other entries out of the
    /// retained log.
    is_bulk: bool,
}

/// The owner whose memory limit a shared row counts against.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ChargedTo {
    /// The store has the row too, so the handle takes next to no memory.
    Store,
    /// The store does not have the row, so the log keeps it alive.
    Log,
}

impl<'a> Packer<'a> {
    /// A packer that copies all rows.
    pub(crate) fn new(out: &'a mut Vec<u8>) -> Self {
        Packer { out, handles: None, is_bulk: false }
    }

    /// A packer that adds long rows to `handles`.
    pub(crate) fn with_handles(out: &'a mut Vec<u8>, handles: &'a mut Vec<Handle>) -> Self {
        Packer { out, handles: Some(handles), is_bulk: false }
    }

    /// Appends a complete entry.
    pub(crate) fn entry(&mut self, entry: &Entry) {
        self.entry_without_replaced(entry);
        if let Some(Change::Put { map, old: Some(old), .. }) = entry.changes.first() {
            self.replaced(*map, old);
        }
    }

    /// Appends an entry without the row that its first put replaces. That is for a backup which can find the
    /// row in its own store.
    pub(crate) fn entry_without_replaced(&mut self, entry: &Entry) {
        let Position { generation, epoch, seq } = entry.position;
        self.is_bulk = entry.changes.len() >= BULK_CHANGES;

        self.numbers([generation.0.into(), epoch.0, seq.0, entry.view.0, entry.changes.len() as u64]);
        for (index, change) in entry.changes.iter().enumerate() {
            self.change(change, index == 0);
        }

        self.numbers([entry.time.0.cast_unsigned()]);
        match &entry.answered {
            Some(answered) => self.answered(answered, entry),
            None => self.out.push(0),
        }
    }

    /// Completes an entry with the row that its first put replaces.
    pub(crate) fn replaced(&mut self, map: MapId, row: &Record) {
        self.row(map, row, ChargedTo::Log);
    }

    fn change(&mut self, change: &Change, is_first: bool) {
        // `stored` is the row that the change puts into the store. `unstored` is an old row or an event,
        // which the store does not keep.
        let (kind, map, stored, unstored) = match change {
            Change::Put { map, old: None, new } => (kind::INSERT, map, Some(new), None),
            Change::Put { map, new, .. } if is_first => (kind::REPLACING_PUT, map, Some(new), None),
            Change::Put { map, old, new } => (kind::PUT, map, Some(new), old.as_ref()),
            Change::Scored { map, old, new } => (kind::SCORED, map, Some(new), Some(old)),
            Change::Metadata { map, old, new } => (kind::TTL, map, Some(new), Some(old)),
            Change::Recall { map, new } => (kind::RECALL, map, Some(new), None),
            Change::Remove { map, old } => (kind::REMOVE, map, None, Some(old)),
            Change::Expire { map, old } => (kind::EXPIRE, map, None, Some(old)),
            Change::Evict { map, old } => (kind::EVICT, map, None, Some(old)),
            Change::Window { map, change: WindowChange::Event(event) } => {
                (kind::EVENT, map, None, Some(event))
            }
            Change::Window { map, change: WindowChange::Events(events) } => {
                (kind::EVENTS, map, None, Some(events))
            }
            other => {
                self.out.push(kind::OTHER);
                return self.section(other);
            }
        };

        self.out.push(kind);
        self.numbers([map.0.into()]);
        if let Some(row) = stored {
            self.row(*map, row, ChargedTo::Store);
        }
        if let Some(row) = unstored {
            self.row(*map, row, ChargedTo::Log);
        }
    }

    /// Appends the flags, the request, and the answer itself if the flags cannot express it.
    fn answered(&mut self, answered: &Answered, entry: &Entry) {
        let Answered { id, acknowledged_below, fingerprint, map, ref answer } = *answered;
        let mut flags = match answer {
            Ok(outcome) => flag::ANSWERED | flags_of(outcome, entry),
            Err(_) => flag::ANSWERED | flag::DETAILS,
        };
        // Only a request with an idempotency key has these.
        if fingerprint != Fingerprint::default() || map.is_some() {
            flags |= flag::DETAILS;
        }

        self.out.push(flags);
        // `acknowledged_below` is close to the request's number, so their difference takes fewer bytes.
        self.numbers([id.session.0, id.number, id.number.wrapping_sub(acknowledged_below)]);
        if flags & flag::DETAILS != 0 {
            self.details((fingerprint, map, answer.clone()), flags);
        }
    }

    /// Appends an answer in full: a section without its rows, and then those rows that it does not share with
    /// the entry's first change.
    #[cold]
    fn details(&mut self, mut details: Details, flags: u8) {
        let (_, map, answer) = &mut details;
        let map = map.unwrap_or_default();
        let (old, new) = match answer {
            Ok(outcome) => (outcome.old.take(), outcome.record.take()),
            Err(_) => (None, None),
        };
        self.section(&details);

        for (row, shared_flag) in [(old, flag::SHOWS_OLD), (new, flag::SHOWS_NEW)] {
            match row {
                Some(row) if flags & shared_flag == 0 => {
                    self.out.push(1);
                    // Such a row is mostly one that the store has.
                    self.row(map, &row, ChargedTo::Store);
                }
                _ => self.out.push(0),
            }
        }
    }

    /// Appends a row. If handles are in use, long rows and the new rows of a bulk entry become handles; all
    /// others are copied.
    #[inline(always)]
    fn row(&mut self, map: MapId, row: &Record, charged_to: ChargedTo) {
        let is_charged = charged_to == ChargedTo::Log;
        if let Some(handles) = &mut self.handles
            && (row.size() > MAX_INLINE_BYTES || (self.is_bulk && !is_charged))
        {
            let index = handles.len() as u64;
            handles.push(Handle { row: row.clone(), map, is_charged });
            // The lowest bit tells a handle's index (1) from the length of an inline row (0).
            self.numbers([index << 1 | 1]);
        } else {
            self.numbers([(row.size() as u64) << 1]);
            self.out.extend_from_slice(row.bytes());
        }
    }

    /// Appends a value as bincode, after its length.
    fn section<T: Serialize>(&mut self, value: &T) {
        let bytes = codec::encode(value).expect("bincode supports the types of an entry");
        self.numbers([bytes.len() as u64]);
        self.out.extend_from_slice(&bytes);
    }

    /// Appends numbers as LEB128.
    #[inline(always)]
    fn numbers<const N: usize>(&mut self, numbers: [u64; N]) {
        // The fast path for a single number that fits into one byte, as the ids of most maps do.
        if N == 1 && numbers.iter().all(|number| *number < 0x80) {
            return self.out.extend_from_slice(&numbers.map(|number| number as u8));
        }

        // Pushing byte by byte would load and store the buffer's length each time. So the buffer grows once
        // by the most that the numbers can take, and the unused rest is cut off afterwards.
        let start = self.out.len();
        self.out.extend_from_slice([[0; MAX_NUMBER_BYTES]; N].as_flattened());
        let (_, appended) = self.out.split_at_mut(start);
        let (space, _) = appended.split_at_mut(N * MAX_NUMBER_BYTES);

        let mut length = 0;
        for number in numbers {
            let (_, unused) = space.split_at_mut(length);
            if let Some(bytes) = unused.first_chunk_mut::<MAX_NUMBER_BYTES>() {
                length += encode(number, bytes);
            }
        }
        self.out.truncate(start + length);
    }
}

/// Writes a number as LEB128, and returns its length in bytes.
#[inline(always)]
fn encode(mut number: u64, bytes: &mut [u8; MAX_NUMBER_BYTES]) -> usize {
    for (index, byte) in bytes.iter_mut().enumerate() {
        if number < 0x80 {
            *byte = number as u8;
            return index + 1;
        }
        *byte = number as u8 | 0x80;
        number >>= 7;
    }
    MAX_NUMBER_BYTES
}

/// The flags that describe an outcome. They include `DETAILS` if the outcome has anything that neither a flag
/// nor the entry implies.
fn flags_of(outcome: &Outcome, entry: &Entry) -> u8 {
    // All fields are named, so that a new one cannot be forgotten here.
    let Outcome {
        applied,
        version,
        old,
        record,
        too_late,
        overwrote,
        unordered,
        queued,
        uncounted,
        ignored,
        old_omitted,
        value,
    } = outcome;

    let mut flags = 0;
    if *applied {
        flags |= flag::APPLIED;
    }
    if *overwrote {
        flags |= flag::OVERWROTE;
    }

    let has_rare_field = *too_late
        || *unordered
        || *queued
        || *old_omitted
        || uncounted.is_some()
        || ignored.is_some()
        || value.is_some();
    if has_rare_field {
        flags |= flag::DETAILS;
    }

    // The version and the rows usually repeat what the entry has. They do not, for example, if a condition
    // has failed and the entry changes nothing.
    if let Some(version) = *version {
        let is_implied = version == RowVersion(entry.position.seq.0);
        flags |= if is_implied { flag::NEW_VERSION } else { flag::DETAILS };
    }
    if let Some(old) = old {
        let is_implied = Some(old) == entry.first_rows().0;
        flags |= if is_implied { flag::SHOWS_OLD } else { flag::DETAILS };
    }
    if let Some(new) = record {
        let is_implied = Some(new) == entry.first_rows().1;
        flags |= if is_implied { flag::SHOWS_NEW } else { flag::DETAILS };
    }
    flags
}
