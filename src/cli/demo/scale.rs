//! The size of the demo. A debug build is many times slower than a release build, so it simulates fewer cards.

use crate::{build_kind::BuildKind, payments::Population};

/// The load that a kind of build sustains on two cores.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scale {
    pub(super) population: Population,
    /// The default of `--seconds`.
    pub(super) seconds: u64,
    /// The default of `--rate`.
    pub(super) serve_rate: u32,
    /// The number of payments that `--serve` keeps in memory. Older ones expire.
    pub(super) kept_payments: u64,
}

impl Scale {
    pub(super) fn of(build: BuildKind) -> Scale {
        match build {
            BuildKind::Debug => {
                Scale { population: Population::SMALL, seconds: 25, serve_rate: 30, kept_payments: 18_000 }
            }
            BuildKind::Release => {
                Scale { population: Population::FULL, seconds: 10, serve_rate: 200, kept_payments: 200_000 }
            }
        }
    }
}
