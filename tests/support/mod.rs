//! The helpers that several test targets share. A target includes this module, and imports the helpers that
//! it uses.

#![allow(dead_code, reason = "each test target uses only a part of the helpers")]

pub(crate) mod background;
pub(crate) mod cards;
pub(crate) mod job_end;
pub(crate) mod node;
pub(crate) mod nodes;
pub(crate) mod old_directory;
pub(crate) mod payments;
pub(crate) mod ports;
pub(crate) mod process;
pub(crate) mod requests;
#[cfg(target_os = "linux")]
pub(crate) mod small_node;
pub(crate) mod stumps;
