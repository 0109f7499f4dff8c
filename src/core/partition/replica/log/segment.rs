//! A segment of the retained log: packed entries, one after the other.

use embergrid_types::{MapId, Position, Seq};

use crate::{
    partition::replica::{
        entry::Entry,
        packed::{EntryRef, Handle, MAX_INLINE_BYTES, Packer},
    },
    store::prefetch_range,
};

/// The size of a segment in a log that is long enough.
pub(super) const SEGMENT_BYTES: usize = 16 << 10;
/// The space for a put with both rows inline. A segment with less is full, so that few outgrow their buffers.
pub(super) const ENTRY_BYTES: usize = 2 * MAX_INLINE_BYTES + 48;

#[derive(Debug, Default)]
pub(super) struct Segment {
    bytes: Vec<u8>,
    /// The offset of each entry. None begins beyond [`SEGMENT_BYTES`].
    starts: Vec<u16>,
    /// The position of its last entry; while it is empty, that of the entry before.
    pub(super) last: Position,
    pub(super) handles: Vec<Handle>,
    /// The bytes of the handles, and of the rows that they are charged for.
    handle_bytes: usize,
}

impl Segment {
    /// Empties the segment for the entries after `position`. It keeps buffers of the usual size.
    pub(super) fn recycle(mut self, position: Position) -> Self {
        if self.bytes.capacity() > SEGMENT_BYTES {
            self = Segment::default();
        }
        self.bytes.clear();
        self.starts.clear();

        Segment { last: position, handles: Vec::new(), handle_bytes: 0, ..self }
    }

    /// The number of entries.
    pub(super) fn len(&self) -> usize {
        self.starts.len()
    }

    /// The bytes that count against the log's limit.
    pub(super) fn size(&self) -> usize {
        self.bytes.len() + size_of_val(self.starts.as_slice()) + self.handle_bytes
    }

    #[inline]
    pub(super) fn push(&mut self, entry: &Entry) {
        self.begin(entry.position, &[]);
        self.pack(|mut packer| packer.entry(entry));
    }

    /// Begins the next entry with these bytes.
    #[inline]
    pub(super) fn begin(&mut self, position: Position, bytes: &[u8]) {
        let start = self.bytes.len();
        if self.bytes.capacity() < start + ENTRY_BYTES {
            self.bytes.reserve_exact((start + ENTRY_BYTES).next_power_of_two() - start);
        }
        self.starts.push(u16::try_from(start).expect("a full segment is sealed"));
        self.bytes.extend_from_slice(bytes);
        self.last = position;
    }

    /// Prefetches the space of the next entry. A recycled segment has long left the cache.
    pub(super) fn prefetch_end(&self) {
        prefetch_range(self.bytes.as_ptr_range().end, ENTRY_BYTES);
        prefetch_range(self.starts.as_ptr_range().end.cast(), 0);
    }

    /// Continues the last entry.
    #[inline]
    pub(super) fn pack(&mut self, pack: impl FnOnce(Packer<'_>)) {
        let known = self.handles.len();
        pack(Packer::with_handles(&mut self.bytes, &mut self.handles));
        self.handle_bytes += self.handles[known..].iter().map(size_of_handle).sum::<usize>();
    }

    /// Gives back the space that a full segment has left.
    pub(super) fn seal(&mut self) {
        // Copied, because allocators shrink a block in place without freeing any of it.
        if self.bytes.len() < self.bytes.capacity() / 8 * 7 {
            self.bytes = self.bytes.clone();
        }
    }

    /// The entry at `seq`, if it is here.
    pub(super) fn get(&self, seq: Seq) -> Option<EntryRef<'_>> {
        let later = usize::try_from(self.last.seq.0.checked_sub(seq.0)?).ok()?;
        let index = self.len().checked_sub(later + 1)?;
        let end = self.starts.get(index + 1).map_or(self.bytes.len(), |start| usize::from(*start));
        Some(EntryRef::new(&self.bytes[usize::from(self.starts[index])..end], &self.handles))
    }

    /// Charges the segment for its rows of maps that the store no longer has.
    pub(super) fn charge_orphans(&mut self, is_stored: impl Fn(MapId) -> bool) {
        self.handles.iter_mut().for_each(|handle| handle.is_charged |= !is_stored(handle.map));
        self.handle_bytes = self.handles.iter().map(size_of_handle).sum();
    }
}

fn size_of_handle(handle: &Handle) -> usize {
    size_of::<Handle>() + if handle.is_charged { handle.row.size() } else { 0 }
}
