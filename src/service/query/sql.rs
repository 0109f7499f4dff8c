//! The entry points for SQL statements, for all protocols.
//!
//! A statement is parsed, prepared (its grants are checked and its plan is compiled), and run. Only a
//! `SELECT` with a `FROM` starts a distributed scan; all other statements are answered at this node.

use std::sync::Arc;

use bytes::Bytes;
use embergrid_base::row::{Column, Parameters, WindowsName};
use embergrid_catalog::Action;
use embergrid_core::{
    partition::MapView,
    query::{Batch, EntityWindows, Merger, describe, show_tables},
};
use embergrid_definitions::expr::{Statement, mask_literals};
use embergrid_types::{Key, Result};
use futures_util::{
    StreamExt,
    stream::{BoxStream, empty},
};

use super::{merge, prepare::PreparedSelect, task::within_time_limit};
use crate::{access::Caller, service::Service};

/// The name of the call in the audit log.
pub(super) const CALL: &str = "Grid/Sql";

/// A statement with its values.
#[derive(Clone, Debug, Default)]
pub struct SqlQuery {
    /// The text.
    pub statement: String,
    /// The values of its placeholders, which the protocol's adapter has [checked](Parameters::check).
    pub parameters: Parameters,
    /// The rows and windows whose values are further parameters.
    pub lookups: Vec<RowLookup>,
}

/// A row that gives a statement the parameters `NAME_COLUMN`, or the windows of an entity that give it
/// `NAME_FEATURE`.
#[derive(Clone, Debug)]
pub struct RowLookup {
    /// The prefix of the parameters.
    pub name: String,
    /// The map, or `MAP.ENTITY` for windows.
    pub map: String,
    /// The row's key, or the entity: a value of its type, or the text of one.
    pub key: Key,
}

/// The result of [`Service::sql`]. A batch is whole rows, as [tuples](embergrid_base::row::tuple).
pub struct SqlResult {
    /// The columns: at least one.
    pub columns: Vec<Column>,
    /// The versions that `predict` has used, each as `name@version`.
    pub models: Vec<String>,
    /// The first batch; empty only if there are no rows.
    pub first: Bytes,
    /// The other batches, none of them empty. Dropping the stream cancels the query.
    pub rest: BoxStream<'static, Result<Bytes>>,
}

/// A checked statement.
enum Prepared {
    /// The rows are known.
    Done {
        columns: Vec<Column>,
        rows: Batch,
        models: Vec<String>,
    },
    Select(Box<PreparedSelect>),
}

impl Prepared {
    fn done((columns, rows): (Vec<Column>, Batch), models: Vec<String>) -> Self {
        Prepared::Done { columns, rows, models }
    }

    fn columns(&self) -> Vec<Column> {
        match self {
            Prepared::Done { columns, .. } => columns.clone(),
            Prepared::Select(select) => {
                select.plan().select().outputs.iter().map(|(column, _)| column.clone()).collect()
            }
        }
    }
}

impl Service {
    /// Runs a statement until its first rows are known. A `SELECT` needs `read` on its map and those of its
    /// joins and lookups, and `predict` on its models. The result is no snapshot, but each row that exists
    /// throughout counts once.
    ///
    /// # Errors
    /// `invalid` if the statement does not compile, an expression or a model fails on a row, or the query
    /// needs too much memory or time of models; `not_found` without the map, a model, or the row of a lookup;
    /// `overloaded` if other queries hold the memory; `unavailable` if a partition is lost; `deadline` at the
    /// time limit. The stream may end with these too, and when the caller's token is revoked or the node
    /// shuts down.
    pub async fn sql(&self, caller: &Caller, query: SqlQuery) -> Result<SqlResult> {
        let statement = self.parse_sql(caller, &query)?;
        self.run_sql(caller, self.prepare_sql(caller, &statement, query).await?).await
    }

    /// Like [`sql`](Self::sql), but only for a statement that reads its rows by their keys or by an index, or
    /// reads none. For any other it returns `None`, without having scanned anything.
    pub async fn sql_if_short(&self, caller: &Caller, query: SqlQuery) -> Result<Option<SqlResult>> {
        let statement = self.parse_sql(caller, &query)?;
        // An obvious full scan is declined at once, before its lookups are read and its models are run.
        if matches!(&*statement, Statement::Select(select) if select.is_full_scan()) {
            return Ok(None);
        }

        let prepared = self.prepare_sql(caller, &statement, query).await?;
        if let Prepared::Select(select) = &prepared
            && let PreparedSelect::Scan(scan) = &**select
            && !scan.is_point_read()
        {
            return Ok(None);
        }

        self.run_sql(caller, prepared).await.map(Some)
    }

