//! Sources, as partitions know them.

use std::sync::Arc;

use embergrid_api::resource::{
    connection::ConnectionSpec,
    source::{Start, WriteMode},
};
use embergrid_base::types::{ConnectorId, SplitId};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    catalog::{Catalog, Connector, RunState, Source},
    partition::SplitView,
    store::SourceMark,
};

/// The treatment of the rows that a source puts.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct SourceRules {
    /// A hash of the source's name and table, if it can resync, and so marks its rows (protocol rule 98). Unlike its id, that
    /// is the same after it is deleted and applied again.
    pub(crate) marks_as: Option<u64>,
    /// The indices of the columns in the `set` of the map's other sources. As with a label, a null leaves the stored value (rule 97).
    pub(crate) set_by_others: Vec<usize>,
    /// Whether another source updates the map without `set`. It may set any column, so every absent field leaves the stored value.
    pub(crate) keeps_absent: bool,
    /// Whether the source reads a table from a snapshot on, with every change of a key. Only then does an update without a
    /// row prove a missed insert.
    pub(crate) sees_all_rows: bool,
    /// Whether its rows can neither move nor leave a `where`, which spares its inserts the search for a retained row.
    pub(crate) never_withdraws: bool,
}

impl SourceRules {
    fn compile(catalog: &Catalog, Source { connector, spec, .. }: &Source) -> Self {
        if spec.write == WriteMode::Update {
            return SourceRules::default();
        }
        let of_map = catalog.sources().values().filter(|other| other.connector.map == connector.map);
        let mut sets =
            of_map.filter(|other| other.spec.write == WriteMode::Update).map(|other| &other.spec.set);
        let schema = catalog.map_by_id(connector.map).and_then(|map| map.schema());
        let can_resync =
            catalog.connection(&spec.connection).is_ok_and(|to| matches!(**to, ConnectionSpec::Postgres(_)));
        SourceRules {
            marks_as: can_resync
                .then(|| xxh3_64(format!("{} {}", connector.name, spec.location()).as_bytes())),
            set_by_others: sets.clone().flatten().flatten().filter_map(|name| schema?.column(name)).collect(),
            keeps_absent: sets.any(Option::is_none),
            never_withdraws: !can_resync && spec.envelope.is_none() && spec.filter.is_none(),
            sees_all_rows: can_resync && spec.start == Start::Earliest,
        }
    }

    /// The mark of the rows that are put through a split.
    pub(crate) fn mark(&self, split: SplitId) -> Option<SourceMark> {
        self.marks_as.map(|source| SourceMark::new(source, split))
    }
}

/// Dead letters are retried in any state of their source.
pub(super) fn retry_view(catalog: &Catalog, source: &Source) -> (ConnectorId, SplitView) {
    let Connector { id, map, resource_version, .. } = source.connector;
    let rules = Arc::new(SourceRules::compile(catalog, source));
    (id, SplitView { map, resource_version: Some(resource_version), rules, ..SplitView::default() })
}

pub(super) fn split_views(catalog: &Catalog, source: &Source) -> impl Iterator<Item = (SplitId, SplitView)> {
    let Connector { map, resource_version, ref state, .. } = source.connector;
    let resource_version = (*state == RunState::Running && source.seek.is_none()).then_some(resource_version);
    let rules = Arc::new(SourceRules::compile(catalog, source));
    source.splits.iter().map(move |(id, split)| {
        (*id, SplitView { map, start: split.start, resource_version, rules: rules.clone() })
    })
}
