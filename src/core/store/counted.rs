//! Reference-counted bytes behind a handle of one word. This is the only module with manual memory
//! management.
//!
//! ```text
//! holders (4)    reference count
//! length (4)     number of bytes that follow
//! bytes
//! ```
//!
//! Every stored row is such an allocation. `Arc<[u8]>` and the thin pointers of libraries have headers of 16
//! bytes. With eight bytes more, a row of 144 bytes would not fit into the allocator's size class of 160
//! (`cargo bench --bench memory`).
//!
//! Soundness rests on three invariants, which the `SAFETY` comments cite by number:
//! 1. The length and the bytes are written before the first handle exists. Later, the bytes are written only
//!    through an exclusive borrow of the only handle, after all reads through former ones. So any thread may
//!    read through its handle.
//! 2. `holders` is the number of handles: [`CountedBytes::new`] makes the first one, and others are clones. A
//!    count that could overflow aborts the process. So it becomes 0 when the last handle is dropped, and not
//!    before.
//! 3. The thread that takes `holders` to 0 does so after all reads of other threads, and no other thread can
//!    reach the memory.
//!
//! `.ci/run` runs the tests below under AddressSanitizer and ThreadSanitizer.

#![allow(unsafe_code)]

use std::{
    alloc::{self, Layout},
    ops::Deref,
    process,
    ptr::NonNull,
    slice,
    sync::atomic::{AtomicU32, Ordering},
};

/// The reference count beyond which a clone aborts the process. So many handles would take 16 GiB. The range
/// above it is a margin for threads that clone while the process aborts.
const MAX_HOLDERS: u32 = u32::MAX / 2;

/// The start of the allocation. The bytes follow it directly.
struct Head {
    holders: AtomicU32,
    len: u32,
}

/// A handle of reference-counted bytes. A clone refers to the same memory.
pub(super) struct CountedBytes(NonNull<Head>);

// SAFETY: by 1 only `holders` changes while handles are shared, and it is atomic; by 3 any thread may drop
// the last handle.
unsafe impl Send for CountedBytes {}
// SAFETY: as above.
unsafe impl Sync for CountedBytes {}

impl CountedBytes {
    /// Copies the concatenation of `parts` into a new allocation. Panics if they have 4 GiB or more in total.
    #[inline(always)]
    pub(super) fn new<const N: usize>(parts: [&[u8]; N]) -> Self {
        let total = parts.iter().fold(0, |total: usize, part| total.saturating_add(part.len()));
        let len = u32::try_from(total).expect("rows are bounded far below 4 GiB");
        let layout = layout_of(total);

        // SAFETY: the size of the layout is not zero, since it includes the head.
        let memory = unsafe { alloc::alloc(layout) };
        let Some(head) = NonNull::new(memory.cast::<Head>()) else { alloc::handle_alloc_error(layout) };

        // SAFETY: the memory is new, so it is not shared and overlaps no part. It is aligned for a head, and
        // is large enough for the head and all parts after it.
        unsafe {
            head.write(Head { holders: AtomicU32::new(1), len });
            let mut end = head.add(1).cast::<u8>();
            for part in parts {
                if part.is_empty() {
                    continue;
                }
                end.copy_from_nonoverlapping(NonNull::from(part).cast(), part.len());
                end = end.add(part.len());
            }
        }
        CountedBytes(head)
    }

    /// Whether there is no other handle. The `Acquire` load pairs with the `Release` decrement by which the
    /// other handles were dropped, so all reads through them have finished.
    pub(super) fn is_unique(&self) -> bool {
        self.head().holders.load(Ordering::Acquire) == 1
    }

    /// Returns the bytes for writing, if there is no other handle.
    pub(super) fn get_mut(&mut self) -> Option<&mut [u8]> {
        let len = self.head().len as usize;
        // SAFETY: as in `deref`. This is the only handle, and it can be neither read nor cloned during this
        // borrow.
        self.is_unique().then(|| unsafe { slice::from_raw_parts_mut(self.0.add(1).cast().as_ptr(), len) })
    }