    /// The columns that [`sql`](Self::sql) would return. It makes the same checks, and reads only the rows of
    /// the lookups.
    pub async fn sql_columns(&self, caller: &Caller, query: SqlQuery) -> Result<Vec<Column>> {
        let statement = self.parse_sql(caller, &query)?;
        self.prepare_sql(caller, &statement, query).await.map(|prepared| prepared.columns())
    }

    async fn run_sql(&self, caller: &Caller, prepared: Prepared) -> Result<SqlResult> {
        let columns = prepared.columns();
        let whole = |rows: Batch| (rows.into_values(), empty().boxed());
        let (models, (first, rest)) = match prepared {
            Prepared::Done { rows, models, .. } => (models, whole(rows)),
            Prepared::Select(select) => {
                let models = select.models();
                let batches = match *select {
                    PreparedSelect::Constant(plan, _) => {
                        // The answer is checked against the memory budget, because a short statement can
                        // select a long column of a lookup.
                        let (row, rest) = whole(Merger::without_map(plan)?);
                        self.check_answer(caller, row.len())?;
                        (row, rest)
                    }
                    PreparedSelect::Scan(prepared) => {
                        for map in prepared.map_names() {
                            caller.note_scan(CALL, map, || mask_literals(&prepared.scan.spec.statement));
                        }
                        merge::start(self, caller, prepared).await?
                    }
                };
                (models, batches)
            }
        };
        Ok(SqlResult { columns, models, first, rest })
    }

    fn parse_sql(&self, caller: &Caller, query: &SqlQuery) -> Result<Arc<Statement>> {
        caller.check(CALL, Action::Connect)?;
        self.scans.statements.parse(&query.statement)
    }

    async fn prepare_sql(&self, caller: &Caller, statement: &Statement, query: SqlQuery) -> Result<Prepared> {
        let parsed = match statement {
            Statement::Select(parsed) | Statement::Explain(parsed) => parsed.clone(),
            Statement::Describe(name) => {
                return Ok(Prepared::done(
                    describe(&self.open(caller, name, Action::Describe)?.map),
                    Vec::new(),
                ));
            }
            Statement::ShowTables => return Ok(Prepared::done(self.readable_maps(caller), Vec::new())),
        };

        let map = parsed.map.as_deref().map(|name| self.open(caller, name, Action::Read)).transpose()?;
        let select = within_time_limit(self.limits, self.prepare_select(caller, parsed, map, query)).await?;
        Ok(match statement {
            Statement::Explain(_) => {
                Prepared::done(select.explain(self.grid.partition_count()), select.models())
            }
            _ => Prepared::Select(select.into()),
        })
    }

    /// The map of a lookup. The grant is checked first, so that a caller without it does not learn whether
    /// the map exists.
    ///
    /// # Errors
    /// `denied` without the grant `read`; `not_found` without the map.
    pub fn open_for_lookup(&self, caller: &Caller, name: &str) -> Result<Arc<MapView>> {
        self.open(caller, name, Action::Read)
    }

    /// The windows of a join or a lookup, if the caller may read their map.
    pub(super) fn open_windows(&self, caller: &Caller, name: &WindowsName) -> Result<Arc<EntityWindows>> {
        self.open(caller, &name.map, Action::Read)?.entity_windows(&name.entity)
    }

    fn open<'n>(
        &self,
        caller: &Caller,
        name: &'n str,
        action: fn(&'n str) -> Action<'n>,
    ) -> Result<Arc<MapView>> {
        caller.check(CALL, action(name))?;
        self.map(name)
    }

    fn readable_maps(&self, caller: &Caller) -> (Vec<Column>, Batch) {
        let catalog = self.grid.catalog();
        show_tables(
            catalog
                .maps()
                .map(|map| map.name.as_str())
                .filter(|name| caller.may(Action::Read(name)))
                .collect(),
        )
    }
}
