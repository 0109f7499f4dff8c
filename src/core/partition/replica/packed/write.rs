//! Packs entries.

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

/// The changes from which an entry counts as that of a job.
const BULK_CHANGES: usize = 16;

/// Appends to a buffer.
pub(crate) struct Packer<'a> {
    out: &'a mut Vec<u8>,
    handles: Option<&'a mut Vec<Handle>>,
    /// Whether the entry has so many changes that copies of its new rows would crowd others out of the log.
    is_bulk: bool,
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

    pub(crate) fn entry(&mut self, entry: &Entry) {
        self.entry_without_replaced(entry);
        if let Some(Change::Put { map, old: Some(old), .. }) = entry.changes.first() {
            self.replaced(*map, old);
        }
    }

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

    /// Appends a row that the store no longer has.
    pub(crate) fn replaced(&mut self, map: MapId, row: &Record) {
        self.row(map, row, true);
    }

    fn change(&mut self, change: &Change, is_first: bool) {
        let (kind, map, stored, unstored) = match change {
            Change::Put { map, old: None, new } => (kind::INSERT, map, Some(new), None),
            Change::Put { map, new, .. } if is_first => (kind::REPLACING_PUT, map, Some(new), None),
            Change::Put { map, old, new } => (kind::PUT, map, Some(new), old.as_ref()),
            Change::Scored { map, old, new } => (kind::SCORED, map, Some(new), Some(old)),
            Change::Ttl { map, old, new } => (kind::TTL, map, Some(new), Some(old)),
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
            self.row(*map, row, false);
        }
        if let Some(row) = unstored {
            self.row(*map, row, true);
        }
    }

    fn answered(&mut self, answered: &Answered, entry: &Entry) {
        let Answered { id, acknowledged_below, fingerprint, map, ref answer } = *answered;
        let mut flags =
            flag::ANSWERED | answer.as_ref().map_or(flag::DETAILS, |outcome| flags_of(outcome, entry));
        if fingerprint != Fingerprint::default() || map.is_some() {
            flags |= flag::DETAILS;
        }
        self.out.push(flags);
        self.numbers([id.session.0, id.number, id.number.wrapping_sub(acknowledged_below)]);
        if flags & flag::DETAILS != 0 {
            self.details((fingerprint, map, answer.clone()), flags);
        }
    }

    /// Appends an answer, and then its rows that are not those of the first change. They are mostly the
    /// store's.
    #[cold]
    fn details(&mut self, mut details: Details, flags: u8) {
        let (old, new) =
            details.2.as_mut().map_or((None, None), |outcome| (outcome.old.take(), outcome.record.take()));
        self.section(&details);
        for (row, flag) in [(old, flag::SHOWS_OLD), (new, flag::SHOWS_NEW)] {
            let row = row.filter(|_| flags & flag == 0);
            self.out.push(row.is_some().into());
            row.iter().for_each(|row| self.row(details.1.unwrap_or_default(), row, false));
        }
    }

    #[inline(always)]
    fn row(&mut self, map: MapId, row: &Record, is_charged: bool) {
        if let Some(handles) =
            self.handles.as_mut().filter(|_| row.size() > MAX_INLINE_BYTES || (self.is_bulk && !is_charged))
        {
            let index = handles.len() as u64;
            handles.push(Handle { row: row.clone(), map, is_charged });
            self.numbers([index << 1 | 1]);
        } else {
            self.numbers([(row.size() as u64) << 1]);
            self.out.extend_from_slice(row.bytes());
        }
    }

    fn section<T: Serialize>(&mut self, value: &T) {
        let bytes = codec::encode(value).expect("bincode supports the types of an entry");
        self.numbers([bytes.len() as u64]);
        self.out.extend_from_slice(&bytes);
    }

    #[inline(always)]
    fn numbers<const N: usize>(&mut self, numbers: [u64; N]) {
        if N == 1 && numbers.iter().all(|number| *number < 0x80) {
            return self.out.extend_from_slice(&numbers.map(|number| number as u8));
        }
        // Written into a slice, because each `push` would load and store the buffer's length.
        let start = self.out.len();
        let mut length = 0;
        self.out.extend_from_slice([[0; MAX_NUMBER_BYTES]; N].as_flattened());
        let space = self.out.split_at_mut(start).1.split_at_mut(N * MAX_NUMBER_BYTES).0;
        for number in numbers {
            length += space.split_at_mut(length).1.first_chunk_mut().map_or(0, |bytes| encode(number, bytes));
        }
        self.out.truncate(start + length);
    }
}

/// Writes a number as LEB128, and returns its length.
#[inline(always)]
fn encode(mut number: u64, bytes: &mut [u8; MAX_NUMBER_BYTES]) -> usize {
    for (at, byte) in bytes.iter_mut().enumerate() {
        if number < 0x80 {
            *byte = number as u8;
            return at + 1;
        }
        (*byte, number) = (number as u8 | 0x80, number >> 7);
    }
    MAX_NUMBER_BYTES
}

fn flags_of(outcome: &Outcome, entry: &Entry) -> u8 {
    let Outcome {
        applied,
        version,
        old,
        record,
        too_late,
        overwrote,
        unordered,
        uncounted,
        ignored,
        old_omitted,
        value,
    } = outcome;
    let flag_if = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
    let flag_or_details = |is_implied: bool, flag: u8| if is_implied { flag } else { flag::DETAILS };
    flag_if(*applied, flag::APPLIED)
        | flag_if(*overwrote, flag::OVERWROTE)
        | flag_if(
            *too_late
                || *unordered
                || *old_omitted
                || uncounted.is_some()
                || ignored.is_some()
                || value.is_some(),
            flag::DETAILS,
        )
        | version.map_or(0, |version| {
            flag_or_details(version == RowVersion(entry.position.seq.0), flag::NEW_VERSION)
        })
        | old.as_ref().map_or(0, |old| flag_or_details(Some(old) == entry.first_rows().0, flag::SHOWS_OLD))
        | record.as_ref().map_or(0, |new| flag_or_details(Some(new) == entry.first_rows().1, flag::SHOWS_NEW))
}
