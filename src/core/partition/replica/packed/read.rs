//! Reads packed entries. Malformed bytes give `None`.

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

/// A view of a packed entry. The private methods consume it from the front.
#[derive(Clone, Copy)]
pub(crate) struct EntryRef<'a> {
    bytes: &'a [u8],
    handles: &'a [Handle],
}

/// An entry that needs no handle of a row: it puts one short row, which its answer does not show.
pub(crate) struct PutRef<'a> {
    pub(crate) position: Position,
    pub(crate) time: Timestamp,
    pub(crate) view: CatalogVersion,
    pub(crate) answered: Option<Answered>,
    pub(crate) map: MapId,
    pub(crate) row: RecordRef<'a>,
    /// Whether the entry ends with a replaced row.
    pub(crate) replaces: bool,
    /// The packed entry up to that row.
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

    /// Unpacks an entry that has its replaced row.
    pub(crate) fn unpack(self) -> Option<Entry> {
        self.unpack_over(|_, _| None)
    }

    /// Unpacks an entry. If it lacks the replaced row, `stored` finds that by map and key.
    pub(crate) fn unpack_over(
        mut self,
        stored: impl FnOnce(MapId, &[u8]) -> Option<Record>,
    ) -> Option<Entry> {
        let (position, view) = self.take_head()?;
        let count = self.number()?;
        let replaces = self.bytes.first() == Some(&kind::REPLACING_PUT);
        // Each change takes at least three bytes.
        let mut changes = SmallVec::with_capacity((count as usize).min(self.bytes.len() / 3));
        for _ in 0..count {
            changes.push(self.change()?);
        }
        let (time, flags) = self.time_and_flags()?;
        let mut answered = self.answered(flags, position.seq)?;
        let mut entry = Entry { position, time, view, answered: None, changes };
        if let Some(Change::Put { map, old, new }) = entry.changes.first_mut().filter(|_| replaces) {
            *old = if self.bytes.is_empty() { stored(*map, new.key()) } else { Some(self.row()?) };
        }
        if let Some(Answered { answer: Ok(outcome), .. }) = &mut answered {
            let (old, new) = entry.first_rows();
            if flags & flag::SHOWS_OLD != 0 {
                outcome.old = Some(old?.clone());
            }
            if flags & flag::SHOWS_NEW != 0 {
                outcome.record = Some(new?.clone());
            }
        }
        self.bytes.is_empty().then_some(Entry { answered, ..entry })
    }

    /// Reads an entry without unpacking its row, if it is of that form.
    #[inline]
    pub(crate) fn as_put(mut self) -> Option<PutRef<'a>> {
        let all = self.bytes;
        let (position, view) = self.take_head()?;
        let (1, kind @ (kind::INSERT | kind::REPLACING_PUT)) = (self.number()?, self.byte()?) else {
            return None;
        };
        let map = self.map()?;
        let row = self.inline_row()?;
        let (time, flags) = self.time_and_flags()?;
        if row.len() > MAX_INLINE_BYTES || flags & (flag::SHOWS_OLD | flag::SHOWS_NEW) != 0 {
            return None;
        }
        let row = RecordRef::new(row).ok()?;
        let answered = self.answered(flags, position.seq)?;
        let bytes = all.get(..all.len() - self.bytes.len())?;
        Some(PutRef {
            position,
            time,
            view,
            answered,
            map,
            row,
            replaces: kind == kind::REPLACING_PUT,
            bytes,
        })
    }

    /// Visits the table and the key of the first `max` records that the entry changes, as far as they are
    /// cheap to find. If those were all, returns the session that the entry answers.
    pub(crate) fn visit_keys(
        mut self,
        max: usize,
        mut visit: impl FnMut(MapId, &'a [u8]),
    ) -> Option<SessionId> {
        self.take_head()?;
        for index in 0..self.number()? {
            let kind = self.byte().filter(|kind| *kind != kind::OTHER && index < max as u64)?;
            let map = self.map()?;
            let table = if matches!(kind, kind::EVENT | kind::EVENTS) { map.window_states() } else { map };
            visit(table, RecordRef::key_in(self.inline_row()?)?);
            if matches!(kind, kind::PUT | kind::SCORED | kind::TTL) {
                self.inline_row()?;
            }
        }
        self.time_and_flags().filter(|(.., flags)| flags & flag::ANSWERED != 0)?;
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
            kind::TTL => Change::Ttl { map, new: row, old: self.row()? },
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

    /// The request and its answer, without the rows that this shares with the first change.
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

    #[inline(always)]
    fn details(&mut self) -> Option<Details> {
        let mut details: Details = self.section()?;
        let mut row = || if self.byte()? == 0 { Some(None) } else { self.row().map(Some) };
        let rows = (row()?, row()?);
        if let Ok(outcome) = &mut details.2 {
            (outcome.old, outcome.record) = rows;
        }
        Some(details)
    }

    fn row(&mut self) -> Option<Record> {
        if self.bytes.first()? & 1 == 0 {
            return Record::from_packed(self.inline_row()?).ok();
        }
        Some(self.handles.get(self.length()? >> 1)?.row.clone())
    }

    #[inline(always)]
    fn inline_row(&mut self) -> Option<&'a [u8]> {
        let length = self.length().filter(|length| length & 1 == 0)? >> 1;
        self.bytes.split_off(..length)
    }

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
