//! A source with the description of its table.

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
    pub(super) members: Vec<Member>,
    pub(super) publication: Publication,
    pub(super) mapping: Mapping,
    pub(super) domains: Domains,
}

impl<'a> Reading<'a> {
    /// None if the table does not exist. It reads only the catalog, and locks no table.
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
        for list in reading.members.iter().filter_map(|member| member.published_columns.as_ref()) {
            reading.table.columns.retain(|column| list.contains(&column.name));
        }
        Ok(Some(reading).filter(|reading| !reading.members.is_empty()))
    }

    /// As [`Reading::new`], after bringing the source's own publication up to date.
    pub(super) async fn published(session: &Session, source: &'a SourceDefinition) -> Result<Option<Self>> {
        while let Some(reading) = Reading::new(session, source).await? {
            if !publication::withdraw(session, &reading).await?
                && !publication::extend(session, &reading).await?
            {
                return Ok(Some(reading));
            }
        }
        Ok(None)
    }

    pub(super) fn location(&self) -> &'a str {
        self.source.entry.spec.location()
    }

    /// Whether the map mirrors the table, and so loses the rows that the table loses.
    pub(super) fn removes_rows(&self) -> bool {
        self.mapping.deletes == DeleteEffect::RemovesRow
    }

    /// The labels that read columns of the table.
    pub(super) fn labels(&self) -> BTreeSet<String> {
        let layout = self.table_layout();
        let is_read = |label: &&String| self.mapping.column_inputs(label).any(|input| layout.has(input));
        self.source.map.map.enrichment.labels.iter().filter(is_read).cloned().collect()
    }

    /// A source that only sets columns does not own the rows.
    pub(super) fn owns_rows(&self) -> bool {
        self.source.entry.spec.write == WriteMode::Put
    }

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
            .filter(move |(at, _)| layout.reads(*at))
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

    /// The columns that a change must identify its old row by: those of the map's key and affinity, unless
    /// the source never looks for an old row in the map, or can do without.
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

    /// A field that one layout has, and another lacks.
    pub(super) fn lacked_field(&self, known: &Layout, layout: &Layout) -> Option<String> {
        let mut inputs = self.mapping.inputs().iter();
        inputs.find(|input| known.has(input) && !layout.has(input)).map(|input| input.name.clone())
    }

    pub(super) fn layout(&self, columns: &[(&str, u32)]) -> Layout {
        Layout::new(&self.mapping, &self.domains, columns)
    }

    pub(super) fn table_layout(&self) -> Layout {
        let columns = self.table.columns.iter().map(|column| (column.name.as_str(), column.type_id));
        self.layout(&columns.collect::<Vec<_>>())
    }
}
