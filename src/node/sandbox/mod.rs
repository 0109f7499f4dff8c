//! The WebAssembly sandbox of entry processors, on the interpreter wasmi.
//!
//! An entry processor is a user's module that reads and changes one row. Its code is not trusted, so its
//! memory and its work are limited. Work is metered in *fuel*.
//!
//! A [`Module`] is compiled once. An [`Instance`] of it runs one [`Call`] at a time, in slices of fuel, on
//! whichever thread continues it. A call changes nothing outside of itself: the partition applies its output.
//! `docs/reference/processors.md` specifies the interface.

mod call;
mod entry;
mod footprint;
mod imports;
mod locations;
mod memory;
mod module;
mod msgpack;
mod score;

pub use self::{
    call::{AwaitingScore, Call, Step},
    module::{Instance, Module},
    score::ScoreRequest,
};

/// The fuel of one call. A unit is about one instruction.
pub const MAX_FUEL: u64 = 20_000_000;
/// The linear memory of one instance, in bytes.
pub const MAX_MEMORY_BYTES: usize = 16 << 20;
/// The scores that one call may ask for.
pub const MAX_SCORES: usize = 16;
