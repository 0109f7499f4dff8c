//! The replication slot and the publication of a source, which have the same name.

use std::time::Duration;

use tokio_postgres::types::PgLsn;

use crate::{
    definition::SourceDefinition,
    postgres::{
        error::{failed, unexpected},
        session::Session,
        table::{Table, qualified},
    },
};
use embergrid_base::types::{Error, Result};

/// A terminated walsender is given 5 s to exit.
const EVICTION_ATTEMPTS: u32 = 100;
const EVICTION_PAUSE: Duration = Duration::from_millis(50);

/// A slot, whether it exists or not.
pub(super) struct Slot<'a> {
    session: &'a Session,
    location: &'a str,
    pub(super) name: String,
}

/// The LSNs of a slot that can be streamed.
pub(super) struct SlotState {
    /// The transactions that have committed before it are gone.
    pub(super) confirmed: u64,
    /// The end of the WAL.
    pub(super) end: u64,
}

impl<'a> Slot<'a> {
    pub(super) fn new(session: &'a Session, source: &'a SourceDefinition) -> Self {
        Slot { session, location: source.entry.spec.location(), name: source.external_name() }
    }

    /// None if the slot is gone or invalidated, or its publication no longer has the table.
    pub(super) async fn state(&self) -> Result<Option<SlotState>> {
        const STATE: &str = "SELECT confirmed_flush_lsn, pg_current_wal_flush_lsn() \
             FROM pg_replication_slots WHERE slot_name = $1 AND database = current_database() AND wal_status <> 'lost' \
             AND confirmed_flush_lsn IS NOT NULL AND restart_lsn IS NOT NULL AND EXISTS ( \
                 SELECT FROM pg_publication p JOIN pg_publication_rel r ON r.prpubid = p.oid \
                 WHERE pubname = $1 AND prrelid = to_regclass($2))";
        let rows = self.session.rows(STATE, &[&self.name, &qualified(self.location)?]).await?;
        let Some(row) = rows.first() else { return Ok(None) };
        let lsn = |at: usize| row.try_get::<_, PgLsn>(at).map(u64::from).map_err(failed);
        Ok(Some(SlotState { confirmed: lsn(0)?, end: lsn(1)? }))
    }

    /// The bytes of WAL that the slot keeps, also if it cannot be streamed; none if it is gone or invalidated.
    pub(super) async fn wal_bytes(&self) -> Result<Option<u64>> {
        const KEPT: &str = "SELECT (pg_current_wal_lsn() - restart_lsn)::bigint FROM pg_replication_slots \
             WHERE slot_name = $1 AND restart_lsn IS NOT NULL";
        let Some(row) = self.session.rows(KEPT, &[&self.name]).await?.pop() else { return Ok(None) };
        Ok(Some(row.try_get::<_, i64>(0).map_err(failed)?.try_into().unwrap_or(0)))
    }

    /// Creates both, in place of earlier ones, and returns the first LSN. The server waits for the open transactions that have
    /// written.
    pub(super) async fn create(&self, table: &Table) -> Result<u64> {
        self.remove().await?;
        // First, since changes are decoded with the catalog of their time. Not `publish_via_partition_root`, with which the server
        // leaves out the `TRUNCATE` of a partition.
        self.session.run(&format!("CREATE PUBLICATION {} FOR TABLE {}", self.name, table.own_rows())).await?;
        let create = "SELECT lsn FROM pg_create_logical_replication_slot($1::name, 'pgoutput')";
        let row =
            self.session.rows(create, &[&self.name]).await?.pop().ok_or_else(|| unexpected("no slot"))?;
        row.try_get::<_, PgLsn>(0).map(u64::from).map_err(failed)
    }

    /// Drops both, if they exist.
    pub(super) async fn remove(&self) -> Result<()> {
        self.evict().await?;
        let drop =
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1";
        self.session.rows(drop, &[&self.name]).await?;
        self.session.run(&format!("DROP PUBLICATION IF EXISTS {}", self.name)).await
    }

    /// Terminates the process that holds the slot, which serves a stale task or one that is gone.
    pub(super) async fn evict(&self) -> Result<()> {
        const TERMINATE: &str = "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = $1 AND active";
        for _ in 0..EVICTION_ATTEMPTS {
            if !self.session.exists(TERMINATE, &[&self.name]).await? {
                return Ok(());
            }
            tokio::time::sleep(EVICTION_PAUSE).await;
        }
        Err(Error::unavailable(format!("another process holds the replication slot `{}`", self.name)))
    }
}
