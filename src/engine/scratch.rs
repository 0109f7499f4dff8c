//! Thread-local scratch memory for kernels. It is reused between calls, so that running a model does not
//! allocate its temporary buffers each time.

use std::cell::RefCell;

use aligned_vec::{AVec, CACHELINE_ALIGN};
use pulp::bytemuck::{Pod, cast_slice_mut};

/// Larger buffers are freed after use.
const MAX_RETAINED_BYTES: usize = 4 << 20;

thread_local! {
    /// One buffer for each level of nesting.
    static BUFFERS: RefCell<Vec<AVec<u8>>> = const { RefCell::new(Vec::new()) };
}

/// Calls `work` with `len` elements of unspecified content, aligned to a cache line. Calls may nest.
pub(crate) fn with<T: Pod, R>(len: usize, work: impl FnOnce(&mut [T]) -> R) -> R {
    let bytes = len * size_of::<T>();
    let reused = BUFFERS.with_borrow_mut(Vec::pop).filter(|buffer| buffer.len() >= bytes);
    let mut buffer = reused.unwrap_or_else(|| allocate(bytes));

    let result = work(cast_slice_mut(&mut buffer[..bytes]));
    if buffer.len() <= MAX_RETAINED_BYTES {
        BUFFERS.with_borrow_mut(|buffers| buffers.push(buffer));
    }
    result
}

#[cold]
fn allocate(bytes: usize) -> AVec<u8> {
    AVec::from_slice(CACHELINE_ALIGN, &vec![0; bytes.max(1)])
}
