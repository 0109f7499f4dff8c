//! Waits for the application's transactions, so that the replication stream and a snapshot of the table agree
//! on what has committed.
//!
//! The waits poll, since taking a lock would make other transactions wait too.

use std::time::Duration;

use embergrid_types::Result;

use super::members;
use crate::postgres::session::Session;

const PAUSE: Duration = Duration::from_millis(100);
/// The server flushes an asynchronous commit within three times `wal_writer_delay`.
const FLUSH: &str = "SELECT pg_sleep_for(3 * current_setting('wal_writer_delay')::interval) \
     WHERE pg_current_wal_insert_lsn() > pg_current_wal_flush_lsn()";

/// Waits until queries see these streamed transactions. A commit can be streamed before it is visible, as
/// while it waits for a synchronous standby.
pub(super) async fn until_visible(session: &Session, transactions: &[u32]) -> Result<()> {
    // A transaction holds a lock on its own id until it has ended.
    const RUNNING: &str = "SELECT transactionid::text::oid FROM pg_locks \
         WHERE locktype = 'transactionid' AND mode = 'ExclusiveLock'";
    while session.values::<u32>(RUNNING, &[]).await?.iter().any(|id| transactions.contains(id)) {
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

/// Waits until the transactions that queries see can be streamed.
pub(super) async fn until_flushed(session: &Session) -> Result<()> {
    session.run(FLUSH).await
}

/// Waits for the transactions that write to these tables now. Rows that they wrote before a table was
/// published are never streamed, so a snapshot has to see them.
pub(super) async fn for_writers(session: &Session, tables: Vec<u32>) -> Result<()> {
    let query = format!(
        "SELECT virtualtransaction FROM pg_locks WHERE relation = ANY({}) AND mode = 'RowExclusiveLock' \
         AND database = (SELECT oid FROM pg_database WHERE datname = current_database())",
        members::array(tables)
    );

    // Later writers are not waited for, so this ends even if the tables are always busy.
    let mut writers: Vec<String> = session.values(&query, &[]).await?;
    while !writers.is_empty() {
        tokio::time::sleep(PAUSE).await;
        let present: Vec<String> = session.values(&query, &[]).await?;
        writers.retain(|writer| present.contains(writer));
    }
    Ok(())
}
