//! Hints that ask the CPU to load memory into its cache, and do not wait for that. They change no result.
//!
//! They do nothing on CPUs other than x86-64, for which stable Rust has no prefetch instruction.

/// The unit in which a CPU loads memory.
pub const CACHE_LINE_BYTES: usize = 64;

/// Prefetches a value.
#[inline(always)]
pub fn prefetch_value<T>(value: &T) {
    prefetch_range(std::ptr::from_ref(value).cast(), size_of::<T>());
}

/// Prefetches a range of memory, which need not be valid.
#[inline(always)]
pub fn prefetch_range(start: *const u8, bytes: usize) {
    // A range that does not begin at a cache line may reach into one more, so the last step takes its last
    // byte.
    for line in 0..bytes.div_ceil(CACHE_LINE_BYTES) + 1 {
        prefetch_line(start.wrapping_add(bytes.saturating_sub(1).min(line * CACHE_LINE_BYTES)));
    }
}

/// Prefetches the cache line of an address, which need not be valid.
#[inline(always)]
pub fn prefetch_line(_address: *const u8) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: every x86-64 has SSE, and a prefetch has no effect that a program can observe, whatever its
    // address.
    #[allow(unsafe_code)]
    unsafe {
        std::arch::x86_64::_mm_prefetch(_address.cast(), std::arch::x86_64::_MM_HINT_T0);
    }
}
