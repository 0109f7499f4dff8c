//! Reads packed log entries. The head of the parent module describes the format.
//!
//! The bytes come from the network or the disk, so nothing here panics: malformed input gives `None`.
//!
//! An [`EntryRef`] can be read in three ways. [`EntryRef::unpack_over`] builds the whole entry.
//! [`EntryRef::as_put`] is the fast path of a backup, which borrows the row of a simple put.
//! [`EntryRef::visit_keys`] only finds keys, for prefetching.

use embergrid_types::{
    CatalogVersion, Epoch, Fingerprint, Generation, MapId, Position, RequestId, RowVersion, Seq, SessionId,
    Timestamp, codec,
};
use serde::de::DeserializeOwned;
use smallvec::SmallVec;

use super::{Details, Handle, MAX_INLINE_BYTES, MAX_NUMBER_BYTES, flag, kind};
use crate::{
    partition::{
        replica::{
            entry::{Answered, Change, Entry},
            window_states::WindowChange,
        },
        request::Outcome,
    },
    store::{Record, RecordRef},
};

/// A cursor over a packed entry. The private methods consume it from the front.
#[derive(Clone, Copy)]
pub(crate) struct EntryRef<'a> {
    /// The bytes that are not read yet.
    bytes: &'a [u8],
    /// The long rows that the entry refers to by index. Only the retained log, the committed entries in
    /// memory, has such rows.
    handles: &'a [Handle],
}

/// An entry that can be applied straight from its bytes: it puts one short row, and its answer shares no row
/// with that put.
pub(crate) struct PutRef<'a> {
    pub(crate) position: Position,
    pub(crate) time: Timestamp,
    pub(crate) view: CatalogVersion,
    pub(crate) answered: Option<Answered>,
    pub(crate) map: MapId,
    pub(crate) row: RecordRef<'a>,
    /// Whether the put replaces a row, with which the complete entry ends.
    pub(crate) replaces: bool,
    /// The packed entry without that row.
    pub(crate) bytes: &'a [u8],
}

impl<'a> EntryRef<'a> {
    pub(crate) fn new(bytes: &'a [u8], handles: &'a [Handle]) -> Self {
        EntryRef { bytes, handles }
    }

    pub(crate) fn position(mut self) -> Option<Position> {
        self.take_position()
    }

    /// The entry's position and catalog version.
    pub(crate) fn head(mut self) -> Option<(Position, CatalogVersion)> {
        self.take_head()
    }

    /// Unpacks an entry that includes its replaced row, if it has one.
    pub(crate) fn unpack(self) -> Option<Entry> {
        self.unpack_over(|_, _| None)
    }

    /// Unpacks an entry. If the sender has left out the row that its first put replaces, `stored` is called
    /// to find that row by map and key.
    pub(crate) fn unpack_over(
        mut self,
        stored: impl FnOnce(MapId, &[u8]) -> Option<Record>,
    ) -> Option<Entry> {
        let (position, view) = self.take_head()?;
        let count = self.number()?;
        let replaces = self.bytes.first() == Some(&kind::REPLACING_PUT);

        // A malformed count must not cause a huge allocation. Each change takes at least three bytes.
        let mut changes = SmallVec::with_capacity((count as usize).min(self.bytes.len() / 3));
        for _ in 0..count {
            changes.push(self.change()?);
        }

        let (time, flags) = self.time_and_flags()?;
        let mut answered = self.answered(flags, position.seq)?;
        let mut entry = Entry { position, time, view, answered: None, changes };

        // The replaced row comes last, unless it was left out.
        if replaces && let Some(Change::Put { map, old, new }) = entry.changes.first_mut() {
            *old = if self.bytes.is_empty() { stored(*map, new.key()) } else { Some(self.row()?) };
        }

        // Only now are the rows known that the answer shares with the first change.
        if let Some(Answered { answer: Ok(outcome), .. }) = &mut answered {
            let (old, new) = entry.first_rows();
            if flags & flag::SHOWS_OLD != 0 {
                outcome.old = Some(old?.clone());
            }
            if flags & flag::SHOWS_NEW != 0 {
                outcome.record = Some(new?.clone());
            }
        }

        // Trailing bytes make the entry malformed.
        self.bytes.is_empty().then_some(Entry { answered, ..entry })
    }

    /// Reads the entry as a [`PutRef`], without copying its row. Returns `None` for any other kind of entry,
    /// which has to be unpacked instead.
    #[inline]
    pub(crate) fn as_put(mut self) -> Option<PutRef<'a>> {
        let whole = self.bytes;
        let (position, view) = self.take_head()?;
        let count = self.number()?;
        let kind = self.byte()?;
        if count != 1 || !matches!(kind, kind::INSERT | kind::REPLACING_PUT) {
            return None;
        }

        let map = self.map()?;
        let row = self.inline_row()?;
        let (time, flags) = self.time_and_flags()?;
        // The retained log keeps a long row as a handle, and a kept answer owns its rows. Both need an
        // unpacked record.
        if row.len() > MAX_INLINE_BYTES || flags & (flag::SHOWS_OLD | flag::SHOWS_NEW) != 0 {
            return None;
        }

