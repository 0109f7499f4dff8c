//! Runtime dispatch to the widest SIMD instruction set of the CPU.

use pulp::{Arch, WithSimd};

/// Evaluates an expression in a function compiled for that instruction set, so that the compiler vectorises
/// its loops.
///
/// This applies only to inlined code: mark the functions that it calls `#[inline(always)]`.
macro_rules! vectorized {
    ($body:expr) => {
        $crate::simd::dispatch(
            #[inline(always)]
            || $body,
        )
    };
}

pub(crate) use vectorized;

/// Runs `work` with the widest instruction set. The bound makes the closure an `FnOnce`: any other kind is
/// called through a shim that is not inlined, and runs as SSE2.
#[inline(always)]
pub(crate) fn dispatch<R>(work: impl FnOnce() -> R) -> R {
    Arch::new().dispatch(work)
}

/// Dispatches a long chain of dependent operations. With AVX2 each works on two vectors, which hides their
/// latency.
pub(crate) fn dispatch_interleaved<W: WithSimd>(work: W) -> W::Output {
    match Arch::new() {
        #[cfg(target_arch = "x86_64")]
        Arch::V3(simd) => simd.vectorize(
            #[inline(always)]
            || work.with_simd(pulp::x86::V3_512b(simd)),
        ),
        arch => arch.dispatch(work),
    }
}

/// Maps a slice in place, one SIMD vector `$x` at a time. The remainder is processed as a zero-padded vector.
macro_rules! map_registers {
    ($values:expr, $split:path, |$x:ident| $result:expr) => {{
        let (registers, rest) = $split($values);
        let mut last = [pulp::bytemuck::Zeroable::zeroed()];
        pulp::bytemuck::cast_slice_mut(&mut last)[..rest.len()].copy_from_slice(rest);
        for part in [registers, &mut last[..rest.len().min(1)]] {
            for register in part {
                let $x = *register;
                *register = $result;
            }
        }
        rest.copy_from_slice(&pulp::bytemuck::cast_slice(&last)[..rest.len()]);
    }};
}

pub(crate) use map_registers;
