//! The Rust SDK of Embergrid, an in-memory data grid for real-time inference. You write a row, and the reply
//! contains its score.
//!
//! Create one [`Client`] and clone it for your tasks. Clones share their connections, and concurrent
//! operations are sent in batches. Each operation goes directly to the node with the row's primary replica,
//! or through another node if the primary is unreachable. The client retries after a broken connection or a
//! failover, and these retries never apply a write twice.
//!
//! # Common tasks
//!
//! - Connect, and open a map: [`Client::connect`], [`Client::with_options`], [`Client::new`],
//!   [`Client::map`].
//! - Write rows and get their scores: [`Map::put`], [`Put::score`], [`Map::put_all`].
//! - Bulk-load new or historical rows: [`Map::load`], [`Loader`], [`Map::start_backfill`].
//! - Write conditionally, or retry a write safely: [`Map::set_with`], [`Map::remove_if`],
//!   [`Map::with_idempotency_key`].
//! - Read: [`Map::get`], [`Map::query`], [`Map::get_features`].
//! - Get the features of past times, for training: [`Map::retrieve_features`].
//! - Run a SQL query: [`Client::sql`].
//! - Pass values to a condition or an update: [`Sql`].
//! - Change some columns: [`Map::update_all`], [`Map::execute_on_key`].
//! - Subscribe to changes: [`Map::subscribe`].
//! - Score without storing: [`Map::predict`], [`Client::predict`].
//! - Explain a score: [`Map::explain`], [`Client::explain`].
//! - Score stored rows: [`Client::start_job`].
//! - Copy the definitions and models to another cluster: [`Client::export`], [`Client::apply_with_versions`].
//! - Apply definitions, roll out models and operate the cluster: [`Client::call`] with a request from
//!   [`admin`].
//!
//! # Deploying a model
//!
//! A *binding* attaches a model to a map, so that every write is scored. This example deploys a new version
//! of `churn` and moves the alias `champion` to it. Bindings that use `churn@champion` then switch to the new
//! version without a restart.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use embergrid_client::{Client, Deployment};
//!
//! let client = Client::connect("127.0.0.1:7700").await?;
//! let deployment = Deployment {
//!     name: "churn".into(),
//!     alias: Some("champion".into()),
//!     manifest: Some(std::fs::read_to_string("churn/manifest.toml")?),
//!     model_file: "model.onnx".into(),
//!     files: vec![("model.onnx".into(), std::fs::read("churn/model.onnx")?.into())],
//!     ..Deployment::default()
//! };
//! println!("deployed version {}", client.deploy(deployment).await?.version);
//! # Ok(()) }
//! ```

mod admin_call;
mod authorization;
mod backup;
mod calls;
mod channel;
mod cluster;
mod connection;
mod declined;
mod description;
mod discovery;
mod encode;
mod explain;
mod export;
mod jobs;
mod key;
mod load;
mod map;
mod occurrences;
mod options;
mod parameterized;
mod predict;
mod processor;
mod put_options;
mod read;
mod remove_where;
mod requirements;
mod resources;
mod retrieval;
mod rolling;
mod row;
mod score;
mod shorthands;
mod sql;
mod statement;
mod subscription;
mod tls;
mod unary;
mod unique;
mod users;
pub mod wire;
mod write;

pub use authorization::TokenSource;
pub use backup::{
    BackupDirectory, BackupKey, BackupReader, BackupStore, BackupSummary, BackupWriter, ChecklistItem,
    RestoreScope, Restored,
};
pub use cluster::Client;
pub use description::Description;
// Types in the SDK's signatures, re-exported so that users depend on one crate.
pub use embergrid_api::{admin, report, resource};
pub use embergrid_base::{
    load::{Fault, LoadInput, LoadMode, LoadOptions, LoadPlan, LoadReport, RowOutcome},
    row::{Column, Expiry, Kind, Parameter, Parameters, Patch, Patcher, RowRef, Scalar, Schema},
};
pub use embergrid_types::{
    AccessToken, Backoff, Class, Error, Key, KeyKind, RemovalCause, Result, RowVersion, TimeUnit, Timestamp,
};
pub use export::{Exported, holds_exported_versions};
pub use key::IntoKey;
pub use load::{LoadAnswer, LoadValue, Loaded, Loader, Updated};
pub use map::Map;
pub use options::Options;
pub use parameterized::Sql;
pub use predict::{Output, Prediction, Values};
pub use processor::{Invocation, Invoked, UpdateJobOptions};
pub use put_options::{Condition, PutOptions};
pub use read::{ArchiveOptions, OnProgress, Rows};
pub use remove_where::Removal;
pub use retrieval::RetrieveOptions;
pub use row::{Lineage, Row};
pub use score::{Binding, Cause, Score, Unscored};
pub use shorthands::Deployment;
pub use sql::{SqlBatch, SqlRows};
pub use statement::Statement;
pub use subscription::{Event, EventKind, Subscribe, Subscription};
pub use tls::Tls;
pub use wire::{Caveats, Pairs, Retrieved};
pub use write::{Put, Removed};

/// Compiles the example in the README.
#[cfg(doctest)]
#[doc = include_str!("README.md")]
struct Readme;
