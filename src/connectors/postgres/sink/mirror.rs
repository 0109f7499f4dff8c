//! Mark and sweep: a mirror drops the rows that a snapshot lacks.
//!
//! From the beginning of a partition's snapshot, the key of each row that is written there is marked in
//! `embergrid_sink_marks`. At the end, the unmarked rows of those partitions are deleted. Marks and
//! partitions commit with the rows and the checkpoint, so another task can finish the sweep.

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

/// The columns of the table of marks: `c1` is the key, and `c2` the affinity.
pub(super) const MARKS: &str = "(sink text NOT NULL, partition integer NOT NULL, c1 text, c2 text)";
const FETCH: &str = "FETCH 4096 FROM unmarked";

/// The marks of one sink.
pub(super) struct Mirror {
    id: String,
    marks: String,
    pub(super) delete: Statement,
    /// The partitions whose snapshot has begun, as of the open transaction.
    pub(super) sweeping: BTreeSet<i32>,
    /// Whether a sweep was left out since the last one of all partitions.
    pub(super) has_stale_rows: bool,
}

impl Mirror {
    pub(super) fn new(id: String, marks: String, delete: Statement) -> Self {
        Mirror { id, marks, delete, sweeping: BTreeSet::new(), has_stale_rows: false }
    }

    /// Begins the snapshot of a partition, maybe not for the first time.
    pub(super) async fn begin(&mut self, session: &Session, partition: PartitionId) -> Result<()> {
        let partition = i32::from(partition.0);
        if !self.sweeping.insert(partition) {
            let forget = format!("DELETE FROM {} WHERE sink = $1 AND partition = {partition}", self.marks);
            session.rows(&forget, &[&self.id]).await?;
        }
        Ok(())
    }

    /// Marks the rows that were written, given the cells of their keys and affinities.
    pub(super) async fn mark(&self, session: &Session, written: &[(PartitionId, &[Cell<'_>])]) -> Result<()> {
        let mut partitions = Vec::new();
        let mut keys = Vec::new();
        let mut affinities = Vec::new();
        for (partition, cells) in
            written.iter().filter(|(partition, _)| self.sweeping.contains(&partition.0.into()))
        {
            partitions.push(i32::from(partition.0));
            keys.push(cells.first());
            affinities.push(cells.get(1));
        }
        if !partitions.is_empty() {
            let insert = format!(
                "INSERT INTO {} SELECT $1::text, * FROM unnest($2::int[], $3::text[], $4::text[])",
                self.marks
            );
            let parameters = [
                (&self.id as _, Type::TEXT),
                (&partitions as _, Type::INT4_ARRAY),
                (&keys as _, Type::TEXT_ARRAY),
                (&affinities as _, Type::TEXT_ARRAY),
            ];
            session.query_typed(&insert, &parameters).await.map_err(failed)?;
        }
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
        let keys = tables.layout.key_columns();
        if self.is_complete(sink) {
            self.has_stale_rows = false;
        } else if keys.last().is_some_and(may_respell) {
            self.has_stale_rows = true;
            return self.clear(session).await;
        }
        // `EXCEPT` hashes or sorts. An anti-join could be planned as a nested loop, for the marks have no
        // statistics.
        let declare = format!(
            "DECLARE unmarked NO SCROLL CURSOR FOR SELECT {} FROM (SELECT {} FROM {} EXCEPT SELECT {} FROM {} WHERE sink = '{}') AS rest",
            list(keys, |_, key| format!("{}::text", quote(&key.name))),
            names(keys),
            tables.own_rows,
            list(keys, |number, key| format!("c{number}::{}", key.type_name)),
            self.marks,
            self.id
        );
        session.run(&declare).await?;
        let mut kept = 0;
        while let rows = session.rows(FETCH, &[]).await?
            && !rows.is_empty()
        {
            let cells = rows.iter().map(|row| (0..keys.len()).map(|at| row.try_get(at)).collect());
            let unmarked: Vec<Vec<Option<&str>>> =
                cells.collect::<std::result::Result<_, _>>().map_err(failed)?;
            let stale = unmarked.into_iter().filter(|cells| self.covers(sink, cells));
            let stale: Vec<Cells<'_>> =
                stale.map(|cells| cells.into_iter().map(Cell::of_text).collect()).collect();
            kept += batch::execute(session, &self.delete, &stale).await?.len();
        }
        if kept > 0 {
            tracing::warn!(sink = %sink.entry.connector.name, rows = kept, "failed to delete rows that the snapshot lacks");
        }
        session.run("CLOSE unmarked").await?;
        self.clear(session).await
    }

    /// Forgets all marks.
    pub(super) async fn clear(&mut self, session: &Session) -> Result<()> {
        self.sweeping.clear();
        session.rows(&format!("DELETE FROM {} WHERE sink = $1", self.marks), &[&self.id]).await.map(drop)
    }

    /// Whether the snapshots of all partitions have begun.
    fn is_complete(&self, sink: &SinkDefinition) -> bool {
        self.sweeping.len() == usize::from(sink.partition_count)
    }

    /// Whether a row of the table would have been in the snapshots, if the map had it.
    fn covers(&self, sink: &SinkDefinition, cells: &[Option<&str>]) -> bool {
        self.is_complete(sink)
            || parse_key(sink.map.map.key_kind, cells)
                .is_some_and(|key| self.sweeping.contains(&partition_of(&key, sink.partition_count).0.into()))
    }
}

/// Whether a column may alter the text that decides a row's partition, as `uuid` does with capitals.
fn may_respell(column: &Output) -> bool {
    column.kind == Kind::Str && !matches!(column.type_name.as_str(), "text" | "character varying")
}
