//! The binary as users run it: arguments, exit codes, files, a node, the tour and the demo.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod alter;
mod amplification;
mod archive;
mod bad_input;
#[cfg(target_os = "linux")]
mod budget;
mod burn;
mod challengers;
mod completions;
mod connector;
mod context;
mod correct;
mod decisions;
mod demo;
mod directory;
mod drain;
mod drift;
mod erase;
mod export;
mod history;
mod inputs;
mod job;
mod loads;
mod login;
mod max_memory;
mod misconfiguration;
mod node;
mod parameters;
mod pretrained;
mod processor;
mod reasons;
mod removal;
mod repairs;
mod resources;
mod restore;
mod row_json;
mod slow_writes;
mod sql;
mod storage;
mod texts;
mod tour;
mod unstored;
mod update;
mod usage;
mod user;
mod versions;

#[path = "../support/mod.rs"]
mod support;

#[cfg(target_os = "linux")]
use support::small_node;
use support::{ports, process};
