//! PostgreSQL, version 13 or later: a source of a table's changes, and a sink into a table.
//!
//! Names are taken literally, as if quoted. With `tls`, the server's certificate and name are verified. A
//! message of the server that may quote a row reaches only a dead letter, the stored record of a rejected
//! row. The status and the logs get just its SQLSTATE.
//!
//! # Source
//!
//! The source reads a table, with its partitions and children, through the replication slot
//! `embergrid_CLUSTER_ID`. Unless its spec names a publication, it keeps one of that name too. A reset
//! creates them again, and deleting the source drops them. **A slot keeps WAL while its source is paused or
//! has failed**; otherwise it is confirmed about a minute after the rows are committed.
//!
//! A row of a map is identified by its key and its *affinity*, a value such as the card of a payment, which
//! chooses its partition of the grid. `@time` and `@id` are metadata of a change that a source can read like
//! columns.
//!
//! - Changes are applied exactly once, in commit order per row and entity. `@time` is the time of the commit.
//! - A snapshot comes first with `start = "earliest"`, and again whenever the table changes in a way that the
//!   stream does not carry. For its rows `@time` is the time of the snapshot, and there is no `@id`.
//! - `boolean`, `bytea` and timestamps keep their type; one without a zone is UTC. An array becomes JSON
//!   text, which fits a vector or a list. All else is parsed from its text by the map's column.
//!
//! The requirements are in `docs/reference/postgres.md`.
//!
//! # Sink
//!
//! The rows commit in one transaction with the token from which the sink resumes. The token is stored by
//! compare-and-set on a row of `embergrid_sinks` in the table's schema. So each change is written once, and a
//! stale task, one that has been replaced, cannot commit. A task that stalls loses its locks after 10 s. If a
//! batch has several changes of a key, only the last is written, unless the table rejects it.
//!
//! - A missing table is created, with `key` or else the key and the affinity as its primary key, and later
//!   gets the map's new columns. Any other table is never altered: it needs a unique index, and gets the
//!   columns that it has. A map without columns has `value`.
//! - A sink keeps no state in its session, so it works through a connection pooler in transaction mode.
//! - If the table is dropped or replaced, its rows are missing: the sink fails, until `resume --skip` or
//!   `reset`.
//! - A row that a type, a constraint or a trigger rejects is a dead letter.
//! - With `removals = "delete"` the table is a mirror: after a snapshot, the rows that the snapshot lacked
//!   are deleted, whoever wrote them. The table's key type must then keep the text of a key as it is, since
//!   that text determines the row's partition in the grid.

mod error;
mod session;
mod sink;
mod source;
mod table;
mod text;

use std::sync::Arc;

use embergrid_api::resource::connection::PostgresConnection;
use embergrid_types::Result;

pub(crate) use self::{
    sink::{check_sink, open_target},
    source::{check_source, clean_up_source, retry::retry_decoder, run_source, watch_source},
};
use crate::Options;

/// Checks that the role can log in to the database.
pub(crate) async fn check_connection(options: &Arc<Options>, connection: &PostgresConnection) -> Result<()> {
    session::Server::new(options, connection)?.connect_pooled().await.map(drop)
}
