//! Creates, inspects and drops the replication slot of a source.
//!
//! A slot is the server's record of how far a client has read. The server keeps all WAL that the slot may
//! still need, and lets only one process at a time, a *walsender*, stream from it.

use std::time::Duration;

use embergrid_types::{Error, Result};
use tokio_postgres::types::PgLsn;

use super::publication;
use crate::{
    definition::SourceDefinition,
    postgres::{
        error::{failed, unexpected},
        session::Session,
    },
};

/// A terminated walsender is given 5 s to exit.
const EVICTION_ATTEMPTS: u32 = 100;
const EVICTION_PAUSE: Duration = Duration::from_millis(50);

/// A slot, whether it exists or not.
pub(super) struct Slot<'a> {
    session: &'a Session,
    source: &'a SourceDefinition,
    pub(super) name: String,
}

/// The LSNs of a slot that can be streamed.
pub(super) struct SlotState {
    /// The LSN that the source has confirmed. Transactions that committed before it can no longer be
    /// streamed.
    pub(super) confirmed: u64,
    /// The end of the WAL.
    pub(super) end: u64,
}

impl<'a> Slot<'a> {
    pub(super) fn new(session: &'a Session, source: &'a SourceDefinition) -> Self {
        Slot { session, source, name: source.external_name() }
    }

    /// The slot's LSNs; `None` if it is gone, or the server has invalidated it.
    pub(super) async fn state(&self) -> Result<Option<SlotState>> {
        const STATE: &str = "SELECT confirmed_flush_lsn, pg_current_wal_flush_lsn() \
             FROM pg_replication_slots WHERE slot_name = $1 AND database = current_database() AND wal_status <> 'lost' \
             AND confirmed_flush_lsn IS NOT NULL AND restart_lsn IS NOT NULL";
        let rows = self.session.rows(STATE, &[&self.name]).await?;
        let Some(row) = rows.first() else { return Ok(None) };
        let lsn = |column: usize| row.try_get::<_, PgLsn>(column).map(u64::from).map_err(failed);
        Ok(Some(SlotState { confirmed: lsn(0)?, end: lsn(1)? }))
    }

    /// The bytes of WAL that the slot keeps, also if it cannot be streamed; none if it is gone or
    /// invalidated.
    pub(super) async fn wal_bytes(&self) -> Result<Option<u64>> {
        const KEPT: &str = "SELECT (pg_current_wal_lsn() - restart_lsn)::bigint FROM pg_replication_slots \
             WHERE slot_name = $1 AND restart_lsn IS NOT NULL";
        let Some(row) = self.session.rows(KEPT, &[&self.name]).await?.pop() else { return Ok(None) };
        Ok(Some(row.try_get::<_, i64>(0).map_err(failed)?.try_into().unwrap_or(0)))
    }

    /// Creates the slot, and returns its first LSN. The server first waits for the open transactions that
    /// have written.
    pub(super) async fn create(&self) -> Result<u64> {
        let create = "SELECT lsn FROM pg_create_logical_replication_slot($1::name, 'pgoutput')";
        let row =
            self.session.rows(create, &[&self.name]).await?.pop().ok_or_else(|| unexpected("no slot"))?;
        row.try_get::<_, PgLsn>(0).map(u64::from).map_err(failed)
    }

    /// Drops the slot and the source's own publication, if they exist.
    pub(super) async fn remove(&self) -> Result<()> {
        self.evict().await?;
        let drop =
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1";
        self.session.rows(drop, &[&self.name]).await?;
        publication::remove(self.session, self.source).await
    }

    /// Terminates the walsender that holds the slot, if any. It serves an earlier task of this source, which
    /// has been replaced or has died.
    pub(super) async fn evict(&self) -> Result<()> {
        const TERMINATE: &str = "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots \
             WHERE slot_name = $1 AND active";
        for _ in 0..EVICTION_ATTEMPTS {
            if !self.session.exists(TERMINATE, &[&self.name]).await? {
                return Ok(());
            }
            tokio::time::sleep(EVICTION_PAUSE).await;
        }
        Err(Error::unavailable(format!("another process holds the replication slot `{}`", self.name)))
    }
}
