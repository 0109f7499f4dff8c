//! [`Reading`]: the definition of a source, joined with a description of its table from the server's catalog.
//!
//! The checks, the snapshot and the stream all work from one. It does not follow later changes of the table,
//! so the source makes a new one after each. Its *mapping* turns a row into a write to the map, and the
//! mapping's *inputs* are the fields that it reads.

use std::collections::BTreeSet;

use embergrid_api::resource::source::WriteMode;
use embergrid_catalog::DeleteEffect;
use embergrid_types::Result;

use super::{
    members::{self, Member},
    publication::{self, Publication},
    rows::{Domains, Layout},
};
use crate::{
    decode::Mapping,
    definition::SourceDefinition,
    postgres::{
        session::Session,
        table::{Table, TableColumn},
    },
};

/// A source with its table: all that is needed to decode rows.
pub(super) struct Reading<'a> {
    pub(super) source: &'a SourceDefinition,
    /// The table, with only the columns that are published.
    pub(super) table: Table,
    /// The table itself, its partitions and its children.
    pub(super) members: Vec<Member>,
    pub(super) publication: Publication,
    pub(super) mapping: Mapping,
    pub(super) domains: Domains,
}

impl<'a> Reading<'a> {
    /// Describes the source's table; `None` if it does not exist. This reads only the catalog, and locks no
    /// table.
    pub(super) async fn new(session: &Session, source: &'a SourceDefinition) -> Result<Option<Self>> {
        let Some(table) = Table::find(session, source.entry.spec.location()).await? else { return Ok(None) };
        let (domains, publication) =
            tokio::try_join!(Domains::load(session), Publication::describe(session, source))?;
        let mut reading =
            Reading { source, table, members: Vec::new(), publication, domains, mapping: source.mapping()? };

        let columns: Vec<_> = reading.columns().map(|column| column.name.as_str()).collect();
        let selecting: Vec<_> = reading.selecting_columns().map(|column| column.name.as_str()).collect();
        reading.members =
            members::describe(session, &reading.table, [&columns, &selecting], &reading.publication).await?;

        // A column counts as published only if every column list has it.
        for list in reading.members.iter().filter_map(|member| member.published_columns.as_ref()) {
            reading.table.columns.retain(|column| list.contains(&column.name));
        }

        // There are no members if the table has been dropped since the first query.
        if reading.members.is_empty() {
            return Ok(None);
        }
        Ok(Some(reading))
    }

    /// As [`Reading::new`], after bringing the source's own publication up to date.
    pub(super) async fn published(session: &Session, source: &'a SourceDefinition) -> Result<Option<Self>> {
        while let Some(reading) = Reading::new(session, source).await? {
            // A change of the publication outdates the description, so the loop goes on until there is none.
            let has_changed = publication::withdraw(session, &reading).await?
                || publication::extend(session, &reading).await?;
            if !has_changed {
                return Ok(Some(reading));
            }
        }
        Ok(None)
    }

    /// The table as the source's spec names it: `name` or `schema.name`.
    pub(super) fn location(&self) -> &'a str {
        self.source.entry.spec.location()
    }

    /// Whether the map mirrors the table, and so loses the rows that the table loses.
    pub(super) fn removes_rows(&self) -> bool {
        self.mapping.deletes == DeleteEffect::RemovesRow
    }

    /// The map's labels (columns whose values become known after the row was written) that are read from the
    /// table.
    pub(super) fn labels(&self) -> BTreeSet<String> {
        let layout = self.table_layout();
        let is_read = |label: &&String| self.mapping.column_inputs(label).any(|input| layout.has(input));
        self.source.map.map.enrichment.labels.iter().filter(is_read).cloned().collect()
    }

    /// Whether the source puts whole rows. A source that only sets columns does not own the rows.
    pub(super) fn owns_rows(&self) -> bool {
        self.source.entry.spec.write == WriteMode::Put
    }

    /// Whether other tables inherit from the table, without being its partitions.
    pub(super) fn has_children(&self) -> bool {
        !self.table.is_partitioned && self.members.len() > 1
    }

    /// The columns that the mapping reads.
    pub(super) fn columns(&self) -> impl Iterator<Item = &TableColumn> {
        let layout = self.table_layout();
        self.table
            .columns
            .iter()
            .enumerate()
            .filter(move |(index, _)| layout.reads(*index))
            .map(|(_, column)| column)
    }

    /// The columns that decide which rows the map has.
    pub(super) fn selecting_columns(&self) -> impl Iterator<Item = &TableColumn> {
        let layout = self.table_layout();
        self.mapping
            .selecting_inputs()
            .filter_map(move |input| Some(&self.table.columns[layout.column(input)?]))
    }

    /// The columns that `where` reads.
    pub(super) fn filter_columns(&self) -> impl Iterator<Item = &TableColumn> {
        let layout = self.table_layout();
        self.mapping.filter_inputs().filter_map(move |input| Some(&self.table.columns[layout.column(input)?]))
    }

    /// The indexes of the columns whose old values an update or a delete must carry: those of the map's key
    /// and of its affinity, the value that chooses a row's partition. There are none if the source ignores
    /// deletes, or only uses them to take labels back.
    pub(super) fn key_columns(&self, layout: &Layout) -> Vec<usize> {
        match self.mapping.deletes {
            DeleteEffect::RemovesRow | DeleteEffect::SetsLabel => {
                self.mapping.key_inputs().filter_map(|input| layout.column(input)).collect()
            }
            DeleteEffect::TakesLabelsBack | DeleteEffect::Ignored => Vec::new(),
        }
    }

    /// The names of the mapping's inputs that the table has.
    pub(super) fn fields(&self) -> BTreeSet<String> {
        let layout = self.table_layout();
        self.mapping
            .inputs()
            .iter()
            .filter(|input| layout.has(input))
            .map(|input| input.name.clone())
            .collect()
    }

    /// A field that `known` has, and `layout` lacks.
    pub(super) fn lacked_field(&self, known: &Layout, layout: &Layout) -> Option<String> {
        let mut inputs = self.mapping.inputs().iter();
        inputs.find(|input| known.has(input) && !layout.has(input)).map(|input| input.name.clone())
    }

    /// The layout of rows with these columns, each given by its name and the OID of its type.
    pub(super) fn layout(&self, columns: &[(&str, u32)]) -> Layout {
        Layout::new(&self.mapping, &self.domains, columns)
    }

    /// The layout of rows with the table's present columns.
    pub(super) fn table_layout(&self) -> Layout {
        let columns = self.table.columns.iter().map(|column| (column.name.as_str(), column.type_id));
        self.layout(&columns.collect::<Vec<_>>())
    }
}
