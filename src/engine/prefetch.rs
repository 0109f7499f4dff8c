//! Software prefetch of the weights of large layers.
//!
//! The weights are stored in *panels*, contiguous blocks that each serve a few outputs. A kernel passes over
//! one panel several times. Without prefetching, the first pass waits for memory, and the memory is idle
//! during the others. So each pass loads a share of the next panel, a little with each step.

const CACHE_LINE_BYTES: usize = 64;

/// The share of the next panel that one pass loads into the L2 cache.
#[derive(Clone, Copy)]
pub(crate) struct Prefetch {
    /// Never dereferenced.
    start: *const u8,
    /// The distance in bytes between the addresses of consecutive steps.
    stride: usize,
}

impl Prefetch {
    /// The share of `next` for one of `passes` passes, each with as many steps as `next` has elements. `next`
    /// may be empty.
    #[inline(always)]
    pub(crate) fn share<T>(next: &[T], pass: usize, passes: usize) -> Prefetch {
        let stride = if next.is_empty() { 0 } else { size_of::<T>().div_ceil(passes).min(CACHE_LINE_BYTES) };
        Prefetch { start: next.as_ptr().cast::<u8>().wrapping_add(pass * stride * next.len()), stride }
    }

    /// Requests the cache line of a step, and does not wait for it. Stable Rust has that instruction only for
    /// x86.
    #[inline(always)]
    pub(crate) fn step(self, index: usize) {
        let _address = self.start.wrapping_add(index * self.stride);
        #[cfg(target_arch = "x86_64")]
        if let Some(sse) = pulp::core_arch::x86::Sse::try_new() {
            sse._mm_prefetch::<{ std::arch::x86_64::_MM_HINT_T1 }>(_address.cast());
        }
    }
}
