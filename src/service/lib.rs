//! The service layer: everything that a client can ask of a node, independent of any protocol.
//!
//! [`Service::start`] builds it over a [`Grid`](embergrid_node::runtime::Grid). An adapter (gRPC, HTTP, a
//! connector) obtains a [`Caller`] from [`Service::authenticate`] and passes it to each method. The methods
//! check the caller's grants, and write administrative calls and refusals to the audit log.
//!
//! | subject | entry points |
//! |---|---|
//! | one row | [`Service::get`], [`Service::put`], [`Service::remove`], [`Service::execute`] |
//! | many rows | [`Service::batch`], [`Service::open_session`] |
//! | scans and changes | [`Service::sql`], [`Service::query`], [`Service::count`], [`Service::subscribe`], [`Service::sample`] |
//! | models | [`Service::predict`], [`Service::infer`], [`Service::explain`], [`Service::deploy`] |
//! | administration | [`Service::call`], [`Service::backup`], [`Service::restore`] |
//! | sources and sinks | [`connectors`] |
//! | rows in messages | [`rows`], [`sql_messages`], [`row_json`] |
//!
//! Any node takes any request. What concerns a partition that another node leads is forwarded there, in one
//! hop.
//!
//! # Errors
//! Every method that takes a [`Caller`] fails with `denied` if the caller lacks the grant, and with
//! `unauthenticated` if its token has been revoked. An adapter passes each error through
//! [`Service::disclose`].

// The futures of the pipeline nest deeper than the default limit.
#![recursion_limit = "256"]

mod access;
mod admin;
mod audit;
mod backfill;
pub mod backup;
mod batch;
mod batch_results;
pub mod bounded_json;
mod busy_poll;
mod comparison;
pub mod connectors;
mod drift;
#[cfg(test)]
mod fixtures;
mod forget;
pub mod gather;
mod guards;
mod idempotency;
pub mod inference;
mod job_tally;
mod limits;
mod memory;
pub mod offload;
mod operation_queue;
mod parameters;
mod peers;
mod pipeline;
mod query;
mod rates;
mod replication;

mod revision_sweep;
pub mod row_json;
pub mod rows;
mod sample;
mod scan;
mod service;
mod session;
mod size;
pub mod sql_messages;
mod start;
mod statements;
pub mod stream;
mod subscription;
mod throttle;
mod topology;
mod trial;
mod turn;

pub use self::{
    access::{Caller, CodeGrant, LoginProvider},
    admin::{Context, Handle},
    batch::{Batch, BatchBuilder, Element, ElementResult},
    idempotency::IdempotencyKey,
    limits::Limits,
    parameters::bind_encoded,
    pipeline::{ANSWER_BYTES, Done, WriteOptions},
    query::{Query, RowForm, RowLookup, SqlQuery, SqlResult},
    sample::{Sample, SampleOptions, SampledRow},
    service::{Service, no_row},
    session::{Frames, Reserver, Session},
    start::{Background, Options},
    subscription::Subscribe,
};
