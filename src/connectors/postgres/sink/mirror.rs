//! Mark and sweep for a *mirror*, a sink with `removals = "delete"`, whose table must lose the rows that the
//! map loses.
//!
//! A sink gets a snapshot of a partition of the grid when it starts, or when it has missed changes. A
//! snapshot has only the present rows, and does not say which were removed. So from the beginning of a
//! partition's snapshot, the key of each written row is marked, by storing it in `embergrid_sink_marks`. When
//! all snapshots have ended, the unmarked rows of those partitions are deleted.
//!
//! The marked keys and the set of partitions commit together with the rows and the sink's checkpoint (the
//! position from which it resumes), so another task can finish the sweep.
//!
//! A row of the map is identified by its key and its *affinity*, the optional value that chooses its
//! partition in place of the key.

use std::collections::BTreeSet;

use embergrid_base::{row::Kind, topology::partition_of};
use embergrid_types::{PartitionId, Result};
use tokio_postgres::types::Type;

use super::{
    batch,
    cell::Cell,
    layout::{Cells, Output, list, names, parse_key},
    setup::Tables,
    statement::Statement,
};
use crate::{
    definition::SinkDefinition,
    postgres::{error::failed, session::Session, table::quote},
};

/// The columns of the table of marked keys: `c1` is the key, and `c2` the affinity.
pub(super) const PROGRESS_COLUMNS: &str =
    "(sink text NOT NULL, partition integer NOT NULL, c1 text, c2 text)";
/// Reads the next keys from the cursor that [`Mirror::sweep`] declares.
const FETCH: &str = "FETCH 4096 FROM unmarked";

/// The state of one sink's mark and sweep.
pub(super) struct Mirror {
    /// The sink's id, which tells its marked keys from those of other sinks.
    id: String,
    /// The SQL name of the table of marked keys.
    progress_table: String,
    /// Deletes rows of the sink's table by the map's key and affinity.
    pub(super) delete: Statement,
    /// The partitions whose snapshot has begun, as of the open transaction.
    pub(super) sweeping: BTreeSet<i32>,
    /// Whether a sweep was skipped since the last sweep of all partitions.
    pub(super) has_stale_rows: bool,
}

impl Mirror {
    pub(super) fn new(id: String, progress_table: String, delete: Statement) -> Self {
        Mirror { id, progress_table, delete, sweeping: BTreeSet::new(), has_stale_rows: false }
    }

    /// Begins the snapshot of a partition. If an earlier one was interrupted, its marked keys are forgotten,
    /// since their rows may have been removed meanwhile.
    pub(super) async fn begin(&mut self, session: &Session, partition: PartitionId) -> Result<()> {
        let partition = i32::from(partition.0);
        let is_restart = !self.sweeping.insert(partition);
        if is_restart {
            let forget =
                format!("DELETE FROM {} WHERE sink = $1 AND partition = {partition}", self.progress_table);
            session.rows(&forget, &[&self.id]).await?;
        }
        Ok(())
    }

    /// Marks the written rows of the partitions whose snapshot has begun. `written` has each row's partition,
    /// and the cells of its key and affinity.
    pub(super) async fn record_progress(
        &self,
        session: &Session,
        written: &[(PartitionId, &[Cell<'_>])],
    ) -> Result<()> {
        let mut partitions = Vec::new();
        let mut keys = Vec::new();
        let mut affinities = Vec::new();
        for (partition, cells) in written {
            let partition = i32::from(partition.0);
            if self.sweeping.contains(&partition) {
                partitions.push(partition);
                keys.push(cells.first());
                affinities.push(cells.get(1));
            }
        }
        if partitions.is_empty() {
            return Ok(());
        }

        let insert = format!(
            "INSERT INTO {} SELECT $1::text, * FROM unnest($2::int[], $3::text[], $4::text[])",
            self.progress_table
        );
        let parameters = [
            (&self.id as _, Type::TEXT),
            (&partitions as _, Type::INT4_ARRAY),
            (&keys as _, Type::TEXT_ARRAY),
            (&affinities as _, Type::TEXT_ARRAY),
        ];
        session.query_typed(&insert, &parameters).await.map_err(failed)?;
        Ok(())
    }

    /// Deletes the unmarked rows of the partitions whose snapshot has begun.
    pub(super) async fn sweep(
        &mut self,
        session: &Session,
        sink: &SinkDefinition,
        tables: &Tables,
    ) -> Result<()> {
        if self.sweeping.is_empty() {
            return Ok(());
        }

        // A sweep of only some partitions has to compute each row's partition from the text of its affinity,
        // or else of its key. If the table may have altered that text, it could delete rows of other
        // partitions, so it is skipped.
        let keys = tables.layout.key_columns();
        if self.is_complete(sink) {
            self.has_stale_rows = false;
        } else if keys.last().is_some_and(may_respell) {
            self.has_stale_rows = true;
            return self.clear(session).await;
        }

        // `EXCEPT` hashes or sorts. An anti-join could be planned as a nested loop, because the table of
        // marked keys has no statistics.
        let declare = format!(
            "DECLARE unmarked NO SCROLL CURSOR FOR SELECT {} \
             FROM (SELECT {} FROM {} EXCEPT SELECT {} FROM {} WHERE sink = '{}') AS rest",
            list(keys, |_, key| format!("{}::text", quote(&key.name))),
            names(keys),
            tables.own_rows,
            list(keys, |number, key| format!("c{number}::{}", key.type_name)),
            self.progress_table,
            self.id
        );
        session.run(&declare).await?;

        let mut undeleted = 0;
        while let rows = session.rows(FETCH, &[]).await?
            && !rows.is_empty()
        {
            let cells = rows.iter().map(|row| (0..keys.len()).map(|column| row.try_get(column)).collect());
            let unmarked: Vec<Vec<Option<&str>>> =
                cells.collect::<std::result::Result<_, _>>().map_err(failed)?;
            let stale = unmarked.into_iter().filter(|cells| self.covers(sink, cells));
            let stale: Vec<Cells<'_>> =
                stale.map(|cells| cells.into_iter().map(Cell::of_text).collect()).collect();
            undeleted += batch::execute(session, &self.delete, &stale).await?.len();
        }
        if undeleted > 0 {
            tracing::warn!(
                sink = %sink.entry.connector.name,
                rows = undeleted,
                "failed to delete rows that the snapshot lacks"
            );
        }

        session.run("CLOSE unmarked").await?;
        self.clear(session).await
    }

    /// Forgets all marked keys, and the partitions whose snapshot has begun.
    pub(super) async fn clear(&mut self, session: &Session) -> Result<()> {
        self.sweeping.clear();
        session
            .rows(&format!("DELETE FROM {} WHERE sink = $1", self.progress_table), &[&self.id])
            .await
            .map(drop)
    }

    /// Whether the snapshots of all partitions have begun.
    fn is_complete(&self, sink: &SinkDefinition) -> bool {
        self.sweeping.len() == usize::from(sink.partition_count)
    }

    /// Whether a row of the table would have been in the snapshots, if the map had it.
    fn covers(&self, sink: &SinkDefinition, cells: &[Option<&str>]) -> bool {
        if self.is_complete(sink) {
            return true;
        }
        let Some(key) = parse_key(sink.map.map.key_kind, cells) else { return false };
        let partition = partition_of(&key, sink.partition_count);
        self.sweeping.contains(&i32::from(partition.0))
    }
}

/// Whether a column may alter the text that decides a row's partition, as `uuid` does with capitals.
fn may_respell(column: &Output) -> bool {
    column.kind == Kind::Str && !matches!(column.type_name.as_str(), "text" | "character varying")
}