    fn head(&self) -> &Head {
        // SAFETY: `new` has written it, and by 2 it lives as long as this handle.
        unsafe { self.0.as_ref() }
    }
}

/// The layout of a head and `len` bytes.
fn layout_of(len: usize) -> Layout {
    let size = size_of::<Head>() + len;
    Layout::from_size_align(size, align_of::<Head>()).expect("less than half of what can be addressed")
}

impl Deref for CountedBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        let len = self.head().len as usize;
        // SAFETY: `new` has written `len` bytes after the head. By 1 they do not change during this borrow,
        // and by 2 they live as long as this handle. The pointer has the provenance of the whole allocation.
        unsafe { slice::from_raw_parts(self.0.add(1).cast().as_ptr(), len) }
    }
}

impl Clone for CountedBytes {
    fn clone(&self) -> Self {
        // `Relaxed` is enough: the new handle comes from one that keeps the memory alive.
        if self.head().holders.fetch_add(1, Ordering::Relaxed) > MAX_HOLDERS {
            process::abort();
        }
        CountedBytes(self.0)
    }
}

impl Drop for CountedBytes {
    fn drop(&mut self) {
        if self.head().holders.fetch_sub(1, Ordering::Release) != 1 {
            return;
        }

        // This was the last handle. Synchronize with the drops of all others before the memory is freed. A
        // load stands in for the usual fence, because ThreadSanitizer does not support fences.
        self.head().holders.load(Ordering::Acquire);

        let layout = layout_of(self.len());
        // SAFETY: by 3 no other thread can reach the memory. It was allocated with this layout, since the
        // length does not change.
        unsafe { alloc::dealloc(self.0.as_ptr().cast(), layout) }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    fn holders(bytes: &CountedBytes) -> u32 {
        bytes.head().holders.load(Ordering::Relaxed)
    }

    #[test]
    fn what_it_is_there_for() {
        assert_eq!(size_of::<Option<CountedBytes>>(), 8);
        assert_eq!(layout_of(152).size(), 160);
    }

    #[test]
    fn bytes_survive_at_every_length() {
        for len in (0..300).chain([65_535, 1 << 20]) {
            let bytes: Vec<u8> = (0..len).map(|at| at as u8).collect();
            let (front, back) = bytes.split_at(len / 3);
            assert_eq!(*CountedBytes::new([&bytes]), bytes);
            assert_eq!(*CountedBytes::new([front, &[], back]), bytes);
        }
    }

    #[test]
    fn each_handle_counts_once() {
        let first = CountedBytes::new([b"row"]);
        let second = first.clone();
        assert_eq!((holders(&first), holders(&second)), (2, 2));
        assert!(std::ptr::eq(&*first, &*second));
        drop(first);
        assert_eq!((holders(&second), &*second), (1, &b"row"[..]));
    }

    /// A workload for the sanitizers: the thread that frees the memory has read bytes that another wrote.
    #[test]
    fn threads_come_and_go() {
        for round in 0..200_u8 {
            let bytes = CountedBytes::new([&[round; 40]]);
            thread::scope(|scope| {
                for _ in 0..4 {
                    let mine = bytes.clone();
                    scope.spawn(move || {
                        let copies: Vec<_> = (0..50).map(|_| mine.clone()).collect();
                        drop(mine);
                        assert!(copies.iter().all(|copy| **copy == [round; 40]));
                    });
                }
                drop(bytes);
            });
        }
    }

    /// A workload for the sanitizers too: the bytes are written as soon as another thread has dropped its
    /// handle.
    #[test]
    fn only_the_last_handle_can_write() {
        let mut bytes = CountedBytes::new([&[0; 40]]);
        for round in 0..200_u8 {
            let other = bytes.clone();
            assert!(bytes.get_mut().is_none());
            let reader = thread::spawn(move || assert_eq!(*other, [round; 40]));
            while !bytes.is_unique() {
                thread::yield_now();
            }
            bytes.get_mut().unwrap().fill(round + 1);
            reader.join().unwrap();
        }
    }
}