        let row = RecordRef::new(row).ok()?;
        let answered = self.answered(flags, position.seq)?;
        let replaces = kind == kind::REPLACING_PUT;
        let bytes = whole.get(..whole.len() - self.bytes.len())?;
        Some(PutRef { position, time, view, answered, map, row, replaces, bytes })
    }

    /// Calls `visit` with the table and the key of the first `max` records that the entry changes. It stops
    /// early at a change that it would have to decode.
    ///
    /// Returns the session that the entry answers, if there is one and all changes were visited.
    pub(crate) fn visit_keys(
        mut self,
        max: usize,
        mut visit: impl FnMut(MapId, &'a [u8]),
    ) -> Option<SessionId> {
        self.take_head()?;
        for index in 0..self.number()? {
            let kind = self.byte()?;
            if kind == kind::OTHER || index >= max as u64 {
                return None;
            }

            let map = self.map()?;
            let table = if matches!(kind, kind::EVENT | kind::EVENTS) { map.window_states() } else { map };
            visit(table, RecordRef::key_in(self.inline_row()?)?);

            // Skip the old row, which has the same key.
            if matches!(kind, kind::PUT | kind::SCORED | kind::TTL) {
                self.inline_row()?;
            }
        }

        let (_, flags) = self.time_and_flags()?;
        if flags & flag::ANSWERED == 0 {
            return None;
        }
        self.number().map(SessionId)
    }

    #[inline(always)]
    fn take_head(&mut self) -> Option<(Position, CatalogVersion)> {
        Some((self.take_position()?, CatalogVersion(self.number()?)))
    }

    #[inline(always)]
    fn take_position(&mut self) -> Option<Position> {
        let generation = Generation(self.number()?.try_into().ok()?);
        Some(Position { generation, epoch: Epoch(self.number()?), seq: Seq(self.number()?) })
    }

    fn change(&mut self) -> Option<Change> {
        let kind = self.byte()?;
        if kind == kind::OTHER {
            return self.section();
        }

        let map = self.map()?;
        let row = self.row()?;
        Some(match kind {
            kind::INSERT | kind::REPLACING_PUT => Change::Put { map, new: row, old: None },
            kind::PUT => Change::Put { map, new: row, old: Some(self.row()?) },
            kind::SCORED => Change::Scored { map, new: row, old: self.row()? },
            kind::TTL => Change::Metadata { map, new: row, old: self.row()? },
            kind::RECALL => Change::Recall { map, new: row },
            kind::REMOVE => Change::Remove { map, old: row },
            kind::EXPIRE => Change::Expire { map, old: row },
            kind::EVICT => Change::Evict { map, old: row },
            kind::EVENT => Change::Window { map, change: WindowChange::Event(row) },
            kind::EVENTS => Change::Window { map, change: WindowChange::Events(row) },
            _ => return None,
        })
    }

    #[inline(always)]
    fn time_and_flags(&mut self) -> Option<(Timestamp, u8)> {
        Some((Timestamp(self.number()?.cast_signed()), self.byte()?))
    }

    /// Reads the request and its answer, without the rows that the answer shares with the first change.
    /// Returns `Some(None)` if the entry answers no request.
    #[inline(always)]
    fn answered(&mut self, flags: u8, seq: Seq) -> Option<Option<Answered>> {
        let has = |flag: u8| flags & flag != 0;
        if !has(flag::ANSWERED) {
            return Some(None);
        }

        let id = RequestId { session: SessionId(self.number()?), number: self.number()? };
        let acknowledged_below = id.number.wrapping_sub(self.number()?);

        let (fingerprint, map, answer): Details = if has(flag::DETAILS) {
            self.details()?
        } else {
            let version = has(flag::NEW_VERSION).then_some(RowVersion(seq.0));
            let applied = has(flag::APPLIED);
            let overwrote = has(flag::OVERWROTE);
            (Fingerprint::default(), None, Ok(Outcome { applied, version, overwrote, ..Outcome::default() }))
        };
        Some(Some(Answered { id, acknowledged_below, fingerprint, map, answer }))
    }

    /// Reads an answer that is stored in full, and those of its rows that follow it.
    #[inline(always)]
    fn details(&mut self) -> Option<Details> {
        let mut details: Details = self.section()?;
        let old = self.optional_row()?;
        let new = self.optional_row()?;

        if let (_, _, Ok(outcome)) = &mut details {
            outcome.old = old;
            outcome.record = new;
        }
        Some(details)
    }

    /// Reads a byte that tells whether a row follows, and that row.
    fn optional_row(&mut self) -> Option<Option<Record>> {
        if self.byte()? == 0 { Some(None) } else { self.row().map(Some) }
    }

    /// Reads a row that is inline or a handle. The lowest bit of its leading number tells which.
    fn row(&mut self) -> Option<Record> {
        let is_inline = self.bytes.first()? & 1 == 0;
        if is_inline {
            return Record::from_packed(self.inline_row()?).ok();
        }

        let index = self.length()? >> 1;
        Some(self.handles.get(index)?.row.clone())
    }

    /// Reads the bytes of an inline row. Returns `None` for a handle.
    #[inline(always)]
    fn inline_row(&mut self) -> Option<&'a [u8]> {
        let tagged_length = self.length()?;
        if tagged_length & 1 != 0 {
            return None;
        }
        self.bytes.split_off(..tagged_length >> 1)
    }

    /// Reads a length, and decodes that many bytes of bincode.
    #[inline(always)]
    fn section<T: DeserializeOwned>(&mut self) -> Option<T> {
        let length = self.length()?;
        codec::decode(self.bytes.split_off(..length)?).ok()
    }

    #[inline(always)]
    fn map(&mut self) -> Option<MapId> {
        self.number()?.try_into().ok().map(MapId)
    }

    #[inline(always)]
    fn length(&mut self) -> Option<usize> {
        self.number()?.try_into().ok()
    }

    /// Reads a LEB128 number: groups of seven bits, lowest first, with the high bit set in all bytes but the
    /// last.
    #[inline(always)]
    fn number(&mut self) -> Option<u64> {
        let mut number = 0;
        for group in 0..MAX_NUMBER_BYTES {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << (7 * group);
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    #[inline(always)]
    fn byte(&mut self) -> Option<u8> {
        self.bytes.split_off_first().copied()
    }
}
