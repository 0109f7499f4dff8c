//! A node and its clients, over real sockets.

// A test that cannot go on fails.
#![allow(clippy::unwrap_used)]

mod access;
mod activity;
mod alterations;
mod backends;
mod backup;
mod backup_cut;
mod bad_input;
mod bounds;
mod burn;
mod chain;
mod closing;
mod comparison;
mod context;
mod decisions;
mod doors;
mod drain;
mod drift;
mod durability;
mod explain;
mod failover;
mod forwarding;
mod group_commit;
mod grpc;
mod grpc_batches;
mod handover;
mod http;
mod idempotency;
mod identity;
mod jobs;
mod jobs_failover;
mod joins;
mod latest;
mod lineage;
mod lists;
mod lost;
mod models;
mod outage;
mod parameters;
mod processors;
mod proxy;
mod purge;
mod ranking;
mod raw;
mod restore;
mod rolling;
mod rows;
mod running_queries;
mod scoring;
mod sessions;
mod sql;
mod stale;
mod statements;
mod subqueries;
mod subscription;
mod time;
mod tls;
mod updates;

#[path = "../support/mod.rs"]
mod support;

use support::{background, cards, job_end, node, nodes, old_directory, payments, requests, stumps};
