//! A segment of the retained log: a buffer of consecutive packed entries.
//!
//! The *retained log* keeps a partition's latest committed entries in memory, for subscribers and new
//! replicas. It appends entries to its open segment until that is full, and later drops the segment as a
//! whole. Short rows are copied into the buffer. A long row stays in its own reference-counted allocation,
//! and the buffer holds only the index of a [`Handle`] to it.

use embergrid_base::prefetch::prefetch_range;
use embergrid_types::{MapId, Position, Seq};

use crate::partition::replica::{
    entry::Entry,
    packed::{EntryRef, Handle, MAX_INLINE_BYTES, Packer},
};

/// The size of a full segment, unless the log's limit is too small for that.
pub(super) const SEGMENT_BYTES: usize = 16 << 10;
/// The space for a put with its new and its old row inline, and 48 bytes for the entry's other fields. A
/// segment with less space left counts as full, so that few segments outgrow their buffers.
pub(super) const ENTRY_BYTES: usize = 2 * MAX_INLINE_BYTES + 48;

#[derive(Debug, Default)]
pub(super) struct Segment {
    /// The packed entries, one after the other.
    bytes: Vec<u8>,
    /// The offset of each entry in `bytes`. No entry begins beyond [`SEGMENT_BYTES`], so 16 bits are enough.
    starts: Vec<u16>,
    /// The position of its last entry; while it is empty, that of the entry before.
    pub(super) last: Position,
    /// The rows that the entries refer to by index.
    pub(super) handles: Vec<Handle>,
    /// The bytes of the handles, and of those of their rows that count against the log's limit.
    handle_bytes: usize,
}

impl Segment {
    /// Empties the segment for the entries after `position`. Its buffers are reused, unless a large entry has
    /// grown them beyond the usual size.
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

    /// Packs an entry, and appends it.
    #[inline]
    pub(super) fn push(&mut self, entry: &Entry) {
        self.begin(entry.position, &[]);
        self.pack(|mut packer| packer.entry(entry));
    }

    /// Begins the next entry with these packed bytes. [`Segment::pack`] can add to it.
    #[inline]
    pub(super) fn begin(&mut self, position: Position, bytes: &[u8]) {
        let start = self.bytes.len();
        // The capacity is kept at a power of two, as the size of a full segment is.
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

    /// Lets `pack` append to the last entry, and counts the handles that it adds.
    #[inline]
    pub(super) fn pack(&mut self, pack: impl FnOnce(Packer<'_>)) {
        let counted = self.handles.len();
        pack(Packer::with_handles(&mut self.bytes, &mut self.handles));
        self.handle_bytes += self.handles[counted..].iter().map(size_of_handle).sum::<usize>();
    }

    /// Frees the unused space of a full segment, if that is more than an eighth of its buffer.
    pub(super) fn seal(&mut self) {
        // The bytes are copied, because allocators shrink a block in place without freeing any of it.
        if self.bytes.len() < self.bytes.capacity() / 8 * 7 {
            self.bytes = self.bytes.clone();
        }
    }

    /// The entry at `seq`, if it is here.
    pub(super) fn get(&self, seq: Seq) -> Option<EntryRef<'_>> {
        let entries_after = usize::try_from(self.last.seq.0.checked_sub(seq.0)?).ok()?;
        let index = self.len().checked_sub(entries_after + 1)?;

        let start = usize::from(self.starts[index]);
        let end = match self.starts.get(index + 1) {
            Some(next_start) => usize::from(*next_start),
            None => self.bytes.len(),
        };
        Some(EntryRef::new(&self.bytes[start..end], &self.handles))
    }

    /// Counts the rows of dropped maps in the segment's size. The store no longer counts them, but the
    /// handles keep them in memory.
    pub(super) fn charge_orphans(&mut self, is_stored: impl Fn(MapId) -> bool) {
        for handle in &mut self.handles {
            if !is_stored(handle.map) {
                handle.is_charged = true;
            }
        }
        self.handle_bytes = self.handles.iter().map(size_of_handle).sum();
    }
}

/// The bytes that a handle counts against the log's limit.
fn size_of_handle(handle: &Handle) -> usize {
    size_of::<Handle>() + if handle.is_charged { handle.row.size() } else { 0 }
}
